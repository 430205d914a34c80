//! Lessons over one link as a node sends them: the forwarding core, FEC, congestion control and the link's state over the
//! simulator's QUIC.

use std::{collections::BTreeMap, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use longspan_lab::wan::Profile;
use longspan_proto::{
    ids::{self, Generation, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    time::Time,
    wire::{
        Flags, Frame, GroupHeader, LinkStatus, Message, Priority, Role, Stamp, Start, Subscribe,
    },
};
use longspan_relay::{
    congestion::{
        direction::Probed,
        health::{Counts, Observed},
    },
    forward::{self, Forwarder, Input, PeerKey, Transmit},
    quic::{limits, transport::Controller},
    repair::{self, Event, Repair, Taken, policy::Mode},
};
use longspan_sim::quic::{Arrival, Item, Lane, Pair};
use longspan_topology::link::LinkState;

use super::pair;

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
    pub net: Pair,
    core: Forwarder,
    /// The sender's and the receiver's.
    pub repair: [Repair; 2],
    pub status: LinkStatus,
    /// When each lesson begins, and its next video and audio frame.
    lessons: Vec<(Time, [u64; 2])>,
    /// For each stream at the receiver, the header that one would have which began at its next frame.
    streams: BTreeMap<Lane, GroupHeader>,
    pub frames: Vec<Published>,
    ticks: u64,
}

pub struct Published {
    pub at: Time,
    pub priority: Priority,
    pub bytes: usize,
    pub arrived: Option<Time>,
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
        let net = pair(Controller::Ours, rtt / 2, profile, seed);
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
            status: LinkStatus::default(),
            lessons: Vec::new(),
            streams: BTreeMap::new(),
            frames: Vec::new(),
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
            self.send();
            let arrivals = self.net.run(TICK);
            self.receive(arrivals);
        }
    }

    fn measure(&mut self) {
        let now = self.net.now;
        // A probe with each measurement, lost as often as any packet.
        let (counts, packets) = (self.net.counts[0], (self.ticks / 50) as f64);
        let lost = packets * counts.lost as f64 / counts.packets as f64;
        let link = Probed {
            share: None,
            life: LinkState::Up,
            loss: lost / packets,
            bound: limits::LINK_CAPACITY,
            is_paced: false,
        };
        let mut observed = Observed {
            probes: Counts {
                packets,
                lost,
                gaps: lost,
            },
            reordered: self.repair[0].reordered(),
            demand: self.core.demand(PEER),
            ..Observed::default()
        };
        self.status = self.net.sender().judge(now, &link, &mut observed).status;
        self.repair[0].measure(now, self.net.sender().measured());
        if self.ticks.is_multiple_of(500) {
            let input = Input::Load {
                peer: PEER,
                sent_bps: observed.demand,
                capacity_bps: self.status.limit,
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

    fn send(&mut self) {
        let (now, sender) = (self.net.now, self.net.sender());
        while let Some(transmit) = match sender.room(self.repair[0].waiting()) {
            [true, _] => self.core.poll_transmit(now, PEER),
            [false, true] => self.core.poll_urgent(now, PEER),
            [false, false] => None,
        } {
            let (stream, bytes, item) = match (self.repair[0].take(now, &transmit), transmit) {
                (Taken::Yes, _) => continue,
                (Taken::FromStream(stream), _) => (stream, 0, Item::Continued),
                (
                    _,
                    Transmit::Open {
                        stream,
                        header,
                        class,
                        ..
                    },
                ) => (stream, HEADER, Item::Open(header, class)),
                (_, Transmit::Frame { stream, frame, .. }) => {
                    let bytes = HEADER + frame.payload.len();
                    (stream, bytes, Item::Frame(frame, Stamp::new(now, 0)))
                }
                (_, Transmit::Finish { stream }) => (stream, 0, Item::Finish),
                (_, Transmit::Reset { stream }) => (stream, 0, Item::Reset),
            };
            sender.add(Lane::Group(stream), bytes, item);
        }
        while self.core.poll_output().is_some() {}
        sender.hand_over();
        for (end, repair) in self.net.ends[0].iter_mut().zip(&mut self.repair) {
            end.send_datagrams(now, repair);
        }
    }

    fn receive(&mut self, arrivals: Vec<Arrival>) {
        let now = self.net.now;
        for arrival in arrivals {
            let repair = &mut self.repair[arrival.side];
            for (lane, item) in arrival.items {
                match (lane, item) {
                    (_, Item::Open(header, _)) => drop(self.streams.insert(lane, header)),
                    (_, Item::Frame(frame, _)) => {
                        self.streams.get_mut(&lane).expect("it is open").first_frame += 1;
                        self.frames[number(&frame)].arrived = Some(arrival.at);
                    }
                    (Lane::Group(stream), Item::Continued) => {
                        let rest = &self.streams[&lane];
                        repair.continue_stream(now, stream, rest).expect("once");
                    }
                    _ => {}
                }
            }
            for datagram in arrival.datagrams {
                repair.receive(now, datagram).expect("a valid datagram");
            }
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
