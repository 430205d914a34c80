//! HTTP requests to URLs that tenants name. They reach only the addresses that the operator allows.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, LazyLock, OnceLock},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{HttpConnector, dns::Name},
    },
    rt::{TokioExecutor, TokioTimer},
};
use ipnet::IpNet;
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs::default_provider};
use tokio::{net::lookup_host, time::timeout};

use super::Error;

/// The longest URL, in bytes.
const MAX_URL: usize = 2_048;
/// The longest response body, in bytes.
const MAX_RESPONSE: usize = 256 << 10;

/// Blocks that are not globally reachable, or that lead to such IPv4 addresses (IANA's special-purpose registries).
#[rustfmt::skip]
static NOT_PUBLIC: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    [
        "0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24",
        "192.0.2.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24", "224.0.0.0/3",
        "::/3", "4000::/2", "8000::/1", "2001::/23", "2001:db8::/32", "2002::/16",
    ].iter().filter_map(|net| net.parse().ok()).collect()
});

/// Where requests may go: `controller.outbound_allow`.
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

    fn allows(&self, host: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.hosts.iter().any(|it| it.eq_ignore_ascii_case(host))
            || self.nets.iter().any(|net| net.contains(&address))
            || (self.public && !NOT_PUBLIC.iter().any(|net| net.contains(&address)))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let found = lookup_host((host, 0)).await?;
        let allowed: Vec<_> = found.filter(|it| self.allows(host, it.ip())).collect();
        if allowed.is_empty() {
            let why = format!("{host} is not allowed by controller.outbound_allow");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        Ok(allowed)
    }
}

/// Checks each connection's addresses, so that a name cannot be pointed elsewhere after its URL was accepted.
#[derive(Clone)]
struct Resolver(Arc<AllowList>);

impl tower::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let list = self.0.clone();
        Box::pin(async move { Ok(list.resolve(name.as_str()).await?.into_iter()) })
    }
}

type HttpClient = Client<HttpsConnector<HttpConnector<Resolver>>, Full<Bytes>>;

/// An HTTP client that follows no redirects.
pub struct Outbound {
    allowed: Arc<AllowList>,
    client: OnceLock<Result<HttpClient, String>>,
}

impl Outbound {
    /// Connects only to what `allowed` lists.
    pub fn new(allowed: AllowList) -> Outbound {
        Outbound {
            allowed: Arc::new(allowed),
            client: OnceLock::new(),
        }
    }

    /// Parses a URL, and checks that it leads to an allowed address now.
    pub async fn check(&self, url: &str) -> Result<Uri, Error> {
        let invalid = |why: &dyn std::fmt::Display| Error::Invalid(format!("invalid URL: {why}"));
        if url.len() > MAX_URL {
            return Err(invalid(&format!("it is longer than {MAX_URL} bytes")));
        }
        let uri: Uri = url.trim().parse().map_err(|why| invalid(&why))?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(invalid(&"it must start with https:// or http://"));
        }
        if uri.authority().is_some_and(|it| it.as_str().contains('@')) {
            return Err(invalid(&"it must not contain a user name or password"));
        }
        let resolved = self.allowed.resolve(host(&uri)).await;
        resolved.map_err(|why| invalid(&why))?;
        Ok(uri)
    }

    /// Sends a request and reads its response within `wait`.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
        wait: Duration,
    ) -> Result<Response<Bytes>, String> {
        let agent = HeaderValue::from_static(concat!("longspan/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::USER_AGENT, agent);
        // The connector does not pass addresses to the resolver.
        let host = host(request.uri());
        if host.parse::<IpAddr>().is_ok() {
            self.allowed
                .resolve(host)
                .await
                .map_err(|why| why.to_string())?;
        }
        let client = self.client.get_or_init(|| self.new_client()).clone()?;
        let exchange = async {
            let response = client.request(request.map(Full::new)).await;
            let (head, body) = response
                .map_err(|why| longspan_tls::explain(&why))?
                .into_parts();
            let body = Limited::new(body, MAX_RESPONSE).collect().await;
            let body = body.map_err(|why| format!("cannot read the response: {why}"))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        let response = timeout(wait, exchange).await;
        response.unwrap_or_else(|_| Err(format!("no response within {wait:?}")))
    }

    fn new_client(&self) -> Result<HttpClient, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|why| why.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut http = HttpConnector::new_with_resolver(Resolver(self.allowed.clone()));
        http.enforce_http(false);
        http.set_nodelay(true);
        let https = HttpsConnectorBuilder::new().with_tls_config(tls);
        let https = https.https_or_http().enable_http1().wrap_connector(http);
        Ok(Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .build(https))
    }
}

fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// A URL without its query, which may hold a secret.
pub fn without_query(url: &str) -> &str {
    url.split_once('?').map_or(url, |(before, _)| before)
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
        assert!(AllowList::parse(&["10.0.0.0/33".into()]).is_err());
    }

    #[tokio::test]
    async fn a_server_that_is_not_allowed_gets_no_connection() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let port = server.local_addr().unwrap().port();
        let outbound = Outbound::new(AllowList::default());
        for host in ["127.0.0.1", "localhost"] {
            let url = format!("http://{host}:{port}/");
            assert!(outbound.check(&url).await.is_err());
            let request = Request::get(url).body(Bytes::new()).unwrap();
            let why = outbound
                .send(request, Duration::from_secs(30))
                .await
                .unwrap_err();
            assert!(why.contains("controller.outbound_allow"), "{why}");
        }
        assert!(server.accept().is_err());
    }
}
