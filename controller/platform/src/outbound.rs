//! HTTP requests to URLs that tenants name. They reach only the addresses that the operator allows.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::Full;
pub use longspan_http::without_query;
use longspan_http::{Client, Options, host, resolve};
pub use longspan_proto::allow_list::AllowList;
use tokio::time::timeout;

use super::Error;

/// The longest URL, in bytes.
const MAX_URL: usize = 2_048;
/// The longest response body, in bytes.
const MAX_RESPONSE: usize = 256 << 10;
/// How long the check of a name for edges may delay a request.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// An HTTP client that follows no redirects.
pub struct Outbound(parking_lot::Mutex<(Arc<AllowList>, Client)>);

impl Outbound {
    /// Connects only to what `allowed` lists.
    pub fn new(allowed: AllowList) -> Outbound {
        let allowed = Arc::new(allowed);
        let client = Client::new(Options {
            allowed: Some(allowed.clone()),
            ..Options::default()
        });
        Outbound((allowed, client).into())
    }

    /// Replaces the list. No open connection is used again.
    pub fn set_allowed(&self, allowed: AllowList) {
        *self.0.lock() = Outbound::new(allowed).0.into_inner();
    }

    /// Where connections may go.
    pub fn allowed(&self) -> Arc<AllowList> {
        self.0.lock().0.clone()
    }

    /// Fails if a host that edges will connect to has only forbidden addresses. They may know names that are unknown
    /// here, and check each address themselves.
    pub async fn check_for_edges(&self, host: &str) -> Result<(), Error> {
        match timeout(LOOKUP_TIMEOUT, resolve(Some(&self.allowed()), host)).await {
            Ok(Err(why)) if why.kind() == io::ErrorKind::PermissionDenied => Err(invalid(&why)),
            _ => Ok(()),
        }
    }

    /// Parses a URL, and checks that it leads to an allowed address now.
    pub async fn check(&self, url: &str) -> Result<Uri, Error> {
        let uri = parse_url(url)?;
        let resolved = resolve(Some(&self.allowed()), host(&uri)).await;
        resolved.map_err(|why| invalid(&why))?;
        Ok(uri)
    }

    /// Sends a request and reads its response within `wait`.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        wait: Duration,
    ) -> Result<Response<Bytes>, String> {
        let request = request.map(Full::new);
        let client = self.0.lock().1.clone();
        let response = client.fetch(request, MAX_RESPONSE, wait).await;
        response.map_err(|why| why.to_string())
    }
}

fn invalid(why: &dyn std::fmt::Display) -> Error {
    Error::Invalid(format!("invalid URL: {why}"))
}

/// Parses the URL of a server that a controller will call.
pub(crate) fn parse_url(url: &str) -> Result<Uri, Error> {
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
    Ok(uri)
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
