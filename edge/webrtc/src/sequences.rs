//! The sequence numbers and the clock of what a session sends. They continue when a media section gets another stream.

use std::time::Instant;

use str0m::{media::Mid, rtp::SeqNo};

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Sequences {
    started: Instant,
    numbers: Vec<(Mid, SeqNo)>,
}

impl Sequences {
    pub(crate) fn new(started: Instant) -> Sequences {
        Sequences {
            started,
            numbers: Vec::new(),
        }
    }

    /// The number of a section's next packet. The first is random, as RFC 3550 §5.1 asks.
    pub(crate) fn next(&mut self, mid: Mid) -> SeqNo {
        let known = self.numbers.iter().position(|(known, _)| *known == mid);
        let at = known.unwrap_or_else(|| {
            self.numbers.push((mid, SeqNo::default()));
            self.numbers.len() - 1
        });
        self.numbers[at].1.inc()
    }

    /// In µs since the session began.
    pub(crate) fn time(&self, at: Instant) -> i64 {
        at.saturating_duration_since(self.started).as_micros() as i64
    }
}
