//! Sends edges the load of those in their directory: all of it once per session, then only the largest changes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use longspan_api::EdgeLoad;
use longspan_proto::{
    control::{self, Loads, query::Request},
    directory::{Entry, Snapshot},
    ids::NodeId,
    pace::Pace,
    wire::Role,
};
use tokio::time::sleep;

use crate::context::Context;
use longspan_core::state::{LoadedEdge, query};

/// An edge gets at most one message in this time, and none while nothing changes. Changes follow the edges' [`Pace`].
const INTERVAL: Duration = Duration::from_secs(1);
/// The changed loads per [`INTERVAL`], about 1 kB. Smaller changes wait. New edges do not count.
const MAX_CHANGED: usize = 32;
/// CPU use and bitrate fluctuate: smaller changes of them are not sent.
const BUSY_STEP_PERCENT: u32 = 5;
/// Near an edge's limit every viewer counts; below, changes of less than 1 % are not sent.
const EXACT_FROM_PERCENT: u64 = 80;

/// The loads that edges know, of the edges whose public URL answers.
#[derive(Default)]
struct Table(BTreeMap<NodeId, EdgeLoad>);

impl Table {
    /// Takes all new edges and at most `limit` other changes, the largest, and returns them.
    fn update(&mut self, reported: &[LoadedEdge], limit: usize) -> Loads {
        let usable = reported.iter().filter(|it| it.load.url_error.is_none());
        let usable: BTreeMap<_, _> = usable.map(|it| (&it.id, &it.load)).collect();
        let gone = self.0.extract_if(.., |edge, _| !usable.contains_key(edge));
        let mut loads = Loads {
            gone: gone.map(|(edge, _)| edge.to_string()).collect(),
            ..Loads::default()
        };
        let mut changes: Vec<_> = (usable.into_iter())
            .map(|(edge, load)| (change(self.0.get(edge), load), edge, load))
            .filter(|it| it.0 > 0)
            .collect();
        changes.sort_by_cached_key(|it| (self.0.contains_key(it.1), Reverse(it.0)));
        let new = changes.partition_point(|it| !self.0.contains_key(it.1));
        for (_, edge, load) in changes.into_iter().take(new + limit) {
            loads.changed.insert(edge.to_string(), to_control(load));
            self.0.insert(edge.clone(), load.clone());
        }
        loads
    }

    /// The message for an edge whose session has had none.
    fn whole(&self, edge: &LoadedEdge, key: Bytes) -> Loads {
        let changed = match &edge.subset {
            Some(subset) => self.loads_of(subset, |_| true),
            None => (self
                .0
                .iter()
                .map(|(id, load)| (id.to_string(), to_control(load))))
            .collect(),
        };
        Loads {
            whole: true,
            changed,
            gone: Vec::new(),
            key,
        }
    }

    /// The message for an edge that had all loads of the directory `before`, except these changes.
    fn changes(&self, edge: &LoadedEdge, before: Option<&Arc<Snapshot>>, all: &Loads) -> Loads {
        let Some(subset) = &edge.subset else {
            return all.clone();
        };
        let known = before.unwrap_or(subset);
        let mut loads = Loads::default();
        loads
            .gone
            .extend(all.gone.iter().filter(|it| known.contains(it)).cloned());
        if known.digest() != subset.digest() || all.changed.len() > subset.entries().len() {
            loads.changed = self.loads_of(subset, |id| {
                all.changed.contains_key(id) || !known.contains(id)
            });
            let left = known
                .entries()
                .iter()
                .map(Entry::id)
                .filter(|it| !subset.contains(it));
            loads.gone.extend(left.map(str::to_owned));
        } else {
            let changed = all.changed.iter().filter(|(id, _)| subset.contains(id));
            loads
                .changed
                .extend(changed.map(|(id, load)| (id.clone(), load.clone())));
        }
        loads
    }

    fn loads_of(
        &self,
        subset: &Snapshot,
        is_due: impl Fn(&str) -> bool,
    ) -> HashMap<String, control::EdgeLoad> {
        let edges = subset
            .entries()
            .iter()
            .filter(|it| it.node().role() == control::Role::Edge);
        let load = |id: &str| Some((id.to_owned(), to_control(self.0.get(id)?)));
        edges
            .map(Entry::id)
            .filter(|id| is_due(id))
            .filter_map(load)
            .collect()
    }
}

/// How much a load differs from the known one, in percent of the edge's capacity. 0: not worth sending.
fn change(known: Option<&EdgeLoad>, load: &EdgeLoad) -> u64 {
    let is_full = |load: &EdgeLoad| load.viewers >= load.max_viewers;
    let is_comparable =
        |it: &&EdgeLoad| it.max_viewers == load.max_viewers && is_full(it) == is_full(load);
    let Some(known) = known.filter(is_comparable) else {
        return u64::MAX;
    };
    let viewers = u64::from(known.viewers.abs_diff(load.viewers));
    let busy = known.busy_percent.abs_diff(load.busy_percent);
    let busy = if busy < BUSY_STEP_PERCENT { 0 } else { busy };
    let limit = u64::from(load.max_viewers.max(1));
    let is_exact = u64::from(load.viewers) * 100 >= limit * EXACT_FROM_PERCENT;
    let viewers = match is_exact {
        true => (viewers * 100).div_ceil(limit),
        false => viewers * 100 / limit,
    };
    viewers.max(busy.into())
}

/// What steering needs.
fn to_control(load: &EdgeLoad) -> control::EdgeLoad {
    control::EdgeLoad {
        viewers: load.viewers,
        max_viewers: load.max_viewers,
        busy_percent: load.busy_percent,
        ..control::EdgeLoad::default()
    }
}

/// Runs at the leader. An edge that does not confirm a message gets the whole table next.
pub(crate) async fn share(cx: &Context) {
    let (mut table, mut key) = (Table::default(), None);
    let mut up_to_date: BTreeMap<NodeId, LoadedEdge> = BTreeMap::new();
    let mut intervals = 0;
    loop {
        sleep(INTERVAL).await;
        let reported = cx
            .backbone
            .inspect(query::edge_loads)
            .await
            .unwrap_or_default();
        if key.is_none() && !reported.is_empty() {
            let cipher = cx.cipher().await;
            key = cipher.ok().map(|it| Bytes::from(it.derive("redirects")));
            up_to_date.clear();
        }
        intervals += 1;
        let pace = Pace::of(Role::Edge, 0, reported.len());
        let is_due = INTERVAL * intervals >= pace.interval(INTERVAL);
        let changes = is_due.then(|| {
            table.update(
                &reported,
                MAX_CHANGED * std::mem::take(&mut intervals) as usize,
            )
        });
        let requests = reported.iter().filter_map(|edge| {
            let loads = match up_to_date.get(&edge.id).filter(|it| it.conn == edge.conn) {
                Some(before) => table.changes(edge, before.subset.as_ref(), changes.as_ref()?),
                None => table.whole(edge, key.clone().unwrap_or_default()),
            };
            (loads != Loads::default()).then(|| (edge.id.clone(), Request::Loads(loads)))
        });
        let requests: Vec<_> = requests.collect();
        let (_, applied) = cx.backbone.query_edges(requests).await;
        let mut before = std::mem::take(&mut up_to_date);
        for edge in reported {
            let kept = before
                .remove(&edge.id)
                .filter(|it| !is_due && it.conn == edge.conn);
            up_to_date.insert(edge.id.clone(), kept.unwrap_or(edge));
        }
        for unreached in applied.unreached {
            up_to_date.remove(unreached.edge.as_str());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edges(count: u64) -> Vec<LoadedEdge> {
        let edge = |conn| LoadedEdge {
            id: format!("e{conn}").parse().unwrap(),
            conn,
            load: EdgeLoad {
                max_viewers: 1_000,
                ..EdgeLoad::default()
            },
            subset: None,
        };
        (0..count).map(edge).collect()
    }

    #[test]
    fn a_large_backbone_gets_few_changes_and_the_largest_first() {
        let (mut reported, mut table) = (edges(1_000), Table::default());
        table.update(&reported, MAX_CHANGED);
        assert_eq!(table.whole(&reported[0], Bytes::new()).changed.len(), 1_000);

        for LoadedEdge { load, .. } in &mut reported {
            (load.viewers, load.busy_percent, load.bps) = (9, 4, 1_000_000);
        }
        assert_eq!(table.update(&reported, MAX_CHANGED), Loads::default());

        reported.iter_mut().for_each(|it| it.load.viewers = 100);
        reported[998].load.viewers = 1_000;
        reported[999].load.url_error = Some("connection refused".into());
        let loads = table.update(&reported, MAX_CHANGED);
        assert_eq!(loads.changed.len(), MAX_CHANGED);
        assert_eq!(loads.changed["e998"].viewers, 1_000);
        assert_eq!(loads.gone, ["e999"]);
    }

    #[test]
    fn an_edge_gets_the_loads_of_its_subset_as_that_changes() {
        let subset = |names: &[&str]| {
            let node = |id: &&str| control::Node {
                id: (*id).into(),
                role: control::Role::Edge.into(),
                ..Default::default()
            };
            let entries = names.iter().map(node).map(Entry::new).collect();
            Some(Arc::new(Snapshot::new(entries, Default::default())))
        };
        let names = |loads: &Loads| {
            let changed = std::collections::BTreeSet::from_iter(loads.changed.keys());
            format!("{changed:?} {:?}", loads.gone)
        };
        let (mut reported, mut table) = (edges(5), Table::default());
        table.update(&reported, MAX_CHANGED);
        let before = subset(&["e0", "e1", "e2"]);
        reported[0].subset = before.clone();
        let whole = table.whole(&reported[0], Bytes::new());
        assert_eq!(names(&whole), r#"{"e0", "e1", "e2"} []"#);

        (reported[1].load.viewers, reported[4].load.viewers) = (500, 500);
        let all = table.update(&reported, MAX_CHANGED);
        let changes = table.changes(&reported[0], before.as_ref(), &all);
        assert_eq!(names(&changes), r#"{"e1"} []"#);
        reported[0].subset = subset(&["e0", "e1", "e3"]);
        let changes = table.changes(&reported[0], before.as_ref(), &all);
        assert_eq!(names(&changes), r#"{"e1", "e3"} ["e2"]"#);
    }
}
