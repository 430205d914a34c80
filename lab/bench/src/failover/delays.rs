//! How much longer frames took than the delay of their path.

use std::{
    ops::RangeBounds,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::lesson::{ExcessDelay, ReceivedTrack};
use crate::{report::Distribution, testbed::Testbed};

/// Counts frames whose excess delay is above `LATE_MS`.
#[derive(Default)]
pub struct Delays<const LATE_MS: u64> {
    late: u64,
    /// Late frames that one retransmission does not explain.
    late_after_retransmission: u64,
    excess: Distribution,
}

impl<const LATE_MS: u64> Delays<LATE_MS> {
    /// Counts the frames of a track that arrived in `time`. Returns the latest of the late ones.
    pub fn count(
        &mut self,
        testbed: &Testbed,
        track: &ReceivedTrack,
        time: impl RangeBounds<Instant>,
    ) -> Option<ExcessDelay> {
        let (limit, mut latest) = (Duration::from_millis(LATE_MS), None);
        for frame in track.excess_delays(time, |path| testbed.path_delay(path)) {
            self.excess.record(frame.excess);
            if frame.excess > limit {
                self.late += 1;
                let after_retransmission = frame.excess_after_retransmission > limit;
                self.late_after_retransmission += u64::from(after_retransmission);
                latest = latest.max(Some(frame));
            }
        }
        latest
    }

    pub fn add(&mut self, other: &Self) {
        self.late += other.late;
        self.late_after_retransmission += other.late_after_retransmission;
        self.excess.add(&other.excess);
    }

    pub fn late(&self) -> u64 {
        self.late
    }

    pub fn late_after_retransmission(&self) -> u64 {
        self.late_after_retransmission
    }

    /// The largest excess delay.
    pub fn max(&self) -> Duration {
        self.excess.max()
    }

    /// The figures of the report.
    pub fn json(&self) -> Value {
        json!({
            "frames": self.excess.count(),
            "late_is_ms": LATE_MS,
            "frames_late": self.late,
            "frames_later_than_repair": self.late_after_retransmission,
            "beyond_way_ms": self.excess.json(),
        })
    }
}
