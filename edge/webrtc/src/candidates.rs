//! The addresses at which browsers reach this edge.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use str0m::{
    Candidate,
    net::{Protocol, TcpType},
};

/// The most addresses in an answer. Browsers try each.
const MAX_ADDRESSES: usize = 8;

/// The addresses that clients are offered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Addresses {
    /// These and no others.
    Only(Vec<IpAddr>),
    /// Those of the machine's interfaces, after these: behind NAT no interface has the public one.
    WithInterfaces(Vec<IpAddr>),
}

/// Host candidates (RFC 8445 §5.1.1) for the UDP port `bound`, then for the TCP port `tcp`.
pub(super) fn candidates(
    bound: SocketAddr,
    tcp: SocketAddr,
    announced: &Addresses,
) -> Vec<Candidate> {
    let host = |address| Candidate::host(address, Protocol::Udp).ok();
    let udp = addresses(bound, announced).into_iter().filter_map(host);
    let passive = |address| {
        let candidate = Candidate::builder().tcp().host(address);
        candidate.tcptype(TcpType::Passive).build().ok()
    };
    // Behind a proxy of the same machine it is out of reach.
    let is_reachable = !tcp.ip().is_loopback() || bound.ip().is_loopback();
    let tcp = is_reachable.then(|| addresses(tcp, announced));
    let tcp = tcp.into_iter().flatten().filter_map(passive);
    udp.chain(tcp).collect()
}

/// Whether no client on the internet can reach any of them.
pub(super) fn are_private(candidates: &[Candidate]) -> bool {
    public_addresses(candidates).is_empty()
}

/// Their IP addresses, except private ones.
pub(super) fn public_addresses(candidates: &[Candidate]) -> BTreeSet<IpAddr> {
    let is_public = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => !ip.is_private() && !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unique_local(),
    };
    let addresses = candidates.iter().map(|candidate| candidate.addr().ip());
    addresses.filter(is_public).collect()
}

fn addresses(bound: SocketAddr, announced: &Addresses) -> Vec<SocketAddr> {
    let addresses = match announced {
        Addresses::Only(only) => only.clone(),
        Addresses::WithInterfaces(advertised) => {
            let own = match bound.ip().is_unspecified() {
                true => interfaces(bound.is_ipv6()),
                false => vec![bound.ip()],
            };
            let is_served = |ip: &&IpAddr| {
                let has_family = ip.is_ipv4() || bound.is_ipv6();
                has_family && !ip.is_loopback() && !ip.is_unspecified() && !bound.ip().is_loopback()
            };
            let mut all: Vec<IpAddr> = Vec::new();
            for ip in advertised.iter().filter(is_served).chain(&own) {
                if !all.contains(ip) {
                    all.push(*ip);
                }
            }
            all
        }
    };
    let hosts = addresses.into_iter().take(MAX_ADDRESSES);
    hosts.map(|ip| SocketAddr::new(ip, bound.port())).collect()
}

/// The addresses of all interfaces that are up; of loopback only if there is no other.
fn interfaces(with_ipv6: bool) -> Vec<IpAddr> {
    let interfaces = getifaddrs().into_iter().flatten();
    let addresses = interfaces.filter_map(|it| {
        let address = it.address?;
        let ip = match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
            (Some(v4), _) => IpAddr::V4(v4.ip()),
            (_, Some(v6)) if with_ipv6 && !v6.ip().is_unicast_link_local() => IpAddr::V6(v6.ip()),
            _ => return None,
        };
        it.flags.contains(InterfaceFlags::IFF_UP).then_some(ip)
    });
    let (loopback, others): (Vec<_>, Vec<_>) = addresses.partition(IpAddr::is_loopback);
    if others.is_empty() { loopback } else { others }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(bound: &str, announced: Addresses) -> Vec<String> {
        let addresses = addresses(bound.parse().unwrap(), &announced);
        addresses.iter().map(SocketAddr::to_string).collect()
    }

    fn public() -> Vec<IpAddr> {
        vec!["203.0.113.7".parse().unwrap()]
    }

    #[test]
    fn configured_addresses_replace_those_of_the_machine() {
        assert_eq!(
            offered("0.0.0.0:8189", Addresses::Only(public())),
            ["203.0.113.7:8189"]
        );
    }

    #[test]
    fn the_advertised_address_comes_before_those_of_the_machine() {
        let both = |bound| offered(bound, Addresses::WithInterfaces(public()));
        assert_eq!(both("10.0.0.1:8189"), ["203.0.113.7:8189", "10.0.0.1:8189"]);
        assert_eq!(both("203.0.113.7:8189"), ["203.0.113.7:8189"]);
        assert_eq!(both("127.0.0.1:8189"), ["127.0.0.1:8189"]);
        let all = both("0.0.0.0:8189");
        assert!(all.len() > 1 && all[0] == "203.0.113.7:8189", "{all:?}");
    }

    #[test]
    fn private_addresses_are_recognized() {
        let bound = "10.0.0.1:8189".parse().unwrap();
        let of = |advertised| candidates(bound, bound, &Addresses::WithInterfaces(advertised));
        assert!(are_private(&of(Vec::new())) && !are_private(&of(public())));
    }

    #[test]
    fn udp_is_preferred_to_tcp() {
        let told = |http: &str| {
            let [udp, http] = ["0.0.0.0:8189", http].map(|it| it.parse().unwrap());
            let candidates = candidates(udp, http, &Addresses::Only(public()));
            candidates
                .iter()
                .map(|it| (it.to_sdp_string(), it.prio()))
                .collect::<Vec<_>>()
        };
        let both = told("0.0.0.0:443");
        assert!(both[0].0.contains(" udp ") && both[0].0.contains("203.0.113.7 8189"));
        assert!(
            both[1]
                .0
                .contains("203.0.113.7 443 typ host tcptype passive")
        );
        assert!(both[0].1 > both[1].1);
        assert_eq!(told("127.0.0.1:8080").len(), 1);
    }
}
