//! When a stream's viewers are woken for new frames. Pure.
//!
//! A write costs about the same for one frame as for several, so a large audience gets frames in batches. In an
//! interactive room only audio waits, for the next video frame: a player cannot present it before that one anyway.

use std::time::Duration;

use longspan_media::Kind;
use longspan_proto::time::Time;

/// With fewer viewers nothing waits: their writes take less than 1 % of a core. They are those of the stream in an
/// interactive room, and otherwise those of the whole edge.
const LARGE_AUDIENCE: usize = 16;

/// How long audio waits for video: the frame interval at 25 frames a second.
const AUDIO_WAIT: Duration = Duration::from_millis(40);

/// In other modes all frames wait for an eighth of the latency budget, and at most so long: larger batches save little.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Coalescing {
    due: Option<Time>,
}

impl Coalescing {
    /// A frame was muxed for so many viewers, in a room with this latency budget; `None`: an interactive one.
    pub(super) fn add(&mut self, now: Time, kind: Kind, viewers: usize, budget: Option<Duration>) {
        let video_wait = (budget.unwrap_or_default() / 8).min(MAX_WAIT);
        let due = match kind {
            _ if viewers < LARGE_AUDIENCE => now,
            Kind::Video => now + video_wait,
            Kind::Audio => now + video_wait.max(AUDIO_WAIT),
        };
        self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
    }

    /// Whether to wake the viewers now.
    pub(super) fn poll(&mut self, now: Time) -> bool {
        self.due.take_if(|due| *due <= now).is_some()
    }

    /// When to [`poll`](Coalescing::poll) again.
    pub(super) fn poll_timeout(&self) -> Option<Time> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1_000)
    }

    #[test]
    fn the_wait_follows_the_audience_and_the_budget() {
        for (viewers, budget_ms, video_ms, audio_ms) in [
            (15, Some(2_000), 0, 0),
            (16, None, 0, 40),
            (16, Some(400), 50, 50),
            (16, Some(2_000), 100, 100),
        ] {
            for (kind, ms) in [(Kind::Video, video_ms), (Kind::Audio, audio_ms)] {
                let mut coalescing = Coalescing::default();
                coalescing.add(at(0), kind, viewers, budget_ms.map(Duration::from_millis));
                assert_eq!(
                    coalescing.poll_timeout(),
                    Some(at(ms)),
                    "{budget_ms:?} {kind}"
                );
            }
        }
    }

    #[test]
    fn audio_leaves_with_the_next_video_frame_or_at_its_own_deadline() {
        let mut coalescing = Coalescing::default();
        let mut wakes = |ms, kind: Option<Kind>| {
            if let Some(kind) = kind {
                coalescing.add(at(ms), kind, 1_000, None);
            }
            coalescing.poll(at(ms))
        };
        assert!(!wakes(0, Some(Kind::Audio)));
        assert!(wakes(10, Some(Kind::Video)));
        assert!(!wakes(40, None));
        assert!(!wakes(50, Some(Kind::Audio)));
        assert!(!wakes(89, Some(Kind::Audio)));
        assert!(wakes(90, None));
    }
}
