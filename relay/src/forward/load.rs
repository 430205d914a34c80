//! The load of the link to a peer: the measured rate, and the expected rate of subscriptions that no measurement shows
//! yet. When a relay dies, hundreds of tracks are subscribed between two measurements.

use longspan_proto::time::Time;

/// Rates are in bit/s.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// The bitrate of audio and messages.
    pub(super) without_video: u64,
    /// From when video that waits is dropped up to the next key frame; none: the link carries its tracks.
    pub(super) thinned_from: Option<Time>,
    /// The tracks take so much of the link that catching up with a backlog would delay live video for long.
    pub(super) is_tight: bool,
    /// When a subscription last did not fit.
    pub(super) refused_at: Option<Time>,
    sent: u64,
    capacity: u64,
    /// Subscribed since the last measurement.
    promised: u64,
    /// Subscribed in the interval before it, and not contained in it: what began during the interval counts in part.
    unseen: u64,
    /// The number of measurements.
    measured: u64,
}

/// The rate that a subscription was expected to add, and the number of measurements before it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Promise {
    rate: u64,
    measured: u64,
}

impl Load {
    pub(super) fn measure(&mut self, sent: u64, capacity: u64) {
        let grown = sent.saturating_sub(self.sent);
        self.unseen = self.promised.saturating_sub(grown);
        self.promised = 0;
        self.measured += 1;
        (self.sent, self.capacity) = (sent, capacity);
    }

    /// What the link carries; none: unknown.
    pub(super) fn capacity(&self) -> Option<u64> {
        (self.capacity > 0).then_some(self.capacity)
    }

    /// The expected rate with this added.
    pub(super) fn with(&self, rate: u64) -> u64 {
        let before = self.sent.saturating_add(self.unseen);
        before.saturating_add(self.promised).saturating_add(rate)
    }

    pub(super) fn promise(&mut self, rate: u64) -> Promise {
        self.promised = self.promised.saturating_add(rate);
        let measured = self.measured;
        Promise { rate, measured }
    }

    /// The subscription has ended.
    pub(super) fn release(&mut self, promise: Promise) {
        let part = match self.measured - promise.measured {
            0 => &mut self.promised,
            1 => &mut self.unseen,
            _ => return,
        };
        *part = part.saturating_sub(promise.rate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_counts_until_it_is_measured() {
        let mut load = Load::default();
        load.measure(100, 1_000);
        load.promise(300);
        assert_eq!(load.with(50), 450);
        // It began late in the interval.
        load.measure(160, 1_000);
        assert_eq!(load.with(0), 400);
        load.measure(400, 1_000);
        assert_eq!(load.with(0), 400);
        // Others leave meanwhile.
        load.promise(300);
        load.measure(100, 1_000);
        assert_eq!(load.with(0), 400);
        load.measure(100, 1_000);
        assert_eq!(load.with(0), 100);
    }

    #[test]
    fn ended_subscriptions_count_no_more() {
        let mut load = Load::default();
        let [a, b] = [load.promise(30), load.promise(50)];
        load.release(a);
        assert_eq!(load.with(0), 50);
        load.measure(0, 1_000);
        load.release(b);
        assert_eq!(load.with(0), 0);
        load.measure(50, 1_000);
        load.promise(10);
        load.release(b);
        assert_eq!(load.with(0), 60);
    }
}
