//! One lesson: publishes video and audio at one edge and records when each frame arrives at another.

use std::{
    collections::BTreeSet,
    ops::RangeBounds,
    sync::Arc,
    time::{Duration, Instant},
};

use longspan_proto::{
    ids::{NodeId, TrackId},
    wire::Start,
};
use longspan_relay::{forward::LocalEvent, node::Handle};
use parking_lot::{Mutex, MutexGuard};
use rand::{Rng, RngExt};
use tokio::task::JoinSet;

use crate::{
    frames::{self, Shape, Stamp},
    testbed::PathDelay,
};

/// Default bit rate of a lesson's video.
pub const VIDEO_KBPS: u32 = 2_500;

/// 120 kbit/s in groups of one second.
const AUDIO: Shape = Shape::uniform("audio", 50, 50, 300);

/// Names of the tracks, in the order of [`Lesson::tracks`].
pub const NAMES: [&str; 2] = ["video", "audio"];

/// Payload of both tracks at [`VIDEO_KBPS`], in bit/s.
pub const PAYLOAD_BPS: f64 = 2_500_000.0 + 120_000.0;

/// A running lesson; dropping it ends it.
pub struct Lesson {
    stream: String,
    tracks: [SharedTrack; 2],
    _tasks: JoinSet<()>,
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
    /// Publishes a stream with a random name at one node and subscribes at another.
    pub fn start(rng: &mut impl Rng, from: &Handle, to: &Handle, video_kbps: u32) -> Lesson {
        let stream = format!("s{:016x}", rng.random::<u64>());
        let (began, mut tasks) = (Instant::now(), JoinSet::new());
        let tracks = [Shape::video(video_kbps), AUDIO].map(|shape| {
            let track = frames::track("failover", &stream, shape.name);
            tasks.spawn(shape.publish(from.publish(track.clone()), move |_| began.elapsed()));
            let (origin, received) = (from.id().clone(), SharedTrack::default());
            tasks.spawn(receive(to.clone(), track, origin, received.clone(), began));
            received
        });
        Lesson {
            stream,
            tracks,
            _tasks: tasks,
        }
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

    fn receive(&mut self, payload: bytes::Bytes, began: Instant) {
        let Some(Stamp { number, sent }) = Stamp::read(&payload) else {
            return;
        };
        if self.numbers.insert(number) {
            let now = Instant::now();
            let sent = began + sent;
            self.arrivals.push((number, now));
            self.delays.push(now.saturating_duration_since(sent));
        } else {
            self.repeated += 1;
        }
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
    fn both_tracks_have_the_payload_rate() {
        let all = Shape::video(VIDEO_KBPS).bits_per_s() + AUDIO.bits_per_s();
        assert!((all / PAYLOAD_BPS - 1.0).abs() < 0.001, "{all}");
    }
}
