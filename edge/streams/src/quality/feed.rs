//! How a stream arrives at one reader.

use std::{sync::Arc, time::Duration};

use longspan_media::Kind;
use longspan_proto::{
    ids::{NodeId, RoomName, Stream},
    time::Time,
};
use longspan_relay::forward::{LocalEvent, Punctuality};
use longspan_rooms::sessions::now_ms;
use longspan_telemetry::{Feed, Stalls};
use parking_lot::Mutex;

use super::pauses::Pauses;

pub(crate) struct FeedLog {
    pub(super) room: RoomName,
    pub(super) stream: Stream,
    state: Mutex<(Feed, Stalls)>,
    tracks: Mutex<Vec<(Kind, Arc<Mutex<Punctuality>>)>>,
}

/// How one of a reader's tracks arrives, until it is dropped.
pub(crate) struct TrackLog {
    punctuality: Arc<Mutex<Punctuality>>,
    /// Only of audio: the publisher's edge replaces video that stops.
    pauses: Option<Pauses>,
}

fn now() -> Time {
    Time::from_micros(1_000 * now_ms())
}

impl TrackLog {
    pub fn handle(&mut self, event: &LocalEvent) {
        self.handle_at(now(), event);
    }

    fn handle_at(&mut self, now: Time, event: &LocalEvent) {
        let pauses = self.pauses.as_mut();
        if !pauses.is_some_and(|pauses| pauses.explains(now, event)) {
            self.punctuality.lock().handle(now, event);
        }
    }
}

impl Drop for TrackLog {
    fn drop(&mut self) {
        self.punctuality.lock().stop(now());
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
        TrackLog {
            punctuality: track,
            pauses: (kind == Kind::Audio).then(Pauses::default),
        }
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
        let ages = stalls.take_ages(now_ms());
        if stalled_ms > all.stalled_ms {
            (all.first_stall_ms, all.last_stall_ms) = ages;
        }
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

#[cfg(test)]
mod tests {
    use longspan_proto::wire::{Flags, Frame, GroupHeader, Priority};

    use super::*;

    /// Groups last a second.
    fn begin(group: u64) -> LocalEvent {
        LocalEvent::Group(GroupHeader {
            subscription: 0,
            group,
            first_frame: 0,
            timestamp: 1_000_000 * group,
            origin_time: 0,
            replay: false,
        })
    }

    fn frame(ms: u64, age_ms: u64, replay: bool) -> LocalEvent {
        let frame = Frame {
            timestamp: 1_000 * ms,
            flags: Flags {
                replay,
                ..Flags::default()
            },
            priority: Priority::Realtime,
            payload: bytes::Bytes::new(),
        };
        LocalEvent::Frame {
            group: ms / 1_000,
            index: 0,
            frame,
            age_us: 1_000 * age_ms,
        }
    }

    fn dropped(group: u64) -> LocalEvent {
        let from_frame = 0;
        LocalEvent::GroupDropped { group, from_frame }
    }

    #[test]
    fn skipped_audio_groups_are_lost_unless_the_publisher_paused() {
        // Each event has its time of arrival, in ms.
        let live = |ms| (ms + 50, frame(ms, 50, false));
        let cached = |ms| (8_000, frame(ms, 8_000 - ms, true));
        let last = |age_ms| (13_050, frame(980, age_ms, false));
        let end = |ms| (ms, LocalEvent::GroupEnd { group: 0 });
        let cut = (13_050, dropped(0));
        for (case, first_group, lost_ms) in [
            ("pause", [live(0), live(980), end(13_050)], 0),
            ("converted", [live(0), last(50), end(13_050)], 0),
            ("joined in it", [cached(0), cached(980), end(13_050)], 0),
            ("outage", [live(0), live(980), end(1_050)], 12_020),
            ("cut short", [live(0), live(980), cut], 12_020),
            ("delayed", [live(0), last(12_070), end(13_050)], 12_020),
            ("pause and loss", [live(0), live(980), end(12_050)], 12_020),
        ] {
            let room = RoomName {
                tenant: "default".parse().unwrap(),
                room: "math".parse().unwrap(),
            };
            let log = FeedLog::new(room, "lee".parse().unwrap());
            let mut track = log.track(Kind::Audio, Duration::from_secs(1));
            let events = [(0, begin(0))]
                .into_iter()
                .chain(first_group)
                .chain([(13_050, begin(13)), live(13_000)])
                .chain((1..13).map(|group| (16_000, dropped(group))));
            for (ms, event) in events {
                track.handle_at(Time::from_micros(1_000 * ms), &event);
            }
            let mut feed = Feed::default();
            log.add_to(&mut feed);
            assert_eq!(feed.audio_lost_ms, lost_ms, "{case}");
        }
    }
}
