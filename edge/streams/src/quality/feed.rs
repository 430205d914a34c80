//! How a stream arrives at one reader.

use std::{sync::Arc, time::Duration};

use longspan_media::Kind;
use longspan_proto::{
    ids::{NodeId, RoomName, Stream},
    time::Time,
};
use longspan_relay::forward::{LocalEvent, Punctuality};
use longspan_telemetry::{Feed, Stalls};
use parking_lot::Mutex;

use super::now_ms;

pub(crate) struct FeedLog {
    pub(super) room: RoomName,
    pub(super) stream: Stream,
    state: Mutex<(Feed, Stalls)>,
    tracks: Mutex<Vec<(Kind, Arc<Mutex<Punctuality>>)>>,
}

/// How one of a reader's tracks arrives, until it is dropped.
pub(crate) struct TrackLog(Arc<Mutex<Punctuality>>);

fn now() -> Time {
    Time::from_micros(1_000 * now_ms())
}

impl TrackLog {
    pub fn handle(&self, event: &LocalEvent) {
        self.0.lock().handle(now(), event);
    }
}

impl Drop for TrackLog {
    fn drop(&mut self) {
        self.0.lock().stop(now());
    }
}

impl FeedLog {
    pub(super) fn new(room: RoomName, stream: Stream) -> FeedLog {
        FeedLog {
            room,
            stream,
            state: Mutex::default(),
            tracks: Mutex::default(),
        }
    }

    /// A log for a track whose frames are on time up to this age.
    pub fn track(&self, kind: Kind, deadline: Duration) -> TrackLog {
        let track = Arc::new(Mutex::new(Punctuality::new(deadline)));
        self.tracks.lock().push((kind, track.clone()));
        TrackLog(track)
    }

    /// A frame has arrived. The next one is due within `limit_ms`.
    pub fn frame(&self, age_us: u64, limit_ms: u64) {
        let (feed, stalls) = &mut *self.state.lock();
        feed.frames = feed.frames.saturating_add(1);
        feed.age_ms = feed.age_ms.max((age_us / 1_000) as u32);
        stalls.wait(now_ms(), limit_ms);
    }

    /// That frame has this timestamp in µs, and belongs to the track that sets the pace.
    pub fn played(&self, timestamp: u64, limit_ms: u64) {
        (self.state.lock().1).play(now_ms(), timestamp / 1_000, limit_ms);
    }

    /// The rest of a group will not arrive.
    pub fn dropped(&self) {
        self.state.lock().0.dropped_groups += 1;
    }

    pub fn set_path(&self, path: &[NodeId]) {
        self.state.lock().0.path = path.iter().map(NodeId::to_string).collect();
    }

    /// No further frame is due.
    pub fn finished(&self) {
        self.state.lock().1.stop(now_ms());
    }

    /// Takes its counts. A stream has a reader for each format, and its row has their highest counts.
    pub(super) fn add_to(&self, all: &mut Feed) {
        self.tracks.lock().retain(|(kind, track)| {
            let is_read = Arc::strong_count(track) > 1;
            let time = track.lock().take(now());
            all.add_playtime(*kind == Kind::Video, [time.on_time, time.late, time.lost]);
            is_read
        });
        let (feed, stalls) = &mut *self.state.lock();
        let (count, stalled_ms) = stalls.take(now_ms());
        all.stream = self.stream.to_string();
        if !feed.path.is_empty() {
            all.path.clone_from(&feed.path);
        }
        for (all, own) in [
            (&mut all.frames, std::mem::take(&mut feed.frames)),
            (
                &mut all.dropped_groups,
                std::mem::take(&mut feed.dropped_groups),
            ),
            (&mut all.age_ms, std::mem::take(&mut feed.age_ms)),
            (&mut all.stalls, count),
            (&mut all.stalled_ms, stalled_ms),
        ] {
            *all = own.max(*all);
        }
    }
}
