//! Lessons over one link as a node sends them: the forwarding core, FEC, congestion control and the link's state over the
//! QUIC library. It models `relay/src/quic`'s `write` and `datagrams`, and `relay/src/probe/outgoing.rs`.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes};
use longspan_lab::wan::Profile;
use longspan_proto::{
    ids::{self, Generation, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    time::Time,
    wire::{
        Flags, Frame, GroupHeader, LinkStatus, Message, Priority, Role, Start, Subscribe,
        datagram::Datagram,
    },
};
use longspan_relay::{
    congestion::{
        direction::{Direction, Probed, Verdict},
        health::{Counts, Observed},
    },
    forward::{self, Forwarder, Input, PeerKey, StreamKey, Transmit},
    quic::{limits, transport::Controller},
    repair::{self, Event, Measured, Repair, Taken, policy::Mode},
};
use longspan_sim::quic::flow_of;
use longspan_topology::link::LinkState;
use quinn_proto::{Connection, StreamId, VarInt};

use super::net::{self, Net};

const TICK: Duration = Duration::from_millis(2);
const PEER: PeerKey = PeerKey(1);
/// A lesson has 2.7 Mbit/s: 30 video frames a second with a key frame every 2 s, and 50 of audio.
const GROUP: u64 = 60;
const KEY: usize = 60_000;
const DELTA: usize = 10_000;
const AUDIO: usize = 170;
/// The header of a frame in a stream.
const HEADER: usize = 10;

pub struct Link {
    pub net: Net,
    core: Forwarder,
    /// The sender's and the receiver's.
    pub repair: [Repair; 2],
    direction: Direction,
    pub status: LinkStatus,
    /// When each lesson begins, and its next video and audio frame.
    lessons: Vec<(Time, [u64; 2])>,
    streams: BTreeMap<StreamKey, Outgoing>,
    pub frames: Vec<Published>,
    arrivals: usize,
    ticks: u64,
}

pub struct Published {
    pub at: Time,
    pub priority: Priority,
    pub bytes: usize,
    pub arrived: Option<Time>,
}

struct Outgoing {
    id: StreamId,
    is_video: bool,
    /// The header that a stream would have which began at the next frame.
    rest: GroupHeader,
    bytes: u64,
    /// Those that QUIC has not accepted.
    waiting: usize,
    /// Where each frame ends, and its number; `None`: the group continues in fragments.
    ends: VecDeque<(u64, Option<usize>)>,
    is_complete: bool,
}

fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("a name")
}

fn track(lesson: usize, kind: usize) -> TrackId {
    TrackId {
        room: RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new("room").expect("a name"),
        },
        stream: Stream::new(&format!("lesson-{lesson}")).expect("a name"),
        track: Track::new(["video", "audio"][kind]).expect("a name"),
        generation: Generation::new(0, 1),
    }
}

impl Link {
    pub fn new(rtt: Duration, profile: &Profile, uses_fec: bool, seed: u64) -> Link {
        let mut net = Net::new(Controller::Ours, rtt / 2, profile, seed);
        net.connect();
        let mut core = Forwarder::new(forward::Config::new(node("sender"), Role::Relay));
        let input = Input::PeerUp {
            peer: PEER,
            node: node("receiver"),
            role: Role::Relay,
            net: ids::Net::internet(),
            is_standby: false,
        };
        core.handle(net.now, input);
        let config = repair::Config {
            forced: (!uses_fec).then_some(Mode::Streams),
            ..repair::Config::default()
        };
        Link {
            net,
            core,
            repair: [config; 2].map(Repair::new),
            direction: Direction::default(),
            status: LinkStatus::default(),
            lessons: Vec::new(),
            streams: BTreeMap::new(),
            frames: Vec::new(),
            arrivals: 0,
            ticks: 0,
        }
    }

    /// So many lessons begin within two seconds.
    pub fn begin(&mut self, count: u32) {
        for place in 0..count {
            for kind in 0..2 {
                let track = track(self.lessons.len(), kind);
                self.core.handle(
                    self.net.now,
                    Input::Publish {
                        track: track.clone(),
                    },
                );
                let message = Message::Subscribe(Subscribe {
                    id: (2 * self.lessons.len() + kind) as u64,
                    track,
                    path: Vec::new(),
                    crossed: vec![node("receiver")],
                    start: Start::Latest,
                    rate: 0,
                    budget_ms: 4_000,
                    ticket: Bytes::new(),
                });
                self.core.handle(
                    self.net.now,
                    Input::Control {
                        peer: PEER,
                        message,
                    },
                );
            }
            self.lessons.push((
                self.net.now + Duration::from_secs(2) * place / count,
                [0; 2],
            ));
        }
    }

    /// All lessons end.
    pub fn end(&mut self) {
        for lesson in 0..std::mem::take(&mut self.lessons).len() {
            for kind in 0..2 {
                let track = track(lesson, kind);
                self.core.handle(self.net.now, Input::Unpublish { track });
            }
        }
    }

    pub fn run(&mut self, time: Duration) {
        let until = self.net.now + time;
        while self.net.now < until {
            self.ticks += 1;
            if self.ticks.is_multiple_of(50) {
                self.measure();
            }
            self.publish();
            self.take();
            self.write();
            self.net.run(self.net.now + TICK);
            self.receive();
        }
    }

    fn measure(&mut self) {
        let (now, stats, (flow, flow_now)) = (
            self.net.now,
            self.net.connection(0).stats(),
            self.net.flow(0),
        );
        // A probe with each measurement, lost as often as any packet.
        let (counts, packets) = (self.net.counts(), (self.ticks / 50) as f64);
        let lost = packets * counts.lost as f64 / counts.packets as f64;
        let link = Probed {
            share: None,
            life: LinkState::Up,
            loss: lost / packets,
            bound: limits::LINK_CAPACITY,
            is_paced: false,
        };
        flow.with(|sender| self.direction.steer(now, &link, sender, flow_now));
        let estimate = self.direction.estimate;
        let observed = Observed {
            estimate,
            probes: Counts {
                packets,
                lost,
                gaps: lost,
            },
            reordered: self.repair[0].reordered(),
            demand: self.core.demand(PEER),
            ..Observed::default()
        };
        let Verdict { status, proof, .. } = self.direction.judge(now, &observed);
        if let Some(proof) = proof {
            flow.with(|sender| sender.prove(flow_now, proof.rate, proof.duration));
        }
        self.status = status;
        let measured = Measured {
            rtt: stats.path.rtt,
            packets: stats.path.sent_packets,
            lost: stats.path.lost_packets,
            bytes: stats.udp_tx.bytes.saturating_sub(self.net.padding()),
            limit_bps: self.direction.limit,
            random_loss: estimate.loss_for_fec(),
            ..Measured::default()
        };
        self.repair[0].measure(now, measured);
        if self.ticks.is_multiple_of(500) {
            let input = Input::Load {
                peer: PEER,
                sent_bps: observed.demand,
                capacity_bps: status.limit,
            };
            self.core.handle(now, input);
            self.core.handle_timeout(now);
        }
    }

    fn publish(&mut self) {
        let now = self.net.now;
        for (lesson, (begins, next)) in self.lessons.iter_mut().enumerate() {
            for (kind, (per_second, per_group)) in [(30, GROUP), (50, 50)].into_iter().enumerate() {
                let timestamp = next[kind] * 1_000_000 / per_second;
                if *begins + Duration::from_micros(timestamp) > now {
                    continue;
                }
                let (track, is_first) = (track(lesson, kind), next[kind] % per_group == 0);
                if is_first {
                    let input = Input::PublishGroup {
                        track: track.clone(),
                        group: next[kind] / per_group,
                        timestamp,
                        origin_time: 0,
                    };
                    self.core.handle(now, input);
                }
                next[kind] += 1;
                let (priority, bytes) = match (kind, is_first) {
                    (0, true) => (Priority::VideoKey, KEY),
                    (0, false) => (Priority::VideoDelta, DELTA),
                    _ => (Priority::Realtime, AUDIO),
                };
                let mut payload = vec![0; bytes];
                (&mut payload[..]).put_u32(self.frames.len() as u32);
                let frame = Frame {
                    timestamp,
                    flags: Flags::default(),
                    priority,
                    payload: payload.into(),
                };
                self.core.handle(now, Input::PublishFrame { track, frame });
                self.frames.push(Published {
                    at: now,
                    priority,
                    bytes,
                    arrived: None,
                });
            }
        }
    }

    /// The congestion window, and the bytes of video that may wait beyond it.
    fn window(&mut self) -> (u64, u64) {
        let (flow, _) = self.net.flow(0);
        flow.with(|sender| {
            (
                sender.window(),
                sender.video_ahead().unwrap_or(limits::UNSENT),
            )
        })
    }

    fn take(&mut self) {
        let (now, (_, ahead)) = (self.net.now, self.window());
        loop {
            let in_streams: usize = self.streams.values().map(|it| it.waiting).sum();
            let next = match in_streams.max(self.repair[0].waiting()) < ahead as usize {
                true => self.core.poll_transmit(now, PEER),
                false => self.core.poll_urgent(now, PEER),
            };
            let Some(transmit) = next else { break };
            match (self.repair[0].take(now, &transmit), transmit) {
                (Taken::Yes, _) => {}
                (Taken::FromStream(stream), _) => self.add(stream, 1, None),
                (
                    Taken::No,
                    Transmit::Open {
                        stream,
                        header,
                        class,
                        ..
                    },
                ) => {
                    let is_video = class >= Priority::VideoKey;
                    let outgoing = Outgoing {
                        id: net::open(self.net.connection(0), i32::from(!is_video)),
                        is_video,
                        rest: header,
                        bytes: 0,
                        waiting: 0,
                        ends: VecDeque::new(),
                        is_complete: false,
                    };
                    self.streams.insert(stream, outgoing);
                }
                (Taken::No, Transmit::Frame { stream, frame, .. }) => {
                    self.add(stream, HEADER + frame.payload.len(), Some(number(&frame)));
                }
                (Taken::No, Transmit::Finish { stream }) => {
                    self.streams
                        .entry(stream)
                        .and_modify(|it| it.is_complete = true);
                }
                (Taken::No, Transmit::Reset { stream }) => {
                    if let Some(outgoing) = self.streams.remove(&stream) {
                        let _ = self
                            .net
                            .connection(0)
                            .send_stream(outgoing.id)
                            .reset(VarInt::from_u32(1));
                    }
                }
            }
        }
        while self.core.poll_output().is_some() {}
    }

    fn add(&mut self, stream: StreamKey, bytes: usize, frame: Option<usize>) {
        let outgoing = self.streams.get_mut(&stream).expect("it is open");
        outgoing.bytes += bytes as u64;
        outgoing.waiting += bytes;
        outgoing.ends.push_back((outgoing.bytes, frame));
        outgoing.rest.first_frame += u64::from(frame.is_some());
        outgoing.is_complete = frame.is_none();
    }

    fn write(&mut self) {
        static ZEROS: [u8; KEY] = [0; KEY];
        let (now, (window, ahead)) = (self.net.now, self.window());
        let connection = self.net.connection(0);
        for (is_video, window) in [(false, limits::SEND_WINDOW), (true, window + ahead)] {
            connection.set_send_window(window);
            for outgoing in self
                .streams
                .values_mut()
                .filter(|it| it.is_video == is_video)
            {
                while outgoing.waiting > 0
                    && let Ok(written) = connection
                        .send_stream(outgoing.id)
                        .write(&ZEROS[..outgoing.waiting.min(KEY)])
                {
                    outgoing.waiting -= written;
                }
            }
        }
        send_datagrams(now, &mut self.repair[0], connection);
        self.net.flush_client();
        if let Some(connection) = self.net.receiver() {
            send_datagrams(now, &mut self.repair[1], connection);
        }
        self.net.flush_server();
    }

    fn receive(&mut self) {
        let now = self.net.now;
        for arrival in &self.net.arrivals[self.arrivals..] {
            let Some((key, outgoing)) = self
                .streams
                .iter_mut()
                .find(|(_, it)| it.id == arrival.stream)
            else {
                continue;
            };
            while let Some((_, frame)) =
                outgoing.ends.pop_front_if(|(end, _)| *end <= arrival.bytes)
            {
                match frame {
                    Some(frame) => self.frames[frame].arrived = Some(arrival.at),
                    None => self.repair[1]
                        .continue_stream(now, *key, &outgoing.rest)
                        .expect("once"),
                }
            }
        }
        self.arrivals = self.net.arrivals.len();
        self.streams
            .retain(|_, it| !it.is_complete || !it.ends.is_empty());
        receive_datagrams(now, &mut self.repair[0], self.net.connection(0));
        if let Some(connection) = self.net.receiver() {
            receive_datagrams(now, &mut self.repair[1], connection);
        }
        self.repair[1].take_fragments();
        for event in self.repair[1].take_events() {
            if let Event::Frame(_, frame, _) = event {
                self.frames[number(&frame)].arrived = Some(now);
            }
        }
    }
}

fn number(frame: &Frame) -> usize {
    (&frame.payload[..]).get_u32() as usize
}

fn send_datagrams(now: Time, repair: &mut Repair, connection: &mut Connection) {
    let flow = flow_of(connection).expect("the controller is ours");
    while let space @ 2_000.. = connection.datagrams().send_buffer_space()
        && flow.takes_datagram(space)
        && let Some(datagram) = repair.poll_datagram(now)
    {
        connection
            .datagrams()
            .send(datagram.encode(), false)
            .expect("room");
    }
}

fn receive_datagrams(now: Time, repair: &mut Repair, connection: &mut Connection) {
    while let Some(bytes) = connection.datagrams().recv() {
        if let Some(datagram) = Datagram::decode(bytes).expect("a datagram") {
            repair
                .receive(now, datagram)
                .expect("both keep the protocol");
        }
    }
}
