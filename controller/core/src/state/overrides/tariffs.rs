//! The tariffs of nets (`platform/tariffs/…` in the store).

use longspan_proto::ids::Net;
use longspan_store::{Limit, Resource};
use longspan_topology::policy::Traffic;
use serde::{Deserialize, Serialize};

use super::Overrides;
use crate::state::{key, store::set_entry};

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

impl Overrides {
    /// A tariff was written or deleted. Returns whether it has changed.
    pub fn tariff_stored(&mut self, net: Net, stored: Option<Tariff>) -> bool {
        set_entry(&mut self.tariffs, net, stored)
    }
}
