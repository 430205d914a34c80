//! The grace period after this controller was elected.
//!
//! At first it knows no links. If no controller led for longer than leases live, it knows no nodes, rooms or
//! streams either, while all of them run. Route tables, a directory or rooms computed from that would tear
//! down what works. So they are withheld until all known relays have joined and reported, or [`GRACE`] has
//! passed. Only a node that joins without routes gets the directory at once.

use std::{collections::BTreeSet, time::Duration};

use longspan_proto::{ids::NodeId, time::Time, wire::Role};

use super::{Join, context::Context, nodes::Nodes};

/// A node notices after 5 s that its controller has stopped, may try it once more (2 s for a welcome), and tries another
/// one at least every 2 s. In a large backbone its pace lengthens each of these.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Grace {
    /// When the full period ends.
    ends: Option<Time>,
    until: Option<Time>,
    /// Relays that have not reported yet.
    awaited: BTreeSet<NodeId>,
    /// The store lacks resources of running nodes. There may be more such nodes, so the full period is waited.
    is_incomplete: bool,
}

impl Grace {
    /// When the period ends at the latest; none: it is over.
    pub fn until(&self) -> Option<Time> {
        self.until
    }

    /// A lease ended. A relay that has not reported yet may still run: while no controller led, nobody
    /// renewed its lease.
    pub fn lease_ended(&mut self, node: &NodeId) {
        self.is_incomplete |= self.awaited.contains(node);
    }

    pub fn begin(&mut self, cx: &Context, nodes: &Nodes) {
        let relays = nodes.relays();
        let awaited: BTreeSet<NodeId> = relays.map(|n| n.info.id.clone()).collect();
        let pace = nodes.pace(Role::Relay);
        let ends = cx.now.time + GRACE + 2 * pace.timeout(pace.interval(Duration::ZERO));
        *self = Grace {
            ends: Some(ends),
            until: (!awaited.is_empty()).then_some(ends),
            awaited,
            is_incomplete: false,
        };
    }

    /// Whether the period has not ended yet.
    pub fn is_running(&self) -> bool {
        self.until.is_some()
    }

    /// A relay has reported, or was removed. Returns whether it was the last one, which ends the period.
    pub fn stop_waiting_for(&mut self, relay: &NodeId) -> bool {
        self.awaited.remove(relay) && self.awaited.is_empty() && !self.is_incomplete
    }

    /// Waits for the full period if a node that joins has routes to unknown ones.
    pub fn extend_for(&mut self, cx: &Context, nodes: &Nodes, join: &Join) {
        let id = &join.node.id;
        let mut named = join.held.iter().flat_map(|held| held.paths.keys());
        let is_unknown = |node: &NodeId| node != id && !nodes.contains_key(node);
        let is_incomplete = join.carries && named.any(is_unknown);
        let ends = self.ends;
        if is_incomplete && ends.is_some_and(|ends| cx.now.time < ends) {
            self.until = ends;
            self.is_incomplete = true;
        }
    }

    pub fn end(&mut self) {
        self.until = None;
        self.awaited.clear();
    }
}
