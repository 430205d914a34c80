//! One search for paths, and the tables that follow from it. It shares nothing that the router changes meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use longspan_api::Switch;
use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::{
    graph::{Graph, Transit},
    hysteresis::Verdict,
    paths::IndexedPath,
    policy::{Class, Classes, Media},
    routes::{Extra, Routes, Version},
};

use super::{
    Now, Routed, Table,
    derived::Tables,
    mesh::Mesh,
    network::Changes,
    pins::{self, Pins},
    selection::{self, LostPath, PathMove, Selection},
};

/// Most path changes that one computation reports individually; the rest is only counted. When a
/// large relay fails, tens of thousands of pairs change.
pub(super) const MAX_REPORTED_SWITCHES: usize = 256;
/// How soon paths are computed again while a better one waits for the hold time.
const HELD_RETRY: Duration = Duration::from_secs(2);
/// The relays whose branches one computation updates, unless their tables change anyway.
const BRANCH_TABLES: usize = 32;

/// What one computation passes to the next.
#[derive(Clone, Default)]
pub(super) struct Search {
    /// By the number of their paths in tables.
    pub selections: BTreeMap<u8, Selection>,
    /// With prices: the relays whose branches are still to be updated, in turn.
    outdated_branches: VecDeque<usize>,
}

impl Search {
    /// The steps of the default class's primary paths in the graph of the last computation.
    pub fn used_steps(&self, graph: &Graph) -> BTreeSet<(usize, usize)> {
        let default_class = self.selections.get(&0);
        let used = default_class.map(|class| class.used_steps(graph.relay_count()));
        used.into_iter().flatten().collect()
    }
}

/// See [`Router::begin`](super::Router::begin).
pub struct Computation {
    pub(super) now: Now,
    pub(super) search: Search,
    pub(super) mesh: Arc<Mesh>,
    /// The last graph, if it had other nodes.
    pub(super) before: Option<Graph>,
    pub(super) changes: Changes,
    pub(super) classes: Classes,
    pub(super) changed_classes: BTreeSet<u8>,
    pub(super) pins: Pins,
    /// By the nodes' numbers.
    pub(super) has_reported: Vec<bool>,
    pub(super) adopted: BTreeSet<NodeId>,
    pub(super) unsent: BTreeSet<NodeId>,
    pub(super) tables: Tables,
    pub(super) routed: Routed,
    /// When the next one is due even if nothing changes.
    pub(super) again: Option<Time>,
}

impl Computation {
    /// The pairs of a node and a relay that it covers, in all policy classes.
    pub fn pairs(&self) -> usize {
        let graph = &self.mesh.graph;
        graph.names().len() * graph.relay_count() * self.wanted_selections().len()
    }

    /// Computes the tables.
    pub fn run(&mut self) -> &Routed {
        self.tables.prune();
        let before = self.before.take();
        let mut known = std::mem::take(&mut self.search.selections);
        known.retain(|_, it| !self.changed_classes.contains(&it.class));
        let mut rebuild_all = self.changes.affects_all_tables || !self.changed_classes.is_empty();
        for (key, number, media) in self.wanted_selections() {
            let (graph, changes) = (&self.mesh.graph, &self.changes);
            let (selection, lost) = match (known.remove(&key), &before) {
                (Some(selection), Some(before)) => selection.for_graph(before, graph),
                (Some(mut selection), None) => {
                    selection.update(graph, &changes.steps, &changes.renumbered);
                    (selection, Vec::new())
                }
                (None, _) => {
                    rebuild_all = true;
                    (self.new_selection(number, media), Vec::new())
                }
            };
            self.select_paths(key, selection);
            for (before, lost) in before
                .iter()
                .flat_map(|it| lost.iter().map(move |l| (it, l)))
            {
                self.report_lost_path(key, before, lost);
            }
        }
        self.update_tables(rebuild_all || !known.is_empty());
        let mut selections = self.search.selections.values();
        if selections.any(|it| !it.paths.is_settled()) || !self.search.outdated_branches.is_empty()
        {
            self.again = Some(self.now.time);
        }
        &self.routed
    }

    /// A node's new table as it is sent, with derived paths only to these relays.
    pub fn routes(&self, node: &NodeId, relays: &[NodeId], version: Version) -> Option<Routes> {
        match self
            .tables
            .derive((&self.mesh, &self.classes), node, relays)
        {
            Some(derived) => Some(derived.into_routes(version)),
            None => Some(
                self.tables
                    .computed
                    .get(node)?
                    .as_ref()
                    .clone()
                    .into_routes(version),
            ),
        }
    }

    /// The number in tables, the class and the tracks of each selection: one for each class, and with prices another for its
    /// audio and messages.
    fn wanted_selections(&self) -> Vec<(u8, u8, Media)> {
        let last = self.classes.iter().last().map_or(0, |(last, _)| last);
        let video = (0..=last).map(|number| (number, number, Media::Video));
        let priced = self.classes.iter().filter(|_| self.mesh.is_priced);
        let audio = priced.map(|(number, _)| (Extra::Audio.of(number), number, Media::Audio));
        video.chain(audio).collect()
    }

    fn new_selection(&self, number: u8, media: Media) -> Selection {
        // A free number below one that is in use has no paths, as no relay is in this country.
        let free = Class {
            residency: [*b"--"].into(),
            ..Class::default()
        };
        let class = self.classes.get(number).unwrap_or(&free);
        Selection::new(&self.mesh.graph, number, class, media)
    }

    fn select_paths(&mut self, key: u8, mut selection: Selection) {
        let (now, graph, routed) = (self.now, &self.mesh.graph, &mut self.routed);
        for node in &self.adopted {
            let table = self.tables.computed.get(node);
            let paths = table.and_then(|table| table.paths_of_class(key));
            if let (Some(from), Some(paths)) = (graph.number(node), paths) {
                selection.adopt(now.time, graph, from, paths);
            }
        }
        let pins = pins::resolve(&self.pins, graph, &selection.paths);
        let pinned = |from, to| pins.get(&(from, to)).copied();
        let (class, media) = (selection.class, selection.paths.traffic().media);
        let is_held = selection.select(now.time, graph, pinned, |moved| {
            // An adopted path has not failed: its links are not known yet.
            if moved.after.is_none() && !self.has_reported[moved.from] {
                return;
            }
            if routed.switches.len() < MAX_REPORTED_SWITCHES {
                routed
                    .switches
                    .push(switch(now, (class, media), graph, &moved));
            } else {
                routed.more_moves += 1;
            }
        });
        if is_held {
            self.again = Some(now.time + HELD_RETRY);
        }
        self.search.selections.insert(key, selection);
    }

    /// Updates the tables, and lists the nodes that must be sent theirs.
    fn update_tables(&mut self, rebuild_all: bool) {
        let has_changed = !self.changes.steps.is_empty() || !self.routed.switches.is_empty();
        let (mesh, branches) = (self.mesh.clone(), self.due_branches(has_changed));
        let mut changed = BTreeSet::new();
        for (from, id) in mesh.graph.names().iter().enumerate() {
            if self.update_table(from, rebuild_all, branches.contains(&from)) {
                changed.insert(id);
            }
            if changed.contains(id) || self.unsent.contains(id) {
                self.routed.push.push(id.clone());
            }
        }
        for (edge, uplinks) in &self.tables.uplinks {
            let is_outdated = uplinks.iter().any(|it| changed.contains(&it.hop.node));
            if rebuild_all || is_outdated || self.unsent.contains(edge) {
                self.routed.push.push(edge.clone());
            }
        }
    }

    /// The relays whose branches are updated now. They depend on the paths of other relays.
    fn due_branches(&mut self, has_changed: bool) -> Vec<usize> {
        let (outdated, count) = (
            &mut self.search.outdated_branches,
            self.mesh.graph.relay_count(),
        );
        if has_changed && self.mesh.is_priced {
            let next = outdated.front().copied().unwrap_or(0);
            *outdated = (0..count).map(|it| (next + it) % count).collect();
        }
        outdated
            .drain(..BRANCH_TABLES.min(outdated.len()))
            .collect()
    }

    /// Returns whether the table has changed.
    fn update_table(&mut self, from: usize, rebuild: bool, has_due_branches: bool) -> bool {
        let (mesh, selections) = (&self.mesh, &mut self.search.selections);
        let (graph, id) = (&mesh.graph, &mesh.graph.names()[from]);
        let known = self.tables.computed.get(id);
        let has_same_classes = |known: &&Arc<Table>| {
            let numbers = known
                .classes
                .keys()
                .filter(|it| **it < Extra::VideoBranches.of(0));
            numbers.eq(selections.keys().skip(1))
        };
        // An adopted table does not have what was published.
        let base =
            known.filter(|it| !rebuild && !self.adopted.contains(id) && has_same_classes(it));
        let is_due = has_due_branches
            || selections
                .values()
                .any(|it| it.due(graph, from).next().is_some());
        if base.is_some() && !is_due {
            return false;
        }
        let mut table = match base {
            Some(base) => mesh.updated_table(from, selections, base, has_due_branches),
            None => mesh.table(from, selections),
        };
        if let Some(known) = known.filter(|_| base.is_none()) {
            table.keep_similar(known);
        }
        for selection in selections.values_mut() {
            selection.set_published(graph, from, base.is_none());
        }
        let differs = known.is_none_or(|known| **known != table);
        if differs {
            self.tables.computed.insert(id.clone(), table.into());
        }
        differs
    }

    /// Reports the change of a path that crossed a node which no longer exists.
    fn report_lost_path(&mut self, class: u8, before: &Graph, lost: &LostPath) {
        let (now, routed) = (self.now, &mut self.routed);
        if routed.switches.len() >= MAX_REPORTED_SWITCHES {
            routed.more_moves += 1;
            return;
        }
        let graph = &self.mesh.graph;
        let old = selection::nodes(before, &lost.before, lost.from, lost.to);
        let gone = old.iter().find(|node| graph.number(node).is_none());
        let Some(selection) = self.search.selections.get(&class) else {
            return;
        };
        let after = lost
            .now
            .and_then(|(from, to)| Some((selection.primary(graph, from, to)?, from, to)));
        routed.switches.push(Switch {
            at_ms: now.unix_ms,
            class: selection.class,
            is_audio: selection.paths.traffic().media == Media::Audio,
            from: before.names()[lost.from].clone(),
            to: before.names()[lost.to].clone(),
            reason: gone.map_or_else(String::new, |node| format!("{node} was removed")),
            before: old,
            before_nets: selection::nets(before, &lost.before, lost.from, lost.to),
            after: after.map_or_else(Vec::new, |(path, from, to)| {
                selection::nodes(graph, &path, from, to)
            }),
            after_nets: after
                .map(|(path, from, to)| selection::nets(graph, &path, from, to))
                .unwrap_or_default(),
            rooms: Vec::new(),
            classes: 0,
        });
    }
}

fn switch(now: Now, (class, media): (u8, Media), graph: &Graph, moved: &PathMove) -> Switch {
    let (from, to) = (moved.from, moved.to);
    let nodes = |path: &IndexedPath| selection::nodes(graph, path, from, to);
    let nets = |path: &IndexedPath| selection::nets(graph, path, from, to);
    let reason = match moved.verdict {
        Verdict::Failed if moved.after.is_none() => {
            format!(
                "{}, and no other path is available",
                why_unusable(graph, moved)
            )
        }
        Verdict::Failed => why_unusable(graph, moved).to_owned(),
        Verdict::Better { gain_us } => {
            format!("the new path is {:.1} ms faster", gain_us as f64 / 1_000.0)
        }
        Verdict::Cheaper { saved } => {
            format!("the new path is {} per GB cheaper", f64::from(saved) / 1e6)
        }
        Verdict::Unqualified => "too many frames would be late on the old path".to_owned(),
        Verdict::OverBudget => "the budget of a net on the old path is too low".to_owned(),
        Verdict::Standby => "the edge's best relay has a path again".to_owned(),
        Verdict::Drained => "a node on the old path is draining".to_owned(),
        Verdict::Overloaded => "a link on the old path is overloaded".to_owned(),
        Verdict::Pinned => "an operator pinned the new path".to_owned(),
        Verdict::SmallGain { .. } | Verdict::Held => "kept".to_owned(),
    };
    Switch {
        at_ms: now.unix_ms,
        class,
        is_audio: media == Media::Audio,
        before_nets: nets(&moved.before),
        after_nets: moved.after.as_ref().map(nets).unwrap_or_default(),
        from: graph.names()[from].clone(),
        to: graph.names()[to].clone(),
        before: nodes(&moved.before),
        after: moved.after.as_ref().map(nodes).unwrap_or_default(),
        reason,
        rooms: Vec::new(),
        classes: 0,
    }
}

fn why_unusable(
    graph: &Graph,
    PathMove {
        from, to, before, ..
    }: &PathMove,
) -> &'static str {
    let is_closed = |relay: &u16| graph.node(usize::from(*relay)).transit == Transit::Closed;
    let is_cordoned = |(a, b, _)| graph.weights(a, b).iter().any(|it| it.cordoned);
    if before.relays().iter().any(is_closed) {
        "a node on the old path is cordoned"
    } else if before.links(*from, *to).any(is_cordoned) {
        "a link on the old path is cordoned"
    } else {
        "a link on the old path is down"
    }
}
