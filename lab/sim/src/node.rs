//! Nodes: their processes, what they know, and the outputs of their cores. They replace `relay/src/engine.rs` and
//! `relay/src/shared.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use longspan_autonomy as autonomy;
use longspan_lab::wan::Direction;
use longspan_proto::{
    control,
    ids::{Generation, NodeId, RoomName},
    time::Time,
    wire::{Message, Role},
};
use longspan_relay::{
    congestion::common_bottleneck::CommonBottleneck,
    control::session::{Saved, Session},
    forward::{Config, Forwarder, Input, Output, PeerKey, RoomTickets, Stats},
    neighbours::{RelayState, attached, attachments},
    node::{Directory, Limits, NodeInfo, RoomWatch, Rooms},
    probe::monitor::{BACKUPS_INTERVAL, REPORT_INTERVAL},
    tables::DerivedRoutes,
};
use longspan_topology::{
    graph,
    link::LinkState,
    routes::{Routes, Version},
};

use crate::{
    clock::Clock,
    connection::Half,
    control_link::ControlLink,
    hub::Hub,
    impairment::Cpu,
    pipe::{Item, Lane, SMALL},
    rooms::NodeLog,
    world::{Event, Tables, World},
};

pub(crate) struct Node {
    pub core: Option<Forwarder>,
    /// The number of its process, from 1.
    pub boot: u64,
    /// Its process is stopped (SIGSTOP).
    pub stopped: bool,
    /// When its process was last continued.
    pub resumed_at: Time,
    /// Events that were due while it was stopped.
    pub deferred: Vec<Event>,
    pub clock: Clock,
    /// A bottleneck that all its packets to other relays share.
    pub uplink: Option<Direction>,
    /// What it knows of that, and when it looks again.
    pub bottleneck: (CommonBottleneck, Time),
    /// A limit on the packets that it handles.
    pub cpu: Option<Cpu>,
    pub next_peer: u64,
    pub peers: BTreeMap<PeerKey, (u32, u8)>,
    wake: Option<Time>,
    /// The route table and the directory as received; both survive a restart on disk.
    pub table: Arc<Routes>,
    pub directory: Arc<Directory>,
    /// The version of the last table that this process accepted.
    pub table_version: Option<Version>,
    /// The last table that was no change of another one.
    pub last_whole_table: Option<control::Table>,
    /// The core's routes.
    pub routes: Arc<Routes>,
    /// Since when they have had a path to each edge.
    pub routed_since: BTreeMap<usize, Time>,
    deriving: DerivedRoutes,
    /// The neighbours it should be connected to.
    pub wanted: BTreeSet<usize>,
    pub session: Option<Session>,
    /// `None` unless it runs in a world that `has_logs`.
    pub hub: Option<Box<Hub>>,
    /// The saved snapshot, and when it was saved in Unix ms.
    pub disk: (autonomy::Saved, u64),
    pub control: ControlLink,
    /// A closed border is between it and the controllers.
    pub is_cut_off: bool,
    /// Its disk hangs.
    pub is_hung: bool,
    /// Neighbours to which tracks would move.
    pub backups: BTreeSet<NodeId>,
    pub rooms: Arc<Rooms>,
    /// The rooms it serves, with the viewers in each; an edge's.
    pub watches: BTreeMap<RoomName, (u32, RoomWatch)>,
    /// The streams this process has claimed without its autonomy.
    pub streams: BTreeMap<usize, control::HeldStream>,
    /// When it first knew of each generation.
    pub known_since: BTreeMap<(RoomName, Generation), Time>,
    /// The streams of each room.
    pub known: BTreeMap<RoomName, Vec<Known>>,
    /// The tickets of each room's policy, and since when this process has had them.
    pub tickets: BTreeMap<RoomName, (RoomTickets, Time)>,
    pub log: NodeLog,
}

/// A stream as the controller describes it.
pub(crate) struct Known {
    pub stream: String,
    pub origin: NodeId,
    pub generation: Generation,
    pub ticket: Bytes,
}

impl Node {
    pub fn new(clock: Clock) -> Node {
        Node {
            core: None,
            boot: 0,
            stopped: false,
            resumed_at: Time::ZERO,
            deferred: Vec::new(),
            clock,
            uplink: None,
            bottleneck: Default::default(),
            cpu: None,
            next_peer: 0,
            peers: BTreeMap::new(),
            wake: None,
            table: Arc::default(),
            directory: Arc::default(),
            table_version: None,
            last_whole_table: None,
            routes: Arc::default(),
            routed_since: BTreeMap::new(),
            deriving: DerivedRoutes::default(),
            wanted: BTreeSet::new(),
            session: None,
            hub: None,
            disk: Default::default(),
            control: ControlLink::default(),
            is_cut_off: false,
            is_hung: false,
            backups: BTreeSet::new(),
            rooms: Arc::default(),
            watches: BTreeMap::new(),
            streams: BTreeMap::new(),
            known_since: BTreeMap::new(),
            known: BTreeMap::new(),
            tickets: BTreeMap::new(),
            log: NodeLog::default(),
        }
    }
}

impl Node {
    /// The paths to a node that its core has.
    pub fn paths(&self, me: &NodeId, to: &NodeId) -> Vec<Vec<NodeId>> {
        self.routes.paths_to(me, to)
    }
}

impl World {
    pub(crate) fn boot(&mut self, node: usize) {
        let placed = &self.layout.nodes[node];
        let config = Config {
            country: graph::country(&placed.country),
            ..(self.setup.config)(placed.name.clone(), placed.role)
        };
        let (now, state) = (self.node_time(node), &mut self.nodes[node]);
        state.core = Some(Forwarder::new(config));
        state.boot += 1;
        state.table_version = None;
        state.last_whole_table = None;
        state.routes = Arc::default();
        state.routed_since.clear();
        state.deriving = DerivedRoutes::default();
        state.control = ControlLink::default();
        state.rooms = Arc::default();
        for (room, (viewers, watch)) in &mut state.watches {
            *watch = RoomWatch::new(state.rooms.clone(), room.clone());
            watch.set_counts(*viewers, 0);
        }
        let hub = || {
            Hub::new(
                now,
                placed.name.clone(),
                state.rooms.clone(),
                state.disk.clone(),
            )
        };
        state.hub = self.setup.has_logs.then(hub).map(Box::new);
        let saved = Saved {
            directory: state.directory.clone(),
            table: state.table.clone(),
            revoked: Vec::new(),
        };
        state.session = Some(Session::new(
            (placed.name.clone(), placed.role),
            state.rooms.clone(),
            saved,
        ));
        state.wake = None;
        state.known.clear();
        state.tickets.clear();
        state.log = NodeLog::default();
        state.known_since.clear();
        state.streams.clear();
        let boot = state.boot;
        self.after(BACKUPS_INTERVAL, Event::Backups(node as u32, boot));
        match self.setup.tables {
            Tables::Static => {
                for at in 0..self.links_of[node].len() {
                    self.after(Duration::ZERO, Event::Dial(self.links_of[node][at] as u32));
                }
            }
            Tables::Controllers(_) => {
                let jitter = Duration::from_micros(self.rng.below(200_000));
                self.after(jitter, Event::FindController(node as u32, boot));
                self.after(jitter + REPORT_INTERVAL, Event::Report(node as u32, boot));
                self.update_routes(node);
                self.neighbours_changed(node);
            }
        }
    }

    /// Kills the process. Its neighbours notice the silence.
    pub fn kill(&mut self, node: usize) {
        self.log(format_args!("kill {}", self.layout.name(node)));
        if self.nodes[node].core.take().is_none() {
            return;
        }
        self.digest(node as u64);
        self.set_registries(node, Vec::new());
        self.nodes[node].hub = None;
        let state = &mut self.nodes[node];
        state.stopped = false;
        state.deferred.clear();
        let peers = std::mem::take(&mut state.peers);
        for at in 0..self.links_of[node].len() {
            let link = self.links_of[node][at];
            let side = usize::from(self.layout.links[link].b == node);
            self.links[link].conns[side] = None;
            if self.dialing_node(link) == node {
                self.links[link].dialer = None;
                self.links[link].unreachable = false;
            }
            if let Some(id) = self.links[link].dialing
                && self.conns[id as usize]
                    .as_deref()
                    .is_some_and(|c| c.dialer == side)
            {
                self.links[link].dialing = None;
            }
        }
        for (id, side) in peers.into_values() {
            self.close(id, side.into(), false);
        }
        self.session_ended(node, None);
        for stream in &mut self.streams {
            if stream.edge == node {
                stream.live = false;
                stream.claiming = false;
            }
        }
        for viewer in &mut self.viewers {
            if viewer.node == node {
                viewer.key = None;
            }
        }
        self.lose_users(node);
        self.checker.forget(node);
    }

    /// Starts a killed process again, with what is on its disk.
    pub fn restart(&mut self, node: usize) {
        if self.nodes[node].core.is_some() {
            return;
        }
        self.log(format_args!("restart {}", self.layout.name(node)));
        self.boot(node);
        if self.setup.tables == Tables::Static {
            self.set_table_of(node, &|_| 100);
        }
        self.reconnect_users(node);
        self.restore_events(node);
    }

    pub(crate) fn mark_backups(&mut self, node: usize, boot: u64) {
        let state = &mut self.nodes[node];
        if state.boot == boot
            && let Some(core) = &state.core
        {
            state.backups = core.backups(state.clock.local_time(self.now));
            let peers: Vec<_> = state.peers.values().copied().collect();
            for (id, side) in peers {
                let Some(conn) = self.conns[id as usize].as_deref_mut() else {
                    continue;
                };
                let [side, other] = [side, 1 - side].map(usize::from);
                let other = self.layout.name(conn.halves[other].node);
                conn.halves[side].is_backup = self.nodes[node].backups.contains(other);
            }
            self.after(BACKUPS_INTERVAL, Event::Backups(node as u32, boot));
        }
    }

    /// Stops the process (SIGSTOP).
    pub fn stop(&mut self, node: usize) {
        self.log(format_args!("stop {}", self.layout.name(node)));
        self.nodes[node].stopped = self.nodes[node].core.is_some();
    }

    /// Continues the process (SIGCONT). Events that were due meanwhile happen now.
    pub fn resume(&mut self, node: usize) {
        if !std::mem::take(&mut self.nodes[node].stopped) {
            return;
        }
        self.nodes[node].resumed_at = self.now;
        self.log(format_args!("continue {}", self.layout.name(node)));
        for event in std::mem::take(&mut self.nodes[node].deferred) {
            self.after(Duration::ZERO, event);
        }
    }

    /// Announces to all neighbours that the process will close.
    pub fn announce_close(&mut self, node: usize, within: Duration) {
        self.log(format_args!("{} will close", self.layout.name(node)));
        let peers: Vec<PeerKey> = self.nodes[node].peers.keys().copied().collect();
        for peer in peers {
            let message = Message::GoAway {
                deadline_ms: within.as_millis() as u32,
            };
            self.send(node, peer, Lane::Control, SMALL, Item::Control(message));
        }
    }

    pub(crate) fn wake(&mut self, node: usize) {
        let now = self.now;
        let state = &mut self.nodes[node];
        if state.wake.is_none_or(|at| at > now) {
            // A timer of an earlier process, or one that was moved.
            return;
        }
        state.wake = None;
        let local = state.clock.local_time(now);
        if let Some(core) = &mut state.core {
            core.handle_timeout(local);
            self.drain(node);
        }
    }

    /// Passes an input to a core and carries out its outputs.
    pub(crate) fn input(&mut self, node: usize, input: Input) {
        self.checker.received(node, &input);
        let local = self.nodes[node].clock.local_time(self.now);
        if let Some(core) = &mut self.nodes[node].core {
            core.handle(local, input);
            self.drain(node);
        }
    }

    pub(crate) fn drain(&mut self, node: usize) {
        self.checker.touched(node);
        while let Some(output) = self.nodes[node]
            .core
            .as_mut()
            .and_then(Forwarder::poll_output)
        {
            match output {
                Output::Control { peer, message } => {
                    self.log(format_args!(
                        "{} → {peer:?} {message:?}",
                        self.layout.name(node)
                    ));
                    self.check_subscription(node, peer, &message);
                    self.send(node, peer, Lane::Control, SMALL, Item::Control(message));
                }
                Output::Ready { peer } => {
                    if let Some((id, side)) = self.nodes[node].peers.get(&peer).copied() {
                        self.pull(id, side.into());
                    }
                }
                Output::Stop { .. } | Output::Healed { .. } | Output::Demand { .. } => {}
                Output::Disconnect { reason, .. } => {
                    panic!("{} disconnects a peer: {reason}", self.layout.name(node))
                }
                Output::Local { local, event } => self.viewer_receives(local, event),
            }
        }
        let state = &mut self.nodes[node];
        let due = state.core.as_ref().and_then(Forwarder::poll_timeout);
        if let Some(due) = due {
            let at = state.clock.global_time(due).max(self.now);
            if state.wake.is_none_or(|wake| at < wake) {
                state.wake = Some(at);
                self.schedule(at, Event::Wake(node as u32));
            }
        }
    }

    /// The counts of a node's core.
    pub fn stats(&self, node: usize) -> Stats {
        let core = self.nodes[node].core.as_ref();
        core.map(Forwarder::stats).unwrap_or_default()
    }

    // Routes and neighbours, as controllers set them.

    /// Derives the core's routes from table, directory and connections.
    pub(crate) fn update_routes(&mut self, node: usize) {
        if self.setup.tables == Tables::Static || !self.alive(node) {
            return;
        }
        let role = self.layout.nodes[node].role;
        let mut connected = Vec::new();
        for (id, side) in self.nodes[node].peers.values() {
            let Some(conn) = self.conns[*id as usize].as_deref() else {
                continue;
            };
            let side = usize::from(*side);
            let other = conn.halves[1 - side].node;
            if !self.layout.is_edge(other) {
                let monitor = conn.halves[side].monitor.as_ref();
                let rtt = monitor.and_then(|m| m.baseline()).map_or(0, |b| b.rtt_us);
                connected.push((self.layout.name(other).clone(), rtt));
            }
        }
        let state = &mut self.nodes[node];
        let me = (self.layout.name(node), role);
        let directory = match &mut state.hub {
            Some(hub) => hub.core.routing_directory(state.directory.clone()),
            None => state.directory.clone(),
        };
        if let Some(routes) = state
            .deriving
            .update(&state.table, &directory, me, connected)
        {
            self.set_routes(node, routes);
        }
    }

    /// Sets the core's routes.
    pub(crate) fn set_routes(&mut self, node: usize, routes: Arc<Routes>) {
        let state = &mut self.nodes[node];
        state.routes = routes.clone();
        let me = self.layout.name(node);
        for to in (0..self.layout.nodes.len()).filter(|to| self.layout.is_edge(*to)) {
            match state.paths(me, self.layout.name(to)).is_empty() {
                true => drop(state.routed_since.remove(&to)),
                false => drop(state.routed_since.entry(to).or_insert(self.now)),
            }
        }
        self.input(node, Input::Routes(routes));
    }

    /// Connections, table or directory changed: updates the wanted neighbours, the core's routes, and the controller.
    pub(crate) fn neighbours_changed(&mut self, node: usize) {
        if self.setup.tables == Tables::Static || !self.alive(node) {
            return;
        }
        let wanted = match self.layout.nodes[node].role {
            Role::Relay => {
                let state = &self.nodes[node];
                let neighbours = state.table.neighbours.iter();
                neighbours.filter_map(|n| self.layout.find(n)).collect()
            }
            Role::Edge => self.attachments(node),
        };
        self.nodes[node].wanted = wanted;
        self.dial_wanted(node);
        self.update_routes(node);
        if self.setup.has_logs && self.layout.is_edge(node) {
            let directory = self.nodes[node].directory.clone();
            let mut attached = self.attached(node);
            attached.sort_by_key(|relay| !self.is_linked(node, relay));
            self.hub_input(node, autonomy::Input::Nodes(directory, attached));
            self.keep_calls(node);
        }
        self.with_session(node, |session, world| {
            session.report_attached(|| world.attached(node))
        });
    }

    /// Whether a node's link to another one works, as far as it knows.
    pub(crate) fn is_linked(&self, node: usize, other: &NodeId) -> bool {
        let half = self
            .half_to(node, self.layout.index(other))
            .filter(|half| !half.is_leaving);
        half.and_then(|half| half.monitor.as_ref())
            .is_some_and(|monitor| monitor.life() != LinkState::Down)
    }

    /// The relays that an edge has a link to, nearest first.
    fn near(&self, edge: usize) -> Vec<&NodeInfo> {
        let place = &self.layout.nodes[edge];
        let directory = &self.nodes[edge].directory;
        let mut near = directory.relays_near(&place.region, place.lat, place.lon);
        near.retain(|relay| {
            let relay = self.layout.find(&relay.id);
            relay.is_some_and(|relay| self.link_of(edge, relay).is_some())
        });
        near
    }

    /// The connection of one end to another node.
    fn half_to(&self, node: usize, other: usize) -> Option<&Half> {
        let link = self.link_of(node, other)?;
        let side = usize::from(self.layout.links[link].b == node);
        let conn = self.conns[self.links[link].conns[side]? as usize].as_deref()?;
        Some(&conn.halves[side])
    }

    fn attachments(&self, edge: usize) -> BTreeSet<usize> {
        let wanted = attachments(&self.near(edge), Limits::default().attachments, |relay| {
            let relay = self.layout.index(relay);
            let link = self.link_of(edge, relay);
            let half = self.half_to(edge, relay);
            let monitor = half.and_then(|half| half.monitor.as_ref());
            RelayState {
                is_up: monitor.is_some_and(|monitor| monitor.life() != LinkState::Down),
                is_leaving: half.is_some_and(|half| half.is_leaving),
                is_unreachable: link.is_none_or(|link| self.links[link].unreachable),
            }
        });
        wanted
            .iter()
            .map(|relay| self.layout.index(relay))
            .collect()
    }

    /// The relays an edge is connected to, best first.
    pub(crate) fn attached(&self, edge: usize) -> Vec<NodeId> {
        let connected = self.links_of[edge].iter().filter_map(|link| {
            let link = &self.layout.links[*link];
            let relay = link.a + link.b - edge;
            let half = self.half_to(edge, relay)?;
            Some((self.layout.name(relay).clone(), half.is_leaving))
        });
        attached(&self.near(edge), connected)
    }
}
