//! Sends edges each other's load: all of it once per session, then only the largest changes.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use bytes::Bytes;
use longspan_api::EdgeLoad;
use longspan_proto::{
    control::{self, Loads, query::Request},
    ids::NodeId,
};
use tokio::time::sleep;

use crate::context::Context;
use longspan_core::state::{Conn, State};

/// An edge gets at most one message in this time, and none while nothing changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The changed loads in one message, about 1 kB. Smaller changes wait for a later one.
const MAX_CHANGED: usize = 32;
/// CPU use and bitrate fluctuate: smaller changes of them are not sent.
const BUSY_STEP_PERCENT: u32 = 5;
/// Near an edge's limit every viewer counts; below, changes of less than 1 % are not sent.
const EXACT_FROM_PERCENT: u64 = 80;

/// The loads that edges know, of the edges whose public URL answers.
#[derive(Default)]
struct Table(BTreeMap<NodeId, EdgeLoad>);

impl Table {
    /// Takes the largest changes, and returns them.
    fn update(&mut self, reported: &[(NodeId, Conn, EdgeLoad)]) -> Loads {
        let usable = reported.iter().filter(|it| it.2.url_error.is_none());
        let usable: BTreeMap<_, _> = usable.map(|(edge, _, load)| (edge, load)).collect();
        let gone = self.0.extract_if(.., |edge, _| !usable.contains_key(edge));
        let mut loads = Loads {
            gone: gone.map(|(edge, _)| edge.to_string()).collect(),
            ..Loads::default()
        };
        let mut changes: Vec<_> = (usable.into_iter())
            .map(|(edge, load)| (change(self.0.get(edge), load), edge, load))
            .filter(|it| it.0 > 0)
            .collect();
        changes.sort_by_key(|it| Reverse(it.0));
        for (_, edge, load) in changes.into_iter().take(MAX_CHANGED) {
            loads.changed.insert(edge.to_string(), to_control(load));
            self.0.insert(edge.clone(), load.clone());
        }
        loads
    }

    fn whole(&self, key: Bytes) -> Loads {
        let all = self.0.iter();
        let all = all.map(|(edge, load)| (edge.to_string(), to_control(load)));
        Loads {
            whole: true,
            changed: all.collect(),
            gone: Vec::new(),
            key,
        }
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
    let mut up_to_date: BTreeMap<NodeId, Conn> = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let reported = cx
            .backbone
            .inspect(State::edge_loads)
            .await
            .unwrap_or_default();
        if key.is_none() && !reported.is_empty() {
            let cipher = cx.cipher().await;
            key = cipher.ok().map(|it| Bytes::from(it.derive("redirects")));
            up_to_date.clear();
        }
        let changes = table.update(&reported);
        let requests = reported.iter().filter_map(|(edge, conn, _)| {
            let loads = match up_to_date.get(edge) == Some(conn) {
                true if changes == Loads::default() => return None,
                true => changes.clone(),
                false => table.whole(key.clone().unwrap_or_default()),
            };
            Some((edge.clone(), Request::Loads(loads)))
        });
        let requests: Vec<_> = requests.collect();
        let (_, applied) = cx.backbone.query_edges(requests).await;
        up_to_date = reported.into_iter().map(|it| (it.0, it.1)).collect();
        for unreached in applied.unreached {
            up_to_date.retain(|edge, _| edge.as_str() != unreached.edge);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_backbone_gets_few_changes_and_the_largest_first() {
        let load = EdgeLoad {
            max_viewers: 1_000,
            ..EdgeLoad::default()
        };
        let edge = |n| (format!("e{n}").parse().unwrap(), n, load.clone());
        let mut reported: Vec<_> = (0..1_000).map(edge).collect();
        let mut table = Table::default();
        while table.update(&reported) != Loads::default() {}
        assert_eq!(table.whole(Bytes::new()).changed.len(), 1_000);

        for (_, _, load) in &mut reported {
            (load.viewers, load.busy_percent, load.bps) = (9, 4, 1_000_000);
        }
        assert_eq!(table.update(&reported), Loads::default());

        reported.iter_mut().for_each(|it| it.2.viewers = 100);
        reported[998].2.viewers = 1_000;
        reported[999].2.url_error = Some("connection refused".into());
        let loads = table.update(&reported);
        assert_eq!(loads.changed.len(), MAX_CHANGED);
        assert_eq!(loads.changed["e998"].viewers, 1_000);
        assert_eq!(loads.gone, ["e999"]);
    }
}
