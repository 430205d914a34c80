//! A path as node numbers, and the order of such paths.

use crate::graph::{Quote, Tier};

/// Most relays between the two ends of a path.
pub const MAX_INTERMEDIATES: usize = 3;

/// Stands where there is no node.
pub(super) const NO_NODE: u16 = u16::MAX;

/// Cost of an unreachable node, in µs. Four of the largest finite costs stay below it, and the sum
/// of two fits into an i32.
pub(super) const UNREACHABLE: i32 = (1 << 29) - 1;
/// Largest finite cost in µs. A sum above it includes [`UNREACHABLE`].
pub(super) const MAX_COST: i32 = 1 << 28;
/// Cost of each draining node and each full link on a path, in µs. It exceeds the largest
/// difference of two paths of four links (4 × 2 × 4 s), so avoiding such nodes and links comes
/// first. Seven of it (three nodes, four links) stay below [`MAX_COST`].
pub(super) const PENALTY: i32 = 1 << 25;

/// A path as the numbers of the relays between its two ends, which are known from the context.
/// Frames travel in the opposite direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexedPath {
    /// Cost without clock offsets, in µs, including penalties.
    pub(super) cost: i32,
    /// What its links offer together.
    pub(super) quote: Quote,
    /// The number of relays between its ends.
    pub(super) len: u8,
    /// Those relays; the rest is [`NO_NODE`].
    pub(super) relays: [u16; MAX_INTERMEDIATES],
    /// For each link its index among the links between the same two nodes.
    pub(super) nets: [u8; MAX_INTERMEDIATES + 1],
}

impl IndexedPath {
    /// No path.
    pub(super) const NONE: IndexedPath = IndexedPath {
        cost: UNREACHABLE,
        quote: Quote {
            price: 0,
            late_ppm: 0,
            tier: Tier::Open,
        },
        len: 0,
        relays: [NO_NODE; MAX_INTERMEDIATES],
        nets: [0; MAX_INTERMEDIATES + 1],
    };

    /// The path over these relays; [`NO_NODE`] is skipped.
    pub(super) fn over(cost: i32, relays: &[u16]) -> IndexedPath {
        let mut path = IndexedPath {
            cost,
            ..IndexedPath::NONE
        };
        for relay in relays.iter().filter(|relay| **relay != NO_NODE) {
            path.relays[usize::from(path.len)] = *relay;
            path.len += 1;
        }
        path
    }

    /// The path over these relays with an unknown cost; `None` if there are too many.
    pub fn from_relays(relays: &[usize]) -> Option<IndexedPath> {
        let relays = relays.iter().map(|relay| u16::try_from(*relay).ok());
        let relays: Vec<u16> = relays.collect::<Option<_>>()?;
        (relays.len() <= MAX_INTERMEDIATES).then(|| IndexedPath::over(0, &relays))
    }

    /// Whether there is a path.
    pub fn is_some(&self) -> bool {
        self.cost <= MAX_COST
    }

    /// The relays between its ends.
    pub fn relays(&self) -> &[u16] {
        &self.relays[..usize::from(self.len)]
    }

    /// Its links as (from, to, index among the links between these two nodes).
    pub fn links(
        &self,
        from: usize,
        to: usize,
    ) -> impl Iterator<Item = (usize, usize, usize)> + use<> {
        let path = *self;
        let node = move |place: usize| match path.relays.get(place) {
            Some(relay) if place < usize::from(path.len) => usize::from(*relay),
            _ => to,
        };
        (0..=usize::from(path.len)).map(move |place| {
            let start = if place == 0 { from } else { node(place - 1) };
            (start, node(place), usize::from(path.nets[place]))
        })
    }

    /// Whether both cross the same relays.
    pub fn same_nodes(&self, other: &IndexedPath) -> bool {
        self.relays() == other.relays() && self.is_some() == other.is_some()
    }

    /// Whether both take the same links. The links between two nodes are numbered in the order of
    /// their nets, so this is only valid while no link was added or removed.
    pub fn same_links(&self, other: &IndexedPath) -> bool {
        self.same_nodes(other) && self.nets == other.nets
    }

    /// What its links offer together.
    pub fn quote(&self) -> Quote {
        self.quote
    }

    /// The same path with another of the links at this place. Its cost and quote are out of date.
    pub fn with_net(mut self, place: usize, net: usize) -> IndexedPath {
        self.nets[place] = u8::try_from(net).unwrap_or(u8::MAX);
        self
    }

    /// The same path in another numbering of the nodes; `None` if a relay has no new number.
    pub fn renumbered(&self, number: impl Fn(usize) -> Option<usize>) -> Option<IndexedPath> {
        let mut path = *self;
        for relay in &mut path.relays[..usize::from(self.len)] {
            *relay = u16::try_from(number(usize::from(*relay))?).ok()?;
        }
        Some(path)
    }

    /// Compares the cost, then the length, then the numbers of the relays.
    pub(super) fn is_better(&self, other: &IndexedPath) -> bool {
        (self.cost, self.len, self.relays) < (other.cost, other.len, other.relays)
    }

    /// The number of penalties in its cost.
    pub(super) fn penalties(&self) -> i32 {
        penalties(self.cost)
    }

    /// Its cost without penalties, in µs.
    pub fn cost_us(&self) -> i32 {
        self.cost - self.penalties() * PENALTY
    }
}

/// The number of penalties in a cost.
pub(super) fn penalties(cost: i32) -> i32 {
    (cost + PENALTY / 2).div_euclid(PENALTY)
}
