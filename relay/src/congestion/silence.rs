//! Notices that packets are not acknowledged: none for a while, or no large ones while small ones are.

use std::time::Duration;

use longspan_proto::time::Time;

/// An acknowledgement ends an outage if the packets of this long before its own are missing, with so many bytes.
const OUTAGE: (Duration, u64) = (Duration::from_millis(100), 16_000);
/// Smaller packets may be only acknowledgements, which get none themselves.
const SMALL: u64 = 200;
/// A packet of this size is large. QUIC requires every path to carry 1,200 bytes (RFC 9000 §14).
const LARGE: u64 = 1_150;
/// Large packets are missing once they were sent for this long, with more bytes than a search for the MTU loses.
const MISSING: (Duration, u64) = (Duration::from_millis(250), 24_000);
/// Fewer bytes than that are forgotten after this time.
const FORGOTTEN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// What was sent since the last acknowledgement, within the time of an [`OUTAGE`].
    any: Option<Run>,
    /// The large packets since the last one that was acknowledged, and the bytes of small ones acknowledged meanwhile.
    large: Option<(Run, u64)>,
}

#[derive(Debug, Clone, Copy)]
struct Run {
    first: Time,
    last: Time,
    bytes: u64,
}

impl Run {
    fn with(run: Option<Run>, now: Time, bytes: u64) -> Run {
        Run {
            first: run.map_or(now, |run| run.first),
            last: now,
            bytes: bytes + run.map_or(0, |run| run.bytes),
        }
    }
}

impl Silence {
    pub fn sent(&mut self, now: Time, bytes: u64) {
        if bytes >= SMALL && self.any.is_none_or(|run| now < run.first + OUTAGE.0) {
            self.any = Some(Run::with(self.any, now, bytes));
        }
        if bytes >= LARGE {
            let is_recent =
                |(run, _): &(Run, u64)| run.bytes >= MISSING.1 || now < run.first + FORGOTTEN;
            let (run, small) = self.large.filter(is_recent).unzip();
            self.large = Some((Run::with(run, now, bytes), small.unwrap_or(0)));
        }
    }

    /// Returns whether this ends an outage. A stalled process is none: its packets are all acknowledged, only late.
    pub fn acknowledged(&mut self, sent: Time, bytes: u64) -> bool {
        self.large = self
            .large
            .filter(|_| bytes < LARGE)
            .map(|(run, small)| (run, small + bytes));
        (self.any.take()).is_some_and(|run| sent >= run.first + OUTAGE.0 && run.bytes >= OUTAGE.1)
    }

    /// Small packets are missing too, so the large ones so far say nothing.
    pub fn forget_large(&mut self) {
        self.large = None;
    }

    /// Whether large packets are overdue, and none has been acknowledged since. `patience`: the time for an acknowledgement.
    pub fn lacks_large(&self, now: Time, patience: Duration) -> bool {
        self.large.is_some_and(|(run, small)| {
            // Several small packets that leave together count as a large one.
            run.bytes >= MISSING.1.max(4 * small)
                && run.last >= run.first + MISSING.0
                && now >= run.first + patience
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(200);

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1_000)
    }

    /// Packets of this size at this interval for a second; `acknowledged` bytes of each.
    fn lacks_large(bytes: u64, every_ms: usize, acknowledged: Option<u64>) -> bool {
        let mut silence = Silence::default();
        for ms in (0..1_000).step_by(every_ms) {
            silence.sent(at(ms), bytes);
            acknowledged.map(|bytes| silence.acknowledged(at(ms), bytes));
        }
        silence.lacks_large(at(1_000), PATIENCE)
    }

    #[test]
    fn only_many_large_packets_without_an_acknowledgement_are_missing() {
        assert!(lacks_large(1_452, 10, None));
        assert!(lacks_large(1_452, 10, Some(100)), "small ones pass");
        assert!(!lacks_large(1_452, 10, Some(1_452)));
        assert!(!lacks_large(1_452, 80, None), "a search for the MTU");
        assert!(!lacks_large(2_000, 10, Some(1_000)), "pairs of small ones");
        assert!(!lacks_large(100_000, 1_000, None), "one burst");
    }

    #[test]
    fn a_key_frame_after_a_pause_ends_no_outage() {
        for before in [60, 1_452] {
            let mut silence = Silence::default();
            silence.sent(at(0), before);
            silence.sent(at(900), 200_000);
            assert!(!silence.acknowledged(at(900), 1_452));
        }
    }

    #[test]
    fn an_outage_is_a_gap_in_the_acknowledged_packets() {
        for (first_acknowledged, is_outage) in [(0, false), (490, true)] {
            let mut silence = Silence::default();
            (0..500)
                .step_by(10)
                .for_each(|ms| silence.sent(at(ms), 5_000));
            assert_eq!(
                silence.acknowledged(at(first_acknowledged), 1_452),
                is_outage
            );
        }
    }
}
