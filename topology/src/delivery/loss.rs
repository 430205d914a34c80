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
    /// The mean length of a burst that is assumed until bursts have been counted.
    pub const USUAL_BURST: f64 = 4.0;

    /// How many packets must be sent beyond `wanted` for so many to arrive, except with the probability `risk`.
    /// `between`: how many other packets are spread among them, and take their part of each burst.
    pub fn extra(self, wanted: usize, risk: f64, between: f64) -> usize {
        // Their distance depends on their number.
        let back_to_back = self.lost_before(wanted, risk, 1.0);
        let distance = |extra: usize| 1.0 + between / (wanted + extra) as f64;
        let nearer = self.lost_before(wanted, risk, distance(back_to_back));
        self.lost_before(wanted, risk, distance(nearer))
    }

    /// The probability that fewer than `wanted` packets arrive of `wanted + extra`.
    pub fn risk(self, wanted: usize, extra: usize, between: f64) -> f64 {
        let distance = 1.0 + between / (wanted + extra) as f64;
        let more = self.more_lost(wanted, distance).nth(extra);
        more.unwrap_or(0.0).max(0.0)
    }

    /// The quantile of the losses until `wanted` packets have arrived, of every `distance`th packet of the link.
    fn lost_before(self, wanted: usize, risk: f64, distance: f64) -> usize {
        let mut more = self.more_lost(wanted, distance);
        more.position(|more| more <= risk).unwrap_or(MAX_LOST)
    }

    /// The probabilities of more than 0, 1, 2 … such losses.
    fn more_lost(self, wanted: usize, distance: f64) -> impl Iterator<Item = f64> {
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
        (0..MAX_LOST).map(move |lost| {
            let (n, more_than_n) = (lost as f64, more);
            let next =
                (chances * begins * ends - (d - c * s) * n) * exactly + d * s * (n - 1.0) * before;
            (before, exactly) = (exactly, next / (c * (n + 1.0)));
            more -= exactly;
            more_than_n
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
