//! Nodes: their sessions and messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::{self, ToNode, to_node},
    directory::Entry,
    features::ROOM_CONTROL,
    ids::{Net, NodeId, Region, RoomName},
    pace::Pace,
    time::Time,
    wire::Role,
};
use longspan_routing::Report;

use super::{
    CallId, Caller, CloseReason, Conn, Event, GroupStatus, HeldRoom, Join, NodeMessage, NodeStatus,
    Now, Output, RetentionLimits, State, directory,
    key::{GroupId, Key},
    resource,
    subsets::Subset,
    table_state::TableState,
    tickets::GivenTickets,
    update_pacing::UpdatePacing,
};
use longspan_store::LeaseId;

/// A node that has a session or a lease.
#[derive(Debug)]
pub(super) struct Node {
    pub info: resource::Node,
    /// `info` as it is in the directory.
    pub entry: Entry,
    /// The session.
    pub lease: LeaseId,
    /// The lease's TTL; zero: the default.
    ttl: Duration,
    pub pace: Pace,
    /// The session's connection, while there is one.
    pub conn: Option<Conn>,
    pub last_seen: Time,
    pub status: Option<NodeStatus>,
    /// The senders of the links that it reported as up last, including nodes whose lease has expired.
    pub hears: BTreeSet<NodeId>,
    /// Whether each link in its last report is up, by sender and net; without those that never were.
    links_up: BTreeMap<(NodeId, Net), bool>,
    /// The other end of the session's connection.
    pub caller: Caller,

    /// The lease exists in the store, as far as is known.
    pub has_lease: bool,
    /// A heartbeat came since the lease was last renewed.
    pub renew_lease: bool,
    /// When the lease was last renewed for a neighbour's report, without a session.
    pub reported: Time,
    /// A call about the lease or the node's resources is under way.
    pub pending_call: Option<CallId>,
    /// Resources that may differ from the store's.
    pub dirty: BTreeSet<Key>,

    pub table: TableState,
    pub subset: Subset,

    /// The rooms it serves.
    pub rooms: BTreeSet<RoomName>,
    /// Those that it has named on its present connection, where it was sent them.
    pub rooms_confirmed: BTreeSet<RoomName>,
    /// What it has of those that have neither been sent nor changed since.
    pub rooms_held: BTreeMap<RoomName, HeldRoom>,
    pub pacing: UpdatePacing,
    pub tickets: GivenTickets,

    /// The id of its room log file; 0: it keeps no logs; none: it has not joined this controller yet.
    pub disk: Option<u64>,
    /// The groups of which it says that it is a member.
    pub held_groups: BTreeSet<GroupId>,
    pub group_status: BTreeMap<GroupId, GroupStatus>,
    /// The groups it was last sent, with the age of each resource.
    pub groups_sent: Vec<(GroupId, (u16, u64))>,
    pub moves_sent: control::Moves,
    pub policies_sent: control::Policies,
    pub tenancy_sent: control::Tenancy,
    /// What is in effect in rooms of groups that it leads; none: the room has no messages yet.
    pub policies_in_effect: BTreeMap<(GroupId, RoomName), Option<RetentionLimits>>,
}

impl Node {
    /// Notes which of the links to this node, `id`, went down or came back, and whom it hears.
    fn link_events(&mut self, id: &NodeId, reports: &[Report]) -> Vec<Event> {
        /// A link that is being connected again is in no report. At most this many are remembered as down.
        const MAX_DOWN: usize = 1_024;
        let known = self
            .links_up
            .iter()
            .map(|((from, net), up)| (from, net, *up));
        if known.eq(reports
            .iter()
            .map(|it| (&it.from, &it.link.net, it.link.up)))
        {
            return Vec::new();
        }
        // The word of a tenant's edge keeps no other node's lease alive.
        let up = reports
            .iter()
            .filter(|it| it.link.up && !self.is_tenant_edge());
        self.hears = up.map(|report| report.from.clone()).collect();
        let (before, mut events) = (std::mem::take(&mut self.links_up), Vec::new());
        let down = before.iter().filter(|(_, is_up)| !**is_up).take(MAX_DOWN);
        self.links_up
            .extend(down.map(|(key, _)| (key.clone(), false)));
        for Report { from, link, .. } in reports {
            let key = (from.clone(), link.net.clone());
            let was_up = before.get(&key).copied();
            if was_up == Some(!link.up) {
                let (from, to, net) = (from.to_string(), id.to_string(), link.net.to_string());
                events.push(match link.up {
                    true => Event::LinkUp { from, to, net },
                    false => Event::LinkDown { from, to, net },
                });
            }
            if link.up || was_up.is_some() {
                self.links_up.insert(key, link.up);
            }
        }
        events
    }

    pub(super) fn new(info: resource::Node, lease: LeaseId, now: Time) -> Node {
        Node {
            entry: directory::entry(&info),
            info,
            lease,
            ttl: Duration::ZERO,
            pace: Pace::default(),
            subset: Subset::default(),
            rooms_held: BTreeMap::new(),
            conn: None,
            last_seen: now,
            status: None,
            hears: BTreeSet::new(),
            links_up: BTreeMap::new(),
            caller: Caller::default(),
            has_lease: false,
            renew_lease: false,
            reported: Time::ZERO,
            pending_call: None,
            dirty: BTreeSet::new(),
            table: TableState::default(),
            rooms: BTreeSet::new(),
            rooms_confirmed: BTreeSet::new(),
            pacing: UpdatePacing::default(),
            tickets: GivenTickets::default(),
            disk: None,
            held_groups: BTreeSet::new(),
            group_status: BTreeMap::new(),
            groups_sent: Vec::new(),
            moves_sent: control::Moves::default(),
            policies_sent: control::Policies::default(),
            tenancy_sent: control::Tenancy::default(),
            policies_in_effect: BTreeMap::new(),
        }
    }

    pub(super) fn is_relay(&self) -> bool {
        self.info.role == Role::Relay
    }

    pub(super) fn lease_ttl(&self, default: Duration) -> Duration {
        self.ttl.max(default)
    }

    pub(super) fn is_tenant_edge(&self) -> bool {
        self.info.tenant_edge.is_some()
    }

    /// The keys of all its resources, except streams.
    pub(super) fn resource_keys(&self) -> BTreeSet<Key> {
        let id = &self.info.id;
        let edges = self.rooms.iter();
        edges
            .map(|room| Key::Edge(room.clone(), id.clone()))
            .chain([Key::Node(id.clone()), Key::Known(id.clone())])
            .collect()
    }

    /// Begins a session on a new connection. What the node was sent on an earlier one counts no more.
    fn connect(&mut self, conn: Conn, info: resource::Node, disk: u64, now: Time) {
        let lease = self.lease;
        *self = Node {
            conn: Some(conn),
            has_lease: self.has_lease,
            renew_lease: true,
            pending_call: self.pending_call,
            rooms: std::mem::take(&mut self.rooms),
            disk: Some(disk),
            ..Node::new(info, lease, now)
        };
        self.dirty = self.resource_keys();
    }
}

impl State {
    pub(super) fn joined(&mut self, now: Now, conn: Conn, mut join: Join, fresh: LeaseId) {
        let (info, mut session) = (join.node.clone(), join.session);
        let (id, role) = (info.id.clone(), info.role);
        if let Some(known) = self.nodes.get(&id) {
            if let Some(old) = known.conn {
                self.conns.remove(&old);
                self.outputs
                    .push_back(Output::Close(old, CloseReason::Replaced(id.clone())));
            }
            if known.info.boot != info.boot {
                session = 0;
                self.end_run(now, &id);
            }
        }
        let disk = self.accept_disk(&info, join.disk);
        let is_own = self.nodes.get(&id).is_some_and(|it| it.lease == session);
        let is_taken = session > 0 && !is_own && self.nodes.values().any(|n| n.lease == session);
        let lease = match session > 0 && !is_taken {
            true => session,
            false => fresh,
        };
        let (pace, longest) = (
            self.pace(info.role),
            self.limits.lease_ttl_of(info.role, self.limits.sessions),
        );
        let new_ttl = self.limits.lease_ttl_of(info.role, self.nodes.len());
        let is_new = !self.nodes.contains_key(&id);
        let node = self
            .nodes
            .entry(id.clone())
            .or_insert_with(|| Node::new(info.clone(), lease, now.time));
        node.connect(conn, info, disk, now.time);
        node.caller = join.caller.clone();
        let lease = node.lease;
        // A lease that exists keeps its TTL, which only its node knows.
        node.ttl = match lease == session {
            true => join.ttl.min(longest),
            false if is_new => new_ttl,
            false => Duration::ZERO,
        };
        node.pace = pace;
        let ttl = node.lease_ttl(self.limits.lease_ttl);
        self.conns.insert(conn, id.clone());
        let welcome = control::Welcome {
            session: lease,
            ttl_ms: ttl.as_millis() as u32,
            pace: Some(pace.into()),
            store: Some(self.store_state()),
            connection: conn,
            address: join.caller.address.clone(),
        };
        self.event(Event::NodeJoined {
            node: id.to_string(),
        });
        self.push(conn, to_node::Message::Welcome(welcome));
        let held_groups = std::mem::take(&mut join.groups);
        let has_routes = join.held.is_some();
        self.restore_from_join(now, join, lease);
        self.restore_groups(now, &id, held_groups);
        self.sync(&id);
        self.node_changed(now, &id);
        if !has_routes || self.grace.until().is_none() {
            let directory = self.first_directory();
            self.push_directory_to(&id, &directory);
        }
        self.push_user_keys_to(&id);
        if role == Role::Relay {
            self.push_groups_to(&id);
            self.push_moves();
        }
        self.push_policies_soon(now);
        self.router.push_to(now.time, &id);
        self.place_waiting_rooms(now);
    }

    pub(super) fn disconnected(&mut self, now: Now, conn: Conn) {
        self.name_conflicts.disconnected(conn);
        let Some(id) = self.conns.remove(&conn) else {
            return;
        };
        if let Some(node) = self.nodes.get_mut(&id) {
            node.conn = None;
            node.last_seen = now.time;
        }
        self.event(Event::NodeLeft {
            node: id.to_string(),
        });
        self.node_changed(now, &id);
        self.admit_newcomer(now, &id);
    }

    /// Removes a node with its streams, and from all rooms.
    pub(super) fn remove_node(&mut self, now: Now, id: &NodeId) {
        let Some(node) = self.nodes.remove(id) else {
            return;
        };
        if let Some(conn) = node.conn {
            self.conns.remove(&conn);
        }
        self.event(Event::NodeGone {
            node: id.to_string(),
        });
        for (room, stream) in self.claims.held_by(id) {
            self.stream_ended(now, &room, &stream);
        }
        self.claims.remove_node(id);
        for room in node.rooms {
            self.node_left_room(now, &room, id);
        }
        self.stop_waiting_for(now, id);
        self.router.forget(id);
        self.membership_changed(now);
    }

    pub(super) fn received(&mut self, now: Now, conn: Conn, message: NodeMessage) {
        let Some(id) = self.conns.get(&conn).cloned() else {
            return;
        };
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        node.last_seen = now.time;
        match message {
            NodeMessage::Heartbeat => {
                node.renew_lease = true;
                if node.rooms.len() > node.rooms_confirmed.len() {
                    // A node names all its rooms before the first heartbeat on a connection. It has left the
                    // others; that message was lost with a connection or with the store.
                    let left = node.rooms.difference(&node.rooms_confirmed);
                    let left: Vec<RoomName> = left.cloned().collect();
                    for room in left {
                        self.unwatch(now, &id, &room);
                    }
                }
                self.sync(&id);
            }
            NodeMessage::Links(mut links) => {
                for event in node.link_events(&id, &links) {
                    self.event(event);
                }
                // Ignores unknown nodes. One that joins is in the next report.
                links.retain(|link| self.nodes.contains_key(&link.from));
                let lost = self.lost_edges(&id);
                self.router.report(now.time, &id, &links);
                if self.lost_edges(&id) != lost {
                    self.directory_changed(now);
                }
                self.renew_reported(now, &id);
                self.stop_waiting_for(now, &id);
            }
            NodeMessage::Ack(version) => node.table.acked = Some(version),
            NodeMessage::Nack {
                version,
                reason,
                send_whole,
            } => self.table_refused(now, id, version, reason, send_whole),
            NodeMessage::Attached(relays) => {
                if node.info.attached != relays {
                    node.info.attached = relays;
                    node.entry = directory::entry(&node.info);
                    node.dirty.insert(Key::Node(id.clone()));
                    self.sync(&id);
                    self.directory_changed(now);
                    self.router.changed(now.time);
                }
            }
            NodeMessage::Watch {
                room,
                viewers,
                members,
                held,
            } => self.watch(now, &id, room, (viewers, members), held),
            NodeMessage::Unwatch(room) => self.unwatch(now, &id, &room),
            NodeMessage::Status(status, groups, moves, policies) => {
                let steers_afar =
                    |it: &NodeStatus| it.load.as_ref().is_some_and(|it| it.steers_afar);
                let is_changed =
                    steers_afar(&status) != node.status.as_ref().is_some_and(steers_afar);
                node.status = Some(status);
                if is_changed && node.subset.directory.is_some() {
                    let directory = self.first_directory();
                    self.push_directory_to(&id, &directory);
                }
                self.groups_reported(now, &id, groups);
                self.moves_reported(now, &id, moves);
                self.policies_reported(&id, policies);
            }
            NodeMessage::Answer(_) => {}
            NodeMessage::Traced(trace, tracks) => {
                self.name_confirmed(&id, trace);
                self.traced(&id, trace, tracks);
            }
        }
    }

    /// Renews the leases of nodes without a session to which `reporter` has a link, and of the edges attached to them.
    /// They have lost only the controllers, so their streams and routes stay.
    fn renew_reported(&mut self, now: Now, reporter: &NodeId) {
        let is_cut_off = |id: &&NodeId| self.nodes.get(*id).is_some_and(|n| n.conn.is_none());
        let heard = self.nodes.get(reporter).into_iter().flat_map(|n| &n.hears);
        let heard: BTreeSet<NodeId> = heard.filter(is_cut_off).cloned().collect();
        // Only a relay that is cut off has edges that the reporter does not hear itself.
        let has_relay = heard.iter().any(|id| self.nodes[id].is_relay());
        let behind = self.nodes.values().take_while(|_| has_relay);
        let behind = behind.filter(|it| it.info.attached.iter().any(|it| heard.contains(it)));
        let mut renewed = Vec::from_iter(behind.map(|it| &it.info.id).chain(&heard).cloned());
        renewed.retain(|id| {
            let Some(node) = self.nodes.get_mut(id) else {
                return false;
            };
            let is_due = now.time >= node.reported + node.lease_ttl(self.limits.lease_ttl) / 3;
            let is_renewed = node.conn.is_none() && node.has_lease && is_due;
            if is_renewed {
                (node.renew_lease, node.reported) = (true, now.time);
            }
            is_renewed
        });
        renewed.iter().for_each(|id| self.sync(id));
    }

    /// The node that has this connection.
    pub fn node_of(&self, conn: Conn) -> Option<&NodeId> {
        self.conns.get(&conn)
    }

    /// The connection over which a node can be queried, or why there is none.
    pub fn conn_for_queries(&self, id: &NodeId) -> Result<Conn, &'static str> {
        match self.nodes.get(id) {
            Some(node) if !ROOM_CONTROL.is_in(node.info.features) => {
                Err("it runs an older release")
            }
            node => node
                .and_then(|it| it.conn)
                .ok_or("it has no session with the controller"),
        }
    }

    pub(super) fn edge_in_session(&self, id: &NodeId, session: LeaseId) -> Option<&Node> {
        let node = self.nodes.get(id);
        node.filter(|node| !node.is_relay() && node.conn.is_some() && node.lease == session)
    }

    /// Whether the edge that has this session serves a room.
    pub fn serves(&self, edge: &NodeId, session: LeaseId, room: &RoomName) -> bool {
        let edge = self.edge_in_session(edge, session);
        edge.is_some_and(|edge| edge.rooms.contains(room))
    }

    pub(super) fn nodes_in<'a>(&'a self, region: &'a Region) -> impl Iterator<Item = &'a Node> {
        self.nodes
            .values()
            .filter(move |node| node.info.region == *region)
    }

    /// [`membership_changed`](State::membership_changed) for one node, which need not look at all others.
    pub(super) fn node_changed(&mut self, now: Now, id: &NodeId) {
        let Some(node) = self.nodes.get(id) else {
            return;
        };
        let is_relay = node.is_relay();
        if !self.overrides.has_region(id, &node.info.region) {
            self.apply_region_overrides(now);
        }
        if is_relay {
            self.index_relays();
            self.check_groups_soon(now);
        }
        self.router.changed(now.time);
        self.directory_changed(now);
    }

    fn index_relays(&mut self) {
        self.relays.clear();
        for Node { info, .. } in self.nodes.values().filter(|it| it.is_relay()) {
            self.relays
                .entry(info.region.clone())
                .or_default()
                .push(info.id.clone());
        }
    }

    pub(super) fn relays_in(&self, region: &Region) -> impl Iterator<Item = &Node> {
        let relays = self.relays.get(region).into_iter().flatten();
        relays.filter_map(|id| self.nodes.get(id))
    }

    pub(super) fn membership_changed(&mut self, now: Now) {
        self.index_relays();
        self.apply_region_overrides(now);
        self.check_groups_soon(now);
        self.router.changed(now.time);
        self.directory_changed(now);
    }

    pub(super) fn push(&mut self, conn: Conn, message: to_node::Message) {
        let message = Some(message);
        self.outputs
            .push_back(Output::Push(conn, ToNode { message }));
    }
}
