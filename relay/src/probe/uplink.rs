//! Gives each link its part of a capacity that it shares: the configured one of its net, or one that is found.

use std::sync::Arc;

use longspan_proto::ids::Net;
use tokio::time::MissedTickBehavior;

use crate::{
    congestion::{
        common_bottleneck::{CommonBottleneck, INTERVAL, Link},
        uplink::divide,
    },
    shared::Shared,
};

/// Runs until stopped.
pub(crate) async fn divide_uplinks(shared: Arc<Shared>) {
    let (config, ports) = (&shared.config, &shared.endpoint.ports);
    let mut bottlenecks = Vec::from_iter(ports.iter().map(|_| CommonBottleneck::default()));
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let directory = shared.directory.borrow().clone();
        for (port, bottleneck) in ports.iter().zip(&mut bottlenecks) {
            let mut peers = shared.peers.all();
            peers.retain(|peer| {
                let info = directory.get(&peer.node);
                // The zone defaults to the region, which says nothing about the way between two machines.
                let is_in_zone = *config.zone != *config.region
                    && info.is_some_and(|it| it.region == config.region && it.zone == config.zone);
                let ip = peer.address.ip().to_canonical();
                let is_local =
                    is_in_zone || peer.local_ip.is_some_and(|own| own.to_canonical() == ip);
                peer.worker.net == port.net && !(is_local && port.net == Net::internet())
            });
            let links = Vec::from_iter(peers.iter().map(|peer| {
                let demand = peer.state.lock().demand;
                let passage = peer.flow.with(|sender| sender.take_passage());
                Link {
                    key: peer.key.0,
                    demand,
                    passage,
                }
            }));
            let shares = match port.config.uplink {
                Some(uplink) => {
                    let demands = Vec::from_iter(links.iter().map(|link| link.demand));
                    divide(uplink, &demands).into_iter().map(Some).collect()
                }
                None => bottleneck.update(shared.engine.clock().now(), &links),
            };
            for (peer, share) in peers.iter().zip(shares) {
                peer.state.lock().share = share;
            }
        }
    }
}
