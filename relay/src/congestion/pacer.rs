//! Spaces packets evenly. QUIC's own pacer sends at least ten at once, which overflows the queue of a narrow link.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use longspan_proto::time::Time;

use super::{PACKET, bytes_in, time_for};

/// Timers are this late at times, so packets for this long may leave together.
const BURST: Duration = Duration::from_millis(3);
/// The same on a busy machine, whose timers are late again and again. The rate matters more there than a short queue.
const LONGEST_BURST: Duration = Duration::from_millis(25);
/// Packets that QUIC sends regardless of its window, such as acknowledgements, are dropped beyond this many waiting bytes.
const MAX_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Pacer {
    queue: VecDeque<Queued>,
    bytes: u64,
    /// When the next packet may leave.
    next: Time,
    /// Since when packets have been waiting without a break.
    busy_since: Time,
    /// When packets last left, and by how much they were late on average.
    last_left: Time,
    lateness: Duration,
}

#[derive(Debug)]
struct Queued {
    packet: Bytes,
    /// The rate when it was queued, so that all packets of a test leave at the rate of the test.
    rate: f64,
    sample: u64,
    at: Time,
}

impl Pacer {
    pub fn push(&mut self, now: Time, packet: Bytes, rate: f64, sample: u64) {
        if self.queue.is_empty() && self.next + self.burst() < now {
            self.busy_since = now;
        }
        if self.bytes < MAX_BYTES {
            self.bytes += packet.len() as u64;
            self.queue.push_back(Queued {
                packet,
                rate,
                sample,
                at: now,
            });
        }
    }

    /// Sends the next packet if it is due and `send` takes it. Returns its sample and its length.
    pub fn pop(&mut self, now: Time, send: impl FnOnce(&Bytes) -> bool) -> Option<(u64, u64)> {
        let first = self.queue.front().filter(|_| self.next <= now)?;
        if !send(&first.packet) {
            self.next = now + BURST / 3;
            return None;
        }
        let first = self.queue.pop_front()?;
        let bytes = first.packet.len() as u64;
        self.bytes -= bytes;
        if std::mem::replace(&mut self.last_left, now) < now {
            let late = now.saturating_since(self.next.max(first.at));
            self.lateness = (15 * self.lateness + late.min(LONGEST_BURST)) / 16;
        }
        self.next = self.next.max(now - self.burst()) + time_for(bytes, first.rate);
        Some((first.sample, bytes))
    }

    fn burst(&self) -> Duration {
        (3 * self.lateness).clamp(BURST, LONGEST_BURST)
    }

    /// How much longer than usual packets may wait here.
    pub fn extra_wait(&self) -> Duration {
        self.burst() - BURST
    }

    pub fn due(&self) -> Option<Time> {
        (!self.queue.is_empty()).then_some(self.next)
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the packets last until a late timer has gone off.
    pub fn is_full(&self) -> bool {
        let last = self.queue.back();
        last.is_some_and(|last| self.bytes > bytes_in(self.burst(), last.rate) + PACKET)
    }

    /// For how long packets have been waiting without a break.
    pub fn busy_for(&self, now: Time) -> Duration {
        match self.queue.is_empty() {
            true => Duration::ZERO,
            false => now.saturating_since(self.busy_since),
        }
    }

    /// The bytes that could leave now at this rate, for lack of packets.
    pub fn unused(&self, now: Time, rate: f64) -> u64 {
        match self.queue.is_empty() && self.next <= now {
            true => bytes_in(now.saturating_since(self.next).min(self.burst()), rate).max(1),
            false => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of 5 Mbit/s that leaves when the pacer runs at this interval, and the most packets at once.
    fn paced_every(ms: u64) -> (f64, usize) {
        let (mut pacer, mut counts) = (Pacer::default(), Vec::new());
        for now in (0..5_000)
            .step_by(ms as usize)
            .map(|ms| Time::from_micros(1_000 * ms))
        {
            counts.push(std::iter::from_fn(|| pacer.pop(now, |_| true)).count());
            while !pacer.is_full() {
                pacer.push(now, Bytes::from_static(&[0; 1_250]), 5e6, 0);
            }
        }
        let most = counts.iter().copied().max().unwrap_or(0);
        (counts.iter().sum::<usize>() as f64 / 2_500.0, most)
    }

    #[test]
    fn packets_are_spaced_and_late_timers_cost_no_rate() {
        let (share, most) = paced_every(1);
        assert!(
            (0.99..=1.01).contains(&share) && most <= 2,
            "{share} {most}"
        );
        let (share, _) = paced_every(20);
        assert!((0.95..=1.01).contains(&share), "{share}");
    }
}
