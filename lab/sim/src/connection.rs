//! Connections: handshakes and closes, as each link's [`Dialer`] asks. They replace the drivers in `relay/src/quic`.
//!
//! Only the end that has to dial does, so the newer one of two connections always stays.

use std::time::Duration;

use longspan_proto::{ids::BootId, time::Time, wire::LinkStatus};
use longspan_relay::{
    dialer::{self, Action, Connection, Dialer, Situation, Source},
    forward::{Input, PeerKey},
    neighbours::{Protocol, dials},
    probe::monitor::{Monitor, is_active},
    quic::limits,
    repair::Repair,
};
use longspan_topology::link::LinkState;

use crate::{
    pipe::{OVERHEAD, Pipe},
    quic::End,
    world::{Event, Tables, World},
};

/// A flight of the handshake: one padded packet (RFC 9000 §14.1).
const FLIGHT_BYTES: usize = 1_200;
/// The first retransmission timeout while no round trip is known: three times the initial 333 ms (RFC 9002 §6.2.2).
const FLIGHT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Dialing,
    Open,
    Closed,
}

/// One end of a connection.
pub struct Half {
    pub node: usize,
    /// The node's process, as [`Node::boot`](crate::node::Node) counts them.
    pub boot: u64,
    pub stage: Stage,
    pub peer: PeerKey,
    pub monitor: Option<Monitor>,
    pub repair: Box<Repair>,
    /// When it has datagrams.
    pub repair_due: Option<Time>,
    /// When the monitor is due.
    pub due: Option<Time>,
    /// When it was last updated.
    pub updated: Time,
    /// When a frame last left.
    pub frame_sent: Option<Time>,
    /// When one last arrived.
    pub frame_received: Option<Time>,
    /// Tracks would move to the other end.
    pub is_backup: bool,
    /// The other end announced that it will close.
    pub is_leaving: bool,
    pub last_received: Time,
    /// When the last item was sent.
    pub last_sent: Time,
    pub opened: Time,
    /// Packets that arrived, probes not counted.
    pub packets: u64,
    /// The direction from the other end, as that has reported it.
    pub incoming: Option<LinkStatus>,
}

/// A connection; side 0 is the link's `a`.
pub struct Conn {
    pub link: usize,
    pub dialer: usize,
    pub halves: [Half; 2],
    /// What each side sends.
    pub pipes: [Pipe; 2],
    /// The ends of the QUIC library, which replace the pipes' model.
    pub quic: Option<Box<[End; 2]>>,
    /// The dialer's port; 0: the one on which it listens.
    pub port: u32,
    /// The first flight of the other end has arrived.
    pub is_answered: bool,
}

impl World {
    pub(crate) fn conn(&mut self, conn: u32) -> Option<&mut Conn> {
        self.conns[conn as usize].as_deref_mut()
    }

    /// The side that dials.
    fn dialer(&self, link: usize) -> usize {
        let link = &self.layout.links[link];
        let [a, b] = [link.a, link.b].map(|node| &self.layout.nodes[node]);
        usize::from(!dials((&a.name, a.role), (&b.name, b.role)))
    }

    pub(crate) fn dialing_node(&self, link: usize) -> usize {
        self.end(link, self.dialer(link))
    }

    pub(crate) fn end(&self, link: usize, side: usize) -> usize {
        let link = &self.layout.links[link];
        if side == 0 { link.a } else { link.b }
    }

    /// Dials the wanted neighbours that are not connected.
    pub(crate) fn dial_wanted(&mut self, node: usize) {
        for at in 0..self.links_of[node].len() {
            let link = self.links_of[node][at];
            if self.dialing_node(link) == node {
                self.poll_dialer(link);
            }
        }
    }

    fn wants(&self, node: usize, link: usize) -> bool {
        let other = self.end(link, 1 - self.dialer(link));
        match self.setup.tables {
            Tables::Static => true,
            Tables::Controllers(_) => self.nodes[node].wanted.contains(&other),
        }
    }

    /// Whether an end has a connection that is not down.
    pub(crate) fn is_up(&self, link: usize, side: usize) -> bool {
        let conn = self.links[link].conns[side].and_then(|id| self.conns[id as usize].as_deref());
        conn.is_some_and(|conn| {
            let monitor = conn.halves[side].monitor.as_ref();
            monitor.is_some_and(|monitor| monitor.life() != LinkState::Down)
        })
    }

    /// Carries out what a link's dialer asks for.
    pub(crate) fn poll_dialer(&mut self, link: usize) {
        let (side, node) = (self.dialer(link), self.dialing_node(link));
        if self.nodes[node].stopped {
            return self.after(Duration::ZERO, Event::Dial(link as u32));
        }
        while self.alive(node) {
            let (seen, clock) = (self.situation(link), &self.nodes[node].clock);
            let state = &mut self.links[link];
            let dialer = state.dialer.get_or_insert_with(|| {
                Dialer::new(dialer::Config {
                    protocol: Protocol::Udp,
                    is_first: true,
                    has_ports: self.setup.quic.is_some(),
                })
            });
            state.unreachable &= seen.is_wanted;
            match dialer.poll(clock.local_time(self.now), &seen, || self.rng.any()) {
                Some(Action::Dial(source, patience)) => self.dial(link, source, patience),
                Some(Action::UpdateReachable) => {
                    state.unreachable = !seen.connection.is_some_and(|connection| connection.works);
                    self.neighbours_changed(node);
                }
                Some(Action::Close) => {
                    let id = state.conns[side].expect("the dialer has seen it");
                    self.close(id, side, true);
                }
                None => {
                    let due = dialer.poll_timeout().map(|due| {
                        clock
                            .global_time(due)
                            .max(self.now + Duration::from_micros(1))
                    });
                    if let Some(due) =
                        due.filter(|due| std::mem::replace(&mut state.dial_due, *due) != *due)
                    {
                        self.schedule(due, Event::Dial(link as u32));
                    }
                    return;
                }
            }
        }
    }

    fn situation(&self, link: usize) -> Situation {
        let (side, node) = (self.dialer(link), self.dialing_node(link));
        let conn = self.links[link].conns[side].and_then(|id| self.conns[id as usize].as_deref());
        // TCP is not simulated. It would pass whatever blocks only a pair of UDP ports.
        let has_tcp = conn.is_some_and(|conn| conn.quic.is_some())
            && self.is_open(link)
            && self.runs(self.end(link, 1 - side));
        Situation {
            is_wanted: self.wants(node, link),
            connection: conn.map(|conn| {
                let half = &conn.halves[side];
                Connection {
                    works: self.is_up(link, side),
                    is_own: true,
                    rtt: self.rtt(link),
                    last_probe: half.monitor.as_ref().and_then(Monitor::last_probe),
                    directions: [
                        conn.quic
                            .as_ref()
                            .and_then(|ends| ends[side].direction.reported()),
                        half.incoming,
                    ],
                    is_used: is_active(self.now, half.frame_sent.max(half.frame_received)),
                }
            }),
            heard_elsewhere: has_tcp.then(|| self.nodes[node].clock.local_time(self.now)),
            rtt: conn.map(|_| self.rtt(link)),
            udp_works: false,
            route: self.nodes[node].control.welcomed.into(),
        }
    }

    fn attempt_ended(&mut self, link: usize) {
        let state = &mut self.links[link];
        state.dialing = None;
        state.dialer.iter_mut().for_each(Dialer::handle_end);
        self.after(Duration::ZERO, Event::Dial(link as u32));
    }

    /// The dialer's own port has had no response, so it tries another one.
    pub(crate) fn try_other_port(&mut self, id: u32) {
        if let Some(conn) = self.conn(id).filter(|conn| !conn.is_answered) {
            conn.port = id;
            self.send_flight(id, 0, 0);
        }
    }

    /// Begins a handshake, in place of one that is under way.
    fn dial(&mut self, link: usize, source: Source, patience: Duration) {
        let (dialer, id) = (self.dialer(link), self.conns.len() as u32);
        if let Some(pending) = self.links[link].dialing.take() {
            self.close(pending, dialer, true);
        }
        let port = if source == Source::New { id } else { 0 };
        let half = |side: usize| {
            let node = self.end(link, side);
            Half {
                node,
                boot: self.nodes[node].boot,
                stage: Stage::Dialing,
                peer: PeerKey(0),
                monitor: None,
                repair: Box::new(Repair::new(self.setup.repair)),
                repair_due: None,
                due: None,
                updated: Time::ZERO,
                frame_sent: None,
                frame_received: None,
                is_backup: false,
                is_leaving: false,
                last_received: self.now,
                last_sent: self.now,
                opened: self.now,
                packets: 0,
                incoming: None,
            }
        };
        let conn = Conn {
            link,
            dialer,
            halves: [half(0), half(1)],
            pipes: Default::default(),
            quic: None,
            port,
            is_answered: false,
        };
        self.conns.push(Some(Box::new(conn)));
        self.links[link].dialing = Some(id);
        self.after(patience, Event::DialTimeout(id));
        if let Source::Both(delay) = source {
            self.after(delay, Event::OtherPort(id));
        }
        self.send_flight(id, 0, 0);
    }

    /// Sends a flight of the handshake, and again while the packet is lost: TLS in both directions, then the hellos.
    pub(crate) fn send_flight(&mut self, id: u32, flight: u8, attempt: u8) {
        let Some(conn) = &self.conns[id as usize] else {
            return;
        };
        let side = match flight % 2 {
            0 => conn.dialer,
            _ => 1 - conn.dialer,
        };
        let half = &conn.halves[side];
        let (node, boot, path) = (half.node, half.boot, (conn.link, conn.port));
        if half.stage == Stage::Closed || self.nodes[node].boot != boot || !self.alive(node) {
            return;
        }
        let arrives = match self.nodes[node].stopped {
            true => None,
            false => self.packet(path, side, FLIGHT_BYTES, 1),
        };
        match arrives {
            Some(at) => self.schedule(at, Event::FlightArrives(id, flight)),
            None => {
                let wait = FLIGHT_TIMEOUT * (1 << attempt.min(3));
                self.after(wait, Event::SendFlight(id, flight, attempt + 1));
            }
        }
    }

    /// A flight has arrived at the other end.
    pub(crate) fn flight_arrived(&mut self, id: u32, flight: u8) {
        let Some(conn) = &self.conns[id as usize] else {
            return;
        };
        let to = match flight % 2 {
            0 => 1 - conn.dialer,
            _ => conn.dialer,
        };
        let half = &conn.halves[to];
        let node = half.node;
        let from = &conn.halves[1 - to];
        let sender_is_gone = from.stage == Stage::Closed || self.nodes[from.node].boot != from.boot;
        if !self.alive(node) || self.nodes[node].stopped {
            // It is lost and sent again.
            if !sender_is_gone {
                self.after(FLIGHT_TIMEOUT, Event::SendFlight(id, flight, 1));
            }
            return;
        }
        if flight == 0 {
            // The process that answers accepts the connection, whichever ran when it was dialed.
            let boot = self.nodes[node].boot;
            if let Some(conn) = self.conn(id) {
                conn.halves[to].boot = boot;
            }
        } else if half.boot != self.nodes[node].boot {
            return;
        }
        if let Some(conn) = self.conn(id).filter(|_| flight == 1) {
            conn.is_answered = true;
        }
        if flight >= 2 {
            self.open(id, to);
        }
        if flight < 3 {
            self.send_flight(id, flight + 1, 0);
        }
    }

    pub(crate) fn dial_timeout(&mut self, id: u32) {
        if let Some(conn) = &self.conns[id as usize]
            && self.links[conn.link].dialing == Some(id)
        {
            self.close(id, conn.dialer, true);
        }
    }

    fn open(&mut self, id: u32, side: usize) {
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref() else {
            return;
        };
        if conn.halves[side].stage != Stage::Dialing {
            return;
        }
        let (link, dialer) = (conn.link, conn.dialer);
        let (node, other) = (conn.halves[side].node, conn.halves[1 - side].node);
        let boots = [conn.halves[side].boot, conn.halves[1 - side].boot];
        let state = &mut self.nodes[node];
        state.next_peer += 1;
        let peer = PeerKey(state.next_peer);
        state.peers.insert(peer, (id, side as u8));
        let local = state.clock.local_time(now);
        let cadence = self.setup.cadence;
        let boot = |node: usize, boot: u64| BootId(((node as u64) << 32) | boot);
        let monitor = Monitor::new(local, boot(node, boots[0]), boot(other, boots[1]), cadence);
        let is_backup = state.backups.contains(self.layout.name(other));
        let Some(conn) = self.conn(id) else { return };
        let half = &mut conn.halves[side];
        half.stage = Stage::Open;
        half.peer = peer;
        half.opened = now;
        half.last_received = now;
        half.last_sent = now;
        half.is_backup = is_backup;
        half.monitor = Some(monitor);
        self.start_quic(id);
        self.inherit(id, side);
        if side == dialer {
            self.attempt_ended(link);
        }
        let before = self.links[link].conns[side].replace(id);
        let (role, name) = {
            let other = &self.layout.nodes[other];
            (other.role, other.name.clone())
        };
        self.log(format_args!(
            "{} is connected to {name}",
            self.layout.name(node)
        ));
        let input = Input::PeerUp {
            peer,
            node: name,
            role,
            net: self.layout.links[link].net.clone(),
            is_standby: false,
        };
        self.input(node, input);
        if let Some(before) = before {
            // A newer connection took over.
            self.close(before, side, true);
        }
        self.after(limits::IDLE, Event::Idle(id, side as u8));
        self.update_monitor(id, side);
        self.neighbours_changed(node);
    }

    /// Closes one end. With `notify` one packet tells the other end, if it arrives.
    pub(crate) fn close(&mut self, id: u32, side: usize, notify: bool) {
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let (link, dialer, port) = (conn.link, conn.dialer, conn.port);
        let half = &mut conn.halves[side];
        let stage = std::mem::replace(&mut half.stage, Stage::Closed);
        let (node, boot, peer) = (half.node, half.boot, half.peer);
        half.monitor = None;
        let both = conn.halves[1 - side].stage == Stage::Closed;
        if stage == Stage::Closed {
            return;
        }
        let is_here = self.nodes[node].boot == boot && self.alive(node);
        if self.links[link].conns[side] == Some(id) {
            self.links[link].conns[side] = None;
        }
        if self.links[link].dialing == Some(id) && side == dialer {
            self.attempt_ended(link);
        }
        if is_here
            && notify
            && !self.nodes[node].stopped
            && let Some(at) = self.packet((link, port), side, OVERHEAD, 1)
        {
            self.schedule(at, Event::Closed(id, 1 - side as u8));
        }
        if both {
            self.conns[id as usize] = None;
        }
        if !is_here || stage != Stage::Open {
            return;
        }
        self.nodes[node].peers.remove(&peer);
        self.log(format_args!(
            "{} lost its connection to {}",
            self.layout.name(node),
            self.layout.name(self.end(link, 1 - side))
        ));
        self.input(node, Input::PeerDown { peer });
        self.poll_dialer(link);
        self.neighbours_changed(node);
    }

    /// quinn's own idle timeout, for what the prober does not see.
    pub(crate) fn idle(&mut self, id: u32, side: usize) {
        let now = self.now;
        let Some(conn) = &self.conns[id as usize] else {
            return;
        };
        let half = &conn.halves[side];
        if half.stage != Stage::Open {
            return;
        }
        let over = half.last_received + limits::IDLE;
        if over <= now {
            self.close(id, side, false);
        } else {
            self.schedule(over, Event::Idle(id, side as u8));
        }
    }

    /// Whether the half can take something in now.
    pub(crate) fn is_receiving(&self, id: u32, side: usize) -> bool {
        self.conns[id as usize].as_deref().is_some_and(|conn| {
            let half = &conn.halves[side];
            let node = &self.nodes[half.node];
            half.stage == Stage::Open
                && node.boot == half.boot
                && node.core.is_some()
                && !node.stopped
        })
    }

    /// What arrives at an end that has no such connection (any more) is answered: by the close it
    /// sent, or by a stateless reset. That tells the sender.
    pub(crate) fn refuse(&mut self, id: u32, side: usize) {
        let Some(conn) = &self.conns[id as usize] else {
            return;
        };
        let (link, port) = (conn.link, conn.port);
        let (node, sender) = (conn.halves[side].node, &conn.halves[1 - side]);
        let is_closed = conn.halves[side].stage == Stage::Closed
            || conn.halves[side].boot != self.nodes[node].boot;
        let listens = self.alive(node) && !self.nodes[node].stopped;
        if is_closed
            && listens
            && sender.stage == Stage::Open
            && let Some(at) = self.packet((link, port), side, OVERHEAD, 1)
        {
            self.schedule(at, Event::Closed(id, 1 - side as u8));
        }
    }
}
