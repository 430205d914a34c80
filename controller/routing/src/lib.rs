//! Computes the nodes' route tables from measured links, without I/O.
//!
//! A path leads from the node that wants a track towards the track's origin. Frames travel in the
//! opposite direction, so the links in *their* direction count: where `a` subscribes at `b`, that
//! is the link from `b` to `a` (docs/decisions/routing.md).
//!
//! Nodes report their links, [`paths`](longspan_topology::paths) computes the best paths, and
//! `selection` decides whether a better path is worth moving to. Tables are computed at most once
//! an interval, only after a change, and only where the change may matter.
//!
//! * `links`: reported links. `capacity`: configured capacities. `overrides`, `pins`: operators'
//!   settings. `member`: nodes.
//! * `network`: the graph built from these. `selection`: the paths in use for a policy class.
//!   `net_choice`: the net in use between two nodes.
//! * With prices: `link_plan`: a link's predicted quality. `tariffs`: what nets cost. `branches`: neighbours whose paths are
//!   paid for. `path_forecasts`: what explanations say of these.
//! * `table`: a node's route table. `explain`, `link_costs`: why a path is used. `usual_rtt`: what a link's round
//!   trip usually is.

mod branches;
mod capacity;
mod explain;
mod link_costs;
mod link_plan;
mod links;
mod member;
mod net_choice;
mod network;
mod overrides;
mod path_forecasts;
mod pins;
mod selection;
mod table;
mod tariffs;
mod usual_rtt;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use longspan_api::{LinkMetrics, Switch};
use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::{
    graph::Graph,
    hysteresis::Verdict,
    paths::IndexedPath,
    policy::{Class, Classes, Media, TooManyClasses},
    routes::Extra,
};

pub use capacity::{BadCapacity, Capacities};
pub use links::{Condition, Report};
pub use member::Member;
pub use overrides::{CostOverride, LinkOverride, NodeOverride, Overrides};
pub use pins::PinRefused;
pub use selection::HOLD;
pub use table::Table;
pub use tariffs::Tariff;

use network::Network;
use selection::{LostPath, PathMove, Selection};

/// The time by both clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// The monotonic clock.
    pub time: Time,
    /// Wall clock, ms since the Unix epoch.
    pub unix_ms: u64,
}

/// Most path changes that one computation reports individually; the rest is only counted. When a
/// large relay fails, tens of thousands of pairs change.
const MAX_REPORTED_SWITCHES: usize = 256;
/// How soon paths are computed again while a cheaper one waits for the hold time.
const HELD_RETRY: Duration = Duration::from_secs(2);
/// The relays whose branches one computation updates, unless their tables change anyway.
const BRANCH_TABLES: usize = 32;

/// The result of a computation.
#[derive(Debug, Default)]
pub struct Routed {
    /// The nodes whose tables must be sent.
    pub push: Vec<NodeId>,
    /// Changed primary paths.
    pub switches: Vec<Switch>,
    /// The number of changed primary paths that are not in `switches`.
    pub more_moves: usize,
}

/// Keeps the reported links and the tables computed from them.
#[derive(Clone)]
pub struct Router {
    network: Network,
    classes: Classes,
    /// Since the last computation.
    classes_changed: bool,
    /// By the number of their paths in tables.
    selections: BTreeMap<u8, Selection>,
    tables: BTreeMap<NodeId, Table>,
    /// Nodes that have not been sent their present table.
    unsent: BTreeSet<NodeId>,
    /// Nodes whose table another controller computed. The next computation takes over its paths.
    adopted: BTreeSet<NodeId>,
    switches: VecDeque<Switch>,
    /// With prices: the relays whose branches are still to be updated, in turn.
    outdated_branches: VecDeque<usize>,
    max_switches: usize,
    every: Duration,
    last: Option<Time>,
    /// The time of the first change since the last computation.
    dirty: Option<Time>,
}

impl Router {
    /// A router that remembers `max_switches` path changes and computes at most once per `every`.
    pub fn new(max_switches: usize, every: Duration) -> Router {
        let mut router = Router {
            selections: BTreeMap::new(),
            network: Network::default(),
            classes: Classes::default(),
            classes_changed: false,
            tables: BTreeMap::new(),
            unsent: BTreeSet::new(),
            adopted: BTreeSet::new(),
            switches: VecDeque::new(),
            outdated_branches: VecDeque::new(),
            max_switches,
            every,
            last: None,
            dirty: None,
        };
        router.update_selections();
        router
    }

    /// Sets the configured capacities, which apply from the next report on.
    pub fn set_capacities(&mut self, capacities: Capacities) {
        self.network.capacities = capacities;
    }

    /// Takes the measurements of all links that end at `to`. A link that is missing is down.
    /// Reports must only name existing nodes: a node's links are kept until
    /// [`forget`](Router::forget).
    pub fn report(&mut self, now: Time, to: &NodeId, reports: &[Report]) {
        if self.network.report(now, to, reports) {
            self.changed(now);
        }
    }

    /// Replaces all operators' settings. They take effect at the next computation.
    pub fn set_overrides(&mut self, now: Time, overrides: Overrides) {
        if self.network.set_overrides(overrides) {
            self.update_selections();
            self.changed(now);
        }
    }

    /// The operators' settings.
    pub fn overrides(&self) -> &Overrides {
        &self.network.overrides
    }

    /// Whether the path from `from` over `nodes`, the destination last, can be pinned at present.
    pub fn check_pin(&self, from: &NodeId, nodes: &[NodeId]) -> Result<(), PinRefused> {
        pins::check(&self.network, from, nodes)
    }

    /// The number of a policy class, which stands in rooms' records and tickets. The paths of a new
    /// class are computed at the next computation.
    pub fn class(&mut self, now: Time, class: &Class) -> Result<u8, TooManyClasses> {
        let number = self.classes.clone().number(class)?;
        self.set_class(now, number, class)?;
        Ok(number)
    }

    /// Sets the policy class of a number that is already in use by rooms.
    pub fn set_class(
        &mut self,
        now: Time,
        number: u8,
        class: &Class,
    ) -> Result<(), TooManyClasses> {
        if self.classes.set(number, class)? {
            self.class_changed(now, number);
        }
        Ok(())
    }

    /// Frees the number of a policy class. Its paths leave the tables at the next computation.
    pub fn remove_class(&mut self, now: Time, number: u8) {
        if self.classes.remove(number) {
            self.class_changed(now, number);
        }
    }

    fn class_changed(&mut self, now: Time, number: u8) {
        self.selections.retain(|_, it| it.class != number);
        self.update_selections();
        self.classes_changed = true;
        self.changed(now);
    }

    /// Makes a selection for each class, and with prices another for its audio and messages.
    fn update_selections(&mut self) {
        // A free number below one that is in use has no paths, as no relay is in this country.
        let free = Class {
            residency: [*b"--"].into(),
            ..Class::default()
        };
        let last = self.classes.iter().last().map_or(0, |(last, _)| last);
        let video = (0..=last).map(|number| (number, number, Media::Video));
        let priced = self.classes.iter().filter(|_| self.network.is_priced);
        let audio = priced.map(|(number, _)| (Extra::Audio.of(number), number, Media::Audio));
        let mut known = std::mem::take(&mut self.selections);
        for (key, number, media) in video.chain(audio) {
            let selection = known.remove(&key).unwrap_or_else(|| {
                self.classes_changed = true;
                let class = self.classes.get(number).unwrap_or(&free);
                Selection::new(&self.network.graph, number, class, media)
            });
            self.selections.insert(key, selection);
        }
        self.classes_changed |= !known.is_empty();
    }

    /// All policy classes.
    pub fn classes(&self) -> &Classes {
        &self.classes
    }

    /// Requests a computation because something besides links changed, such as members or sessions.
    pub fn changed(&mut self, now: Time) {
        self.dirty = Some(self.dirty.map_or(now, |due| due.min(now)));
    }

    /// Sends all tables after the next computation.
    pub fn push_all(&mut self, now: Time) {
        self.unsent.extend(self.tables.keys().cloned());
        self.changed(now);
    }

    /// Takes over the table that a node already uses, if none is known here: another controller
    /// computed it. Its paths are kept for the hold time, and afterwards left only for better ones,
    /// like own paths.
    pub fn adopt(&mut self, now: Time, node: &NodeId, table: Table) {
        if !self.tables.contains_key(node) {
            self.tables.insert(node.clone(), table);
            self.adopted.insert(node.clone());
            self.changed(now);
        }
    }

    /// Sends this node's table after the next computation.
    pub fn push_to(&mut self, now: Time, node: &NodeId) {
        self.unsent.insert(node.clone());
        self.changed(now);
    }

    /// Removes a node and its links.
    pub fn forget(&mut self, node: &NodeId) {
        self.network.forget(node);
        self.tables.remove(node);
        self.unsent.remove(node);
        self.adopted.remove(node);
    }

    /// When to call [`recompute`](Router::recompute); `None` if nothing changed.
    pub fn due(&self) -> Option<Time> {
        let dirty = self.dirty?;
        Some(match self.last {
            Some(last) => dirty.max(last + self.every),
            None => dirty,
        })
    }

    /// A node's table.
    pub fn table(&self, node: &NodeId) -> Option<&Table> {
        self.tables.get(node)
    }

    /// The shortest measured round trip between two nodes over any net, in µs.
    pub fn rtt_us(&self, a: &NodeId, b: &NodeId) -> Option<u64> {
        let both = [
            self.network.links.rtt_us(a, b),
            self.network.links.rtt_us(b, a),
        ];
        both.into_iter().flatten().min()
    }

    /// The nodes whose packets reached this node before, but not over any net by its last report.
    pub fn lost(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.network.links.lost(node)
    }

    /// Sets pairs of relays that must always be neighbours, because they are in one placement
    /// group.
    pub fn set_required_links(&mut self, now: Time, pairs: BTreeSet<(NodeId, NodeId)>) {
        if self.network.set_required_links(pairs) {
            self.changed(now);
        }
    }

    /// All tables.
    pub fn tables(&self) -> impl Iterator<Item = (&NodeId, &Table)> {
        self.tables.iter()
    }

    /// All links in a fixed order.
    pub fn links(&self) -> Vec<LinkMetrics> {
        self.network.view()
    }

    /// Recent path changes, the newest last.
    pub fn switches(&self) -> impl DoubleEndedIterator<Item = &Switch> {
        self.switches.iter()
    }

    /// Computes all tables for these nodes.
    pub fn recompute(&mut self, now: Now, members: &[Member]) -> Routed {
        self.dirty = None;
        self.last = Some(now.time);
        let before = self.network.set_members(members);
        if before.is_some() || self.network.required_links_changed() {
            let default_class = self.selections.get(&0);
            let old_graph = before.as_ref().unwrap_or(&self.network.graph);
            let used = default_class.map(|class| class.used_steps(old_graph.relay_count()));
            let used: BTreeSet<(usize, usize)> = used.into_iter().flatten().collect();
            self.network.set_neighbours(before.as_ref(), &used);
        }
        let changes = self.network.update_graph(now.time);
        let mut routed = Routed::default();
        for class in self.selections.keys().copied().collect::<Vec<u8>>() {
            let Some(selection) = self.selections.get_mut(&class) else {
                continue;
            };
            let mut lost = Vec::new();
            match &before {
                Some(before) => {
                    (*selection, lost) = selection.for_graph(before, &self.network.graph)
                }
                None => selection.update(&self.network.graph, &changes.steps, &changes.renumbered),
            }
            for node in &self.adopted {
                let table = self
                    .tables
                    .get(node)
                    .and_then(|table| table.paths_of_class(class));
                if let (Some(from), Some(paths)) = (self.network.graph.number(node), table) {
                    selection.adopt(now.time, &self.network.graph, from, paths);
                }
            }
            self.select_paths(now, class, &mut routed);
            if let Some(before) = &before {
                for lost in lost {
                    self.report_lost_path(now, class, before, &lost, &mut routed);
                }
            }
        }
        let graph = &self.network.graph;
        self.adopted.retain(|node| graph.number(node).is_none());
        let rebuild_all = std::mem::take(&mut self.classes_changed) || changes.affects_all_tables;
        let is_settled = self.selections.values().all(|it| it.paths.is_settled());
        let has_changed = !changes.steps.is_empty() || !routed.switches.is_empty();
        let branches = self.due_branches(has_changed);
        for from in 0..self.network.graph.names().len() {
            self.update_table(from, rebuild_all || branches.contains(&from), &mut routed);
        }
        if !is_settled || !self.outdated_branches.is_empty() {
            self.changed(now.time);
        }
        for switch in &routed.switches {
            if self.switches.len() >= self.max_switches {
                self.switches.pop_front();
            }
            self.switches.push_back(switch.clone());
        }
        routed
    }

    /// The relays whose branches are updated now. They depend on the paths of other relays.
    fn due_branches(&mut self, has_changed: bool) -> Vec<usize> {
        let (outdated, count) = (
            &mut self.outdated_branches,
            self.network.graph.relay_count(),
        );
        if has_changed && self.network.is_priced {
            let next = outdated.front().copied().unwrap_or(0);
            *outdated = (0..count).map(|it| (next + it) % count).collect();
        }
        outdated
            .drain(..BRANCH_TABLES.min(outdated.len()))
            .collect()
    }

    fn select_paths(&mut self, now: Now, class: u8, routed: &mut Routed) {
        let Router {
            selections,
            network,
            ..
        } = self;
        let Some(selection) = selections.get_mut(&class) else {
            return;
        };
        let graph = &network.graph;
        let pins = pins::resolve(network, &selection.paths);
        let pinned = |from, to| pins.get(&(from, to)).copied();
        let (class, media) = (selection.class, selection.paths.traffic().media);
        let is_held = selection.select(now.time, graph, pinned, |moved| {
            // An adopted path has not failed: its links are not known yet.
            if moved.after.is_none() && !network.links.has_reported(&graph.names()[moved.from]) {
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
            self.changed(now.time + HELD_RETRY);
        }
    }

    /// Updates a node's table, and adds the node to those that must be sent one if necessary.
    fn update_table(&mut self, from: usize, rebuild: bool, routed: &mut Routed) {
        let graph = &self.network.graph;
        let id = &graph.names()[from];
        let known = self.tables.get(id);
        let is_due = rebuild
            || known.is_none_or(|known| {
                let of_paths = known
                    .classes
                    .keys()
                    .filter(|it| **it < Extra::VideoBranches.of(0));
                !of_paths.eq(self.selections.keys().skip(1))
            })
            || self.selections.values().any(|it| it.is_due(graph, from));
        let mut differs = false;
        if is_due {
            let mut table = self.network.table(from, &self.selections);
            if let Some(known) = known {
                table.keep_similar(known);
            }
            differs = known != Some(&table);
            if differs {
                self.tables.insert(id.clone(), table);
                for selection in self.selections.values_mut() {
                    selection.set_published(graph, from);
                }
            }
        }
        if self.unsent.remove(id) || differs {
            routed.push.push(id.clone());
        }
    }

    /// Reports the change of a path that crossed a node which no longer exists.
    fn report_lost_path(
        &self,
        now: Now,
        class: u8,
        before: &Graph,
        lost: &LostPath,
        routed: &mut Routed,
    ) {
        if routed.switches.len() >= MAX_REPORTED_SWITCHES {
            routed.more_moves += 1;
            return;
        }
        let graph = &self.network.graph;
        let old = selection::nodes(before, &lost.before, lost.from, lost.to);
        let gone = old.iter().find(|node| graph.number(node).is_none());
        let Some(selection) = self.selections.get(&class) else {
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
        });
    }
}

fn switch(now: Now, (class, media): (u8, Media), graph: &Graph, moved: &PathMove) -> Switch {
    let (from, to) = (moved.from, moved.to);
    let nodes = |path: &IndexedPath| selection::nodes(graph, path, from, to);
    let nets = |path: &IndexedPath| selection::nets(graph, path, from, to);
    let reason = match moved.verdict {
        Verdict::Failed if moved.after.is_none() => "no path is available".to_owned(),
        Verdict::Failed => "a link on the old path is down".to_owned(),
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
    }
}

#[cfg(test)]
mod tests;
