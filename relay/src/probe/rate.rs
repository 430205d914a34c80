//! The load of a connection, from counters that only rise.

use longspan_proto::time::Time;

/// `N` counters and their last values.
#[derive(Debug, Clone, Copy)]
pub struct Rates<const N: usize> {
    at: Time,
    bytes: [u64; N],
}

impl<const N: usize> Rates<N> {
    /// Starts from these values.
    pub fn new(now: Time, bytes: [u64; N]) -> Rates<N> {
        Rates { at: now, bytes }
    }

    /// The rise since the last call, in bit/s.
    pub fn take(&mut self, now: Time, bytes: [u64; N]) -> [u64; N] {
        let us = now.saturating_since(self.at).as_micros().max(1) as f64;
        let before = std::mem::replace(self, Rates::new(now, bytes)).bytes;
        std::array::from_fn(|at| {
            let bits = bytes[at].saturating_sub(before[at]) as f64 * 8.0;
            (bits / us * 1e6) as u64
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_what_came_since_the_last_look() {
        let at = |ms: u64| Time::from_micros(ms * 1_000);
        let mut rates = Rates::new(at(500), [1_000, 7]);
        assert_eq!(rates.take(at(1_500), [126_000, 7]), [1_000_000, 0]);
        assert_eq!(rates.take(at(3_500), [126_000, 1_007]), [0, 4_000]);
        // No time has passed, or a counter went back.
        assert_eq!(rates.take(at(3_500), [5, 1_007]), [0, 0]);
    }
}
