//! The world: nodes, links, users, and the loop that lets things happen.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::BytesMut;
use longspan_core::state::resource::PolicyClass;
use longspan_lab::wan::{Direction, Profile};
use longspan_proto::{
    ids::{NodeId, TrackId},
    time::Time,
    wire::{Role, datagram::Datagram, probe::Probe},
};
use longspan_relay::{
    congestion::direction::Legacy,
    dialer::Dialer,
    forward::{self, Config},
    repair,
};
use longspan_topology::link::ProbeIntervals;

use crate::{
    Layout, Rng,
    clients::{PublishedStream, Viewer},
    clock::Clock,
    connection::Conn,
    control_plane::{ControlMessage, ControlPlane},
    hub::HubEvent,
    impairment::Impairments,
    invariants::Checker,
    node::Node,
    pipe::Carried,
    queue::Queue,
    quic::Quic,
    records::Records,
    rooms::{Logs, Residencies},
    upload::{Feedback, Upload},
};

/// Whether worlds log their events to standard error.
pub static TRACE: AtomicBool = AtomicBool::new(false);

/// More events than this at one instant mean that a core asks to be woken without reason.
const MAX_EVENTS_AT_ONCE: u64 = 50_000;

/// Packets that wait in the socket of a stopped process: 8 MB, as the kernel accounts for small ones. Further probes are
/// lost. Further QUIC packets wait as well, since QUIC would send them again until there is room.
const SOCKET_PACKETS: usize = 8_192;

/// Where tables come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tables {
    /// From [`World::set_tables`]; both ends of every link are neighbours.
    Static,
    /// From so many controllers with one store.
    Controllers(usize),
}

/// How a world is set up.
#[derive(Clone)]
pub struct Setup {
    /// Relays keep room logs, and classes can start without a controller.
    pub has_logs: bool,
    /// `controller.snapshot_max_age`. Without `has_logs` it counts as zero.
    pub snapshot_max_age: Duration,
    /// Edges get subsets of the nodes and routes, as in a large backbone.
    pub has_subsets: bool,
    /// The seed of all randomness.
    pub seed: u64,
    /// Where tables come from.
    pub tables: Tables,
    /// Each node's bounds.
    pub config: fn(NodeId, Role) -> Config,
    /// Bytes of a frame of video.
    pub frame_size: usize,
    /// Whether nodes' clocks differ and drift.
    pub clocks: bool,
    /// The least time between two computations of tables.
    pub recompute_every: Duration,
    /// How often links are probed.
    pub cadence: ProbeIntervals,
    /// How frames cross lossy links.
    pub repair: repair::Config,
    /// Connections between relays run the QUIC library with congestion control, at several times the cost.
    pub quic: Option<Quic>,
}

impl Setup {
    /// Defaults for a seed.
    pub fn new(seed: u64, tables: Tables) -> Setup {
        Setup {
            has_logs: false,
            snapshot_max_age: longspan_core::Limits::default().snapshot_max_age,
            has_subsets: false,
            seed,
            tables,
            config: Config::new,
            frame_size: 1_000,
            clocks: true,
            recompute_every: longspan_core::Limits::default().recompute_every,
            cadence: ProbeIntervals::default(),
            repair: repair::Config::default(),
            quic: None,
        }
    }
}

/// An event. Connections and links are given by number and side.
pub(crate) enum Event {
    /// An item has arrived, whole, at the other end of this side's pipe.
    Arrive(u32, u8, Box<Carried>),
    /// Lost packets of an item are sent again.
    Resend(u32, u8, u32),
    /// This side gets the acknowledgement of a packet that it sent at this time.
    Acknowledged(u32, u8, Time),
    /// A probe of this side arrives at the other.
    Probe(u32, u8, Box<Probe>),
    /// So does a datagram.
    Datagram(u32, u8, Box<Datagram>),
    /// This side has datagrams to send.
    Datagrams(u32, u8),
    /// A QUIC packet of this side arrives at the other.
    Packet(u32, u8, BytesMut),
    /// This side's QUIC connection has work.
    Quic(u32, u8),
    /// A node that is short of CPU time gets to an event.
    Delayed(Box<Event>),
    /// An upload learns the fate of a packet.
    Upload(u32, Feedback),
    /// This side's monitor is due.
    Monitor(u32, u8),
    /// This side's pipe has room.
    Pull(u32, u8),
    /// This side checks its idle timeout.
    Idle(u32, u8),
    /// The other side's close arrives at this one.
    Closed(u32, u8),
    /// A flight of the handshake is sent; the last number counts attempts.
    SendFlight(u32, u8, u8),
    /// It arrives.
    FlightArrives(u32, u8),
    /// A handshake is given up.
    DialTimeout(u32),
    /// A handshake is also tried from another port.
    OtherPort(u32),
    /// Users, moderations and journals take their next steps.
    Tick,
    Dial(u32),
    Wake(u32),
    Produce(u32, u64),
    Resubscribe(u32),
    /// The edge of this publisher, which has left, no longer watches the room for it.
    Unwatch(u32),
    /// The node's process of this boot connects to a controller.
    FindController(u32, u64),
    Report(u32, u64),
    Backups(u32, u64),
    /// The node's session on this connection is due.
    Session(u32, u64),
    /// For the autonomy of the node's process of this boot.
    Hub(u32, Box<(u64, HubEvent)>),
    /// A message arrives at a controller or a node.
    Control(Box<ControlMessage>),
    ControlPlane(crate::control_plane::Event),
}

/// The present state of a link.
pub(crate) struct LinkState {
    pub directions: [Direction; 2],
    pub cut: [bool; 2],
    pub cut_since: Time,
    pub degraded: bool,
    /// Of the direction from each end.
    pub impairments: [Impairments; 2],
    /// Each end's connection.
    pub conns: [Option<u32>; 2],
    /// The connection whose handshake is under way.
    pub dialing: Option<u32>,
    /// That of the dialing end's present process.
    pub dialer: Option<Dialer>,
    /// What each end passes on to its next QUIC connection.
    pub legacy: [Legacy; 2],
    /// When the dialer is woken.
    pub dial_due: Time,
    /// The last attempt to dial failed.
    pub unreachable: bool,
    /// Bytes sent from each end: media, control and repair, probes.
    pub bytes: [[u64; 3]; 2],
}

/// The simulated backbone.
pub struct World {
    /// Virtual time.
    pub now: Time,
    /// The nodes and their places.
    pub layout: Layout,
    pub(crate) setup: Setup,
    pub(crate) rng: Rng,
    pub(crate) nodes: Vec<Node>,
    pub(crate) links: Vec<LinkState>,
    /// Links by their ends, the lower first.
    pub(crate) link_between: HashMap<(usize, usize), usize>,
    /// Each node's links.
    pub(crate) links_of: Vec<Vec<usize>>,
    pub(crate) conns: Vec<Option<Box<Conn>>>,
    /// Streams that edges publish.
    pub streams: Vec<PublishedStream>,
    /// Their viewers.
    pub viewers: Vec<Viewer>,
    /// The number of frames of each published group.
    pub(crate) published: HashMap<TrackId, BTreeMap<u64, u64>>,
    pub(crate) queue: Queue<Event>,
    pub(crate) next_local: u64,
    pub(crate) viewer_of: HashMap<forward::LocalKey, usize>,
    events_at_once: u64,
    pub(crate) table_n: u64,
    /// Full links (sender, receiver) in static tables.
    pub(crate) full_links: BTreeSet<(NodeId, NodeId)>,
    pub(crate) control_plane: ControlPlane,
    pub(crate) checker: Checker,
    /// Policy classes in use, without the default one.
    pub(crate) classes: Vec<PolicyClass>,
    pub(crate) residencies: Residencies,
    pub(crate) logs: Logs,
    pub(crate) records: Records,
    /// TCP connections of other programs.
    pub(crate) uploads: Vec<Upload>,
    hash: u64,
    /// How often a link was declared down although it worked in both directions.
    pub false_downs: u64,
    /// Fragments that have crossed a link.
    pub fragments: u64,
    /// Publishers that have started at an edge without a controller.
    pub autonomous_starts: u64,
}

impl World {
    /// Starts all nodes.
    pub fn new(layout: Layout, setup: Setup) -> World {
        let mut rng = Rng::new(setup.seed);
        let nodes = layout.nodes.iter().map(|_| {
            let clock = match setup.clocks {
                true => Clock {
                    offset_us: rng.below(86_400_000_000),
                    ppm: rng.below(101) as i64 - 50,
                },
                false => Clock::default(),
            };
            Node::new(clock)
        });
        let nodes: Vec<Node> = nodes.collect();
        let links = layout.links.iter().map(|link| LinkState {
            directions: [0, 1]
                .map(|side| Direction::new(link.delay[side], link.profile.clone(), rng.any())),
            cut: [false; 2],
            cut_since: Time::ZERO,
            degraded: false,
            impairments: Default::default(),
            conns: [None; 2],
            dialing: None,
            dialer: None,
            legacy: Default::default(),
            dial_due: Time::ZERO,
            unreachable: false,
            bytes: [[0; 3]; 2],
        });
        let links = links.collect();
        let mut links_of = vec![Vec::new(); nodes.len()];
        let mut link_between = HashMap::new();
        for (at, link) in layout.links.iter().enumerate() {
            links_of[link.a].push(at);
            links_of[link.b].push(at);
            link_between.insert((link.a.min(link.b), link.a.max(link.b)), at);
        }
        let control_plane = ControlPlane::new(&setup, &layout, &mut rng);
        let checker = Checker::new(nodes.len());
        let mut world = World {
            now: Time::from_micros(1_000_000),
            layout,
            setup,
            rng,
            nodes,
            links,
            link_between,
            links_of,
            conns: Vec::new(),
            streams: Vec::new(),
            viewers: Vec::new(),
            published: HashMap::new(),
            queue: Queue::new(),
            next_local: 0,
            viewer_of: HashMap::new(),
            events_at_once: 0,
            table_n: 0,
            full_links: BTreeSet::new(),
            control_plane,
            checker,
            classes: Vec::new(),
            residencies: Residencies::default(),
            logs: Logs::default(),
            records: Records::default(),
            uploads: Vec::new(),
            hash: 0xcbf2_9ce4_8422_2325,
            false_downs: 0,
            fragments: 0,
            autonomous_starts: 0,
        };
        for node in 0..world.nodes.len() {
            world.boot(node);
        }
        match world.setup.tables {
            Tables::Static => world.set_tables(&|_, _| 100),
            Tables::Controllers(_) => world.start_controllers(),
        }
        world
    }

    /// Whether a node's process exists, stopped or not.
    pub fn alive(&self, node: usize) -> bool {
        self.nodes[node].core.is_some()
    }

    /// A digest of all events.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of events so far.
    pub fn events(&self) -> u64 {
        self.queue.scheduled()
    }

    pub(crate) fn log(&self, what: fmt::Arguments<'_>) {
        if TRACE.load(Ordering::Relaxed) {
            eprintln!("{:?} {what}", self.now);
        }
    }

    /// Mixes a number into the digest (FNV-1a over words).
    pub(crate) fn digest(&mut self, what: u64) {
        self.hash = (self.hash ^ what).wrapping_mul(0x0000_0100_0000_01b3);
    }

    pub(crate) fn schedule(&mut self, at: Time, event: Event) {
        self.queue.push(at.max(self.now), event);
    }

    pub(crate) fn after(&mut self, wait: Duration, event: Event) {
        self.queue.push(self.now + wait, event);
    }

    /// Runs for so long, then checks the invariants.
    pub fn run(&mut self, for_: Duration) {
        self.run_until(self.now + for_);
        self.check();
    }

    /// Runs until then. Invariants of single events are checked with the event.
    pub fn run_until(&mut self, until: Time) {
        while let Some((at, event)) = self.queue.pop(until) {
            self.events_at_once = if at == self.now {
                self.events_at_once + 1
            } else {
                0
            };
            assert!(self.events_at_once < MAX_EVENTS_AT_ONCE, "something spins");
            self.now = at;
            self.digest(at.as_micros());
            self.handle(event);
        }
        self.now = until;
    }

    /// The node that handles an event. While it is stopped, its timers and arriving packets wait.
    fn node_of(&self, event: &Event) -> Option<usize> {
        let half = |id: u32, side: u8| {
            let conn = self.conns[id as usize].as_deref();
            conn.map(|conn| conn.halves[usize::from(side)].node)
        };
        match event {
            Event::Monitor(id, side)
            | Event::Datagrams(id, side)
            | Event::Pull(id, side)
            | Event::Quic(id, side)
            | Event::Idle(id, side)
            | Event::Resend(id, side, _)
            | Event::Acknowledged(id, side, _)
            | Event::Closed(id, side) => half(*id, *side),
            Event::Arrive(id, side, _)
            | Event::Probe(id, side, _)
            | Event::Packet(id, side, _)
            | Event::Datagram(id, side, _) => half(*id, 1 - *side),
            Event::DialTimeout(id) => {
                let dialer = self.conns[*id as usize].as_deref().map(|c| c.dialer);
                half(*id, dialer? as u8)
            }
            Event::Dial(link) => Some(self.dialing_node(*link as usize)),
            Event::Wake(node)
            | Event::FindController(node, _)
            | Event::Report(node, _)
            | Event::Hub(node, _)
            | Event::Backups(node, _)
            | Event::Session(node, _) => Some(*node as usize),
            Event::Produce(stream, _) => Some(self.streams[*stream as usize].edge),
            Event::Resubscribe(viewer) => Some(self.viewers[*viewer as usize].node),
            _ => None,
        }
    }

    fn handle(&mut self, event: Event) {
        if let Some(node) = self.node_of(&event)
            && self.nodes[node].stopped
        {
            let deferred = &mut self.nodes[node].deferred;
            match event {
                // The socket's buffer is full.
                Event::Probe(..) if deferred.len() >= SOCKET_PACKETS => {}
                event => deferred.push(event),
            }
            return;
        }
        let event = match event {
            Event::Delayed(event) => *event,
            Event::Packet(..) | Event::Probe(..)
                if let Some(node) = self.node_of(&event)
                    && let Some(cpu) = &mut self.nodes[node].cpu =>
            {
                if let Some(at) = cpu.receive(self.now) {
                    self.schedule(at, Event::Delayed(Box::new(event)));
                }
                return;
            }
            event => event,
        };
        match event {
            Event::Delayed(_) => unreachable!("an event is delayed once"),
            Event::Packet(conn, side, packet) => self.packet_arrives(conn, side.into(), packet),
            Event::Quic(conn, side) => self.quic_due(conn, side.into()),
            Event::Upload(upload, feedback) => self.upload_learns(upload as usize, feedback),
            Event::Arrive(conn, side, carried) => self.arrive(conn, side.into(), *carried),
            Event::Resend(conn, side, number) => self.resend(conn, side.into(), number),
            Event::Acknowledged(conn, side, sent) => self.acknowledged(conn, side.into(), sent),
            Event::Probe(conn, side, probe) => self.probe_arrives(conn, side.into(), &probe),
            Event::Datagram(conn, side, datagram) => {
                self.datagram_arrives(conn, side.into(), *datagram)
            }
            Event::Datagrams(conn, side) => self.datagrams_due(conn, side.into()),
            Event::Monitor(conn, side) => self.update_monitor(conn, side.into()),
            Event::Pull(conn, side) => self.pull_due(conn, side.into()),
            Event::Idle(conn, side) => self.idle(conn, side.into()),
            Event::Closed(conn, side) => self.close(conn, side.into(), false),
            Event::SendFlight(conn, flight, attempt) => self.send_flight(conn, flight, attempt),
            Event::FlightArrives(conn, flight) => self.flight_arrived(conn, flight),
            Event::DialTimeout(conn) => self.dial_timeout(conn),
            Event::OtherPort(conn) => self.try_other_port(conn),
            Event::Tick => self.tick(),
            Event::Dial(link) => self.poll_dialer(link as usize),
            Event::Wake(node) => self.wake(node as usize),
            Event::Produce(stream, generation) => self.produce(stream as usize, generation),
            Event::Unwatch(stream) => {
                self.change_viewers(self.streams[stream as usize].edge, stream as usize, -1)
            }
            Event::Resubscribe(viewer) => self.resubscribe(viewer as usize),
            Event::FindController(node, boot) => self.find_controller(node as usize, boot),
            Event::Report(node, boot) => {
                self.report(node as usize, boot);
                self.run_logs(node as usize, boot);
            }
            Event::Backups(node, boot) => self.mark_backups(node as usize, boot),
            Event::Session(node, conn) => self.session_timeout(node as usize, conn),
            Event::Hub(node, event) => self.hub_event(node as usize, *event),
            Event::Control(message) => self.deliver(*message),
            Event::ControlPlane(event) => self.handle_control_event(event),
        }
    }

    // Links.

    /// Sets the profile of one direction of a link, whatever its faults.
    pub(crate) fn set_profile(&mut self, link: usize, side: usize, profile: Profile) {
        let delay = self.layout.links[link].delay[side];
        self.links[link].directions[side].change(delay, profile);
    }

    fn apply(&mut self, link: usize) {
        for side in 0..2 {
            let state = &self.links[link];
            let profile = match (state.cut[side], state.degraded) {
                (true, _) => Profile::blackhole(),
                (_, true) => Profile::brownout(),
                _ => self.layout.links[link].profile.clone(),
            };
            self.set_profile(link, side, profile);
        }
    }

    /// Makes a link lose everything, from one side (`only`) or both. Each end finds out by itself.
    pub fn cut(&mut self, link: usize, only: Option<usize>) {
        let (a, b) = self.ends(link);
        self.log(format_args!("cut {a} {b} {only:?}"));
        self.links[link].cut_since = self.now;
        for (side, cut) in self.links[link].cut.iter_mut().enumerate() {
            *cut |= only.is_none_or(|only| only == side);
        }
        self.apply(link);
    }

    /// Degrades a link: 80 ms more delay, 15 % loss, 20 Mbit/s.
    pub fn degrade(&mut self, link: usize) {
        let (a, b) = self.ends(link);
        self.log(format_args!("brown out {a} {b}"));
        self.links[link].degraded = true;
        self.apply(link);
    }

    /// Removes all faults of a link.
    pub fn repair(&mut self, link: usize) {
        let (a, b) = self.ends(link);
        self.log(format_args!("heal {a} {b}"));
        self.links[link].cut = [false; 2];
        self.links[link].degraded = false;
        self.apply(link);
    }

    /// Whether packets get through both ways.
    pub fn is_open(&self, link: usize) -> bool {
        self.links[link].cut == [false; 2]
    }

    /// The link between two nodes.
    pub fn link_of(&self, a: usize, b: usize) -> Option<usize> {
        self.link_between.get(&(a.min(b), a.max(b))).copied()
    }

    pub(crate) fn ends(&self, link: usize) -> (NodeId, NodeId) {
        let link = &self.layout.links[link];
        (
            self.layout.name(link.a).clone(),
            self.layout.name(link.b).clone(),
        )
    }

    /// The round trip of a link without jitter.
    pub fn rtt(&self, link: usize) -> Duration {
        let [there, back] = &self.links[link].directions;
        there.one_way() + back.one_way()
    }

    /// Bytes sent over a link so far, both ways: media, control and repair, probes; headers included.
    pub fn bytes(&self, link: usize) -> [u64; 3] {
        let [there, back] = self.links[link].bytes;
        [0, 1, 2].map(|class| there[class] + back[class])
    }
}
