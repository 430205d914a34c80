//! Decides when a slow viewer's video is paused, and when it is tried again. Pure.
//!
//! The only measure is the lag: how long the viewer's next frame has waited in the ring. TCP does not reveal spare
//! capacity, so video is simply tried again, and less often after each failure.

use std::time::Duration;

use longspan_proto::time::Time;

/// A viewer with less lag keeps up. Frames wait up to 100 ms to be [coalesced](super::coalescing).
const CAUGHT_UP: Duration = Duration::from_millis(300);

/// By how much the lag must have grown. A new viewer starts with the age of the newest key frame.
const GROWTH: Duration = Duration::from_secs(1);

/// For this long after video has resumed, [`GROWTH`] alone pauses it again.
const PROBATION: Duration = Duration::from_secs(30);

/// How long a viewer has to keep up with the audio before video is tried. Each failed probation multiplies it.
const FIRST_WAIT: Duration = Duration::from_secs(2);
const WAIT_FACTOR: u32 = 4;
const MAX_WAIT: Duration = Duration::from_secs(120);

/// See the [module](self).
#[derive(Debug)]
pub(super) struct VideoGate {
    max_lag: Duration,
    wait: Duration,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Open {
        least_lag: Duration,
        probation_until: Time,
    },
    Paused {
        until: Time,
    },
}

impl VideoGate {
    /// Open, for a viewer that may be `max_lag` behind.
    pub(super) fn new(max_lag: Duration) -> VideoGate {
        VideoGate {
            max_lag,
            wait: FIRST_WAIT,
            state: State::Open {
                least_lag: Duration::MAX,
                probation_until: Time::ZERO,
            },
        }
    }

    /// The viewer reads frames that have waited for `lag`, after losing some if `has_skipped`. Returns whether it gets
    /// their video, from the key frame on if it was paused.
    pub(super) fn admits(
        &mut self,
        now: Time,
        lag: Duration,
        has_skipped: bool,
        has_key_frame: bool,
    ) -> bool {
        match &mut self.state {
            State::Open {
                least_lag,
                probation_until,
            } => {
                *least_lag = lag.min(*least_lag);
                let is_probation = now < *probation_until;
                let has_grown = lag - *least_lag > GROWTH;
                if has_skipped || (has_grown && (is_probation || lag > self.max_lag)) {
                    self.wait = match is_probation {
                        true => (self.wait * WAIT_FACTOR).min(MAX_WAIT),
                        false => FIRST_WAIT,
                    };
                    let until = now + self.wait;
                    self.state = State::Paused { until };
                }
            }
            State::Paused { until } if has_skipped || lag > CAUGHT_UP => *until = now + self.wait,
            State::Paused { until } if has_key_frame && now >= *until => {
                self.state = State::Open {
                    least_lag: lag,
                    probation_until: now + PROBATION,
                };
            }
            State::Paused { .. } => {}
        }
        matches!(self.state, State::Open { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_LAG: Duration = Duration::from_secs(5);

    /// Plays 64 kbit/s of audio and 2.5 Mbit/s of video, with a key frame every 2 s, for ten minutes over a link of
    /// `kbit_at(second)`. Returns the seconds at which the gate changed, and the largest lag.
    fn play(joins_at_ms: u64, kbit_at: impl Fn(u64) -> u64) -> (Vec<u64>, Duration) {
        let mut gate = VideoGate::new(MAX_LAG);
        let (mut now_ms, mut was_open) = (joins_at_ms, true);
        let (mut changes, mut worst) = (Vec::new(), Duration::ZERO);
        for muxed_ms in (0..600_000).step_by(100) {
            now_ms = now_ms.max(muxed_ms);
            let lag = Duration::from_millis(now_ms - muxed_ms);
            let now = Time::from_micros(now_ms * 1_000);
            let is_open = gate.admits(now, lag, false, muxed_ms.is_multiple_of(2_000));
            if is_open != std::mem::replace(&mut was_open, is_open) {
                assert!(!is_open || muxed_ms.is_multiple_of(2_000));
                changes.push(now_ms / 1_000);
            }
            worst = worst.max(lag);
            now_ms += if is_open { 256_400 } else { 6_400 } / kbit_at(now_ms / 1_000);
        }
        (changes, worst)
    }

    #[test]
    fn a_viewer_that_keeps_up_keeps_its_video() {
        assert!(play(0, |_| 2_600).0.is_empty());
        // It joins 9 s after a key frame.
        assert!(play(9_000, |_| 2_600).0.is_empty());
        let with_dip = |second| if second / 4 == 5 { 300 } else { 5_000 };
        assert!(play(0, with_dip).0.is_empty());
    }

    #[test]
    fn a_slow_viewer_stays_within_the_ring_and_video_is_tried_less_and_less() {
        for kbit in [114, 150, 500, 2_000] {
            let (changes, worst) = play(0, |_| kbit);
            assert!(worst < Duration::from_secs(8), "{kbit}: {worst:?}");
            let (pauses, _) = changes.as_chunks::<2>();
            assert!(pauses.len() <= 7, "{kbit}: {changes:?}");
            let [paused, resumed] = pauses[3];
            assert!(resumed - paused >= MAX_WAIT.as_secs(), "{kbit}");
        }
    }

    #[test]
    fn video_returns_for_good_when_the_link_recovers() {
        let (changes, _) = play(0, |second| if second < 20 { 500 } else { 5_000 });
        assert!(changes.len().is_multiple_of(2), "{changes:?}");
        assert!(changes.last().is_some_and(|second| *second < 30));
    }

    #[test]
    fn lost_frames_pause_the_video() {
        assert!(!VideoGate::new(MAX_LAG).admits(Time::ZERO, Duration::ZERO, true, true));
    }
}
