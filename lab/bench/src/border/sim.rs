//! The repair of both ends in virtual time. Of QUIC it has only packets: their headers, and small datagrams that share one.

use std::{collections::BTreeMap, time::Duration};

use longspan_lab::wan::{Direction, Profile, Verdict};
use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::{
        GroupHeader,
        datagram::{Datagram, RecordCopy},
        fragment::{FRAGMENT_LEN, GroupId, Record},
    },
};
use longspan_relay::{
    forward::{Delivery, StreamKey, Transmit},
    quic::limits::LINK_CAPACITY,
    repair::{
        Config, Event, Measured, Repair,
        policy::{Mode, SecondPath},
    },
};

use super::{
    lesson::{Arrival, KINDS, PATIENCE, Planned, Run, VIDEO, WARM_UP},
    link::Link,
};

/// Bytes of a packet, of its header and tag, and of a DATAGRAM frame's header.
pub const PACKET: usize = 1_452;
pub const PACKET_HEADER: usize = 27;
const FRAME_HEADER: usize = 3;
/// Timers are no finer.
const TICK: Duration = Duration::from_millis(1);

/// End 0 sends the lesson.
struct World {
    now: Time,
    ends: [Repair; 2],
    directions: [Direction; 2],
    second_path: Direction,
    in_flight: BTreeMap<(Time, usize), Vec<Datagram>>,
    measured: Measured,
    run: Run,
}

pub fn run(link: &Link, config: Config, plan: &[Planned]) -> Run {
    let second_path = SecondPath {
        links: 2,
        delay: link.second_path(),
    };
    let mut world = World {
        now: Time::ZERO,
        ends: [config; 2].map(Repair::new),
        directions: link.directions(),
        second_path: Direction::new(
            second_path.delay,
            Profile::internet(),
            link.seed.rotate_left(32),
        ),
        in_flight: BTreeMap::new(),
        measured: Measured {
            rtt: link.rtt,
            limit_bps: LINK_CAPACITY,
            second_path: (config.forced == Some(Mode::Duplicate)).then_some(second_path),
            ..Measured::default()
        },
        run: Run::default(),
    };
    let end = Time::ZERO + plan.last().map_or(WARM_UP, |last| last.at) + PATIENCE;
    let mut frames = plan.iter().enumerate().peekable();
    let (mut known, mut measure_at) = (world.measured, Time::ZERO);
    while world.now < end {
        // The sender learns of losses a round trip late.
        if world.now >= measure_at {
            world.ends[0].measure(world.now, std::mem::replace(&mut known, world.measured));
            measure_at = world.now + link.rtt;
        }
        if world.elapsed() == WARM_UP {
            (world.run.sent_bytes, world.run.small_bytes) = (0, 0);
        }
        while let Some((number, frame)) = frames.next_if(|(_, frame)| frame.at <= world.elapsed()) {
            world.publish(number, frame);
        }
        world.receive();
        (0..2).for_each(|end| world.send(end));
        world.send_copies();
        world.now = world.now + TICK;
    }
    world.run
}

impl World {
    fn elapsed(&self) -> Duration {
        self.now.saturating_since(Time::ZERO)
    }

    fn publish(&mut self, number: usize, planned: &Planned) {
        let (subscription, group) = (planned.kind as u64, planned.group);
        let key = |group: u64| StreamKey(group * KINDS.len() as u64 + subscription);
        let (stream, frame) = (key(group), planned.frame(number, self.elapsed()));
        let delivery = Delivery {
            id: GroupId {
                subscription,
                group,
            },
            frame: planned.index,
            budget: None,
            deadline: Duration::ZERO,
            is_confined: false,
        };
        let mut send = |transmit| self.ends[0].take(self.now, &transmit);
        if planned.index == 0 {
            if let Some(before) = group.checked_sub(1) {
                send(Transmit::Finish {
                    stream: key(before),
                });
            }
            let header = GroupHeader {
                subscription,
                group,
                first_frame: 0,
                timestamp: frame.timestamp,
                origin_time: 0,
                replay: false,
            };
            send(Transmit::Open {
                stream,
                header,
                class: frame.priority,
                delivery,
            });
        }
        send(Transmit::Frame {
            stream,
            frame,
            age_us: 0,
            delivery,
        });
    }

    fn receive(&mut self) {
        while let Some(next) = self
            .in_flight
            .first_entry()
            .filter(|it| it.key().0 <= self.now)
        {
            let ((_, end), datagrams) = next.remove_entry();
            for datagram in datagrams {
                self.ends[end]
                    .receive(self.now, datagram)
                    .expect("both keep the protocol");
            }
        }
        self.ends[1].take_fragments();
        for event in self.ends[1].take_events() {
            if let Event::Frame(_, frame, _) = event {
                self.run
                    .arrivals
                    .push(Arrival::of(frame.payload, self.elapsed()));
            }
        }
    }

    fn send(&mut self, end: usize) {
        let mut packets: Vec<(usize, Vec<Datagram>)> = Vec::new();
        while let Some(datagram) = self.ends[end].poll_datagram(self.now) {
            let len = FRAME_HEADER + datagram.encode().len();
            if end == 0 && is_small(&datagram) {
                self.run.small_bytes += (PACKET_HEADER + len) as u64;
            }
            match packets.last_mut() {
                Some((bytes, datagrams)) if *bytes + len <= PACKET => {
                    *bytes += len;
                    datagrams.push(datagram);
                }
                _ => packets.push((PACKET_HEADER + len, vec![datagram])),
            }
        }
        for (bytes, datagrams) in packets {
            let verdict = self.directions[end].send(self.now, bytes);
            if let Verdict::Deliver(at) = verdict {
                self.in_flight
                    .entry((at, 1 - end))
                    .or_default()
                    .extend(datagrams);
            }
            if end == 0 {
                self.measured.packets += 1;
                self.measured.lost += u64::from(matches!(verdict, Verdict::Drop(_)));
                self.measured.bytes += bytes as u64;
                self.run.sent_bytes += bytes as u64;
            }
        }
    }

    fn send_copies(&mut self) {
        while let Some(symbol) = self.ends[0].poll_copy() {
            let from = NodeId::new("relay-1").expect("a name");
            let copy = Datagram::Copy(RecordCopy {
                from,
                path: Vec::new(),
                connection: [0; 8],
                symbol,
            });
            let bytes = PACKET_HEADER + FRAME_HEADER + copy.encode().len();
            self.run.sent_bytes += bytes as u64;
            if let Verdict::Deliver(at) = self.second_path.send(self.now, bytes) {
                self.in_flight.entry((at, 1)).or_default().push(copy);
            }
        }
    }
}

/// Whether it carries audio, messages or their parity.
fn is_small(datagram: &Datagram) -> bool {
    let Datagram::Data {
        symbol: Some(symbol),
        ..
    } = datagram
    else {
        return false;
    };
    let is_video = || matches!(Record::decode(symbol.data.clone()), Ok(Record::Fragment(it)) if it.id.subscription == VIDEO as u64);
    symbol.data.len() < FRAGMENT_LEN / 2 && (symbol.parity_of.is_some() || !is_video())
}
