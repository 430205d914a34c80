//! The address of a client behind reverse proxies. Pure.

use std::{
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use ipnet::IpNet;

/// The header that the proxies write. Only one is read: a proxy passes the other on as the client has sent it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProxyHeader {
    /// `X-Forwarded-For: 192.0.2.7, 10.0.0.2`
    #[default]
    XForwardedFor,
    /// `Forwarded: for=192.0.2.7;proto=https, for=10.0.0.2` (RFC 7239)
    Forwarded,
}

/// The trusted proxies.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    trusted: Vec<IpNet>,
    /// Where they name the client.
    pub header: ProxyHeader,
}

impl Proxies {
    /// `trusted`: addresses or CIDR blocks.
    pub fn new(trusted: &[String], header: ProxyHeader) -> Result<Proxies, String> {
        let trusted = trusted.iter().map(|it| network(it));
        let trusted = trusted.collect::<Result<_, _>>()?;
        Ok(Proxies { trusted, header })
    }

    /// Whether this is the address of a trusted proxy.
    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|it| it.contains(&address))
    }

    /// The last address that is no trusted proxy, given the values of the header. An entry without an address ends the
    /// search at the proxy that wrote it.
    pub fn client<'a>(
        &self,
        peer: IpAddr,
        values: impl DoubleEndedIterator<Item = &'a [u8]>,
    ) -> IpAddr {
        // From the end, and without regard to quotes: a quote that the client leaves open must not hide later entries.
        let mut entries = values.rev().flat_map(|it| it.rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.trusts(client)
            && let Some(address) = entries.next().and_then(|it| self.header.address(it))
        {
            client = address.to_canonical();
        }
        client
    }

    /// The client's address, unless there is a sign that it is a proxy's, which strangers may share: it is trusted, or
    /// the request was forwarded to it. `values` are those of a header.
    pub fn origin<'a, I>(&self, peer: IpAddr, values: impl Fn(ProxyHeader) -> I) -> Option<IpAddr>
    where
        I: DoubleEndedIterator<Item = &'a [u8]>,
    {
        if !self.trusts(peer) {
            let mut named =
                values(ProxyHeader::XForwardedFor).chain(values(ProxyHeader::Forwarded));
            return named.next().is_none().then_some(peer);
        }
        let mut entries = values(self.header).flat_map(|it| it.split(|byte| *byte == b','));
        let first = self.header.address(entries.next()?)?.to_canonical();
        let client = self.client(peer, values(self.header));
        (client == first && !self.trusts(client)).then_some(client)
    }
}

impl ProxyHeader {
    /// Its name, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            ProxyHeader::XForwardedFor => "x-forwarded-for",
            ProxyHeader::Forwarded => "forwarded",
        }
    }

    fn address(self, entry: &[u8]) -> Option<IpAddr> {
        let entry = str::from_utf8(entry).ok()?.trim();
        let node = match self {
            ProxyHeader::XForwardedFor => entry,
            ProxyHeader::Forwarded => {
                let mut pairs = entry.split(';').filter_map(|it| it.trim().split_once('='));
                let (_, node) = pairs.find(|(name, _)| name.eq_ignore_ascii_case("for"))?;
                node.trim_matches('"')
            }
        };
        let with_port = node.parse().map(|it: SocketAddr| it.ip());
        with_port.or(node.trim_matches(['[', ']']).parse()).ok()
    }
}

impl FromStr for ProxyHeader {
    type Err = String;

    fn from_str(name: &str) -> Result<ProxyHeader, String> {
        let mut all = [ProxyHeader::XForwardedFor, ProxyHeader::Forwarded].into_iter();
        all.find(|it| it.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| format!("{name:?} is neither x-forwarded-for nor forwarded"))
    }
}

/// A CIDR block, or one address.
pub(super) fn network(text: &str) -> Result<IpNet, String> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    (text.parse().or(address)).map_err(|_| format!("{text:?} is not an IP address or a CIDR block"))
}

#[cfg(test)]
mod tests {
    use super::{ProxyHeader::*, *};

    #[test]
    fn an_address_that_may_be_a_proxys_is_no_origin() {
        let proxies = Proxies::new(&["10.0.0.0/8".into()], XForwardedFor).unwrap();
        for (peer, header, origin) in [
            ("192.0.2.9", None, Some("192.0.2.9")),
            ("192.0.2.9", Some((XForwardedFor, "192.0.2.1")), None),
            ("192.0.2.9", Some((Forwarded, "for=192.0.2.1")), None),
            (
                "10.0.0.1",
                Some((XForwardedFor, "192.0.2.1, 10.0.0.2")),
                Some("192.0.2.1"),
            ),
            (
                "10.0.0.1",
                Some((XForwardedFor, "192.0.2.8, 192.0.2.1")),
                None,
            ),
            ("10.0.0.1", Some((XForwardedFor, "10.0.0.2")), None),
            ("10.0.0.1", Some((Forwarded, "for=192.0.2.1")), None),
            ("10.0.0.1", None, None),
        ] {
            let values = |name| {
                header
                    .filter(|it| it.0 == name)
                    .map(|it| it.1.as_bytes())
                    .into_iter()
            };
            let found = proxies.origin(peer.parse().unwrap(), values);
            assert_eq!(
                found,
                origin.map(|it| it.parse().unwrap()),
                "{peer} {header:?}"
            );
        }
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_trusted() {
        let cases: [(ProxyHeader, &str, &[&str], &str); 8] = [
            (XForwardedFor, "192.0.2.9", &["192.0.2.1"], "192.0.2.9"),
            (XForwardedFor, "10.0.0.1", &[], "10.0.0.1"),
            (
                XForwardedFor,
                "10.0.0.1",
                &["192.0.2.8, 192.0.2.1", "10.0.0.2:80"],
                "192.0.2.1",
            ),
            (
                XForwardedFor,
                "10.0.0.1",
                &["::ffff:192.0.2.1"],
                "192.0.2.1",
            ),
            (
                XForwardedFor,
                "10.0.0.1",
                &["192.0.2.8, unknown, 10.0.0.2"],
                "10.0.0.2",
            ),
            (
                Forwarded,
                "10.0.0.1",
                &["proto=https; For=\"[2001:db8::7]:47\""],
                "2001:db8::7",
            ),
            (
                Forwarded,
                "10.0.0.1",
                &["for=\"192.0.2.8, for=\"[2001:db8::7]\""],
                "2001:db8::7",
            ),
            (
                Forwarded,
                "10.0.0.1",
                &["for=192.0.2.8, for=_hidden"],
                "10.0.0.1",
            ),
        ];
        for (header, peer, values, client) in cases {
            let proxies = Proxies::new(&["10.0.0.0/8".into()], header).unwrap();
            let found =
                proxies.client(peer.parse().unwrap(), values.iter().map(|it| it.as_bytes()));
            assert_eq!(found.to_string(), client, "{values:?}");
        }
    }
}
