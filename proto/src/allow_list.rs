//! The addresses that controllers and edges may connect to on a tenant's behalf: `controller.outbound_allow`.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};

use ipnet::IpNet;

/// Blocks that are not globally reachable, or that lead to such IPv4 addresses (IANA's special-purpose registries).
#[rustfmt::skip]
static NOT_PUBLIC: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    [
        "0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24",
        "192.0.2.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24", "224.0.0.0/3",
        "::/3", "4000::/2", "8000::/1", "2001::/23", "2001:db8::/32", "2002::/16",
    ].iter().filter_map(|net| net.parse().ok()).collect()
});

/// Networks and host names that are allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowList {
    public: bool,
    nets: Vec<IpNet>,
    hosts: Vec<String>,
}

/// All public addresses.
impl Default for AllowList {
    fn default() -> AllowList {
        AllowList {
            public: true,
            nets: Vec::new(),
            hosts: Vec::new(),
        }
    }
}

impl AllowList {
    /// Each entry is `public`, an address, a CIDR block or a host name.
    pub fn parse(entries: &[String]) -> Result<AllowList, String> {
        let mut list = AllowList {
            public: false,
            ..AllowList::default()
        };
        for entry in entries.iter().map(|it| it.trim().to_ascii_lowercase()) {
            let net = entry.parse().or(entry.parse::<IpAddr>().map(IpNet::from));
            let is_name = entry.contains(|c: char| c.is_ascii_alphabetic())
                && entry
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
            match net {
                Ok(net) => list.nets.push(net),
                Err(_) if entry == "public" => list.public = true,
                Err(_) if is_name => list.hosts.push(entry),
                Err(_) => {
                    return Err(format!(
                        "{entry:?} is neither public, an address, a CIDR block nor a host name"
                    ));
                }
            }
        }
        Ok(list)
    }

    /// Entries that [`parse`](AllowList::parse) to this list.
    pub fn entries(&self) -> Vec<String> {
        let public = self.public.then(|| "public".to_owned());
        let nets = self.nets.iter().map(IpNet::to_string);
        public
            .into_iter()
            .chain(nets)
            .chain(self.hosts.clone())
            .collect()
    }

    /// Whether `host` may be connected to at this address.
    pub fn allows(&self, host: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.hosts.iter().any(|it| it.eq_ignore_ascii_case(host))
            || self.nets.iter().any(|net| net.contains(&address))
            || (self.public && !NOT_PUBLIC.iter().any(|net| net.contains(&address)))
    }

    /// The allowed ones of a host's addresses. Fails with `PermissionDenied` if there is none.
    pub fn filter(
        &self,
        host: &str,
        found: impl Iterator<Item = SocketAddr>,
    ) -> io::Result<Vec<SocketAddr>> {
        let allowed: Vec<_> = found.filter(|it| self.allows(host, it.ip())).collect();
        if allowed.is_empty() {
            let why = format!("{host} is not allowed by controller.outbound_allow");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        Ok(allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_addresses_are_allowed_unless_others_are_listed() {
        let allows = |list: &AllowList, host, ip: &str| list.allows(host, ip.parse().unwrap());
        let default = AllowList::default();
        for ip in [
            "127.0.0.1",
            "0.0.0.0",
            "10.1.2.3",
            "169.254.1.1",
            "100.100.1.1",
            "::1",
            "::ffff:10.0.0.1",
            "fd00::1",
            "fe80::1",
            "64:ff9b::a00:1",
        ] {
            assert!(!allows(&default, "a", ip), "{ip}");
        }
        assert!(allows(&default, "a", "11.0.0.1") && allows(&default, "a", "2400::1"));
        let listed = AllowList::parse(&[" 10.0.0.0/8".into(), "Hooks.internal".into()]).unwrap();
        assert!(
            allows(&listed, "a", "10.1.2.3") && allows(&listed, "hooks.internal", "192.168.0.1")
        );
        assert!(!allows(&listed, "a", "11.0.0.1"));
        for list in [default, listed] {
            assert_eq!(AllowList::parse(&list.entries()), Ok(list));
        }
        assert!(AllowList::parse(&["10.0.0.0/33".into()]).is_err());
    }
}
