//! Everything a leading controller knows and decides. Pure.
//!
//! Contract, as in all cores: `handle(now, input)`, then drain [`poll_output`](State::poll_output)
//! until it is empty; call [`handle_timeout`](State::handle_timeout) at
//! [`poll_timeout`](State::poll_timeout).
//!
//! Invariants:
//!
//! * Every commit compares the election resource, so a controller that was deposed without noticing it
//!   writes nothing.
//! * A generation exists once its resource is committed. No node is sent it earlier.
//! * What nodes report (themselves, edges in rooms) is kept in memory and written when the store can be
//!   reached, so it survives a lost store. Streams that are published survive too: each is written again
//!   under its generation unless a later one was granted.
//! * A node is removed when its lease ends in the store, not by a timer here: while the store is lost, no
//!   node is removed.

mod calls;
pub mod cdns;
mod claims;
mod commit;
mod computation;
pub mod controls;
mod directory;
mod edge_drain;
pub mod erasures;
pub mod expiry;
mod groups;
mod impact;
mod io;
pub mod jobs;
mod journals;
pub mod key;
mod membership;
mod mirror;
mod moves;
mod name_conflicts;
mod node_sync;
mod nodes;
mod overrides;
mod policies;
mod pool;
pub mod prepared;
mod preview;
mod publishers;
pub mod resource;
mod resource_views;
mod room_quota;
mod rooms;
mod shares;
mod store_loss;
mod subsets;
mod table_state;
mod tables;
mod takeover_grace;
mod tenant_edges;
#[cfg(test)]
mod tests;
mod tickets;
mod traces;
mod unheard;
mod update_pacing;
mod user_keys;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use longspan_proto::{
    ids::{NodeId, Region, RoomName},
    time::Time,
    wire::ticket::Signer,
};
use longspan_routing::Router;
use longspan_topology::routes::Version;

use self::{
    mirror::StoredValue,
    nodes::Node,
    rooms::{PublishedStream, Room, RoomEdge},
};
use crate::limits::Limits;
pub use computation::Computation;
pub use directory::LoadedEdge;
pub use io::*;
use longspan_store::Revision;
pub use membership::CONTROLLER_KEPT;
pub use overrides::tariffs::Tariff;
pub use unheard::UNKNOWN_FOR;
pub use user_keys::Keys;

/// The state of a leading controller.
pub struct State {
    limits: Limits,
    outputs: VecDeque<Output>,
    /// The time of the last input.
    now: Now,

    /// The revision of this controller's election resource; 0 before it was elected.
    election: Revision,
    /// This controller may push route tables until then. Another may lead afterwards.
    lead_until: Time,
    /// `lead_until` has passed: no routes are computed until the election is renewed.
    routing_paused: bool,
    grace: takeover_grace::TakeoverGrace,

    /// The store can be reached.
    store_up: bool,
    /// Why it could not be reached last.
    store_lost: Arc<str>,
    era: u16,
    /// The era to which the store's is to be raised.
    wanted_era: u16,
    loss: store_loss::StoreLoss,
    /// The store's highest revision so far.
    revision: Revision,
    /// The store's highest revision since all resources were last read. It is lower than `revision` if the
    /// store was restored from a backup.
    read_revision: Revision,
    /// The store's resources, as far as they are known.
    mirror: BTreeMap<key::Key, StoredValue>,
    calls: BTreeMap<CallId, calls::Purpose>,
    next_call: CallId,

    nodes: BTreeMap<NodeId, Node>,
    /// The relays among them, by region.
    relays: BTreeMap<Region, Vec<NodeId>>,
    conns: BTreeMap<Conn, NodeId>,
    directories: directory::Directories,
    /// The backbone has had [`Limits::large_backbone`] nodes during this term.
    is_large: bool,
    /// When the directory is sent to all nodes.
    directory_due: Option<Time>,

    rooms: BTreeMap<RoomName, Room>,
    /// Rooms in use that may lack their resource or their group.
    unplaced: BTreeSet<RoomName>,
    /// The open rooms of each tenant: those at the last sweep, and those that nodes have opened since.
    room_tally: longspan_proto::share::Tally,
    /// Rooms that were withheld during the grace period and are still to be sent.
    withheld: VecDeque<RoomName>,
    /// Edges whose subsets the last sweep has left to be pruned.
    unpruned: Vec<NodeId>,
    /// When deferred updates of rooms are sent.
    deferred_due: Option<Time>,
    sweep_due: Time,
    claims: claims::Claims,

    /// Signs room tickets; none: none are given, and relays demand none.
    ticket_signer: Option<Arc<Signer>>,

    router: Router,
    /// No computation begins before this.
    next_computation: Time,
    /// Numbers the route tables of one election.
    table_n: u64,

    overrides: overrides::Overrides,
    membership: membership::Membership,
    unheard: unheard::Unheard,
    name_conflicts: name_conflicts::NameConflicts,
    /// The keys of users' tokens; none: they have not been read yet.
    user_keys: Option<Keys>,
    controls: controls::Controls,
    policies: policies::Policies,
    groups: groups::Groups,
    moves: moves::Moves,
    traces: traces::Traces,
}

impl State {
    /// A controller that has not been elected yet.
    pub fn new(limits: Limits) -> State {
        let mut router = Router::new(limits.switches, limits.recompute_every);
        router.set_capacities(limits.capacities.clone());
        State {
            limits,
            outputs: VecDeque::new(),
            now: Now::default(),
            election: 0,
            lead_until: Time::ZERO,
            routing_paused: true,
            grace: takeover_grace::TakeoverGrace::default(),
            store_up: false,
            store_lost: "it has not been read yet".into(),
            era: 0,
            wanted_era: 0,
            loss: store_loss::StoreLoss::default(),
            revision: 0,
            read_revision: 0,
            mirror: BTreeMap::new(),
            calls: BTreeMap::new(),
            next_call: 0,
            nodes: BTreeMap::new(),
            conns: BTreeMap::new(),
            directories: directory::Directories::default(),
            directory_due: None,
            rooms: BTreeMap::new(),
            unplaced: BTreeSet::new(),
            room_tally: Default::default(),
            withheld: VecDeque::new(),
            unpruned: Vec::new(),
            deferred_due: None,
            sweep_due: Time::ZERO,
            claims: claims::Claims::default(),
            ticket_signer: None,
            router,
            is_large: false,
            relays: BTreeMap::new(),
            next_computation: Time::ZERO,
            table_n: 0,
            overrides: overrides::Overrides::default(),
            membership: membership::Membership::default(),
            unheard: unheard::Unheard::default(),
            name_conflicts: name_conflicts::NameConflicts::default(),
            user_keys: None,
            controls: controls::Controls::default(),
            policies: policies::Policies::default(),
            groups: groups::Groups::default(),
            moves: moves::Moves::default(),
            traces: traces::Traces::default(),
        }
    }

    /// Processes an input.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.now = now;
        match input {
            Input::Computed(computation) => self.computed(now, *computation),
            Input::Leading {
                election,
                era,
                last_audit,
                snapshot,
            } => self.leading(now, election, era, last_audit, snapshot),
            Input::ElectionRenewed(at) => {
                self.lead_until = at + self.limits.election_ttl;
                self.routing_paused = false;
            }
            Input::Time => {}
            Input::StoreLost(why) => self.store_lost(why),
            Input::EraRaised(era) => self.era_raised(now, era),
            Input::StoreChanged(batch) => self.store_changed(now, batch),
            Input::StoreReplied(id, result) => self.store_replied(now, id, result),
            Input::Joined { conn, fresh, join } => self.join(now, conn, *join, fresh),
            Input::UserKeys(keys) => self.set_user_keys(keys),
            Input::Disconnected(conn) => self.disconnected(now, conn),
            Input::Received(conn, message) => self.received(now, conn, message),
            Input::Claim(id, claim) => self.claim(id, claim),
            Input::Release {
                session,
                room,
                stream,
                generation,
            } => self.release(now, session, &room, &stream, generation),
            Input::Override(id, request) => self.request_override(now, id, request),
            Input::Membership(id, request) => self.request_membership(now, id, request),
            Input::Recover(id, request) => match request.subject {
                Recovered::Store => self.accept_store(id, &request),
                Recovered::Group(group) => self.recover_group(id, group, &request),
            },
            Input::Trace(id, room) => self.trace(now, id, room),
            Input::MoveRoom(id, request) => self.request_move(now, id, request, None),
            Input::SetPolicy(id, request) => self.request_policy(now, id, request),
        }
    }

    /// The next thing for the driver to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`handle_timeout`](State::handle_timeout) is to be called.
    pub fn poll_timeout(&self) -> Option<Time> {
        if self.election == 0 {
            return None;
        }
        let grace_ends = self.grace.until();
        let after_grace = |due: Time| grace_ends.map_or(due, |ends| due.max(ends));
        let router_due = self.routing_due().filter(|_| !self.routing_paused);
        [
            grace_ends,
            self.overrides.due(),
            self.traces.due(),
            self.loss.due(),
            self.name_conflicts.due(),
            Some(self.sweep_due),
            self.directory_due.map(after_grace),
            self.deferred_due.map(after_grace),
            (!self.withheld.is_empty()).then(|| after_grace(self.now.time)),
            (!self.unpruned.is_empty()).then_some(self.now.time),
            router_due.map(after_grace),
            self.groups.due().map(after_grace),
            self.moves.due().map(after_grace),
            self.policies.due().map(after_grace),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Does everything that is due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        self.expire_overrides(now);
        self.end_traces(now);
        if self.loss.due().is_some_and(|due| due <= now.time) {
            self.push_store_state();
        }
        self.end_name_conflicts(now);
        if self.grace.until().is_some_and(|until| until <= now.time) {
            self.end_grace(now);
        }
        let in_grace = self.grace.until().is_some();
        if !in_grace && self.directory_due.is_some_and(|due| due <= now.time) {
            self.push_directory();
        }
        self.send_deferred_rooms(now.time);
        self.send_withheld_rooms();
        if self.sweep_due <= now.time {
            self.sweep(now);
        }
        self.prune_subsets(now);
        self.reconcile_groups(now);
        self.reconcile_moves(now);
        self.reconcile_policies(now);
        self.route(now);
    }

    /// The version of the newest route tables.
    pub fn version(&self) -> Version {
        Version {
            era: u32::from(self.era),
            election: self.election,
            n: self.table_n,
        }
    }

    /// Links and paths.
    pub fn router(&self) -> &Router {
        &self.router
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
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
