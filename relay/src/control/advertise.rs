//! The addresses that a node advertises. Host names stay names, and are also resolved for `Node.quic_addresses`.

use std::{
    net::{Ipv6Addr, SocketAddr},
    time::Duration,
};

use longspan_autonomy::directory::NetInfo;
use longspan_proto::ids::Net;
use tokio::time::timeout;

use crate::{quic::resolve, shared::Shared};

/// How often the addresses are checked for a change.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Addresses that a controller accepts for one net.
const MAX_ADDRESSES: usize = 16;

/// Where others reach a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Advertised {
    /// On `internet`, resolved.
    pub quic: Vec<SocketAddr>,
    pub nets: Vec<NetInfo>,
}

pub(super) async fn advertised(shared: &Shared) -> Advertised {
    let bound = shared.endpoint.address();
    let found = shared
        .control
        .own_address
        .find(&shared.config, bound)
        .await
        .ok()
        .flatten();
    let seen = shared
        .control
        .own_address
        .seen
        .borrow()
        .map(|ip| SocketAddr::new(ip, bound.port()));
    let nets = shared.endpoint.ports.iter().map(|port| {
        let (mut addresses, listen) = (port.config.advertise.clone(), port.config.listen);
        if addresses.is_empty() && !listen.ip().is_unspecified() {
            addresses.push(listen.to_string());
        }
        if port.net == Net::internet() {
            for detected in [found, seen].iter().flatten().map(ToString::to_string) {
                addresses.retain(|other| *other != detected);
                addresses.insert(0, detected);
            }
        }
        addresses.truncate(MAX_ADDRESSES);
        NetInfo {
            net: port.net.clone(),
            addresses,
            tcp: port.config.tcp,
        }
    });
    let nets: Vec<NetInfo> = nets.collect();
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    let mut quic = resolve(&nets[0].addresses, any).await.unwrap_or_default();
    quic.truncate(MAX_ADDRESSES);
    Advertised { quic, nets }
}

/// Waits until the addresses differ from these.
pub(super) async fn changed(shared: &Shared, announced: &Advertised) {
    let mut seen = shared.control.own_address.seen.subscribe();
    loop {
        let _ = timeout(CHECK_INTERVAL, seen.changed()).await;
        let now = advertised(shared).await;
        // A resolver may fail for a while, or rotate its answers.
        let is_new = |address| !announced.quic.contains(address);
        if now.nets != announced.nets || now.quic.iter().any(is_new) {
            return tracing::info!(addresses = ?now.quic, "the node's address has changed; announcing it");
        }
    }
}
