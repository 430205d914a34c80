//! One computation of routes, and of the messages that bring nodes their tables.
//!
//! That of a large backbone takes most of a second, which publishers must not wait for. So the router is lent to the
//! driver, which computes on another thread. Meanwhile the state handles claims, rooms and leases, and keeps all
//! other inputs for later.

use std::{collections::BTreeMap, fmt, sync::Arc};

use longspan_api::Switch;
use longspan_proto::{control, ids::NodeId};
use longspan_routing::{Member, Router};
use longspan_topology::{
    encoding,
    routes::{Routes, Version},
};

use super::{
    Input, NodeMessage, Now, State,
    calls::{Initiator, Purpose},
};

/// The router, and all that it needs.
pub struct Computation {
    pub(super) router: Router,
    pub(super) now: Now,
    pub(super) members: Vec<Member>,
    /// Of the new tables.
    pub(super) version: Version,
    /// The nodes that have a session, and the routes that they hold.
    pub(super) held: BTreeMap<NodeId, Option<Arc<Routes>>>,
    pub(super) switches: Vec<Switch>,
    /// The nodes whose tables are due, also those without a session.
    pub(super) due: usize,
    pub(super) messages: Vec<(NodeId, control::Table)>,
}

impl Computation {
    /// Computes the routes.
    pub fn run(&mut self) {
        let routed = self.router.recompute(self.now, &self.members);
        (self.switches, self.due) = (routed.switches, routed.push.len());
        for id in routed.push {
            let (Some(table), Some(held)) = (self.router.table(&id), self.held.get_mut(&id)) else {
                continue;
            };
            let routes = Arc::new(table.routes(self.version));
            let message = match held.replace(routes.clone()) {
                Some(before) => encoding::encode_change(&before, &routes),
                None => encoding::encode(&routes),
            };
            self.messages.push((id, message));
        }
    }
}

impl fmt::Debug for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Computation({:?})", self.version)
    }
}

impl State {
    /// Whether the router is lent. Views must wait until it is back, and no timeout is due before.
    pub fn is_computing(&self) -> bool {
        self.postponed.is_some()
    }

    /// The number of inputs that wait for the router.
    pub fn postponed(&self) -> usize {
        self.postponed.as_ref().map_or(0, Vec::len)
    }

    /// Whether an input neither uses the router, nor depends on an earlier one that does.
    pub(super) fn is_independent_of_routing(&self, input: &Input) -> bool {
        match input {
            Input::Computed(_)
            | Input::ElectionRenewed(_)
            | Input::Claim(..)
            | Input::Release { .. } => true,
            Input::Received(
                conn,
                NodeMessage::Heartbeat | NodeMessage::Watch { .. } | NodeMessage::Unwatch(_),
            ) => self.conns.contains_key(conn),
            Input::StoreReplied(call, Ok(_)) => match self.calls.get(call) {
                Some(Purpose::Change(change)) => {
                    matches!(change.initiator, Initiator::Placement { .. })
                }
                Some(Purpose::Claim(..) | Purpose::RenewLease(..) | Purpose::SyncNode(..)) => true,
                _ => false,
            },
            _ => false,
        }
    }
}
