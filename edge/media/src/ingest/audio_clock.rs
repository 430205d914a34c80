//! Exact timestamps for audio frames. RTMP rounds timestamps to ms, but an AAC frame lasts 21.3 or 23.2 ms.
//! With rounded timestamps frames would overlap or leave gaps, which is audible in some players.

use crate::aac;

/// After this many frames the position of the audio between two ms is known.
const SETTLING: u32 = 512;

/// The clock's units per audio sample. A ms has as many units as a second has samples, so both are whole
/// numbers.
const SAMPLE: u64 = 1_000;

/// Counts audio samples. Its timestamps are in µs and exactly one frame apart. They stay within the publisher's
/// ms unless those are irregular.
#[derive(Debug, Default)]
pub(super) struct AudioClock {
    config: Option<aac::Config>,
    /// Where the next frame should begin, in the clock's units.
    next: u64,
    /// Frames since the clock was set.
    frames: u32,
    /// The publisher's last timestamp.
    last_ms: u64,
}

impl AudioClock {
    /// The exact timestamp in µs of the next frame, which the publisher sent with the timestamp `ms`.
    pub(super) fn map(&mut self, config: &aac::Config, ms: u64) -> u64 {
        let rate = u64::from(config.core_rate);
        let frame = u64::from(config.frame_samples) * SAMPLE;
        let (first, last) = (ms * rate, (ms + 1) * rate - 1);
        if self.config.as_ref() != Some(config) {
            self.config = Some(*config);
            self.frames = 0;
            self.next = first;
        }
        if self.frames == SETTLING {
            self.next = (self.next + SAMPLE / 2) / SAMPLE * SAMPLE;
        }
        let behind = first.saturating_sub(self.next);
        let ahead = self.next.saturating_sub(last);
        let begin = if self.frames < SETTLING && behind.max(ahead) <= rate {
            self.next.clamp(first, last)
        } else if behind <= frame / 2 && ahead <= 2 * frame {
            self.next
        } else if ahead > 0 && ms > self.last_ms {
            // The publisher's frames overlap. Its timestamps increase, so this frame begins 1 ms after the last.
            self.next - frame + rate
        } else {
            // Frames are missing, or the publisher's clock has changed.
            self.frames = 0;
            first
        };
        self.next = begin + frame;
        self.last_ms = ms;
        self.frames = self.frames.saturating_add(1);
        let micros = begin * 1_000 / rate;
        // A difference of less than an audio sample is a rounding error.
        if behind.max(ahead) < SAMPLE {
            micros.clamp(ms * 1_000, ms * 1_000 + 999)
        } else {
            micros
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(rate: u32) -> aac::Config {
        aac::Config {
            object_type: 2,
            sample_rate: rate,
            channels: 2,
            frame_samples: 1_024,
            core_rate: rate,
        }
    }

    /// The audio samples at which frames with these timestamps in ms begin.
    fn samples(rate: u32, times: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut clock = AudioClock::default();
        let begin = |ms| {
            let micros = clock.map(&config(rate), ms);
            (micros * u64::from(rate) + 500_000) / 1_000_000
        };
        times.into_iter().map(begin).collect()
    }

    #[test]
    fn frames_are_a_frame_apart_and_keep_their_ms() {
        for rate in [48_000u64, 44_100, 32_000, 22_050] {
            for round in [0, rate / 2, rate - 1] {
                let times = |n: u64| (n * 1_024 * 1_000 + round) / rate + 777;
                let mut clock = AudioClock::default();
                let mut irregular = 0;
                let mut before = 0;
                for n in 0..50_000 {
                    let micros = clock.map(&config(rate as u32), times(n));
                    assert_eq!(micros / 1_000, times(n), "frame {n} of {rate} Hz");
                    let sample = (micros * rate + 500_000) / 1_000_000;
                    irregular += u32::from(n > u64::from(SETTLING) && sample - before != 1_024);
                    before = sample;
                }
                assert!(irregular <= 1, "{irregular} at {rate} Hz");
            }
        }
    }

    #[test]
    fn irregular_timestamps_are_smoothed_and_gaps_are_kept() {
        let jitter = [0u64, 3, 1, 4, 0, 2, 5, 1];
        let times = (0..1_500).map(|n| n * 1_024 / 48 + jitter[n as usize % 8]);
        let begins = samples(48_000, times);
        let steps = begins.windows(2).skip(SETTLING as usize);
        assert!(
            steps.clone().all(|pair| pair[1] - pair[0] >= 1_020),
            "{begins:?}"
        );
        // One frame is lost; two have the same timestamp.
        let begins = samples(48_000, [0, 21, 64, 85, 85, 128]);
        let near = |at: usize, ms: u64| begins[at].abs_diff(ms * 48) <= 48;
        assert!(
            near(2, 64) && near(3, 85) && near(4, 106) && near(5, 128),
            "{begins:?}"
        );
    }

    #[test]
    fn overlapping_frames_keep_their_order_and_do_not_drift() {
        let time = |n: u64| n * 64 - n / 30 * 63;
        let begins = samples(16_000, (0..2_000).map(time));
        assert!(begins.is_sorted_by(|one, next| one < next));
        assert!((begins[1_999] / 16).abs_diff(time(1_999)) <= 2 * 64 + 1);
    }

    #[test]
    fn follows_a_clock_change() {
        let begins = samples(48_000, [5_000, 5_021, 1_000, 1_021, 9_000]);
        assert_eq!(begins[2], 48_000);
        assert_eq!(begins[4], 9 * 48_000);
    }
}
