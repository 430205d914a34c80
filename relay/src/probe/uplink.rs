//! Gives each link its part of the configured capacity of its net.

use std::{sync::Arc, time::Duration};

use longspan_proto::ids::Net;

use crate::{congestion::uplink::divide, shared::Shared};

const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until stopped, or returns if no net has such a capacity.
pub(crate) async fn divide_uplinks(shared: Arc<Shared>) {
    let (config, ports) = (&shared.config, &shared.endpoint.ports);
    let uplinks: Vec<_> = ports
        .iter()
        .filter_map(|port| Some((&port.net, port.config.uplink?)))
        .collect();
    let mut ticks = tokio::time::interval(INTERVAL);
    while !uplinks.is_empty() {
        ticks.tick().await;
        let directory = shared.directory.borrow().clone();
        for (net, uplink) in &uplinks {
            let mut peers = shared.peers.all();
            peers.retain(|peer| {
                let info = directory.get(&peer.node);
                // The zone defaults to the region, which says nothing about the way between two machines.
                let is_in_zone = *config.zone != *config.region
                    && info.is_some_and(|it| it.region == config.region && it.zone == config.zone);
                let ip = peer.conn.remote_address().ip().to_canonical();
                let is_local = is_in_zone
                    || peer
                        .conn
                        .local_ip()
                        .is_some_and(|own| own.to_canonical() == ip);
                peer.worker.net == **net && !(is_local && **net == Net::internet())
            });
            let demands: Vec<u64> = peers.iter().map(|peer| peer.state.lock().demand).collect();
            for (peer, share) in peers.iter().zip(divide(*uplink, &demands)) {
                peer.state.lock().share = Some(share);
            }
        }
    }
}
