//! The order of paths when links have prices.

use crate::graph::{Quote, Tier};

/// Paths that do not qualify are compared by latency, to which each doubling of their late frames adds this many µs.
const DOUBLING_US: f64 = 50_000.0;

/// What a path must meet to qualify.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// The latency budget, by the clock offsets of the computation.
    pub cost_us: i32,
    pub late_ppm: u32,
}

/// What priced paths are compared by, in this order; less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grade {
    /// The worst of its links.
    pub tier: Tier,
    /// It is above the latency budget, or too many frames are late.
    pub is_unqualified: bool,
    /// Its price; 0 if it is unqualified.
    pub price: u32,
    /// What its late frames add to its latency, in µs.
    pub lateness_us: i32,
}

impl Demand {
    /// The grade of a path of this cost without penalties.
    pub fn grade(&self, cost_us: i32, quote: Quote) -> Grade {
        let is_lossy = quote.late_ppm > self.late_ppm;
        let is_unqualified = is_lossy || cost_us > self.cost_us;
        let doublings = || (f64::from(quote.late_ppm) / f64::from(self.late_ppm)).log2();
        Grade {
            tier: quote.tier,
            is_unqualified,
            price: if is_unqualified { 0 } else { quote.price },
            lateness_us: if is_lossy {
                (DOUBLING_US * doublings()) as i32
            } else {
                0
            },
        }
    }

    /// Whether a link may be part of a qualified path that nothing speaks against.
    pub fn admits(&self, link: Quote) -> bool {
        link.tier == Tier::Open && link.late_ppm <= self.late_ppm
    }
}

impl Grade {
    /// That of all paths while no link has a price.
    pub(super) const UNPRICED: Grade = Grade {
        tier: Tier::Open,
        is_unqualified: false,
        price: 0,
        lateness_us: 0,
    };

    /// The part that no saving outweighs.
    pub fn service(&self) -> (Tier, bool) {
        (self.tier, self.is_unqualified)
    }
}
