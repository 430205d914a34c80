//! Everything a leading controller knows and decides. Pure.
//!
//! Contract, as in all cores: `handle(now, input)`, then drain [`poll_output`](State::poll_output)
//! until it is empty; call [`handle_timeout`](State::handle_timeout) at
//! [`poll_timeout`](State::poll_timeout).
//!
//! [`State`] only routes (`dispatch`). Each part owns its fields, which are private to its module. For a change it is
//! borrowed as `NodesMut`, `RoomsMut` and so on, with shared references to the parts that it reads. What other parts
//! must do in turn is in its return value. [`query`] reads across all parts.
//!
//! Invariants:
//!
//! * Every commit compares the election resource, so a controller that was deposed without noticing it
//!   writes nothing.
//! * No node is sent a generation before it is committed, unless its edge has proposed one while the store is lost.
//! * What nodes report (themselves, edges in rooms) is kept in memory and written when the store can be
//!   reached, so it survives a lost store. Streams that are published survive too: each is written again
//!   under its generation unless a later one was granted.
//! * A node is removed when its lease ends in the store, not by a timer here: while the store is lost, no
//!   node is removed.

mod calls;
mod claims;
mod context;
mod delivery;
mod dispatch;
mod grace;
mod groups;
mod io;
pub mod key;
mod nodes;
mod overrides;
pub mod plan;
mod policies;
pub mod query;
pub mod resource;
mod resource_views;
mod rooms;
mod store;
pub mod version;

/// [`Store`] during a change, with the parts that it reads.
pub(crate) struct StoreMut<'a> {
    pub store: &'a mut Store,
    pub cx: &'a mut Context,
    pub grace: &'a Grace,
    pub nodes: &'a Nodes,
}

/// [`Nodes`] during a change, with the parts that it reads.
pub(crate) struct NodesMut<'a> {
    pub nodes: &'a mut Nodes,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub rooms: &'a Rooms,
}

/// [`Rooms`] during a change, with the parts that it reads.
pub(crate) struct RoomsMut<'a> {
    pub rooms: &'a mut Rooms,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub grace: &'a Grace,
    pub nodes: &'a Nodes,
    pub groups: &'a Groups,
    pub policies: &'a Policies,
}

/// [`Claims`] during a change, with the parts that it reads.
pub(crate) struct ClaimsMut<'a> {
    pub claims: &'a mut Claims,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub nodes: &'a Nodes,
    pub rooms: &'a Rooms,
    pub policies: &'a Policies,
}

/// [`Groups`] during a change, with the parts that it reads.
pub(crate) struct GroupsMut<'a> {
    pub groups: &'a mut Groups,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub nodes: &'a Nodes,
    pub rooms: &'a Rooms,
    pub overrides: &'a Overrides,
    pub policies: &'a Policies,
    pub router: &'a Router,
}

/// [`Overrides`] during a change, with the parts that it reads.
pub(crate) struct OverridesMut<'a> {
    pub overrides: &'a mut Overrides,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub nodes: &'a Nodes,
}

/// [`Policies`] during a change, with the parts that it reads.
pub(crate) struct PoliciesMut<'a> {
    pub policies: &'a mut Policies,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub grace: &'a Grace,
    pub nodes: &'a Nodes,
    pub rooms: &'a Rooms,
    pub groups: &'a Groups,
    pub overrides: &'a Overrides,
    pub router: &'a Router,
}

/// [`Delivery`] during a change, with the parts that it reads and the router that it runs.
pub(crate) struct DeliveryMut<'a> {
    pub delivery: &'a mut Delivery,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub grace: &'a Grace,
    pub nodes: &'a Nodes,
    pub rooms: &'a Rooms,
    pub groups: &'a Groups,
    pub overrides: &'a Overrides,
    pub policies: &'a Policies,
    pub versions: &'a Versions,
    pub router: &'a mut Router,
}

/// [`Traces`] during a change, with the parts that it reads.
pub(crate) struct TracesMut<'a> {
    pub traces: &'a mut Traces,
    pub cx: &'a mut Context,
    pub store: &'a Store,
    pub nodes: &'a Nodes,
    pub rooms: &'a Rooms,
    pub groups: &'a Groups,
    pub policies: &'a Policies,
    pub router: &'a Router,
}

#[cfg(test)]
mod tests;
mod traces;

use std::sync::Arc;

use longspan_proto::{safeguards::Seal, time::Time, wire::ticket::Signer};
use longspan_routing::Router;

use self::{
    claims::Claims, context::Context, delivery::Delivery, grace::Grace, groups::Groups,
    nodes::Nodes, overrides::Overrides, policies::Policies, rooms::Rooms, store::Store,
    traces::Traces, version::Versions,
};
pub use self::{
    delivery::{computation::Computation, user_keys::Keys},
    io::*,
    nodes::{membership::CONTROLLER_KEPT, unheard::UNKNOWN_FOR},
    overrides::tariffs::Tariff,
    policies::{cdns, controls},
    query::{LoadedEdge, erasures, jobs},
    rooms::prepared,
    store::commit::refusal,
};
use crate::limits::Limits;

/// How often idle rooms and expired nodes are looked for.
const SWEEP_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);

/// The state of a leading controller.
pub struct State {
    cx: Context,
    store: Store,
    grace: Grace,
    nodes: Nodes,
    rooms: Rooms,
    claims: Claims,
    groups: Groups,
    overrides: Overrides,
    policies: Policies,
    router: Router,
    delivery: Delivery,
    traces: Traces,
    versions: Versions,
    sweep_due: Time,
}

impl State {
    /// A controller that has not been elected yet.
    pub fn new(limits: Limits) -> State {
        let mut router = Router::new(limits.switches, limits.recompute_every);
        router.set_capacities(limits.capacities.clone());
        State {
            cx: Context::new(limits),
            store: Store::new(),
            grace: Grace::default(),
            nodes: Nodes::default(),
            rooms: Rooms::default(),
            claims: Claims::default(),
            groups: Groups::default(),
            overrides: Overrides::default(),
            policies: Policies::default(),
            router,
            delivery: Delivery::default(),
            traces: Traces::default(),
            versions: Versions::default(),
            sweep_due: Time::ZERO,
        }
    }

    /// Processes an input.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.cx.now = now;
        match input {
            Input::Computed(computation) => self.delivery_mut().computed(*computation),
            Input::Leading {
                election,
                era,
                last_audit,
                snapshot,
            } => self.leading(election, era, last_audit, snapshot),
            Input::ElectionRenewed(at) => self.delivery_mut().election_renewed(at),
            Input::Time => {}
            Input::StoreLost(why) => self.store_mut().lost(why),
            Input::EraRaised(era) => self.era_raised(era),
            Input::StoreChanged(batch) => self.store_changed(batch),
            Input::StoreReplied(id, result) => self.store_replied(id, result),
            Input::Joined { conn, fresh, join } => self.join(conn, *join, fresh),
            Input::UserKeys(keys) => self.delivery_mut().set_user_keys(keys),
            Input::SnapshotEntries(prefix, entries) => {
                self.delivery
                    .snapshots
                    .set_entries(&self.cx, prefix, entries);
            }
            Input::Disconnected(conn) => self.disconnected(conn),
            Input::Received(conn, message) => self.received(conn, message),
            Input::Claim(id, claim) => self.claim(id, claim),
            Input::Release {
                session,
                room,
                stream,
                generation,
            } => self.release(session, &room, &stream, generation),
            Input::Membership(id, request) => self.nodes_mut().request_membership(id, request),
            Input::Recover(id, request) => match request.subject {
                Recovered::Store => self.store_mut().accept_store(id, &request),
                Recovered::Group(group) => self.recover_group(id, group, &request),
            },
            Input::Trace(id, room) => self.traces_mut().begin(id, room),
            Input::MoveRoom(id, request) => {
                self.rooms_mut().request_move(id, request, None);
                self.request_move_targets();
            }
        }
    }

    /// The next thing for the driver to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.cx.next_output()
    }

    /// When [`handle_timeout`](State::handle_timeout) is to be called.
    pub fn poll_timeout(&self) -> Option<Time> {
        if self.store.election() == 0 {
            return None;
        }
        let grace_ends = self.grace.until();
        let after_grace = |due: Time| grace_ends.map_or(due, |ends| due.max(ends));
        [
            grace_ends,
            self.overrides.due(),
            self.traces.due(),
            self.store.loss_due(),
            self.nodes.newcomer_due(),
            Some(self.sweep_due),
            self.delivery
                .push_due(&self.cx, &self.router)
                .map(after_grace),
            self.delivery.is_pruning().then_some(self.cx.now.time),
            self.groups.due().map(after_grace),
            self.rooms.moves_due().map(after_grace),
            self.rooms.homes_due().map(after_grace),
            self.policies.due().map(after_grace),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Does everything that is due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.cx.now = now;
        let is_due = |due: Option<Time>| due.is_some_and(|due| due <= now.time);
        if is_due(self.overrides.due()) {
            if self.overrides.has_expired(&self.cx) {
                self.overrides_changed();
            }
            self.overrides_mut().delete_expired();
        }
        self.traces_mut().end_overdue();
        if is_due(self.store.loss_due()) {
            self.store_mut().push_store_state();
        }
        for id in self.nodes.unopposed_newcomers(&self.cx) {
            self.admit_newcomer(&id);
        }
        if is_due(self.grace.until()) {
            self.end_grace();
        }
        self.delivery_mut().push_delayed();
        if self.sweep_due <= now.time {
            self.sweep();
        }
        self.delivery_mut().prune_subsets();
        if is_due(self.groups.due()) && !self.grace.is_running() {
            self.reconcile_groups();
        }
        if is_due(self.rooms.homes_due()) {
            self.place_at_homes();
        }
        if is_due(self.rooms.moves_due()) {
            self.rooms_mut().reconcile_moves();
            self.request_move_targets();
            self.delivery_mut().push_moves();
        }
        if is_due(self.policies.due()) {
            self.reconcile_policies();
        }
        self.delivery_mut().route();
    }

    /// Signs room tickets from now on, and has relays demand them.
    pub fn sign_tickets(&mut self, signer: Arc<Signer>) {
        self.delivery.set_signer(signer);
    }

    /// Gives relays sealed copies of what restricts somebody, and accepts those back after a loss.
    pub fn seal_safeguards(&mut self, seal: Arc<Seal>) {
        self.delivery.sealed.set_seal(seal);
    }

    /// Removes expired nodes, places rooms that are not placed yet, and deletes idle rooms, reset
    /// policies and unused policy classes.
    fn sweep(&mut self) {
        self.sweep_due = self.cx.now.time + SWEEP_INTERVAL;
        self.rooms.recount(&self.cx, &self.policies);
        if !self.store.is_up() {
            return;
        }
        self.remove_expired();
        self.nodes_mut().record_down();
        self.store_mut().record_loss();
        self.store_mut().restore_members();
        self.nodes_mut().expire_unheard();
        // They are among all rooms, which are placed next.
        self.rooms.take_unplaced();
        self.place_rooms();
        self.delivery_mut().renew_tickets();
        self.delivery_mut().begin_pruning();
        for name in self.rooms.vacant() {
            let changed = self.rooms_mut().set_occupied(&name, false);
            self.delivery_mut().notify_rooms(changed);
        }
        self.policies_mut().delete_reset_policies();
        self.policies_mut().expire_settings();
        self.policies_mut().reclaim_classes();
        let changed = self.rooms_mut().delete_idle();
        self.delivery_mut().notify_rooms(changed);
    }
}

/// The known name most similar to `name`, if it is similar enough to have been meant.
pub fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    // As on the command line: Jaro–Winkler tolerates swapped letters and wrong endings.
    const MIN_SIMILARITY: f64 = 0.7;
    let similar = known
        .map(|known| (strsim::jaro_winkler(name, known), known))
        .filter(|(similarity, _)| *similarity >= MIN_SIMILARITY);
    similar
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, known)| known.to_owned())
}
