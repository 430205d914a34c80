//! Measures the delay towards a client from its transport-wide feedback. Unlike the round trip, it does not grow while
//! the client uploads something. Pure.
//!
//! The two clocks are unrelated, so only its changes are exact.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use str0m::rtp::rtcp::Twcc;

/// The least time between two packets that are timed. So the packets of a frame do not measure their own queue.
const SPACING: Duration = Duration::from_millis(10);
/// Timed packets that await their feedback: at least 5 s. The oldest are forgotten.
const AWAITED: usize = 512;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct OneWayDelay {
    /// Transport-wide sequence numbers, and when they were sent.
    sent: VecDeque<(u16, Instant)>,
    /// The instant that stands for 0 on the client's clock, and the µs to add to a delay by that clock.
    origin: Option<(Instant, i64)>,
    newest: Option<Duration>,
    /// Counts the measurements.
    count: u64,
}

impl OneWayDelay {
    /// A packet with this transport-wide sequence number leaves.
    pub(super) fn sent(&mut self, now: Instant, number: u16) {
        if self
            .sent
            .back()
            .is_none_or(|(_, last)| now >= *last + SPACING)
        {
            if self.sent.len() == AWAITED {
                self.sent.pop_front();
            }
            self.sent.push_back((number, now));
        }
    }

    pub(super) fn feedback(&mut self, now: Instant, feedback: Twcc) {
        let zero = self.origin.map_or(now, |(zero, _)| zero);
        let first = u64::from(feedback.base_seq).into();
        for (number, _, arrived) in feedback.into_iter(zero, first) {
            let number = *number as u16;
            let is_reported =
                |(timed, _): &mut (u16, Instant)| number.wrapping_sub(*timed) as i16 >= 0;
            while let Some((timed, sent)) = self.sent.pop_front_if(is_reported) {
                let Some(arrived) = arrived.filter(|_| timed == number) else {
                    continue;
                };
                let delay =
                    (arrived - sent).as_micros() as i64 - (sent - arrived).as_micros() as i64;
                // The first one counts as its round trip, which is what receiver reports have measured until then.
                let round_trip = (now - sent).as_micros() as i64;
                let (_, offset) = self.origin.get_or_insert((zero, round_trip - delay));
                // The client's clock may be the slower one.
                *offset = (*offset).max(-delay);
                self.newest = Some(Duration::from_micros((delay + *offset) as u64));
                self.count += 1;
            }
        }
    }

    /// That of the newest reported packet, plus a constant. `None`: the client sends no such feedback.
    pub(super) fn get(&self) -> Option<Duration> {
        self.newest
    }

    /// How often it has been measured.
    pub(super) fn count(&self) -> u64 {
        self.count
    }
}
