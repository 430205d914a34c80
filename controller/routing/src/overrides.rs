//! Operators' settings for routing.

use std::collections::BTreeMap;

use longspan_api::Scope;
use longspan_proto::ids::{Net, NodeId, Region};
pub use longspan_topology::cost::CostOverride;

use super::tariffs::Tariff;

/// All settings in force. [`Router::set_overrides`](super::Router::set_overrides) replaces them
/// together.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Overrides {
    /// Settings of nodes.
    pub nodes: BTreeMap<NodeId, NodeOverride>,
    /// Settings of links by (sender, receiver, net), for one direction each; without a net for all
    /// nets. If both exist, a cordon in either applies, and otherwise the values with the net take
    /// precedence.
    pub links: BTreeMap<(NodeId, NodeId, Option<Net>), LinkOverride>,
    /// Pinned paths by (from, to), as the nodes after `from`, `to` the last. A region stands for its relays. Check them with
    /// [`Router::check_pin`](super::Router::check_pin) before storing. A pin that becomes unusable
    /// is ignored, and `explain` shows the reason.
    pub pins: BTreeMap<(Scope, Scope), Vec<Scope>>,
    /// The terms of nets. A link's own price takes precedence.
    pub tariffs: BTreeMap<Net, Tariff>,
    /// The nodes' regions, if there are tariffs.
    pub regions: BTreeMap<NodeId, Region>,
}

/// A setting of a node. Paths may still begin and end at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeOverride {
    /// No path crosses it.
    Cordoned,
    /// A path crosses it only if there is no other one. Present paths move away.
    Draining,
}

/// Settings of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct LinkOverride {
    /// No path may take it.
    pub cordoned: bool,
    /// Adjustment of its measured cost.
    pub cost: Option<CostOverride>,
    /// Price of a GB in millionths of the operator's currency; `None` if it is free.
    pub price: Option<u32>,
    /// Capacity in bit/s; `None` for the configured one.
    pub capacity_bps: Option<u64>,
}

impl LinkOverride {
    /// Price of a GB in the operator's currency.
    pub(super) fn price(&self) -> f64 {
        f64::from(self.price.unwrap_or(0)) / 1e6
    }
}

impl Overrides {
    /// Price of a GB over one link, in millionths of the operator's currency.
    pub fn price(&self, from: &NodeId, to: &NodeId, net: &Net) -> u32 {
        self.link(from, to, net).price.unwrap_or(0)
    }

    /// Whether any link may have a price.
    pub fn has_prices(&self) -> bool {
        let of_links = self.links.values().map(|it| it.price);
        let mut prices = of_links.chain(self.tariffs.values().map(|it| it.price));
        prices.any(|price| price > Some(0))
    }

    /// The terms of a net.
    pub fn tariff(&self, net: &Net) -> Tariff {
        self.tariffs.get(net).copied().unwrap_or_default()
    }

    /// The settings of one link.
    pub(super) fn link(&self, from: &NodeId, to: &NodeId, net: &Net) -> LinkOverride {
        let regions = || self.regions.get(from).zip(self.regions.get(to));
        let price = (self.tariff(net).price).filter(|_| regions().is_some_and(|(a, b)| a != b));
        if self.links.is_empty() {
            return LinkOverride {
                price,
                ..LinkOverride::default()
            };
        }
        let ends = |net| (from.clone(), to.clone(), net);
        let for_net = self
            .links
            .get(&ends(Some(net.clone())))
            .copied()
            .unwrap_or_default();
        let for_all_nets = self.links.get(&ends(None)).copied().unwrap_or_default();
        LinkOverride {
            cordoned: for_net.cordoned || for_all_nets.cordoned,
            cost: for_net.cost.or(for_all_nets.cost),
            price: for_net.price.or(for_all_nets.price).or(price),
            capacity_bps: for_net.capacity_bps.or(for_all_nets.capacity_bps),
        }
    }
}
