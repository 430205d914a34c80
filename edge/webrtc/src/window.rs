//! Limits the bytes in flight to a client to what has recently arrived there. Pure.
//!
//! Video waits for it, so it stops within a round trip when a link fades, and takes what audio leaves of a narrow one.
//! On a link with room to spare, the window grows with each round trip.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Over this time the arriving bitrate is measured.
const SPAN: Duration = Duration::from_millis(500);

/// The window holds the bytes of a round trip and of this time. Clients send their feedback every 100 ms, and the rest
/// lets it grow.
const SLACK: Duration = Duration::from_millis(160);
/// A queue at the bottleneck takes from that time, down to this one, at which the queue drains.
const LEAST_SLACK: Duration = Duration::from_millis(70);

/// A shorter queue is none.
const EMPTY: Duration = Duration::from_millis(40);

/// The least window, in bytes.
const LEAST: usize = 1_200;

/// A packet of which nothing is heard for this long is lost.
const LOST: Duration = Duration::from_secs(2);

/// The shortest delay is forgotten after this time, since paths change.
const BASE_AGE: Duration = Duration::from_secs(10);

/// The headers of IP and UDP and the tag of SRTP, in bytes.
const HEADERS: usize = 44;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The packets in flight: transport-wide sequence number, time and size.
    flying: VecDeque<(u16, Instant, usize)>,
    flying_bytes: usize,
    /// The bytes that have arrived, by the time of their feedback. The first entry only begins the span.
    arrivals: VecDeque<(Instant, usize)>,
    /// The shortest delay towards the client, and when it was measured.
    base: Option<(Duration, Instant)>,
    /// By how much the newest one was longer.
    queue: Duration,
    /// The newest one, without that queue.
    round_trip: Duration,
}

impl Window {
    /// An RTP packet leaves.
    pub(crate) fn sent(&mut self, now: Instant, number: u16, size: usize) {
        self.flying.push_back((number, now, size + HEADERS));
        self.flying_bytes += size + HEADERS;
        self.forget_lost(now);
    }

    /// Takes a feedback message: the delay towards the client, and the numbers of packets with whether they have arrived.
    pub(crate) fn feedback(
        &mut self,
        now: Instant,
        delay: Duration,
        packets: impl Iterator<Item = (u16, bool)>,
    ) {
        let kept = (self.base).filter(|(base, at)| *base < delay && now < *at + BASE_AGE);
        self.queue = delay - self.base.insert(kept.unwrap_or((delay, now))).0;
        let mut bytes = 0;
        for (number, has_arrived) in packets {
            let is_reported = |(own, ..): &mut (u16, _, _)| number.wrapping_sub(*own) as i16 >= 0;
            while let Some((own, sent, size)) = self.flying.pop_front_if(is_reported) {
                self.flying_bytes -= size;
                self.round_trip = (now - sent).saturating_sub(self.queue);
                // Earlier packets were in a message that was lost.
                if has_arrived || own != number {
                    bytes += size;
                }
            }
        }
        // Messages that come together count as one, which bounds the list.
        match self.arrivals.back_mut() {
            Some((at, known)) if now < *at + SPAN / 50 => *known += bytes,
            _ => self.arrivals.push_back((now, bytes)),
        }
        while (self.arrivals.get(1)).is_some_and(|(at, _)| now >= *at + SPAN) {
            self.arrivals.pop_front();
        }
    }

    /// The bit/s that arrive. `None`: the client sends no feedback.
    pub(crate) fn bitrate(&self) -> Option<u64> {
        let ((first, _), (last, _)) = self.arrivals.front().zip(self.arrivals.back())?;
        let bytes: usize = self.arrivals.iter().skip(1).map(|(_, bytes)| bytes).sum();
        Some((8.0 * bytes as f64 / (*last - *first).max(SPAN).as_secs_f64()) as u64)
    }

    /// How many more bytes may leave. The `expected` bit/s count while there is no queue, since less may have been sent.
    pub(crate) fn room(&self, expected: u64) -> usize {
        let Some(bitrate) = self.bitrate() else {
            return usize::MAX;
        };
        let bitrate = bitrate.max(if self.queue < EMPTY { expected } else { 0 });
        let slack = SLACK.saturating_sub(self.queue * 3 / 2).max(LEAST_SLACK);
        let size = bitrate as f64 / 8.0 * (self.round_trip + slack).as_secs_f64();
        (size as usize).max(LEAST).saturating_sub(self.flying_bytes)
    }

    /// Makes room, also if no feedback comes any more.
    pub(crate) fn forget_lost(&mut self, now: Instant) {
        while let Some((.., size)) = self.flying.pop_front_if(|(_, sent, _)| now >= *sent + LOST) {
            self.flying_bytes -= size;
        }
    }
}
