//! Which viewers are behind the same public address.

use std::net::{IpAddr, Ipv6Addr};

/// One IPv4 address, or one IPv6 link (a /64, RFC 4291 §2.5.1). Providers give shorter prefixes of any length to
/// different customers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network(IpAddr);

impl Network {
    /// The network of a public address. `None` for others: a load balancer or a translator in front of the edge gives
    /// the same one to strangers.
    pub fn public(address: IpAddr) -> Option<Network> {
        match address.to_canonical() {
            IpAddr::V4(v4) => {
                let is_shared = matches!(v4.octets(), [100, 64..128, ..]); // RFC 6598
                let is_local = v4.is_private() || v4.is_loopback() || v4.is_link_local();
                (!is_shared && !is_local && !v4.is_unspecified()).then_some(Network(v4.into()))
            }
            IpAddr::V6(v6) => match v6.segments() {
                // A Teredo prefix names the server (RFC 4380 §4).
                [0x2001, 0, ..] => None,
                [a @ 0x2000..0x4000, b, c, d, ..] => {
                    Some(Network(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()))
                }
                _ => None,
            },
        }
    }

    /// The network of a loopback address, for an edge that serves only its own machine.
    pub fn loopback(address: IpAddr) -> Option<Network> {
        let address = address.to_canonical();
        address.is_loopback().then_some(Network(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn public(address: &str) -> Option<Network> {
        Network::public(address.parse().unwrap())
    }

    #[test]
    fn a_network_is_an_ipv4_address_or_an_ipv6_link() {
        for (a, b, is_same) in [
            ("192.0.2.1", "::ffff:192.0.2.1", true),
            ("192.0.2.1", "192.0.2.2", false),
            ("::ffff:192.0.2.1", "::ffff:192.0.2.2", false),
            ("2001:db8:0:1::1", "2001:db8:0:1:ffff::2", true),
            ("2001:db8:0:0::1", "2001:db8:0:1::1", false),
            ("100.63.255.255", "100.128.0.0", false),
        ] {
            assert_eq!(public(a).unwrap() == public(b).unwrap(), is_same, "{a} {b}");
        }
    }

    #[test]
    fn addresses_that_strangers_may_share_have_none() {
        let all = "10.0.0.1 172.17.0.1 ::ffff:192.168.0.1 100.64.0.1 169.254.0.1 127.0.0.1 0.0.0.0 \
                   ::1 fd00::1 fe80::1 64:ff9b::192.0.2.1 2001:0:c000:201::1";
        for address in all.split(' ') {
            assert_eq!(public(address), None, "{address}");
        }
    }
}
