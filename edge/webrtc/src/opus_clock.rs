//! Exact timestamps for Opus packets. RTMP rounds them to ms, and some encoders take them from the wall clock. A browser
//! conceals audio wherever two packets do not join exactly. Pure.

use longspan_media::opus;

/// A timestamp is moved by at most this part of a packet's length. A larger difference is a pause, or another clock.
const TOLERANCE: i64 = 4;

/// Counts in µs.
#[derive(Debug, Default)]
pub(super) struct OpusClock {
    /// The time and the length of the newest packet.
    newest: Option<(i64, i64)>,
}

impl OpusClock {
    /// Moves a packet's timestamp to a whole number of packets before or after the newest one, if it is near that.
    pub(super) fn map(&mut self, timestamp: u64, packet: &[u8]) -> u64 {
        let mut time = timestamp as i64;
        if let Some((newest, length)) = self.newest {
            let error = (time - newest + length / 2).rem_euclid(length) - length / 2;
            if error.abs() <= length / TOLERANCE {
                time -= error;
            }
        }
        if self.newest.is_none_or(|(newest, _)| newest < time) {
            self.newest = opus::samples(packet).map(|samples| (time, i64::from(samples) * 125 / 6));
        }
        time.max(0) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_join_exactly_in_any_order_and_pauses_are_kept() {
        let mut clock = OpusClock::default();
        let times = [7, 28, 46, 88, 66, 107, 500, 521]
            .map(|ms| clock.map(ms * 1_000, &[0xf8, 1, 2]) / 1_000);
        assert_eq!(times, [7, 27, 47, 87, 67, 107, 500, 520]);
    }
}
