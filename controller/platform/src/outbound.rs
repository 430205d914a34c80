//! HTTP requests to URLs that tenants name. They reach only the addresses that the operator allows.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, OnceLock},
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
pub use longspan_proto::allow_list::AllowList;
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs::default_provider};
use tokio::{net::lookup_host, time::timeout};

use super::Error;

/// The longest URL, in bytes.
const MAX_URL: usize = 2_048;
/// The longest response body, in bytes.
const MAX_RESPONSE: usize = 256 << 10;
/// How long the check of a name for edges may delay a request.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

async fn resolve(list: &AllowList, host: &str) -> io::Result<Vec<SocketAddr>> {
    list.filter(host, lookup_host((host, 0)).await?)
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
        Box::pin(async move { Ok(resolve(&list, name.as_str()).await?.into_iter()) })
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

    /// Where connections may go.
    pub fn allowed(&self) -> &AllowList {
        &self.allowed
    }

    /// Fails if a host that edges will connect to has only forbidden addresses. They may know names that are unknown
    /// here, and check each address themselves.
    pub async fn check_for_edges(&self, host: &str) -> Result<(), Error> {
        match timeout(LOOKUP_TIMEOUT, resolve(&self.allowed, host)).await {
            Ok(Err(why)) if why.kind() == io::ErrorKind::PermissionDenied => {
                Err(Error::Invalid(format!("invalid URL: {why}")))
            }
            _ => Ok(()),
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
        let resolved = resolve(&self.allowed, host(&uri)).await;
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
            resolve(&self.allowed, host)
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

    #[tokio::test]
    async fn a_server_that_is_not_allowed_gets_no_connection() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let port = server.local_addr().unwrap().port();
        let outbound = Outbound::new(AllowList::default());
        for host in ["127.0.0.1", "localhost"] {
            let url = format!("http://{host}:{port}/");
            assert!(outbound.check(&url).await.is_err());
            assert!(outbound.check_for_edges(host).await.is_err());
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
