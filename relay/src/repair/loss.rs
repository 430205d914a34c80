//! How many packets a link takes from those that are sent together.
//!
//! The model is Gilbert's ("Capacity of a Burst-Noise Channel", 1960): after each packet that arrives a burst may begin,
//! and after each lost one it may end.

/// No more than this is reckoned with: repair would swamp such a link.
const MAX_SHARE: f64 = 0.5;
/// The most losses that are reckoned with: more than the largest block has parity.
const MAX_LOST: usize = 1_024;

/// The losses of one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Loss {
    /// The share of lost packets, 0 … 1.
    pub share: f64,
    /// The mean length of a burst, in packets.
    pub burst: f64,
}

impl Loss {
    /// How many packets must be sent beyond `wanted` for so many to arrive, except with the probability `risk`.
    /// `between`: how many other packets are spread among them, and take their part of each burst.
    pub(super) fn extra(self, wanted: usize, risk: f64, between: f64) -> usize {
        // Their distance depends on their number.
        let back_to_back = self.lost_before(wanted, risk, 1.0);
        let distance = |extra: usize| 1.0 + between / (wanted + extra) as f64;
        let nearer = self.lost_before(wanted, risk, distance(back_to_back));
        self.lost_before(wanted, risk, distance(nearer))
    }

    /// The quantile of the losses until `wanted` packets have arrived, of every `distance`th packet of the link.
    fn lost_before(self, wanted: usize, risk: f64, distance: f64) -> usize {
        let share = self.share.min(MAX_SHARE);
        let correlation = (1.0 - 1.0 / (self.burst * (1.0 - share)))
            .max(0.0)
            .powf(distance);
        let (begins, ends) = (
            share * (1.0 - correlation),
            (1.0 - share) * (1.0 - correlation),
        );
        // The first packet may meet a burst that began before it.
        let chances = wanted as f64 + correlation / (1.0 - correlation);
        // The losses before one arrival have the generating function (c + d z) / (1 - s z). The derivative of its
        // power gives each probability from the two before it.
        let (c, s, d) = (1.0 - begins, 1.0 - ends, -correlation);
        let (mut before, mut exactly) = (0.0, c.powf(chances));
        let mut more = 1.0 - exactly;
        for lost in 0..MAX_LOST {
            if more <= risk {
                return lost;
            }
            let n = lost as f64;
            let next =
                (chances * begins * ends - (d - c * s) * n) * exactly + d * s * (n - 1.0) * before;
            (before, exactly) = (exactly, next / (c * (n + 1.0)));
            more -= exactly;
        }
        MAX_LOST
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repair::tests::Channel;

    #[test]
    fn the_risk_is_what_a_link_shows() {
        for (share, burst, wanted) in [
            (0.15, 4.0, 25),
            (0.02, 4.0, 70),
            (0.4, 2.0, 300),
            (0.15, 4.0, 2),
        ] {
            let loss = Loss { share, burst };
            let extra = loss.extra(wanted, 0.02, 0.0);
            let mut channel = Channel::new(loss, 1);
            let mut fails = || (0..wanted + extra).filter(|_| channel.loses()).count() > extra;
            let failed = (0..10_000).filter(|_| fails()).count();
            assert!(
                (100..260).contains(&failed),
                "{loss:?}, {wanted} + {extra}: {failed}"
            );
        }
    }

    #[test]
    fn packets_among_others_need_less_and_a_clean_link_nothing() {
        let loss = Loss {
            share: 0.15,
            burst: 4.0,
        };
        assert!(2 * loss.extra(5, 0.001, 80.0) < loss.extra(5, 0.001, 0.0));
        assert_eq!(Loss { share: 0.0, ..loss }.extra(512, 0.001, 0.0), 0);
    }
}
