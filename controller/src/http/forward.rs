//! Requests that arrive over gRPC instead of HTTP: those that a follower passes to the leader, and those of room
//! administrators at edges.

use std::{collections::HashMap, sync::Arc, time::Duration};

use axum::{
    BoxError, Router,
    body::{Body, Bytes},
    extract::{FromRequest, Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};
use longspan_api::ErrorCode;
use longspan_http::{Connector, Options};
use longspan_proto::control::{HttpReply, HttpRequest, PingRequest, nodes_client::NodesClient};
use longspan_tls::Role;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::timeout;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};
use tower::ServiceExt;

use super::{App, Failure, auth::Principal};
use crate::driver::Leadership;

/// The headers that are passed on, in either direction.
const HEADERS: [HeaderName; 8] = [
    header::AUTHORIZATION,
    header::ACCEPT,
    header::CONTENT_TYPE,
    header::CONTENT_DISPOSITION,
    header::CACHE_CONTROL,
    header::WWW_AUTHENTICATE,
    header::ALLOW,
    header::RETRY_AFTER,
];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Less than the CLI's 10 s, so that it gets the reason.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Notices a leader that has vanished during a long response.
const PING: Duration = Duration::from_secs(3);
/// The largest message of a response.
const CHUNK: usize = 1 << 20;

/// Marks a request that has been forwarded once.
#[derive(Clone, Copy)]
struct Forwarded;

/// A follower's connection to the leader.
#[derive(Clone)]
pub struct Forwarder {
    tls: Option<Arc<ClientConfig>>,
    /// With the leader's URL.
    cached: Arc<Mutex<Option<(String, Channel)>>>,
}

impl Forwarder {
    /// `tls` presents this controller's certificate.
    pub fn new(tls: Option<Arc<ClientConfig>>) -> Forwarder {
        Forwarder {
            tls,
            cached: Arc::default(),
        }
    }

    /// Uses our own connector, because tonic's TLS cannot present a certificate that is renewed in memory.
    async fn dial(&self, url: &str) -> Result<Channel, BoxError> {
        let endpoint = Endpoint::from_shared(url.replacen("https://", "http://", 1))?;
        let endpoint = endpoint
            .http2_keep_alive_interval(PING)
            .keep_alive_timeout(PING);
        let Some(tls) = self.tls.clone() else {
            return Ok(endpoint.connect().await?);
        };
        let connector = Connector::new(Options {
            tls: Some(tls),
            // It gets the caller's token, so a relay's certificate must not do.
            server_role: Some(Role::Controller),
            ..Options::default()
        });
        // tonic refuses an https:// endpoint whose TLS it does not do itself.
        let https: Uri = url.replacen("http://", "https://", 1).parse()?;
        let connector = connector.map_request(move |_: Uri| https.clone());
        Ok(endpoint.connect_with_connector(connector).await?)
    }

    /// How far another controller's clock is ahead of this one's, in ms.
    pub(super) async fn clock_offset_ms(&self, url: &str) -> Option<i64> {
        let measure = async {
            let mut client = NodesClient::new(self.dial(url).await.ok()?);
            let sent = std::time::Instant::now();
            let theirs_ms = client
                .ping(PingRequest::default())
                .await
                .ok()?
                .get_ref()
                .unix_ms;
            Some(longspan_clock::offset_ms(theirs_ms, sent.elapsed()))
        };
        timeout(CONNECT_TIMEOUT, measure).await.ok()?
    }

    /// A connection that is known to work. Nothing has been forwarded if this fails.
    async fn connect(&self, url: &str) -> Result<NodesClient<Channel>, String> {
        let known = self.cached.lock().clone().filter(|(known, _)| known == url);
        if let Some((_, channel)) = known {
            let mut client = NodesClient::new(channel);
            let ping = timeout(CONNECT_TIMEOUT, client.ping(PingRequest::default()));
            if matches!(ping.await, Ok(Ok(_))) {
                return Ok(client);
            }
        }
        let channel = timeout(CONNECT_TIMEOUT, self.dial(url)).await;
        let channel = channel.map_err(|_| "the connection timed out".to_owned())?;
        let channel = channel.map_err(|why| longspan_tls::explain(&*why))?;
        *self.cached.lock() = Some((url.to_owned(), channel.clone()));
        Ok(NodesClient::new(channel))
    }
}

/// Passes a follower's requests to the leader. If that cannot be reached, the follower answers what it can by itself.
pub async fn to_leader(
    State(app): State<App>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let leadership = app.handle.leadership.borrow().clone();
    let is_forwarded = request.extensions().get::<Forwarded>().is_some();
    let (Leadership::Other(leader), false) = (leadership, is_forwarded) else {
        return Ok(next.run(request).await);
    };
    let mut client = match app.forwarder.connect(&leader.url).await {
        Ok(client) => client,
        Err(why) => {
            tracing::debug!(%why, leader = %leader.id, "cannot forward a request to the leader");
            return Ok(next.run(request).await);
        }
    };
    let (head, body) = request.into_parts();
    let body = Bytes::from_request(Request::from_parts(head.clone(), body), &()).await;
    let body = body.map_err(|why| Failure::new(why.status(), ErrorCode::BadRequest, why))?;
    let forwarded = HttpRequest {
        method: head.method.to_string(),
        uri: head
            .uri
            .path_and_query()
            .map(ToString::to_string)
            .unwrap_or_default(),
        headers: encode(&head.headers),
        body,
    };
    let response = async {
        let mut replies = client.forward(forwarded).await?.into_inner();
        let first = replies.message().await?;
        Ok::<_, Status>((
            first.ok_or_else(|| Status::aborted("empty response"))?,
            replies,
        ))
    };
    let why = match timeout(RESPONSE_TIMEOUT, response).await {
        Ok(Ok((first, rest))) => {
            let status = u16::try_from(first.status)
                .ok()
                .and_then(|it| StatusCode::from_u16(it).ok());
            let body = rest
                .map_ok(|reply| reply.body)
                .take_until(app.shutdown.cancelled_owned());
            let status = status.unwrap_or(StatusCode::BAD_GATEWAY);
            return Ok((status, decode(&first.headers), Body::from_stream(body)).into_response());
        }
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => format!("no response within {RESPONSE_TIMEOUT:?}"),
    };
    Err(Failure::unavailable(format!(
        "forwarding to the leader {} failed, and a change may or may not have been made: {why}",
        leader.id
    )))
}

/// Serves a request that came over gRPC. Without a principal it needs a token like any other.
pub async fn serve(
    router: Router,
    request: HttpRequest,
    principal: Option<Principal>,
) -> Result<(HttpReply, BoxStream<'static, Result<Bytes, Status>>), Status> {
    let mut http = Request::builder()
        .method(&*request.method)
        .uri(request.uri)
        .extension(Forwarded);
    if let Some(principal) = principal {
        http = http.extension(principal);
    }
    let http = http.body(Body::from(request.body));
    let mut http = http.map_err(|why| Status::invalid_argument(why.to_string()))?;
    *http.headers_mut() = decode(&request.headers);
    let Ok(response) = router.oneshot(http).await;
    let head = HttpReply {
        status: response.status().as_u16().into(),
        headers: encode(response.headers()),
        body: Bytes::new(),
    };
    let body = response.into_body().into_data_stream();
    let body = body
        .map_err(|why| Status::internal(why.to_string()))
        .map_ok(|bytes| {
            let chunks: Vec<_> = bytes
                .chunks(CHUNK)
                .map(|it| Ok(bytes.slice_ref(it)))
                .collect();
            futures_util::stream::iter(chunks)
        });
    Ok((head, body.try_flatten().boxed()))
}

fn encode(headers: &HeaderMap) -> HashMap<String, String> {
    let value = |name: &HeaderName| {
        Some((
            name.to_string(),
            headers.get(name)?.to_str().ok()?.to_owned(),
        ))
    };
    HEADERS.iter().filter_map(value).collect()
}

fn decode(headers: &HashMap<String, String>) -> HeaderMap {
    let value = |name: &HeaderName| {
        Some((
            name.clone(),
            HeaderValue::from_str(headers.get(name.as_str())?).ok()?,
        ))
    };
    HEADERS.iter().filter_map(value).collect()
}
