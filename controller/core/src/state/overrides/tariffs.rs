//! The tariffs of nets (`platform/tariffs/…` in the store).

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{
    features::Feature,
    ids::{Net, NodeId, Region},
};
use longspan_topology::policy::Traffic;
use serde::{Deserialize, Serialize};

use crate::state::{Now, State, key, mirror::set_entry};
use longspan_store::{Limit, Resource};

/// The terms of a net. Amounts are in the operator's currency.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tariff {
    /// Per GB, on its links between regions.
    pub price: Option<f64>,
    /// The bitrate that is paid for already.
    pub committed_mbps: Option<f64>,
    /// For a calendar month.
    pub budget: Option<f64>,
    /// For so many of the last precedences of traffic the budget is too low. The leader keeps it up to date.
    pub over_budget: u8,
    /// The start of the month of which that is true, Unix ms.
    pub month_ms: u64,
}

impl Resource for Tariff {
    const KIND: &str = "tariff";
    const KEYS: &[&str] = key::TARIFF;
    /// A node is on at most nine nets.
    const LIMIT: Limit = Limit::total(64, "tariffs", "remove unused ones");
    type Id = Net;
}

impl Tariff {
    /// In the router's units; the casts saturate.
    pub fn for_router(&self) -> longspan_routing::Tariff {
        longspan_routing::Tariff {
            price: self.price.map(|price| (price * 1e6).round() as u32),
            committed_bps: self.committed_mbps.map_or(0, |mbps| (mbps * 1e6) as u64),
            over_budget: self.over_budget.min(Traffic::PRECEDENCES),
        }
    }
}

impl State {
    /// All tariffs.
    pub fn tariffs(&self) -> BTreeMap<Net, Tariff> {
        self.overrides.tariffs.clone()
    }

    /// The regions that each net links, from the sender's to the receiver's.
    pub fn linked_regions(&self) -> BTreeMap<Net, BTreeSet<(Region, Region)>> {
        let (regions, mut linked) = (self.node_regions(), BTreeMap::<_, BTreeSet<_>>::new());
        for link in self.router.links() {
            let ends = regions
                .get(&link.from)
                .cloned()
                .zip(regions.get(&link.to).cloned());
            linked.entry(link.net).or_default().extend(ends);
        }
        linked
    }

    /// A controller that would ignore this feature if it became the leader.
    pub fn controller_without(&self, feature: Feature) -> Option<NodeId> {
        let mut controllers = self.membership.recent_controllers(self.now.unix_ms);
        let old = controllers.find(|(_, controller)| !feature.is_in(controller.features));
        old.map(|(id, _)| id.clone())
    }

    /// A tariff was written or deleted.
    pub(in crate::state) fn tariff_stored(&mut self, now: Now, net: Net, stored: Option<Tariff>) {
        if set_entry(&mut self.overrides.tariffs, net, stored) {
            self.overrides_changed(now);
        }
    }
}
