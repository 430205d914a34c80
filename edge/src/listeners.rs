//! The TCP listeners for users: HTTP and RTMP, each without TLS and with it, and the URLs of other machines for them.

use std::{io, net::SocketAddr};

use longspan_tls::{ACME_PROTOCOL, Acceptor};
use longspan_webrtc::turn;

use crate::{
    bind_error::BindError,
    config::{Balancer, Tls},
    listener::Listener,
};

/// The listeners of an edge.
pub(crate) struct Listeners {
    pub(crate) http: Vec<Listener>,
    pub(crate) rtmp: Vec<Listener>,
}

/// The TCP addresses that an edge listens on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// HTTP.
    pub http: SocketAddr,
    /// RTMP.
    pub rtmp: SocketAddr,
    /// HTTP with TLS.
    pub https: Option<SocketAddr>,
    /// RTMP with TLS.
    pub rtmps: Option<SocketAddr>,
    /// WebRTC, over UDP.
    pub webrtc: Option<SocketAddr>,
}

impl Addresses {
    /// `host` is the name in the certificate.
    pub(crate) fn http_url(&self, host: Option<&str>) -> String {
        match self.https {
            Some(address) => url("https", host, address, 443),
            None => format!("http://{}", self.http),
        }
    }

    /// `host` is the name in the certificate.
    pub(crate) fn rtmp_url(&self, host: Option<&str>) -> String {
        match self.rtmps {
            Some(address) => url("rtmps", host, address, 443),
            None => format!("rtmp://{}", self.rtmp),
        }
    }
}

/// Without the port that clients take if none is told.
fn url(scheme: &str, host: Option<&str>, address: SocketAddr, usual: u16) -> String {
    match host {
        Some(host) if address.port() == usual => format!("{scheme}://{host}"),
        Some(host) => format!("{scheme}://{host}:{}", address.port()),
        None => format!("{scheme}://{address}"),
    }
}

impl Listeners {
    /// Each address comes with the public URL that the operator has set, which may be empty.
    pub(crate) fn bind(
        (http, http_url): (SocketAddr, &str),
        (rtmp, rtmp_url): (SocketAddr, &str),
        tls: Option<&Tls>,
        balancer: &Balancer,
    ) -> Result<(Listeners, Addresses), BindError> {
        let http = listen(("http", "http.listen"), http, None, balancer)?;
        let rtmp = listen(("rtmp", "rtmp.listen"), rtmp, None, balancer)?;
        let mut addresses = Addresses {
            http: http.1,
            rtmp: rtmp.1,
            https: None,
            rtmps: None,
            webrtc: None,
        };
        let mut listeners = Listeners {
            http: vec![http.0],
            rtmp: vec![rtmp.0],
        };
        let Some(tls) = tls else {
            return Ok((listeners, addresses));
        };
        if let Some(address) = tls.http {
            let protocols = ["h2", "http/1.1", ACME_PROTOCOL, turn::ALPN];
            let acceptor = Acceptor::new(tls.certificate.clone(), &protocols)?;
            let names = ("https", "http.tls_listen");
            let (listener, bound) = listen(names, address, Some(acceptor), balancer)?;
            listeners.http[0].is_superseded =
                !tls.allows_plain_http && !is_plain_intended(addresses.http, "http", http_url);
            listeners.http.push(listener);
            addresses.https = Some(bound);
        }
        if let Some(address) = tls.rtmp {
            let acceptor = Acceptor::new(tls.certificate.clone(), &[])?;
            let names = ("rtmps", "rtmp.tls_listen");
            let (listener, bound) = listen(names, address, Some(acceptor), balancer)?;
            listeners.rtmp[0].is_superseded =
                !tls.allows_plain_rtmp && !is_plain_intended(addresses.rtmp, "rtmp", rtmp_url);
            listeners.rtmp.push(listener);
            addresses.rtmps = Some(bound);
        }
        Ok((listeners, addresses))
    }
}

/// Whether a listener without TLS is local, or the one to which other edges are configured to send users.
fn is_plain_intended(address: SocketAddr, plain_scheme: &str, public_url: &str) -> bool {
    let scheme = public_url.split_once("://").map(|(scheme, _)| scheme);
    address.ip().is_loopback()
        || scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(plain_scheme))
}

fn listen(
    (what, key): (&'static str, &'static str),
    address: SocketAddr,
    tls: Option<Acceptor>,
    balancer: &Balancer,
) -> Result<(Listener, SocketAddr), BindError> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => BindError::InUse { what, key, address },
        _ => BindError::Listen {
            what,
            address,
            source,
        },
    };
    let is_proxied = balancer.proxy_protocol.iter().any(|name| name == what);
    let listener = Listener::bind(address, tls, is_proxied);
    let listener = listener.map_err(failed)?;
    let bound = listener.address().map_err(failed)?;
    Ok((listener, bound))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_told_the_url_with_tls() {
        let at = |port| SocketAddr::from(([0, 0, 0, 0], port));
        let plain = Addresses {
            http: at(8080),
            rtmp: at(1935),
            https: None,
            rtmps: None,
            webrtc: None,
        };
        assert_eq!(plain.http_url(None), "http://0.0.0.0:8080");
        assert_eq!(
            plain.rtmp_url(Some("sg.example.org")),
            "rtmp://0.0.0.0:1935"
        );
        let secure = Addresses {
            https: Some(at(443)),
            rtmps: Some(at(1936)),
            ..plain
        };
        let host = Some("sg.example.org");
        assert_eq!(secure.http_url(host), "https://sg.example.org");
        assert_eq!(secure.rtmp_url(host), "rtmps://sg.example.org:1936");
        assert_eq!(secure.http_url(None), "https://0.0.0.0:443");
    }
}
