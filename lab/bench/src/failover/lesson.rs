//! One lesson: publishes video and audio at one edge and records when each frame arrives at another.

use std::{
    collections::BTreeSet,
    ops::RangeBounds,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, BufMut, BytesMut};
use longspan_clock::unix_micros;
use longspan_command::{Failure, Outcome};
use longspan_proto::{
    ids::{Generation, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    wire::{Flags, Frame, Priority, Start},
};
use longspan_relay::{
    forward::LocalEvent,
    node::{Handle, Publisher},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{task::JoinHandle, time::MissedTickBehavior};

use crate::testbed::PathDelay;

/// The frames of a track.
#[derive(Debug, Clone, Copy)]
struct Kind {
    name: &'static str,
    fps: u32,
    group: u32,
    /// Bytes of a group's first frame.
    key: usize,
    /// Bytes of each other frame.
    size: usize,
    /// Of a group's first frame, and of each other.
    priorities: (Priority, Priority),
}

/// Default bit rate of a lesson's video.
pub const VIDEO_KBPS: u32 = 2_500;

/// 30 frames/s with a key frame every 2 s, which has an eighth of its group's bytes (80 KB at 2,500 kbit/s).
fn video(kbps: u32) -> Kind {
    let bytes = kbps as usize * 250;
    let key = bytes * 16 / 125;
    Kind {
        name: NAMES[0],
        fps: 30,
        group: 60,
        key,
        size: (bytes - key) / 59,
        priorities: (Priority::VideoKey, Priority::VideoDelta),
    }
}

/// 120 kbit/s in groups of one second.
const AUDIO: Kind = Kind {
    name: NAMES[1],
    fps: 50,
    group: 50,
    key: 300,
    size: 300,
    priorities: (Priority::Realtime, Priority::Realtime),
};

/// Names of the tracks, in the order of [`Lesson::tracks`].
pub const NAMES: [&str; 2] = ["video", "audio"];

/// Payload of both tracks at [`VIDEO_KBPS`], in bit/s.
pub const PAYLOAD_BPS: f64 = 2_500_000.0 + 120_000.0;

/// Bytes of a frame's number and its send time, in µs since the lesson began.
const STAMP: usize = 16;

/// A running lesson; dropping it ends it.
pub struct Lesson {
    stream: String,
    tracks: [SharedTrack; 2],
    tasks: Vec<JoinHandle<()>>,
}

type SharedTrack = Arc<Mutex<ReceivedTrack>>;

/// The frames of one track that arrived.
#[derive(Debug, Default)]
pub struct ReceivedTrack {
    /// Frame numbers with the time of their first arrival, in order of arrival.
    arrivals: Vec<(u64, Instant)>,
    /// Delay of each entry of `arrivals`.
    delays: Vec<Duration>,
    numbers: BTreeSet<u64>,
    repeated: u64,
    /// Paths from the publisher, each with the time at which we learned of it.
    paths: Vec<(Instant, Vec<NodeId>)>,
    ended: Option<String>,
}

/// How much longer a frame took than the delay of its path. Ordered by what a retransmission does not explain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExcessDelay {
    /// `excess` less the delay of one retransmission.
    pub excess_after_retransmission: Duration,
    pub excess: Duration,
    /// The frame's number, from 0.
    pub number: u64,
    /// How long the frame's path had been known when it arrived.
    pub path_age: Option<Duration>,
}

impl Lesson {
    /// Publishes at one node and subscribes at another.
    pub fn start(stream: &str, from: &Handle, to: &Handle, video_kbps: u32) -> Outcome<Lesson> {
        let began = Instant::now();
        let mut tasks = Vec::new();
        let mut tracks = Vec::new();
        for kind in [video(video_kbps), AUDIO] {
            let track = track(stream, kind.name)?;
            tasks.push(tokio::spawn(publish(
                from.publish(track.clone()),
                kind,
                began,
            )));
            let received = SharedTrack::default();
            tasks.push(tokio::spawn(receive(
                to.clone(),
                track,
                from.id().clone(),
                received.clone(),
                began,
            )));
            tracks.push(received);
        }
        let tracks = tracks.try_into().expect("two kinds");
        Ok(Lesson {
            stream: stream.to_owned(),
            tracks,
            tasks,
        })
    }

    pub fn stream(&self) -> &str {
        &self.stream
    }

    /// Video and audio.
    pub fn tracks(&self) -> impl Iterator<Item = MutexGuard<'_, ReceivedTrack>> {
        self.tracks.iter().map(|track| track.lock())
    }

    /// The path of the video, publisher first. Empty until it is known.
    pub fn path(&self) -> Vec<NodeId> {
        let path = self.tracks().next().map(|video| video.path().to_vec());
        path.unwrap_or_default()
    }

    /// When a track last changed its path.
    pub fn last_path_change(&self) -> Option<Instant> {
        let changes = self
            .tracks()
            .map(|track| track.paths.last().map(|(at, _)| *at));
        changes.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Since when the paths of both tracks satisfy `good`; `None` while one does not.
    pub fn moved_at(&self, good: impl Fn(&[NodeId]) -> bool) -> Option<Instant> {
        let moved = self.tracks().map(|track| {
            let good = track.paths.iter().rev().take_while(|(_, path)| good(path));
            good.last().map(|(at, _)| *at)
        });
        moved.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Whether both tracks have the same, known path.
    pub fn is_on_one_path(&self) -> bool {
        let paths: Vec<_> = self.tracks().map(|track| track.path().to_vec()).collect();
        !paths[0].is_empty() && paths[0] == paths[1]
    }
}

impl Drop for Lesson {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl ReceivedTrack {
    /// How many frames arrived since `at`.
    pub fn count_since(&self, at: Instant) -> usize {
        self.arrivals
            .iter()
            .rev()
            .take_while(|(_, when)| *when >= at)
            .count()
    }

    /// The current path, publisher first. Empty until it is known.
    pub fn path(&self) -> &[NodeId] {
        self.paths.last().map_or(&[], |(_, path)| path)
    }

    /// The excess delays of the frames that arrived in `time`. `delay_of` gives the delay of a path.
    pub fn excess_delays(
        &self,
        time: impl RangeBounds<Instant>,
        delay_of: impl Fn(&[NodeId]) -> PathDelay,
    ) -> impl Iterator<Item = ExcessDelay> {
        let paths: Vec<(Instant, PathDelay)> = self
            .paths
            .iter()
            .map(|(known, path)| (*known, delay_of(path)))
            .collect();
        let arrivals = self.arrivals.iter().zip(&self.delays);
        let within = arrivals.filter(move |((_, when), _)| time.contains(when));
        within.map(move |((number, when), delay)| {
            // The path is announced before the first frame that takes it.
            let path = paths.iter().rev().find(|(known, _)| known <= when);
            let expected = path.map(|(_, delay)| *delay).unwrap_or_default();
            let excess = delay.saturating_sub(expected.one_way);
            ExcessDelay {
                excess_after_retransmission: excess.saturating_sub(expected.retransmission),
                excess,
                number: *number,
                path_age: path.map(|(known, _)| *when - *known),
            }
        })
    }

    /// The longest time without a new frame that ends after `from`, and its end.
    pub fn longest_gap(&self, from: Instant) -> Option<(Duration, Instant)> {
        let pairs = self.arrivals.windows(2);
        let gaps = pairs.filter(|pair| pair[1].1 > from);
        gaps.map(|pair| (pair[1].1 - pair[0].1, pair[1].1)).max()
    }

    /// The highest frame number.
    pub fn newest(&self) -> u64 {
        self.numbers.last().copied().unwrap_or_default()
    }

    /// How many frames up to number `until` are missing. Groups can overtake each other, so `until` should have been
    /// the newest frame some time ago.
    pub fn lost(&self, until: u64) -> u64 {
        let runs = self.missing(until).into_iter();
        runs.map(|(first, last)| last - first + 1).sum()
    }

    /// Missing frames up to number `until`, as ranges of first and last number.
    pub fn missing(&self, until: u64) -> Vec<(u64, u64)> {
        let arrived = self.numbers.range(..=until);
        let pairs = arrived.clone().zip(arrived.skip(1));
        let holes = pairs.filter(|(before, after)| *before + 1 < **after);
        holes
            .map(|(before, after)| (before + 1, after - 1))
            .collect()
    }

    /// How many frames arrived a second time.
    pub fn repeated(&self) -> u64 {
        self.repeated
    }

    /// Why the subscription ended, if it did.
    pub fn ended(&self) -> Option<&str> {
        self.ended.as_deref()
    }

    fn receive(&mut self, mut payload: bytes::Bytes, began: Instant) {
        if payload.len() < STAMP {
            return;
        }
        let (number, sent) = (payload.get_u64(), payload.get_u64());
        if self.numbers.insert(number) {
            let now = Instant::now();
            let sent = began + Duration::from_micros(sent);
            self.arrivals.push((number, now));
            self.delays.push(now.saturating_duration_since(sent));
        } else {
            self.repeated += 1;
        }
    }
}

fn track(stream: &str, name: &str) -> Outcome<TrackId> {
    Ok(TrackId {
        room: RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new("failover").map_err(Failure::failed)?,
        },
        stream: Stream::new(stream).map_err(Failure::failed)?,
        track: Track::new(name).map_err(Failure::failed)?,
        generation: Generation(1),
    })
}

async fn publish(publisher: Publisher, kind: Kind, began: Instant) {
    let mut tick = tokio::time::interval(Duration::from_secs(1) / kind.fps);
    tick.set_missed_tick_behavior(MissedTickBehavior::Burst);
    for n in 0u64.. {
        tick.tick().await;
        let timestamp = n * 1_000_000 / u64::from(kind.fps);
        let first = n % u64::from(kind.group) == 0;
        if first {
            publisher.group(n / u64::from(kind.group), timestamp, unix_micros());
        }
        let (size, priority) = match first {
            true => (kind.key, kind.priorities.0),
            false => (kind.size, kind.priorities.1),
        };
        let mut payload = BytesMut::zeroed(size);
        let mut stamp = &mut payload[..STAMP];
        stamp.put_u64(n);
        stamp.put_u64(began.elapsed().as_micros() as u64);
        publisher.frame(Frame {
            timestamp,
            flags: Flags {
                key: first,
                ..Flags::default()
            },
            priority,
            payload: payload.freeze(),
        });
    }
}

/// Subscribes without a latency budget, so that late frames are measured and not dropped.
async fn receive(
    node: Handle,
    track: TrackId,
    origin: NodeId,
    received: SharedTrack,
    began: Instant,
) {
    // Relays serve an edge only the rooms that it watches.
    let watched = node.watch_room(track.room.clone());
    if watched.state().wait_for(Option::is_some).await.is_err() {
        return;
    }
    let mut subscription = node.subscribe(track, origin, Start::Latest, Duration::ZERO);
    while let Some(event) = subscription.next().await {
        let mut received = received.lock();
        match event {
            LocalEvent::Path(path) => received.paths.push((Instant::now(), path)),
            LocalEvent::Frame { frame, .. } => received.receive(frame.payload, began),
            LocalEvent::End { message, .. } => received.ended = Some(message),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_losses_and_duplicates_are_counted() {
        let mut track = ReceivedTrack::default();
        let began = Instant::now();
        let ms = |n| began + Duration::from_millis(n);
        for (number, at) in [(1, 0), (2, 20), (4, 320), (3, 330), (6, 350)] {
            track.numbers.insert(number);
            track.arrivals.push((number, ms(at)));
        }
        let (gap, ended) = track.longest_gap(ms(100)).expect("a gap");
        assert_eq!((gap, ended), (Duration::from_millis(300), ms(320)));
        assert_eq!(
            track.longest_gap(ms(320)).expect("a gap").0,
            Duration::from_millis(20)
        );
        assert_eq!((track.lost(6), track.lost(4)), (1, 0));
        assert_eq!(track.missing(6), [(5, 5)]);
        assert_eq!(track.count_since(ms(330)), 2);
        let mut frame = |number: u64, sent: u64| {
            let stamp = [number.to_be_bytes(), sent.to_be_bytes()].concat();
            track.receive(stamp.into(), began);
        };
        frame(3, 0);
        frame(7, 0);
        assert_eq!((track.repeated(), track.newest()), (1, 7));
    }

    #[test]
    fn delays_are_compared_with_the_path_at_arrival() {
        let mut track = ReceivedTrack::default();
        let began = Instant::now();
        let at = |n| began + Duration::from_millis(n);
        let path = |names: &[&str]| {
            names
                .iter()
                .map(|n| NodeId::new(n).expect("a name"))
                .collect()
        };
        track.paths = vec![
            (at(0), path(&["a", "b"])),
            (at(100), path(&["a", "c", "b"])),
        ];
        for (number, when, delay) in [(1, 50, 30), (2, 99, 41), (3, 100, 65)] {
            track.arrivals.push((number, at(when)));
            track.delays.push(Duration::from_millis(delay));
        }
        let delay_of = |path: &[NodeId]| PathDelay {
            one_way: Duration::from_millis(20 * path.len() as u64 - 10),
            retransmission: Duration::from_millis(path.len() as u64),
        };
        let excess: Vec<(u128, u128)> = track
            .excess_delays(at(60).., delay_of)
            .map(|frame| {
                let after = frame.excess_after_retransmission;
                (frame.excess.as_millis(), after.as_millis())
            })
            .collect();
        assert_eq!(excess, [(11, 9), (15, 12)]);
    }

    #[test]
    fn video_has_two_and_a_half_megabit_per_second() {
        let video = video(VIDEO_KBPS);
        assert_eq!(video.key, 80_000);
        let group = video.key + (video.group as usize - 1) * video.size;
        let bits_per_s = group as f64 * 8.0 * f64::from(video.fps) / f64::from(video.group);
        assert!((bits_per_s / 2.5e6 - 1.0).abs() < 0.001, "{bits_per_s}");
        let audio = f64::from(AUDIO.fps) * AUDIO.size as f64 * 8.0;
        let all = bits_per_s + audio;
        assert!((all / PAYLOAD_BPS - 1.0).abs() < 0.001, "{all}");
    }
}
