//! Divides the capacity of a machine's uplink among the links that share it.

/// A link's part of the uplink, in bit/s.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// The rate at which it may send. Those of the links in use add up to the uplink.
    pub rate: u64,
    /// What it could have without taking from the others: the bound for new subscriptions.
    pub room: u64,
    /// How often a capacity that was found has been lowered. What the link lost until then was no random loss.
    pub reductions: u32,
}

/// An idle link may send at this share of the uplink, until its first subscription is noticed.
const IDLE_SHARE: u64 = 10;

/// The shares of links that want these rates: max-min fair, and what nobody wants is divided evenly.
pub fn divide(uplink: u64, demands: &[u64]) -> Vec<Share> {
    let mut order: Vec<usize> = (0..demands.len()).filter(|at| demands[*at] > 0).collect();
    order.sort_by_key(|at| demands[*at]);
    let (mut granted, mut spare) = (vec![0; demands.len()], uplink);
    for (done, at) in order.iter().enumerate() {
        // Packet headers and retransmissions come on top of a demand.
        let wanted = demands[*at].saturating_add(demands[*at] / 8);
        granted[*at] = wanted.min(spare / (order.len() - done) as u64);
        spare -= granted[*at];
    }
    let share = |granted: u64| Share {
        rate: match granted {
            0 => spare.max(uplink / IDLE_SHARE),
            _ => granted + spare / order.len() as u64,
        },
        room: (granted + spare).max(1),
        reductions: 0,
    };
    granted.into_iter().map(share).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(uplink: u64, demands: &[u64]) -> Vec<(u64, u64)> {
        let shares = divide(uplink, demands).into_iter();
        shares.map(|share| (share.rate, share.room)).collect()
    }

    #[test]
    fn spare_capacity_is_divided_and_each_link_may_claim_all_of_it() {
        assert_eq!(
            shares(1_000, &[80, 0, 240]),
            [(410, 730), (640, 640), (590, 910)]
        );
    }

    #[test]
    fn a_link_that_wants_little_keeps_it_when_others_want_too_much() {
        assert_eq!(
            shares(1_000, &[2_000, 80, 0, 900]),
            [(455, 455), (90, 90), (100, 1), (455, 455)]
        );
    }
}
