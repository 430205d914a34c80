//! What happens to packets apart from a link's profile.

use std::time::Duration;

use longspan_proto::time::Time;

/// A node's socket buffer holds the packets of this long.
const SOCKET_BUFFER: Duration = Duration::from_millis(500);

/// The filters on one direction of a link.
#[derive(Debug, Clone, Default)]
pub(crate) struct Impairments {
    /// Larger packets are dropped.
    pub max_bytes: Option<usize>,
    /// The dialer's port of one flow, and the limit on that flow.
    pub policed: Option<(u32, Policer)>,
    /// The dialer's port of one flow, and the percentage of its packets that are lost, as on a bad ECMP path.
    pub lossy: Option<(u32, u64)>,
}

impl Impairments {
    /// Whether a packet of the flow from this port passes. `is_lost` draws a loss with a percentage.
    pub fn admits(
        &mut self,
        now: Time,
        port: u32,
        bytes: usize,
        is_lost: impl FnOnce(u64) -> bool,
    ) -> bool {
        let policer = self.policed.as_mut().filter(|(flow, _)| *flow == port);
        let lossy = self.lossy.filter(|(flow, _)| *flow == port);
        self.max_bytes.is_none_or(|max| bytes <= max)
            && policer.is_none_or(|(_, policer)| policer.admits(now, bytes))
            && !lossy.is_some_and(|(_, percent)| is_lost(percent))
    }
}

/// A token bucket that drops what exceeds its rate, without a queue.
#[derive(Debug, Clone)]
pub(crate) struct Policer {
    bytes_per_s: f64,
    burst: f64,
    tokens: f64,
    at: Time,
}

impl Policer {
    /// With a rate in bit/s and a burst in bytes.
    pub fn new(now: Time, rate: f64, burst: f64) -> Policer {
        Policer {
            bytes_per_s: rate / 8.0,
            burst,
            tokens: burst,
            at: now,
        }
    }

    /// Whether a packet passes.
    pub fn admits(&mut self, now: Time, bytes: usize) -> bool {
        let elapsed = now.saturating_since(std::mem::replace(&mut self.at, now));
        self.tokens = (self.tokens + self.bytes_per_s * elapsed.as_secs_f64()).min(self.burst);
        let admits = self.tokens >= bytes as f64;
        self.tokens -= f64::from(admits) * bytes as f64;
        admits
    }
}

/// A processor that needs a fixed time for each packet, sent or received.
#[derive(Debug, Clone)]
pub(crate) struct Cpu {
    per_packet: Duration,
    free: Time,
}

impl Cpu {
    pub fn new(packets_per_s: u32) -> Cpu {
        Cpu {
            per_packet: Duration::from_secs(1) / packets_per_s,
            free: Time::ZERO,
        }
    }

    /// When a packet that arrives now is handled; `None`: the socket's buffer is full.
    pub fn receive(&mut self, now: Time) -> Option<Time> {
        (self.backlog(now) < SOCKET_BUFFER).then(|| self.spend(now))
    }

    /// Takes the time for one packet. Returns when that is over.
    pub fn spend(&mut self, now: Time) -> Time {
        self.free = self.free.max(now) + self.per_packet;
        self.free
    }

    /// How late a timer is that is due now.
    pub fn backlog(&self, now: Time) -> Duration {
        self.free.saturating_since(now)
    }
}
