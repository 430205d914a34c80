//! A node's session with a controller. It replaces `relay/src/control`'s `session`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use longspan_core::state::{self, Granted, NodeMessage};
use longspan_lab::wan::{Direction, Profile, Verdict};
use longspan_proto::{
    control::{self, to_node},
    ids::{BootId, Generation, Net, NodeId, RoomName},
    pace::Pace,
    time::Time,
    wire::Role,
};
use longspan_relay::forward::RoomTickets;
use longspan_relay::{
    control::rotation::{Rotation, WELCOME_TIMEOUT, heartbeat_interval},
    forward::Input,
    node::{Directory, FORGOTTEN_AFTER},
    probe::monitor::REPORT_INTERVAL,
    tables,
};
use longspan_routing::{Condition, Report};
use longspan_topology::{
    graph::{Link, Metrics},
    link::LinkState,
    routes::Version,
};

use crate::{
    clients::{Viewer, stream_name},
    control_plane::{self, ControlMessage, FromNode, ToNode},
    node::Known,
    world::{Event, Tables, World},
};

/// TCP's shortest retransmission timeout on Linux.
const TCP_TIMEOUT: Duration = Duration::from_millis(200);
/// A publisher tries again after this when its claim failed.
const CLAIM_RETRY: Duration = Duration::from_secs(1);

/// The session, or the search for one.
#[derive(Default)]
pub struct Session {
    /// The controller it is with; `None`: between two attempts.
    pub controller: Option<usize>,
    /// The number of its connection.
    pub conn: u64,
    pub welcomed: bool,
    /// The node's lease.
    id: i64,
    rotation: Rotation<usize>,
    /// Heartbeats and reports are scheduled.
    is_ticking: bool,
    attached: Option<Vec<NodeId>>,
    revisions: BTreeMap<RoomName, u64>,
    /// When the last message in each direction arrives: to the controller, to the node.
    last_arrival: [Time; 2],
    directions: Option<[Direction; 2]>,
}

impl World {
    pub(crate) fn find_controller(&mut self, node: usize, boot: u64) {
        if self.nodes[node].boot != boot || !self.alive(node) {
            return;
        }
        if self.nodes[node].session.controller.is_some() {
            return;
        }
        if !std::mem::replace(&mut self.nodes[node].session.is_ticking, true) {
            self.after(REPORT_INTERVAL, Event::Report(node as u32, boot));
            let heartbeat = heartbeat_interval(self.control_plane.limits.lease_ttl);
            self.after(heartbeat, Event::Heartbeat(node as u32, boot));
        }
        let count = self.control_plane.controllers.len();
        self.control_plane.next_conn += 1;
        let conn = self.control_plane.next_conn;
        let seeds = [self.rng.any(), self.rng.any()];
        let session = &mut self.nodes[node].session;
        let controller = match session.rotation.take_leader() {
            Some(leader) => leader,
            // The list of each node begins with another one.
            None => (session.rotation.next_listed() + node) % count,
        };
        session.controller = Some(controller);
        session.conn = conn;
        session.welcomed = false;
        session.attached = None;
        let one_way = self.control_plane.controllers[controller].one_way[node];
        let direction = |seed| Direction::new(one_way, Profile::internet(), seed);
        session.directions = Some(seeds.map(direction));
        // TCP and TLS.
        session.last_arrival = [self.now + one_way * 4; 2];
        let placed = &self.layout.nodes[node];
        let info = state::resource::Node {
            id: placed.name.clone(),
            role: placed.role,
            boot: BootId(((node as u64) << 32) | boot),
            region: placed.region.clone(),
            zone: placed.zone.clone(),
            country: placed.country.clone(),
            city: String::new(),
            lat: placed.lat,
            lon: placed.lon,
            quic: vec![format!("10.{}.{}.1:7443", node / 256, node % 256)],
            nets: Vec::new(),
            http: String::new(),
            rtmp: String::new(),
            admin: String::new(),
            version: String::new(),
            features: match self.setup.has_logs {
                true => longspan_proto::features::announced(),
                false if self.setup.has_subsets => longspan_proto::features::SUBSETS.bit(),
                false => 0,
            },
            tenant_edge: None,
            attached: match placed.role {
                Role::Edge => self.attached(node),
                _ => Vec::new(),
            },
        };
        let fresh = self.control_plane.new_lease(&mut self.rng);
        let state = &self.nodes[node];
        let held = state.table.version != Version::default();
        let join = state::Join {
            node: info,
            session: state.session.id,
            ttl: Duration::ZERO,
            highest: state.highest,
            revision: state.session.revisions.values().copied().max().unwrap_or(0),
            table: state.table_version,
            held: held.then(|| (*state.table).clone()),
            streams: state.streams.values().cloned().collect(),
            carries: self.stats(node).tracks > 0,
            disk: u64::from(self.setup.has_logs) * (node as u64 + 1),
            groups: Vec::new(),
            caller: state::Caller::default(),
        };
        let join = FromNode::Join(Box::new(join), fresh);
        self.send_to_controller(node, join);
        self.after(
            WELCOME_TIMEOUT,
            Event::ControlPlane(control_plane::Event::WelcomeTimeout(node, conn)),
        );
    }

    pub(crate) fn welcome_timeout(&mut self, node: usize, conn: u64) {
        let session = &self.nodes[node].session;
        if session.conn == conn && session.controller.is_some() && !session.welcomed {
            self.session_ended(node, None);
        }
    }

    /// When a message sent now arrives: TCP keeps the order and retransmits.
    fn arrival(&mut self, node: usize, direction: usize) -> Time {
        let now = self.now;
        let session = &mut self.nodes[node].session;
        let last_arrival = session.last_arrival[direction];
        let Some(directions) = &mut session.directions else {
            return now;
        };
        let at = match directions[direction].send(now, 500) {
            Verdict::Deliver(at) => at,
            Verdict::Drop(_) => now + directions[direction].one_way() * 3 + TCP_TIMEOUT,
        };
        session.last_arrival[direction] = at.max(last_arrival);
        session.last_arrival[direction]
    }

    /// Sends a message to the node's controller.
    pub(crate) fn send_to_controller(&mut self, node: usize, message: FromNode) {
        let session = &self.nodes[node].session;
        let (Some(controller), conn) = (session.controller, session.conn) else {
            return;
        };
        let at = self.arrival(node, 0);
        let message = ControlMessage::FromNode {
            node,
            controller,
            conn,
            message,
        };
        self.schedule(at, Event::Control(Box::new(message)));
    }

    pub(crate) fn send_update(&mut self, node: usize, message: NodeMessage) {
        if self.nodes[node].session.welcomed {
            self.send_to_controller(node, FromNode::Message(Box::new(message)));
        }
    }

    /// Sends a controller's message to a node.
    pub(crate) fn send_to_node(&mut self, node: usize, conn: u64, message: ToNode) {
        if self.nodes[node].session.conn != conn {
            return;
        }
        let at = self.arrival(node, 1);
        let message = ControlMessage::ToNode {
            node,
            conn,
            message,
        };
        self.schedule(at, Event::Control(Box::new(message)));
    }

    /// The session or an attempt is over. `leader`: the controller that it named.
    pub(crate) fn session_ended(&mut self, node: usize, leader: Option<usize>) {
        if self.nodes[node].session.controller.is_none() {
            return;
        }
        self.send_to_controller(node, FromNode::Left);
        self.log(format_args!("{} has no controller", self.layout.name(node)));
        let random = self.rng.any();
        let session = &mut self.nodes[node].session;
        session.controller = None;
        let was_welcomed = std::mem::take(&mut session.welcomed);
        let pause = session
            .rotation
            .ended(was_welcomed, leader, Pace::default(), random);
        for stream in 0..self.streams.len() {
            if self.streams[stream].edge == node
                && std::mem::take(&mut self.streams[stream].claiming)
            {
                self.retry_claim(stream);
            }
        }
        let boot = self.nodes[node].boot;
        self.after(pause, Event::FindController(node as u32, boot));
    }

    pub(crate) fn deliver(&mut self, message: ControlMessage) {
        match message {
            ControlMessage::FromNode {
                node,
                controller,
                conn,
                message,
            } => self.controller_receives(controller, node, conn, message),
            ControlMessage::ToNode {
                node,
                conn,
                message,
            } => {
                if self.nodes[node].session.conn != conn
                    || self.nodes[node].session.controller.is_none()
                    || !self.alive(node)
                {
                    return;
                }
                if self.nodes[node].stopped {
                    let message = ControlMessage::ToNode {
                        node,
                        conn,
                        message,
                    };
                    self.nodes[node]
                        .deferred
                        .push(Event::Control(Box::new(message)));
                    return;
                }
                match message {
                    ToNode::Message(message) => self.node_receives(node, *message),
                    ToNode::Claimed(stream, answer) => self.claimed(stream, answer),
                    ToNode::Broken(leader) => self.session_ended(node, leader),
                }
            }
        }
    }

    fn node_receives(&mut self, node: usize, message: to_node::Message) {
        match message {
            to_node::Message::Welcome(welcome) => {
                self.log(format_args!("{} is welcomed", self.layout.name(node)));
                let session = &mut self.nodes[node].session;
                session.id = welcome.session;
                session.welcomed = true;
                if self.layout.is_edge(node) {
                    let relays = self.attached(node);
                    self.send_attached(node, relays);
                }
                let rooms: Vec<_> = self.nodes[node].rooms.clone().into_iter().collect();
                for (room, viewers) in rooms {
                    self.send_update(
                        node,
                        NodeMessage::Watch {
                            room,
                            viewers,
                            members: 0,
                            held: None,
                        },
                    );
                }
                self.send_link_reports(node);
                self.replay_old_table(node);
            }
            to_node::Message::Directory(received) => {
                self.nodes[node].directory = Arc::new(Directory::from_control(received));
                self.neighbours_changed(node);
            }
            to_node::Message::Table(received) => {
                let answer = self.receive_table(node, &received);
                self.send_update(node, answer);
            }
            to_node::Message::Room(received) => self.receive_room(node, &received),
            to_node::Message::Groups(received) => self.receive_groups(node, received),
            to_node::Message::Moves(received) => self.nodes[node].log.moves = received.moves,
            // Simulated nodes have no limits that tenants share.
            to_node::Message::Tenancy(_) => {}
            to_node::Message::Policies(received) => self.receive_policies(node, received),
            // There are neither traces nor strangers here, and directories are whole.
            to_node::Message::Trace(_)
            | to_node::Message::DirectoryChange(_)
            | to_node::Message::EncodedDirectory(_)
            | to_node::Message::DirectoryPart(_)
            | to_node::Message::Pace(_)
            | to_node::Message::Ticket(_)
            | to_node::Message::Keyring(_)
            | to_node::Message::Query(_)
            | to_node::Message::UserKeys(_) => {}
        }
    }

    /// A deposed leader that does not know of the new one sends its table again. Nobody reads the answer.
    fn replay_old_table(&mut self, node: usize) {
        if let Some(table) = self.nodes[node].last_whole_table.clone() {
            self.receive_table(node, &table);
        }
    }

    fn receive_table(&mut self, node: usize, received: &control::Table) -> NodeMessage {
        let state = &self.nodes[node];
        let me = self.layout.name(node);
        let version = received.version.map_or(Version::default(), |v| Version {
            era: v.era,
            election: v.election,
            n: v.n,
        });
        let role = self.layout.nodes[node].role;
        let (directory, table) = (&state.directory, &state.table);
        match tables::parse(received, (me, role), directory, table, state.table_version) {
            Ok(routes) => {
                self.checker
                    .table(me, state.table_version, &routes, &self.layout);
                let state = &mut self.nodes[node];
                if received.base.is_none() {
                    state.last_whole_table = Some(received.clone());
                }
                state.table_version = Some(routes.version);
                state.table = Arc::new(routes);
                self.table_received(node);
                self.neighbours_changed(node);
                NodeMessage::Ack(version)
            }
            Err(why) => {
                self.log(format_args!("{me} refuses a table: {why}"));
                NodeMessage::Nack {
                    version,
                    reason: why.to_string(),
                    send_whole: why.wants_whole(),
                }
            }
        }
    }

    /// The extra cost of links is counted from a new table on.
    pub(crate) fn table_received(&mut self, node: usize) {
        let local = self.nodes[node].clock.local_time(self.now);
        let peers: Vec<_> = self.nodes[node].peers.values().copied().collect();
        for (id, side) in peers {
            let half = self
                .conn(id)
                .map(|conn| &mut conn.halves[usize::from(side)]);
            if let Some(monitor) = half.and_then(|half| half.monitor.as_mut()) {
                monitor.table_received(local);
            }
        }
    }

    fn receive_room(&mut self, node: usize, received: &control::RoomState) {
        let (Ok(tenant), Ok(room)) = (received.tenant.parse(), received.room.parse()) else {
            panic!("no names: {received:?}");
        };
        let room = RoomName { tenant, room };
        let state = &mut self.nodes[node];
        let revision = state.session.revisions.entry(room.clone()).or_default();
        if *revision > received.revision {
            return;
        }
        *revision = received.revision;
        let (me, streams) = (self.layout.name(node), &received.streams);
        self.log(format_args!("{me} learns of {}: {streams:?}", room.room));
        let state = &mut self.nodes[node];
        let streams = received.streams.iter().map(|s| {
            let origin = NodeId::new(&s.origin).expect("a name");
            Known {
                stream: s.stream.clone(),
                origin,
                generation: Generation(s.generation),
                ticket: s.ticket.clone(),
            }
        });
        let streams: Vec<_> = streams.collect();
        for Known { generation, .. } in &streams {
            state.highest = state.highest.max(*generation);
            let key = (room.clone(), *generation);
            state.known_since.entry(key).or_insert(self.now);
        }
        state.known.insert(room.clone(), streams);
        self.logs.placed(&room, received.group);
        let tickets = RoomTickets {
            media: received.media_ticket.clone(),
            messages: received.messages_ticket.clone(),
        };
        self.receive_tickets(node, &room, tickets);
        for stream in 0..self.streams.len() {
            let state = &self.streams[stream];
            if state.live && state.edge == node && state.room == room && !self.knows(node, stream) {
                let event = control_plane::Event::ClaimLost(stream, state.generation);
                self.after(FORGOTTEN_AFTER, Event::ControlPlane(event));
            }
        }
        for viewer in 0..self.viewers.len() {
            let Viewer {
                node: at, stream, ..
            } = self.viewers[viewer];
            if at == node && self.streams[stream].room == room {
                self.resubscribe(viewer);
            }
        }
    }

    pub(crate) fn send_attached(&mut self, node: usize, relays: Vec<NodeId>) {
        let session = &mut self.nodes[node].session;
        if session.welcomed && session.attached.as_ref() != Some(&relays) {
            session.attached = Some(relays.clone());
            self.send_update(node, NodeMessage::Attached(relays));
        }
    }

    /// Changes the number of viewers that a stream's room has at an edge.
    pub(crate) fn change_viewers(&mut self, node: usize, stream: usize, more: i32) {
        if self.setup.tables == Tables::Static {
            return;
        }
        let room = self.streams[stream].room.clone();
        let viewers = self.nodes[node].rooms.entry(room.clone()).or_default();
        *viewers = viewers.saturating_add_signed(more);
        let viewers = *viewers;
        if viewers == 0 {
            self.nodes[node].rooms.remove(&room);
            self.nodes[node].known.remove(&room);
            self.nodes[node].session.revisions.remove(&room);
            self.send_update(node, NodeMessage::Unwatch(room));
        } else {
            self.send_update(
                node,
                NodeMessage::Watch {
                    room,
                    viewers,
                    members: 0,
                    held: None,
                },
            );
        }
    }

    pub(crate) fn heartbeat(&mut self, node: usize, boot: u64) {
        if self.nodes[node].boot != boot || !self.alive(node) {
            return;
        }
        self.send_update(node, NodeMessage::Heartbeat);
        let heartbeat = heartbeat_interval(self.control_plane.limits.lease_ttl);
        self.after(heartbeat, Event::Heartbeat(node as u32, boot));
    }

    pub(crate) fn report(&mut self, node: usize, boot: u64) {
        if self.nodes[node].boot != boot || !self.alive(node) {
            return;
        }
        self.send_link_reports(node);
        self.after(REPORT_INTERVAL, Event::Report(node as u32, boot));
    }

    pub(crate) fn report_now(&mut self, node: usize) {
        if self.setup.tables != Tables::Static {
            self.send_link_reports(node);
        }
    }

    fn send_link_reports(&mut self, node: usize) {
        if self.nodes[node].session.welcomed {
            self.send_update(node, NodeMessage::Links(self.link_reports(node)));
        }
    }

    /// All links that end here. Neighbours that are not connected are down.
    pub(crate) fn link_reports(&self, node: usize) -> Vec<Report> {
        let net = Net::internet();
        let mut reports: BTreeMap<NodeId, Report> = BTreeMap::new();
        let state = &self.nodes[node];
        if self.layout.nodes[node].role == Role::Relay {
            for neighbour in &state.table.neighbours {
                let metrics = Metrics {
                    raw_delay_us: 0,
                    rtt_us: 0,
                    jitter_p95_us: 0,
                    loss: 0.0,
                };
                let link = Link {
                    net: net.clone(),
                    up: false,
                    metrics,
                };
                let from = neighbour.clone();
                let report = Report {
                    from: from.clone(),
                    link,
                    rate_bps: 0,
                    sends: None,
                    condition: Default::default(),
                };
                reports.insert(from, report);
            }
        }
        for (id, side) in state.peers.values() {
            let Some(conn) = self.conns[*id as usize].as_deref() else {
                continue;
            };
            let side = usize::from(*side);
            let Some(monitor) = &conn.halves[side].monitor else {
                continue;
            };
            // Nothing is known before the first round trip.
            let Some(metrics) = monitor.metrics() else {
                continue;
            };
            let from = self.layout.name(conn.halves[1 - side].node).clone();
            let link = Link {
                net: net.clone(),
                up: monitor.life() != LinkState::Down,
                metrics,
            };
            // Without QUIC no link is near its capacity.
            let status = conn.halves[side].incoming.unwrap_or_default();
            let end = conn.quic.as_ref().map(|ends| &ends[side]);
            let report = Report {
                from: from.clone(),
                link,
                rate_bps: end.map_or(0, |end| end.received_bps),
                sends: None,
                condition: Condition {
                    estimated_bps: (status.estimate > 0).then_some(status.estimate),
                    overloaded: status.condition.is_overloaded(),
                    sent_loss: end.and_then(|end| end.sent_loss),
                    ..Condition::default()
                },
            };
            reports.insert(from, report);
        }
        reports.into_values().collect()
    }

    // Streams.

    pub(crate) fn claim(&mut self, stream: usize) {
        let node = self.streams[stream].edge;
        if self.streams[stream].claiming
            || self.streams[stream].live
            || !self.streams[stream].wanted
        {
            return;
        }
        self.streams[stream].claiming = true;
        if !self.nodes[node].session.welcomed {
            self.streams[stream].claiming = false;
            self.retry_claim(stream);
            return;
        }
        let claim = state::Claim {
            session: self.nodes[node].session.id,
            conn: Some(self.nodes[node].session.conn),
            edge: self.layout.name(node).clone(),
            room: self.streams[stream].room.clone(),
            stream: stream_name(stream),
            identity: format!("teacher-{stream}"),
        };
        self.send_to_controller(node, FromNode::Claim(stream, claim));
    }

    /// Claims a stream again if the controllers still do not know that it is published here.
    pub(crate) fn claim_lost(&mut self, stream: usize, generation: Generation) {
        let state = &self.streams[stream];
        let node = state.edge;
        let is_current = state.live && state.generation == generation;
        if !is_current || !self.runs(node) || self.knows(node, stream) {
            return;
        }
        self.log(format_args!("stream {stream} was forgotten"));
        let track = self.track(stream);
        self.streams[stream].live = false;
        self.input(node, Input::Unpublish { track });
        self.claim(stream);
    }

    fn retry_claim(&mut self, stream: usize) {
        self.after(
            CLAIM_RETRY,
            Event::ControlPlane(control_plane::Event::Claim(stream)),
        );
    }

    fn claimed(&mut self, stream: usize, answer: Result<Granted, String>) {
        if !std::mem::take(&mut self.streams[stream].claiming) {
            return;
        }
        match answer {
            Ok(granted) => {
                let state = &self.streams[stream];
                let held = state::HeldStream {
                    room: state.room.clone(),
                    stream: stream_name(stream),
                    generation: granted.generation,
                    hls_base: granted.hls_base,
                    identity: format!("teacher-{stream}"),
                };
                let node = state.edge;
                self.nodes[node].streams.insert(stream, held);
                self.go_live(stream, granted.generation);
                if !self.streams[stream].wanted {
                    self.unpublish(stream);
                }
            }
            Err(why) => {
                self.log(format_args!("no claim of {stream}: {why}"));
                self.retry_claim(stream);
            }
        }
    }

    pub(crate) fn release(&mut self, stream: usize) {
        let node = self.streams[stream].edge;
        self.nodes[node].streams.remove(&stream);
        if !self.nodes[node].session.welcomed {
            return;
        }
        let state = &self.streams[stream];
        let release = FromNode::Release {
            session: self.nodes[node].session.id,
            room: state.room.clone(),
            stream: stream_name(stream),
            generation: state.generation,
        };
        self.send_to_controller(node, release);
    }
}
