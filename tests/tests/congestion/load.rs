//! Loads that only congestion control limits: lessons, or as much as the link carries.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::{Flags, Frame, Priority, Stamp},
};
use longspan_relay::{forward::StreamKey, quic::limits::SEND_WINDOW};
use longspan_sim::quic::{Arrival, End, Item, Lane, Pair};

/// How often the application writes.
const TICK: Duration = Duration::from_millis(1);

/// 2.5 Mbit/s each: 30 frames/s with a key frame of 80 KB every 2 s, and 48 audio frames/s.
#[derive(Default)]
pub struct Lessons {
    /// When each begins, and its video and audio.
    lessons: Vec<(Time, [Track; 2])>,
    frames: u64,
    /// The frames that have not arrived, by number, with the time of sending.
    owed: BTreeMap<u64, (Time, Kind)>,
    /// Frames wait here, in the order of sending, while QUIC's send window is full.
    waiting: VecDeque<(Lane, usize, Item)>,
    late: BTreeMap<Kind, Vec<(Time, Duration)>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Audio,
    Key,
    Delta,
}

#[derive(Default)]
struct Track {
    frames: u64,
    stream: u64,
}

const GROUP: u64 = 60;
const KEY: usize = 80_000;
const DELTA: usize = (625_000 - KEY - 2 * 48 * AUDIO) / 59;
const AUDIO: usize = 300;

impl Lessons {
    pub fn new(count: u64) -> Lessons {
        let mut lessons = Lessons::default();
        lessons.begin(Time::ZERO, count);
        lessons
    }

    /// So many more begin within two seconds from then on, so that they do not send their key frames together.
    pub fn begin(&mut self, now: Time, count: u64) {
        // The golden ratio spreads any number of them over a group.
        let after = |i: u64| Duration::from_micros((2e6 * (i as f64 * 0.618_034).fract()) as u64);
        self.lessons
            .extend((0..count).map(|i| (now + after(i), Default::default())));
    }

    /// Sends for `time`.
    pub fn run(&mut self, net: &mut Pair, time: Duration) {
        let until = net.now + time;
        while net.now < until {
            self.send(net.now);
            self.tick(net);
        }
    }

    /// Waits for what is still under way; false: not all came within `bound`.
    pub fn finish(&mut self, net: &mut Pair, bound: Duration) -> bool {
        let until = net.now + bound;
        while !self.owed.is_empty() && net.now < until {
            self.tick(net);
        }
        self.owed.is_empty()
    }

    fn send(&mut self, now: Time) {
        for (begins, [video, audio]) in &mut self.lessons {
            for (track, is_video, per_second, per_group) in
                [(video, true, 30, GROUP), (audio, false, 48, 48)]
            {
                if *begins + Duration::from_micros(track.frames * 1_000_000 / per_second) > now {
                    continue;
                }
                let is_first = track.frames % per_group == 0;
                if is_first {
                    track.stream = self.frames;
                }
                // All video streams share the connection equally.
                let (kind, priority, bytes) = match (is_video, is_first) {
                    (true, true) => (Kind::Key, Priority::VideoDelta, KEY),
                    (true, false) => (Kind::Delta, Priority::VideoDelta, DELTA),
                    (false, _) => (Kind::Audio, Priority::Realtime, AUDIO),
                };
                self.waiting
                    .push_back((lane(track.stream), bytes, frame(self.frames, priority)));
                self.owed.insert(self.frames, (now, kind));
                track.frames += 1;
                self.frames += 1;
            }
        }
    }

    fn tick(&mut self, net: &mut Pair) {
        let sender = net.sender();
        write(sender);
        while sender.waiting() == 0
            && let Some((lane, bytes, frame)) = self.waiting.pop_front()
        {
            sender.add(lane, bytes, frame);
            write(sender);
        }
        for arrival in net.run(TICK) {
            for number in frames(&arrival) {
                let (sent, kind) = self.owed.remove(&number).expect("it arrives once");
                let late = arrival.at.saturating_since(sent);
                self.late.entry(kind).or_default().push((sent, late));
            }
        }
    }

    /// The share of frames sent in `from..until` that took longer than `bound`.
    pub fn later_than(&self, bound: Duration, from: Time, until: Time) -> f64 {
        let all = self.late.values().flatten();
        let sent: Vec<_> = all
            .filter(|(sent, _)| (from..until).contains(sent))
            .collect();
        let late = sent.iter().filter(|(_, late)| *late > bound).count();
        late as f64 / sent.len().max(1) as f64
    }

    pub fn quantile(&self, kind: Kind, q: f64) -> Duration {
        let mut all: Vec<Duration> = self.late[&kind].iter().map(|(_, late)| *late).collect();
        all.sort_unstable();
        all[((all.len() - 1) as f64 * q) as usize]
    }
}

/// As much as the link carries, on each of its connections.
#[derive(Default)]
pub struct Bulk {
    streams: u64,
}

/// Bytes of each of its streams: as a group's, well below what one stream may have under way.
const GROUP_BYTES: usize = 256 << 10;
/// Delivery is counted in frames of this size.
const FRAME_BYTES: usize = 2 << 10;

impl Bulk {
    /// Sends for `time`; what each connection delivered meanwhile, in Mbit/s.
    pub fn run(&mut self, net: &mut Pair, time: Duration) -> Vec<f64> {
        let (until, mut rates) = (net.now + time, vec![0.0; net.ends.len()]);
        while net.now < until {
            for [sender, _] in &mut net.ends {
                self.fill(sender);
            }
            for arrival in net.run(TICK) {
                let bits = frames(&arrival).count() * FRAME_BYTES * 8;
                rates[arrival.connection] += bits as f64 / 1e6 / time.as_secs_f64();
            }
        }
        rates
    }

    fn fill(&mut self, sender: &mut End) {
        write(sender);
        while sender.waiting() == 0 {
            self.streams += 1;
            let lane = lane(self.streams);
            for _ in 0..GROUP_BYTES / FRAME_BYTES {
                sender.add(lane, FRAME_BYTES, frame(0, Priority::VideoDelta));
            }
            sender.add(lane, 0, Item::Finish);
            write(sender);
        }
    }
}

pub fn lane(stream: u64) -> Lane {
    Lane::Group(StreamKey(stream))
}

/// A frame whose timestamp is its number.
pub fn frame(number: u64, priority: Priority) -> Item {
    let frame = Frame {
        timestamp: number,
        flags: Flags::default(),
        priority,
        payload: Bytes::new(),
    };
    Item::Frame(frame, Stamp::new(Time::ZERO, 0))
}

/// The numbers of the frames that have arrived.
fn frames(arrival: &Arrival) -> impl Iterator<Item = u64> {
    arrival.items.iter().filter_map(|(_, item)| match item {
        Item::Frame(frame, _) => Some(frame.timestamp),
        _ => None,
    })
}

/// Unlike a node, holds nothing back that QUIC accepts.
pub fn write(sender: &mut End) {
    sender.write([SEND_WINDOW; 2]);
}
