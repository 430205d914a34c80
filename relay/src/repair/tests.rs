//! Two ends over a link that loses, delays and reorders.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::{
        Flags, Frame, GroupHeader, MAX_FRAME, Priority, Stamp,
        datagram::{Datagram, Report, Symbol},
        fragment::{Fragment, GroupId, Record},
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{policy::Mode, *};
use crate::forward::{Delivery, StreamKey, Transmit};

const BORDER: Loss = Loss {
    share: 0.15,
    burst: 4.0,
};
const CLEAN: Loss = Loss {
    share: 0.0,
    burst: 4.0,
};

/// Loses packets in bursts.
pub(crate) struct Channel {
    loss: Loss,
    rng: StdRng,
    is_losing: bool,
}

impl Channel {
    pub fn new(loss: Loss, seed: u64) -> Channel {
        Channel {
            loss,
            rng: StdRng::seed_from_u64(seed),
            is_losing: false,
        }
    }

    pub fn loses(&mut self) -> bool {
        let Loss { share, burst } = self.loss;
        let change = if self.is_losing {
            1.0
        } else {
            share / (1.0 - share)
        } / burst;
        self.is_losing ^= self.rng.random_bool(change);
        self.is_losing
    }
}

/// End 0 sends.
struct Pair {
    now: Time,
    ends: [Repair; 2],
    channel: Channel,
    is_cut: bool,
    in_flight: BTreeMap<Time, Vec<(usize, Bytes)>>,
    measured: Measured,
}

impl Pair {
    fn new(loss: Loss, seed: u64) -> Pair {
        Pair {
            now: Time::ZERO,
            ends: [(); 2].map(|()| Repair::new(Config::default())),
            channel: Channel::new(loss, seed),
            is_cut: false,
            in_flight: BTreeMap::new(),
            measured: Measured {
                rtt: Duration::from_millis(200),
                limit_bps: 200_000_000,
                ..Measured::default()
            },
        }
    }

    /// The sender learns that so many of 1,000 further packets were lost.
    fn measure(&mut self, lost: u64) {
        self.measured.packets += 1_000;
        self.measured.lost += lost;
        self.ends[0].measure(self.now, self.measured);
    }

    fn open(&mut self, group: u64) -> Taken {
        let (stream, class) = (StreamKey(group), Priority::VideoKey);
        self.send(Transmit::Open {
            stream,
            header: header(group, 0),
            class,
            delivery: delivery(group, 0),
        })
    }

    fn frame(&mut self, group: u64, number: u64, len: usize) -> Taken {
        let (frame, delivery) = (frame(number, len), delivery(group, number));
        self.send(Transmit::Frame {
            stream: StreamKey(group),
            frame,
            age_us: 0,
            delivery,
        })
    }

    fn finish(&mut self, group: u64) -> Taken {
        self.send(Transmit::Finish {
            stream: StreamKey(group),
        })
    }

    fn send(&mut self, transmit: Transmit) -> Taken {
        self.ends[0].take(self.now, &transmit)
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            for (to, bytes) in self.in_flight.remove(&self.now).unwrap_or_default() {
                let datagram = Datagram::decode(bytes).unwrap().unwrap();
                self.ends[to].receive(self.now, datagram).unwrap();
            }
            for from in 0..2 {
                while let Some(datagram) = self.ends[from].poll_datagram(self.now) {
                    let at =
                        self.now + Duration::from_millis(self.channel.rng.random_range(99..102));
                    if !self.channel.loses() && !self.is_cut {
                        self.in_flight
                            .entry(at)
                            .or_default()
                            .push((1 - from, datagram.encode()));
                    }
                }
            }
            self.now = self.now + Duration::from_millis(1);
        }
    }

    /// The events since the last call, after their frames were checked.
    fn received(&mut self) -> Vec<String> {
        let text = |event| match event {
            Event::Opened(_, header) => format!("open {}", header.group),
            Event::Frame(_, it, _) => {
                assert_eq!(it, frame(it.timestamp, it.payload.len()));
                format!("{}: {} bytes", it.timestamp, it.payload.len())
            }
            Event::Finished(_) => "finished".to_owned(),
            Event::Reset(_) => "reset".to_owned(),
        };
        self.ends[1].take_events().into_iter().map(text).collect()
    }
}

fn header(group: u64, first_frame: u64) -> GroupHeader {
    GroupHeader {
        subscription: 1,
        group,
        first_frame,
        timestamp: 0,
        origin_time: 0,
        replay: false,
    }
}

fn delivery(group: u64, frame: u64) -> Delivery {
    Delivery {
        id: GroupId {
            subscription: 1,
            group,
        },
        frame,
        budget: None,
        deadline: Duration::ZERO,
        is_confined: false,
    }
}

fn frame(number: u64, len: usize) -> Frame {
    Frame {
        timestamp: number,
        flags: Flags::default(),
        priority: if len < 500 {
            Priority::Realtime
        } else {
            Priority::VideoDelta
        },
        payload: (0..len as u64)
            .map(|at| (at % 251 + number) as u8)
            .collect(),
    }
}

fn fragments(group: u64, number: u64, len: usize) -> Vec<Fragment> {
    let stamp = Stamp::new(Time::ZERO, 0);
    Fragment::split(delivery(group, 0).id, number, stamp, &frame(number, len)).collect()
}

#[test]
fn every_frame_arrives_once_and_in_order_whatever_is_lost() {
    for seed in 0..30 {
        let share = [0.02, 0.15, 0.6][seed as usize % 3];
        let mut pair = Pair::new(Loss { share, ..BORDER }, seed);
        pair.measure(150);
        pair.open(7);
        let mut expected = vec!["open 7".to_owned()];
        for number in 0..100 {
            let lens = [0, 160, 160, 1_100, 1_101, 9_000, 80_000];
            let len = if number == 50 {
                MAX_FRAME
            } else {
                lens[pair.channel.rng.random_range(0..lens.len())]
            };
            pair.frame(7, number, len);
            expected.push(format!("{number}: {len} bytes"));
            pair.is_cut = (20..20 + seed).contains(&number);
            pair.run(30);
        }
        pair.finish(7);
        expected.push("finished".to_owned());
        pair.run(60_000);
        assert_eq!(pair.received(), expected, "seed {seed}");
        assert!(
            pair.ends.iter().all(|end| end.poll_timeout().is_none()),
            "seed {seed}"
        );
    }
}

#[test]
fn a_sender_waits_while_nothing_is_reported_and_goes_on_after_it() {
    let mut pair = Pair::new(BORDER, 1);
    pair.measure(150);
    pair.is_cut = true;
    pair.open(0);
    for number in 0..300 {
        pair.frame(0, number, 2_000);
        pair.run(100);
    }
    assert!(pair.ends[0].waiting() > 0);
    pair.is_cut = false;
    pair.run(10_000);
    assert_eq!(pair.received().len(), 301);
}

#[test]
fn a_group_leaves_its_stream_when_loss_begins_and_the_next_one_returns_when_it_ends() {
    let mut pair = Pair::new(CLEAN, 1);
    pair.measure(0);
    assert!(pair.ends[0].is_unused());
    assert_eq!([pair.open(0), pair.frame(0, 0, 900)], [Taken::No; 2]);
    pair.measure(150);
    assert_eq!(pair.ends[0].explain().0, Mode::Fragments);
    assert_eq!(pair.frame(0, 1, 900), Taken::FromStream(StreamKey(0)));
    (0..50).for_each(|_| pair.measure(0));
    assert_eq!([pair.frame(0, 2, 900), pair.finish(0)], [Taken::Yes; 2]);
    assert!(pair.ends[0].is_unused());
    assert_eq!(pair.open(1), Taken::No);
    // The fragments overtake the stream.
    pair.run(500);
    assert!(pair.received().is_empty());
    pair.ends[1]
        .continue_stream(pair.now, StreamKey(5), &header(0, 1))
        .unwrap();
    assert_eq!(
        pair.received(),
        ["1: 900 bytes", "2: 900 bytes", "finished"]
    );
}

#[test]
fn a_room_that_has_time_keeps_its_streams_unless_its_subscriber_has_none() {
    let mut pair = Pair::new(CLEAN, 1);
    pair.measure(20);
    let mut taken = |group, deadline_ms, budget_ms: Option<u64>| {
        pair.send(Transmit::Open {
            stream: StreamKey(group),
            header: header(group, 0),
            class: Priority::VideoKey,
            delivery: Delivery {
                deadline: Duration::from_millis(deadline_ms),
                budget: budget_ms.map(Duration::from_millis),
                ..delivery(group, 0)
            },
        })
    };
    assert_eq!(taken(0, 0, None), Taken::Yes);
    assert_eq!(taken(1, 2_000, None), Taken::No);
    assert_eq!(taken(2, 2_000, Some(300)), Taken::Yes);
}

#[test]
fn a_start_that_comes_after_its_records_were_dropped_resets_the_group() {
    let mut pair = Pair::new(CLEAN, 1);
    pair.measure(150);
    for number in 1..3 {
        pair.frame(0, number, 900);
        pair.run(31_000);
    }
    pair.ends[1]
        .continue_stream(pair.now, StreamKey(5), &header(0, 1))
        .unwrap();
    assert_eq!(pair.received(), ["reset"]);
}

#[test]
fn fragments_that_went_ahead_are_not_sent_again() {
    let mut pair = Pair::new(CLEAN, 1);
    pair.measure(150);
    for fragment in fragments(3, 0, 11_000).iter().skip(1).rev() {
        pair.ends[0].send_ahead(pair.now, fragment, 0, &delivery(3, 0));
    }
    pair.run(110);
    assert_eq!(pair.ends[1].take_fragments().len(), 9);
    pair.open(3);
    pair.frame(3, 0, 11_000);
    pair.run(110);
    assert_eq!(pair.ends[1].take_fragments().len(), 1);
    assert_eq!(pair.received(), ["open 3", "0: 11000 bytes"]);
}

#[test]
fn speech_passes_a_missing_frame_on_a_link_with_streams_and_its_group_stays_whole() {
    let mut pair = Pair::new(CLEAN, 1);
    pair.measured.rtt = Duration::from_millis(2);
    pair.measure(0);
    let live = |number| Delivery {
        budget: Some(Duration::from_secs(4)),
        ..delivery(0, number)
    };
    let send = |pair: &mut Pair, number| {
        pair.send(Transmit::Frame {
            stream: StreamKey(0),
            frame: frame(number, 80),
            age_us: 0,
            delivery: live(number),
        })
    };
    assert_eq!(send(&mut pair, 0), Taken::No);
    pair.ends[0].send_ahead(pair.now, &fragments(0, 2, 80)[0], 0, &live(2));
    pair.run(110);
    assert_eq!(pair.ends[1].take_fragments(), fragments(0, 2, 80));
    assert_eq!(send(&mut pair, 1), Taken::FromStream(StreamKey(0)));
    assert_eq!([send(&mut pair, 2), pair.finish(0)], [Taken::Yes; 2]);
    pair.run(110);
    pair.ends[1]
        .continue_stream(pair.now, StreamKey(5), &header(0, 1))
        .unwrap();
    assert_eq!(pair.received(), ["1: 80 bytes", "2: 80 bytes", "finished"]);
}

#[test]
fn short_writes_to_a_stream_go_in_pieces_where_much_is_lost() {
    let message = Bytes::from_static(b"message");
    let mut pair = Pair::new(BORDER, 1);
    pair.measure(5);
    assert!(!pair.ends[0].send_pieces(4, 0, &message, false));
    pair.measure(300);
    assert!(!pair.ends[0].send_pieces(4, 0, &vec![0; 5_000].into(), false));
    for n in 0..200 {
        assert!(pair.ends[0].send_pieces(4, 7 * n, &message, false));
        pair.run(50);
    }
    pair.run(5_000);
    let mut merge = Merge::default();
    merge.open(4, 0);
    for piece in pair.ends[1].take_pieces() {
        merge.piece(piece);
    }
    let read: Vec<Bytes> = std::iter::from_fn(|| merge.poll(4)).collect();
    assert_eq!(read, vec![message; 200]);
}

fn symbol(floor: u64, block: u64, parity_of: Option<u16>, index: u16, data: Bytes) -> Datagram {
    Datagram::Data {
        serial: 0,
        floor,
        symbol: Some(Symbol {
            block,
            parity_of,
            index,
            data,
        }),
    }
}

/// Why a peer that sends these is disconnected.
fn refusal(datagrams: impl IntoIterator<Item = Datagram>) -> String {
    let mut end = Repair::new(Config::default());
    let error = datagrams
        .into_iter()
        .find_map(|it| end.receive(Time::ZERO, it).err());
    error.expect("a refusal").to_string()
}

/// Each in a block of its own.
fn records(records: impl IntoIterator<Item = Record>) -> impl Iterator<Item = Datagram> {
    (0..)
        .zip(records)
        .map(|(n, record)| symbol(n, n, None, 0, record.encode()))
}

#[test]
fn nonsense_is_refused_by_name() {
    let parity = |size, index, len| symbol(0, 0, Some(size), index, vec![0xff; len].into());
    assert_eq!(
        refusal([parity(3, 0, 8), parity(4, 1, 8)]),
        "conflicting sizes for one FEC block"
    );
    for lens in [[8, 10], [7, 7], [0, 0], [8, 8]] {
        assert_eq!(
            refusal([parity(2, 0, lens[0]), parity(2, 1, lens[1])]),
            "a parity symbol does not match its FEC block"
        );
    }
    let report = Report {
        next_serial: 1 << 60,
        ..Report::default()
    };
    assert_eq!(
        refusal([Datagram::Report(report)]),
        "a report about data that was never sent"
    );
    let opens = [0, 1].map(|first| Record::Open(header(0, first)));
    assert_eq!(refusal(records(opens)), "a group was started twice");
    let lengths = [2_000, 3_000].map(|len| Record::Fragment(fragments(0, 0, len).remove(0)));
    assert_eq!(
        refusal(records(lengths)),
        "conflicting lengths for one frame"
    );
}

#[test]
fn what_is_begun_and_never_completed_is_bounded() {
    let frames = (0..100_000).map(|n| Record::Fragment(fragments(n << 40, n << 40, 1).remove(0)));
    assert!(refusal(records(frames)).ends_with("bytes of incomplete groups"));
    let parity =
        (0..100_000).map(|n| symbol(0, n / 500, Some(512), (n % 500) as u16, Bytes::new()));
    assert!(refusal(parity).ends_with("bytes of incomplete blocks"));
}

#[test]
fn a_flood_of_tiny_blocks_is_not_restored() {
    let parity = code::encode(&[Record::Reset(delivery(0, 0).id).encode()]).remove(0);
    let mut end = Repair::new(Config::default());
    for n in 0..10_000 {
        end.receive(Time::ZERO, symbol(n, n, Some(1), 0, parity.clone()))
            .unwrap();
    }
    assert_eq!(end.stats().restored, 512);
}

#[test]
fn the_risk_is_what_a_link_shows() {
    for (share, burst, wanted) in [
        (0.15, 4.0, 25),
        (0.02, 4.0, 70),
        (0.4, 2.0, 300),
        (0.15, 4.0, 2),
    ] {
        let loss = Loss { share, burst };
        let extra = loss.extra(wanted, 0.02, 0.0);
        let mut channel = Channel::new(loss, 1);
        let mut fails = || (0..wanted + extra).filter(|_| channel.loses()).count() > extra;
        let failed = (0..10_000).filter(|_| fails()).count();
        assert!(
            (100..260).contains(&failed),
            "{loss:?}, {wanted} + {extra}: {failed}"
        );
    }
}
