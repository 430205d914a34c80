//! The cost terms of a path's links, for explanations.

use longspan_api::LinkCost;
use longspan_proto::ids::NodeId;
use longspan_topology::{cost::Terms, routes::Path};

use super::network::Network;

pub(super) fn ms(us: i64) -> f64 {
    us as f64 / 1_000.0
}

/// The links of a path, each also with its terms in µs.
pub(super) fn link_costs(network: &Network, at: &NodeId, path: &Path) -> Vec<(LinkCost, Terms)> {
    let receivers = std::iter::once(at).chain(path.hops.iter().map(|hop| &hop.node));
    receivers
        .zip(path.hops.iter())
        .filter_map(|(receiver, hop)| {
            let (sender, net) = (&hop.node, &hop.net);
            let (metrics, terms) =
                network
                    .links
                    .terms(sender, receiver, net, &network.overrides)?;
            let settings = network.overrides.link(sender, receiver, net);
            let link = LinkCost {
                node: hop.node.clone(),
                net: hop.net.clone(),
                delay_ms: ms(metrics.rtt_us as i64 / 2),
                raw_delay_ms: ms(terms.raw_delay),
                jitter_ms: ms(terms.jitter),
                repair_ms: ms(terms.repair),
                hop_ms: ms(terms.hop),
                operator_ms: ms(terms.operator),
                price: settings.price(),
                delivery: network.links.delivery(sender, receiver, net),
            };
            Some((link, terms))
        })
        .collect()
}
