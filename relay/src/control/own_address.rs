//! The address of a node that listens on all addresses of its machine: the one from which it reaches its controllers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use tokio::{net::lookup_host, sync::watch, time::timeout};
use tonic::transport::Uri;

use super::connect::host_and_port;
use crate::config::Config;

/// A resolver that does not answer must not keep the node from starting.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a node has no address for others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoAddress {
    /// All its controllers are on its own machine, so nothing tells where others are.
    OnlyLoopback,
    /// The controllers could not be looked up, or no route leads to them.
    Unknown(String),
}

impl std::fmt::Display for NoAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "quic.listen is a wildcard address, and the address to advertise cannot be detected: ",
        )?;
        match self {
            NoAddress::OnlyLoopback => f.write_str("the controllers are on loopback")?,
            NoAddress::Unknown(why) => f.write_str(why)?,
        }
        f.write_str("; set quic.advertise")
    }
}

/// The addresses on `internet` that are not configured.
pub(crate) struct OwnAddress {
    /// The local one towards the controllers.
    found: watch::Sender<Result<Option<SocketAddr>, NoAddress>>,
    /// The one that a controller has seen.
    pub(super) seen: watch::Sender<Option<IpAddr>>,
}

impl OwnAddress {
    pub fn new() -> OwnAddress {
        OwnAddress {
            found: watch::Sender::new(Ok(None)),
            seen: watch::Sender::new(None),
        }
    }

    /// Why others cannot reach this node, if it is so.
    pub fn check(&self) -> Result<(), NoAddress> {
        self.found.borrow().clone().map(drop)
    }

    /// A controller has seen this node at an address.
    pub(super) fn set_seen(&self, address: &str) {
        if let Some(ip) = address.parse().ok().filter(|ip| is_for_others(*ip)) {
            self.seen
                .send_if_modified(|seen| seen.replace(ip) != Some(ip));
        }
    }

    /// Looks for the address of a node that listens at `bound`; `None`: it needs none.
    pub async fn find(
        &self,
        config: &Config,
        bound: SocketAddr,
    ) -> Result<Option<SocketAddr>, NoAddress> {
        let is_known = !config.internet.advertise.is_empty() || !bound.ip().is_unspecified();
        // Without controllers nobody is told.
        if is_known || config.controllers.is_empty() {
            return Ok(None);
        }
        let found = search(&config.controllers, bound).await.map(Some);
        let is_new = self.found.send_if_modified(|known| {
            // An address stays while the controllers cannot be looked up.
            let is_kept = found.is_err() && known.as_ref().is_ok_and(Option::is_some);
            let is_new = *known != found && !is_kept;
            if is_new {
                known.clone_from(&found);
            }
            is_new
        });
        if let (true, Ok(Some(address))) = (is_new, &found) {
            tracing::info!(
                %address,
                "advertising the address that is used to reach the controllers; set quic.advertise to override it"
            );
        }
        self.found.borrow().clone()
    }
}

async fn search(controllers: &[String], bound: SocketAddr) -> Result<SocketAddr, NoAddress> {
    let mut unknown = None;
    for url in controllers {
        match towards(url, bound).await {
            Ok(ip) if is_for_others(ip) => return Ok(SocketAddr::new(ip, bound.port())),
            Ok(_) => {}
            Err(why) => unknown = unknown.or(Some(format!("{url}: {why}"))),
        }
    }
    Err(unknown.map_or(NoAddress::OnlyLoopback, NoAddress::Unknown))
}

/// This machine's address on the way to a controller, in a family that the socket at `bound` serves.
async fn towards(url: &str, bound: SocketAddr) -> Result<IpAddr, String> {
    let uri: Uri = url.parse().map_err(|error| format!("{error}"))?;
    let found = timeout(LOOKUP_TIMEOUT, lookup_host(host_and_port(&uri)));
    let found = found.await.map_err(|_| "DNS lookup timed out")?;
    let mut why = "it has no IPv4 address, and quic.listen is not IPv6".to_owned();
    for controller in found.map_err(|error| error.to_string())? {
        if controller.is_ipv6() && bound.is_ipv4() {
            continue;
        }
        match source(controller) {
            Ok(ip) => return Ok(ip),
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

/// The address that packets to `peer` come from. Connecting a UDP socket only looks up the route; it sends nothing.
fn source(peer: SocketAddr) -> std::io::Result<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

fn is_for_others(ip: IpAddr) -> bool {
    let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    !ip.is_loopback() && !ip.is_unspecified() && !is_link_local
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERYWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7443);

    async fn found(controllers: &[&str]) -> Result<SocketAddr, NoAddress> {
        let controllers: Vec<String> = controllers.iter().map(|url| (*url).to_owned()).collect();
        search(&controllers, EVERYWHERE).await
    }

    #[tokio::test]
    async fn controllers_on_loopback_tell_no_address() {
        let local = ["http://127.0.0.1:7440", "https://127.0.0.2:7440"];
        assert_eq!(found(&local).await, Err(NoAddress::OnlyLoopback));
        let odd = found(&["http://[::1]:7440", local[0]]).await;
        assert!(
            matches!(&odd, Err(NoAddress::Unknown(why)) if why.contains("IPv4")),
            "{odd:?}"
        );
    }

    #[test]
    fn only_addresses_that_others_can_use_are_told() {
        for (ip, is_good) in [
            ("192.168.1.7", true),
            ("2001:db8::1", true),
            ("127.0.0.1", false),
            ("::1", false),
            ("fe80::1", false),
            ("0.0.0.0", false),
        ] {
            assert_eq!(
                is_for_others(ip.parse().expect("an address")),
                is_good,
                "{ip}"
            );
        }
    }
}
