//! The addresses at which browsers reach this edge.

use std::net::{IpAddr, SocketAddr};

use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};
use str0m::{
    Candidate,
    net::{Protocol, TcpType},
};

/// The most addresses in an answer. Browsers try each.
const MAX_ADDRESSES: usize = 8;

/// Host candidates (RFC 8445 §5.1.1) for the UDP port `bound`, then for the TCP port `tcp`. `announced` are the addresses that the operator names, for a
/// machine that does not know how others reach it. Otherwise they are those of the machine's interfaces.
pub(super) fn candidates(
    bound: SocketAddr,
    tcp: SocketAddr,
    announced: &[IpAddr],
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

fn addresses(bound: SocketAddr, announced: &[IpAddr]) -> Vec<SocketAddr> {
    let addresses = match announced {
        [] if bound.ip().is_unspecified() => interfaces(bound.is_ipv6()),
        [] => vec![bound.ip()],
        announced => announced.to_vec(),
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

    #[test]
    fn named_addresses_replace_those_of_the_machine() {
        let ips = |bound: &str, announced: &[IpAddr]| {
            let addresses = addresses(bound.parse().unwrap(), announced);
            let addresses = addresses.iter().map(SocketAddr::to_string);
            addresses.collect::<Vec<_>>()
        };
        let public = ["203.0.113.7".parse().unwrap()];
        assert_eq!(ips("0.0.0.0:8189", &public), ["203.0.113.7:8189"]);
        assert_eq!(ips("10.0.0.1:8189", &[]), ["10.0.0.1:8189"]);
        assert!(!ips("0.0.0.0:8189", &[]).is_empty());
    }

    #[test]
    fn udp_is_preferred_to_tcp() {
        let told = |http: &str| {
            let [udp, http] = ["0.0.0.0:8189", http].map(|it| it.parse().unwrap());
            let candidates = candidates(udp, http, &["203.0.113.7".parse().unwrap()]);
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
