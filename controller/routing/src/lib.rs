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
//! * `network`: builds the `mesh` and its graph from these. `net_choice`: the net in use between two nodes.
//! * `computation`: one search for paths. `selection`: the paths in use for a policy class. `derived`: those of edges in a
//!   large backbone.
//! * With prices: `link_plan`: a link's predicted quality. `tariffs`: what nets cost. `branches`: neighbours whose paths are
//!   paid for. `path_forecasts`: what explanations say of these.
//! * `table`: a node's route table. `ways`: the paths that nodes choose from it. `explain`, `link_costs`: why a path is used. `usual_rtt`: what a link's round
//!   trip usually is.

mod branches;
mod capacity;
mod computation;
mod derived;
mod explain;
mod link_costs;
mod link_plan;
mod links;
mod member;
mod mesh;
mod net_choice;
mod network;
mod overrides;
mod path_forecasts;
mod pins;
mod selection;
mod table;
mod tariffs;
mod usual_rtt;
mod ways;

use std::{
    borrow::Cow,
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use longspan_api::{LinkMetrics, Scope, Switch};
use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::policy::{Class, Classes, TooManyClasses};

pub use capacity::{BadCapacity, Capacities};
pub use computation::Computation;
pub use links::{Condition, Report};
pub use member::Member;
pub use overrides::{CostOverride, LinkOverride, NodeOverride, Overrides};
pub use pins::PinRefused;
pub use selection::HOLD;
pub use table::Table;
pub use tariffs::Tariff;

use computation::Search;
use derived::Tables;
use network::Network;
use selection::Selection;

/// The time by both clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    /// The monotonic clock.
    pub time: Time,
    /// Wall clock, ms since the Unix epoch.
    pub unix_ms: u64,
}

/// The result of a computation.
#[derive(Debug, Default)]
pub struct Routed {
    /// The nodes whose tables must be sent. A derived one may be as before.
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
    /// Since the last computation began.
    changed_classes: BTreeSet<u8>,
    /// None while a computation has it.
    search: Option<Search>,
    tables: Tables,
    /// Nodes that were removed since the last computation began.
    forgotten: BTreeSet<NodeId>,
    /// Nodes that have not been sent their present table.
    unsent: BTreeSet<NodeId>,
    /// Nodes whose table another controller computed. The next computation takes over its paths.
    adopted: BTreeSet<NodeId>,
    switches: VecDeque<Switch>,
    max_switches: usize,
    every: Duration,
    last: Option<Time>,
    /// The time of the first change since the last computation.
    dirty: Option<Time>,
}

impl Router {
    /// A router that remembers `max_switches` path changes and computes at most once per `every`.
    pub fn new(max_switches: usize, every: Duration) -> Router {
        Router {
            network: Network::default(),
            classes: Classes::default(),
            changed_classes: BTreeSet::new(),
            search: Some(Search::default()),
            tables: Tables::default(),
            forgotten: BTreeSet::new(),
            unsent: BTreeSet::new(),
            adopted: BTreeSet::new(),
            switches: VecDeque::new(),
            max_switches,
            every,
            last: None,
            dirty: None,
        }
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
            self.changed(now);
        }
    }

    /// The operators' settings.
    pub fn overrides(&self) -> &Overrides {
        &self.network.overrides
    }

    /// Whether the path from `from` over `nodes`, the destination last, can be pinned at present.
    pub fn check_pin(&self, from: &Scope, nodes: &[Scope]) -> Result<(), PinRefused> {
        pins::check_any(&self.network, from, nodes)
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
        self.changed_classes.insert(number);
        self.changed(now);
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
        let nodes = self
            .tables
            .computed
            .keys()
            .chain(self.tables.uplinks.keys());
        self.unsent.extend(nodes.cloned());
        self.changed(now);
    }

    /// Takes over the table that a node already uses, if none is known here: another controller
    /// computed it. Its paths are kept for the hold time, and afterwards left only for better ones,
    /// like own paths.
    pub fn adopt(&mut self, now: Time, node: &NodeId, table: Table) {
        if !self.tables.computed.contains_key(node) && !self.tables.uplinks.contains_key(node) {
            self.tables.computed.insert(node.clone(), table.into());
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
        self.tables.forget(node);
        self.forgotten.insert(node.clone());
        self.unsent.remove(node);
        self.adopted.remove(node);
    }

    /// When to call [`recompute`](Router::recompute); `None` if nothing changed, or while a computation runs.
    pub fn due(&self) -> Option<Time> {
        let dirty = self.dirty.filter(|_| !self.is_computing())?;
        Some(match self.last {
            Some(last) => dirty.max(last + self.every),
            None => dirty,
        })
    }

    /// A node's table.
    pub fn table(&self, node: &NodeId) -> Option<Cow<'_, Table>> {
        let graph = &self.network.mesh.graph;
        self.table_to(node, &graph.names()[..graph.relay_count()])
    }

    /// The same, with derived paths only to these relays.
    pub fn table_to(&self, node: &NodeId, relays: &[NodeId]) -> Option<Cow<'_, Table>> {
        let derived = self.derived_table(node, relays).map(Cow::Owned);
        derived.or_else(|| Some(Cow::Borrowed(&**self.tables.computed.get(node)?)))
    }

    /// An edge's table with the paths to these relays; none: its paths are not derived, or it has not reported yet.
    pub fn derived_table(&self, edge: &NodeId, relays: &[NodeId]) -> Option<Table> {
        let basis = (&*self.network.mesh, &self.classes);
        self.tables.derive(basis, edge, relays)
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

    /// Whether `other` is among the nodes that a node has [`lost`](Router::lost).
    pub fn has_lost(&self, node: &NodeId, other: &NodeId) -> bool {
        self.network.links.has_lost(node, other)
    }

    /// Sets pairs of relays that must always be neighbours, because they are in one placement
    /// group.
    pub fn set_required_links(&mut self, now: Time, pairs: BTreeSet<(NodeId, NodeId)>) {
        if self.network.set_required_links(pairs) {
            self.changed(now);
        }
    }

    /// All tables but derived ones.
    pub fn tables(&self) -> impl Iterator<Item = (&NodeId, &Table)> {
        self.tables.computed.iter().map(|(node, it)| (node, &**it))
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
        let Some(mut computation) = self.begin(now, members) else {
            return Routed::default();
        };
        computation.run();
        self.finish(computation)
    }

    /// Whether a computation has begun and is not finished.
    pub fn is_computing(&self) -> bool {
        self.search.is_none()
    }

    /// Begins a computation for these nodes, which may run on another thread; none: one is running. Meanwhile the router
    /// takes all changes, and has the tables of the last one.
    pub fn begin(&mut self, now: Now, members: &[Member]) -> Option<Computation> {
        let search = self.search.take()?;
        (self.dirty, self.last) = (None, Some(now.time));
        self.forgotten.clear();
        let before = self.network.set_members(members);
        if before.is_some() || self.network.required_links_changed() {
            let used = search.used_steps(before.as_ref().unwrap_or(&self.network.mesh.graph));
            self.network.set_neighbours(before.as_ref(), &used);
        }
        let mut changes = self.network.update_graph(now.time);
        let (network, graph) = (&self.network, &self.network.mesh.graph);
        let is_derived = |node: &NodeId| network.member(node).is_some_and(|it| it.is_derived);
        self.tables.computed.retain(|node, _| !is_derived(node));
        self.tables.uplinks.retain(|node, _| is_derived(node));
        for (edge, relay, weights) in changes.uplinks.drain(..) {
            let best = network.member(&edge).and_then(|it| it.best.as_ref());
            let is_standby = best.is_some_and(|best| *best != relay);
            if self
                .tables
                .set_uplink(&edge, (&relay, is_standby), &weights)
            {
                self.unsent.insert(edge);
            }
        }
        let is_member = |node: &NodeId| network.member(node).is_some();
        let names = graph.names().iter();
        Some(Computation {
            now,
            search,
            mesh: network.mesh.clone(),
            before,
            changes,
            classes: self.classes.clone(),
            changed_classes: std::mem::take(&mut self.changed_classes),
            pins: pins::usable(network),
            has_reported: names.map(|it| network.links.has_reported(it)).collect(),
            adopted: self.adopted.extract_if(.., is_member).collect(),
            unsent: self.unsent.extract_if(.., is_member).collect(),
            tables: self.tables.clone(),
            routed: Routed::default(),
            again: None,
        })
    }

    /// Takes the results of a computation that has run.
    pub fn finish(&mut self, computation: Computation) -> Routed {
        let Computation {
            search,
            tables,
            routed,
            again,
            ..
        } = computation;
        self.search = Some(search);
        let mut computed = tables.computed;
        computed.retain(|node, _| !self.forgotten.contains(node));
        self.tables.computed.extend(computed);
        if let Some(again) = again {
            self.changed(again);
        }
        self.switches.extend(routed.switches.iter().cloned());
        let excess = self.switches.len().saturating_sub(self.max_switches.max(1));
        self.switches.drain(..excess);
        routed
    }

    /// The paths in use for a policy class; none while a computation runs.
    fn selection(&self, class: u8) -> Option<&Selection> {
        self.search.as_ref()?.selections.get(&class)
    }
}

#[cfg(test)]
mod tests;
