//! The predicted quality and cost of the paths that a stream's video and audio can take, for explanations.

use longspan_api::{PathForecast, hop_nets};
use longspan_proto::ids::NodeId;
use longspan_topology::{
    cost::Terms,
    graph::Tier,
    policy::{Media, Traffic},
    routes::{Extra, Hop, Path},
};

use super::{Router, link_costs::link_costs};

/// The bitrates that costs per hour are given for, in Mbit/s.
const VIDEO_MBPS: f64 = 2.5;
const AUDIO_MBPS: f64 = 0.1;

/// For video and then for audio: the paths to the first of these relays that has one, and the primary over its other nets.
pub(super) fn of(router: &Router, class: u8, at: &NodeId, relays: &[NodeId]) -> Vec<PathForecast> {
    let (Some(table), Some(policy)) = (router.table_to(at, relays), router.classes.get(class))
    else {
        return Vec::new();
    };
    let of_media = |media: Media| {
        let own = table
            .classes
            .get(&Extra::Audio.of(class))
            .filter(|_| media == Media::Audio);
        let by_relay = own.or(table.paths_of_class(class))?;
        let paths = relays
            .iter()
            .take_while(|it| *it != at)
            .find_map(|relay| by_relay.get(relay))?;
        let (primary, backups) = paths.split_first()?;
        let all = [primary.clone()]
            .into_iter()
            .chain(over_other_nets(router, at, primary))
            .chain(backups.to_vec());
        let mut forecasts: Vec<_> = all
            .filter_map(|path| forecast(router, at, &path, media.of(policy.mode)))
            .collect();
        let (used, others) = forecasts.split_first_mut()?;
        used.not_taken = None;
        let with_same_nodes = |it: &PathForecast| it.nodes == used.nodes;
        for other in others {
            let reason = match other.cost_per_hour > used.cost_per_hour {
                true => "more expensive",
                false if !with_same_nodes(other) => "a backup",
                false if other.cost_per_hour == used.cost_per_hour => "not clearly faster",
                false => "full, or not cheaper for long enough",
            };
            other.not_taken.get_or_insert_with(|| reason.to_owned());
        }
        Some(forecasts)
    };
    [Media::Video, Media::Audio]
        .into_iter()
        .filter_map(of_media)
        .flatten()
        .collect()
}

/// The path with another net at one hop.
fn over_other_nets(router: &Router, at: &NodeId, path: &Path) -> Vec<Path> {
    let network = &router.network;
    let mut paths = Vec::new();
    for (place, (receiver, hop)) in links(at, path).enumerate() {
        let nets = network
            .links
            .up(&hop.node, receiver)
            .filter(|net| **net != hop.net);
        for net in nets.filter(|net| !network.overrides.link(&hop.node, receiver, net).cordoned) {
            let mut hops = path.hops.to_vec();
            hops[place].net = net.clone();
            paths.push(Path {
                hops: hops.into(),
                ..*path
            });
        }
    }
    paths
}

/// Each hop with the node that receives from it.
fn links<'a>(at: &'a NodeId, path: &'a Path) -> impl Iterator<Item = (&'a NodeId, &'a Hop)> {
    let receivers = std::iter::once(at).chain(path.hops.iter().map(|hop| &hop.node));
    receivers.zip(path.hops.iter())
}

fn forecast(router: &Router, at: &NodeId, path: &Path, traffic: Traffic) -> Option<PathForecast> {
    let network = &router.network;
    let (mut late, mut per_gb, mut fec_overhead, mut tier) = (0.0, 0.0, 0.0, Tier::Open);
    for (to, Hop { node: from, net }) in links(at, path) {
        let link = network.links.forecast(from, to, net, traffic)?;
        late += link.late;
        per_gb += f64::from(network.marginal_price(from, to, net, traffic)) / 1e6 * link.bytes;
        fec_overhead = f64::max(fec_overhead, link.bytes - 1.0);
        tier = tier.max(network.quote(from, to, net, traffic, link).tier);
    }
    let costs = link_costs(network, at, path);
    let terms = Terms::along(costs.iter().map(|(_, terms)| *terms));
    let delay_ms: f64 = costs.iter().map(|(link, _)| link.delay_ms).sum();
    let cost_ms = delay_ms + (terms.total() - terms.raw_delay) as f64 / 1e3;
    let not_taken = match tier {
        _ if late > traffic.allowed_late() => Some("too many late frames"),
        Tier::OverBudget => Some("over budget"),
        _ if cost_ms > traffic.mode.budget().as_secs_f64() * 1e3 => {
            Some("above the latency budget")
        }
        _ => None,
    };
    let (media, mbps) = match traffic.media {
        Media::Video => (longspan_api::Media::Video, VIDEO_MBPS),
        Media::Audio => (longspan_api::Media::Audio, AUDIO_MBPS),
    };
    Some(PathForecast {
        media,
        nodes: path.hops.iter().map(|hop| hop.node.clone()).collect(),
        nets: hop_nets(path.hops.iter().map(|hop| (&*hop.node, &*hop.net))),
        cost_ms,
        on_time: (1.0 - late).max(0.0),
        required_on_time: 1.0 - traffic.allowed_late(),
        deadline_ms: traffic.deadline().as_millis() as u64,
        fec_overhead,
        mbps,
        cost_per_hour: per_gb * mbps * 3_600.0 / 8_000.0,
        not_taken: not_taken.map(str::to_owned),
    })
}
