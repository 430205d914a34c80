//! Decides which relays form a placement group. Pure.
//!
//! A placement group is three relays that replicate the logs of many rooms. `choose` picks its members,
//! `repair` replaces those whose relays are gone, drained, or have lost their disk. A decision takes effect
//! in two steps: the new resource is committed to the store, then the group itself changes its members.

mod choose;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use longspan_proto::ids::{NodeId, Region, Zone};
use longspan_topology::{geo::distance_km, graph::Country};

pub use choose::{Requirements, choose, create};
pub use repair::{GroupFacts, LeaderReport, MemberState, Step, correct_majority, next_step};

/// Members of a group: one may be lost, and acknowledged messages are still on two disks.
pub const MEMBERS: usize = 3;
/// Groups of one region at most. Each group is one Raft log with its own elections and syncs: 64 spread a
/// region's rooms over all cores and disks it is likely to have, and a relay that dies leaves at most 64
/// groups without a leader for a moment.
pub const MAX_GROUPS: usize = 64;

/// The number of groups that each relay is a member of.
pub type Loads = BTreeMap<NodeId, usize>;

/// A relay.
#[derive(Debug, Clone, PartialEq)]
pub struct Site {
    /// Its name.
    pub id: NodeId,
    /// Its region.
    pub region: Region,
    /// Its data centre within the region.
    pub zone: Zone,
    /// Its country, if it is known.
    pub country: Option<Country>,
    /// Degrees north.
    pub lat: f64,
    /// Degrees east.
    pub lon: f64,
    /// The id of its log file if it can become a member: it is connected, keeps logs, and is neither
    /// cordoned nor draining.
    pub usable_disk: Option<u64>,
}

/// The measured round trip between two relays in µs.
type RoundTrip<'a> = dyn Fn(&NodeId, &NodeId) -> Option<u64> + 'a;

/// All relays, and the distances between them.
pub struct Backbone<'a> {
    /// Ordered by id.
    sites: Vec<Site>,
    rtt_us: Box<RoundTrip<'a>>,
}

impl<'a> Backbone<'a> {
    /// `sites` may come in any order.
    pub fn new(
        sites: impl IntoIterator<Item = Site>,
        rtt_us: impl Fn(&NodeId, &NodeId) -> Option<u64> + 'a,
    ) -> Backbone<'a> {
        let mut sites: Vec<Site> = sites.into_iter().collect();
        sites.sort_by(|a, b| a.id.cmp(&b.id));
        Backbone {
            sites,
            rtt_us: Box::new(rtt_us),
        }
    }

    /// All relays, ordered by id.
    pub fn sites(&self) -> &[Site] {
        &self.sites
    }

    fn site(&self, id: &NodeId) -> Option<&Site> {
        let found = self.sites.binary_search_by(|site| site.id.cmp(id));
        found.ok().map(|at| &self.sites[at])
    }

    fn in_region<'b>(&'b self, region: &'b Region) -> impl Iterator<Item = &'b Site> {
        self.sites.iter().filter(move |site| site.region == *region)
    }

    /// The country of a region's relays.
    fn country(&self, region: &Region) -> Option<Country> {
        self.in_region(region).find_map(|site| site.country)
    }

    /// The round trip between two regions in µs: the shortest measured between their relays, or else an
    /// estimate from their coordinates.
    fn region_rtt_us(&self, a: &Region, b: &Region) -> u64 {
        let pairs = || {
            self.in_region(a)
                .flat_map(|x| self.in_region(b).map(move |y| (x, y)))
        };
        let measured = pairs().filter_map(|(x, y)| (self.rtt_us)(&x.id, &y.id));
        let estimated = || pairs().map(|(x, y)| estimated_rtt_us(x, y));
        measured
            .min()
            .or_else(|| estimated().min())
            .unwrap_or(u64::MAX)
    }
}

/// Light in glass travels 200 km per ms, along the great circle and back.
fn estimated_rtt_us(a: &Site, b: &Site) -> u64 {
    (distance_km((a.lat, a.lon), (b.lat, b.lon)) * 10.0) as u64
}
