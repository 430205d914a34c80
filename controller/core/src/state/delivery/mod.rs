//! What each node is sent, and when: the directory, route tables, rooms, tickets, keys, groups, policies and snapshots.
//!
//! It reads what the other parts have decided, and no other part reads it.

pub(super) mod computation;
mod directory;
mod groups;
mod moved_classes;
mod rooms;
mod sealed;
mod snapshots;
mod subsets;
pub(super) mod table_state;
pub(super) mod tables;
mod tickets;
pub(super) mod user_keys;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use longspan_proto::{
    control,
    ids::{NodeId, RoomName},
    pace::Pace,
    time::Time,
    wire::ticket::Signer,
};
use longspan_routing::Router;
use longspan_topology::routes::Routes;

use self::{
    directory::Directories, rooms::UpdatePacing, sealed::Sealed, snapshots::Snapshots,
    subsets::Subset, table_state::TableState, tickets::GivenTickets, user_keys::Keys,
};
use super::{
    Conn, DeliveryMut, HeldRoom,
    context::Context,
    key::{GroupId, Key},
    nodes::{Node, Nodes},
};

#[derive(Default)]
pub(crate) struct Delivery {
    /// One for each node that has a session or a lease.
    recipients: BTreeMap<NodeId, Recipient>,

    directories: Directories,
    /// The backbone has had [`large_backbone`](crate::limits::Limits::large_backbone) nodes during this term.
    is_large: bool,
    /// When the directory is sent to all nodes.
    directory_due: Option<Time>,
    /// Edges whose subsets the last sweep has left to be pruned.
    unpruned: Vec<NodeId>,

    /// Rooms that were withheld during the grace period and are still to be sent.
    withheld: VecDeque<RoomName>,
    /// When deferred updates of rooms are sent.
    deferred_due: Option<Time>,
    /// Signs room tickets; none: none are given, and relays demand none.
    ticket_signer: Option<Arc<Signer>>,

    /// This controller may push route tables until then. Another may lead afterwards.
    lead_until: Time,
    /// False once `lead_until` has passed: no routes are computed until the election is renewed.
    may_route: bool,
    /// No computation begins before this.
    next_computation: Time,
    /// Numbers the route tables of one election.
    table_n: u64,

    /// The keys of users' tokens; none: they have not been read yet.
    user_keys: Option<Keys>,
    /// Keys that were read while it was unknown whether the store is whole.
    unchecked_keys: Option<Keys>,

    pub snapshots: Snapshots,
    pub sealed: Sealed,
}

/// What a node was sent on its present connection.
#[derive(Debug, Default)]
pub(crate) struct Recipient {
    pace: Pace,
    pub table: TableState,
    subset: Subset,
    /// What it has of the rooms that have neither been sent nor changed since it named them.
    rooms_held: BTreeMap<RoomName, HeldRoom>,
    pacing: UpdatePacing,
    tickets: GivenTickets,
    /// The groups it was last sent, with the age of each resource.
    groups_sent: Vec<(GroupId, (u16, u64))>,
    moves_sent: control::Moves,
    pub policies_sent: control::Policies,
    pub tenancy_sent: control::Tenancy,
}

impl Delivery {
    /// Whether the election's lease lasts at this time, so that no other controller leads.
    pub fn leads_at(&self, now: Time) -> bool {
        now < self.lead_until
    }

    pub fn recipients(&self) -> &BTreeMap<NodeId, Recipient> {
        &self.recipients
    }

    pub fn user_keys(&self) -> Option<&Keys> {
        self.user_keys.as_ref()
    }

    pub fn reset_recipient(&mut self, id: &NodeId) {
        self.recipients.insert(id.clone(), Recipient::default());
    }

    pub fn remove_recipient(&mut self, id: &NodeId) {
        self.recipients.remove(id);
        self.snapshots.forget(id);
        self.sealed.forget(id);
    }

    /// A resource was written or deleted.
    pub fn mark_key(&mut self, cx: &Context, key: &Key) {
        self.snapshots.mark_key(cx, key);
        self.sealed.mark_key(cx, key);
    }

    /// When the directory, rooms, route tables or snapshots are to be sent next.
    pub fn push_due(&self, cx: &Context, router: &Router) -> Option<Time> {
        let withheld = (!self.withheld.is_empty()).then_some(cx.now.time);
        let tables = self.routing_due(router).filter(|_| self.may_route);
        let all = [
            self.directory_due,
            self.deferred_due,
            withheld,
            tables,
            self.snapshots.due(),
            self.sealed.due(),
        ];
        all.into_iter().flatten().min()
    }
}

impl DeliveryMut<'_> {
    /// A node has a new connection, and may hold routes. What it was sent on an earlier one counts no more.
    pub fn welcomed(&mut self, id: &NodeId, pace: Pace, held: Option<Routes>) {
        let mut recipient = Recipient {
            pace,
            ..Recipient::default()
        };
        if let Some(held) = held {
            recipient.table.routes = Some(held.clone().into());
            self.router.adopt(self.cx.now.time, id, held.into());
        }
        self.delivery.recipients.insert(id.clone(), recipient);
    }

    /// Sends the directory, the rooms and the snapshots that are due.
    pub fn push_delayed(&mut self) {
        let now = self.cx.now.time;
        if !self.grace.is_running() && self.delivery.directory_due.is_some_and(|due| due <= now) {
            self.push_directory();
        }
        self.send_deferred_rooms(now);
        self.send_withheld_rooms();
        self.push_snapshots();
        self.push_sealed();
    }

    /// Whether the store, as this controller knows it, is complete and current.
    fn knows_store(&self) -> bool {
        self.store.is_up()
            && !self.nodes.is_empty()
            && !self.store.awaits_era()
            && !self.store.store_state().is_unaccepted
            && !self.grace.is_running()
            && self.delivery.leads_at(self.cx.now.time)
    }
}

/// The nodes that have a session, each with its connection and what it was sent.
fn connected<'a>(
    recipients: &'a mut BTreeMap<NodeId, Recipient>,
    nodes: &'a Nodes,
) -> impl Iterator<Item = (&'a Node, Conn, &'a mut Recipient)> {
    recipients.iter_mut().filter_map(|(id, recipient)| {
        let node = nodes.get(id)?;
        Some((node, node.conn?, recipient))
    })
}
