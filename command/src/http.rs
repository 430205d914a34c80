//! The HTTP client of commands: small JSON messages over HTTP or HTTPS.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request, Response, StatusCode, body::Incoming, header};
use longspan_api::ErrorResponse;
use longspan_http::{Client, Error, Options};
pub use longspan_proto::text::escape;
use longspan_tls::Role;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    failure::{Failure, Kind, Outcome},
    output::decode,
};

/// Time limit of a request. A person waits for it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long one of several controllers has to show that it has a leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest accepted response, in bytes. A page of a recording's messages can have a room's state of 13 MB several times.
const MAX_ANSWER: usize = 256 << 20;

/// A request in progress. It is boxed so that the client is compiled here, and not again in each caller.
pub type Pending<'a, T> = BoxFuture<'a, Outcome<T>>;

/// An HTTP response.
pub struct Answer {
    /// The status code.
    pub status: StatusCode,
    /// The complete body.
    pub body: Bytes,
}

/// Sends a request. Errors name the URL.
pub fn request<'a>(
    method: Method,
    url: &'a str,
    token: Option<&'a str>,
    body: Option<&'a Value>,
    timeout: Duration,
) -> Pending<'a, Answer> {
    Box::pin(async move {
        within(timeout, url, async {
            let response = open(&Options::default(), method, url, token, body).await?;
            collect(url, response).await
        })
        .await
    })
}

async fn within<T>(
    timeout: Duration,
    url: &str,
    exchange: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    let late = |_| Failure::failed(format!("{url}: no response within {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, exchange)
        .await
        .map_err(late)?
}

async fn collect(url: &str, response: Response<Incoming>) -> Outcome<Answer> {
    let status = response.status();
    let body = longspan_http::read(response.into_body(), MAX_ANSWER).await;
    let body = body.map_err(|error| Failure::failed(format!("{url}: {error}")))?;
    Ok(Answer { status, body })
}

/// Sends a request on a new connection, and returns after the response's header.
async fn open(
    transport: &Options,
    method: Method,
    url: &str,
    token: Option<&str>,
    body: Option<&Value>,
) -> Outcome<Response<Incoming>> {
    let mut request = Request::builder()
        .method(method)
        .uri(url)
        .header(header::ACCEPT, "application/json");
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    if body.is_some() {
        request = request.header(header::CONTENT_TYPE, "application/json");
    }
    let body = body.map_or_else(Bytes::new, |body| body.to_string().into());
    let request = request
        .body(Full::new(body))
        .map_err(|error| Failure::usage(format!("{url}: {error}")))?;
    let client = Client::new(Options {
        // A relay must not get the caller's token.
        server_role: Some(Role::Controller),
        ..transport.clone()
    });
    client.send(request).await.map_err(|why| match why {
        Error::UnknownCa => Failure::refused(format!(
            "{url}: {why}; set --ca-file or LONGSPAN_CA_FILE to a copy of the controller's ca.pem"
        )),
        _ => Failure::failed(format!("{url}: {why}")),
    })
}

/// The address of an API with its credentials.
#[derive(Debug, Clone, Default)]
pub struct Api {
    /// Base URL, without a slash at the end.
    pub base: String,
    /// Controllers to choose from instead of `base`.
    pub candidates: Option<Arc<Candidates>>,
    /// How it is reached.
    pub transport: Options,
    /// Bearer token.
    pub token: Option<String>,
    /// Added to the message if the API cannot be reached.
    pub hint: &'static str,
}

/// Several controllers of one backbone.
#[derive(Debug)]
pub struct Candidates {
    bases: Vec<String>,
    /// The index of the last one that worked, which is tried first.
    preferred: AtomicUsize,
}

impl Candidates {
    /// `None` if there is no choice.
    pub fn new(bases: Vec<String>) -> Option<Arc<Candidates>> {
        let preferred = AtomicUsize::new(0);
        (bases.len() > 1).then(|| Arc::new(Candidates { bases, preferred }))
    }
}

impl Api {
    /// The first candidate that has a leader, or else the first that responds. They are probed with reads, because
    /// an error does not always tell whether a change was made: the request itself is sent to one controller only.
    pub fn choose(&self) -> Pending<'_, Api> {
        Box::pin(async move {
            let Some(Candidates { bases, preferred }) = self.candidates.as_deref() else {
                return Ok(self.clone());
            };
            let (mut leaderless, mut failures) = (None, Vec::new());
            let first = preferred.load(Ordering::Relaxed);
            for index in (first..bases.len()).chain(0..first) {
                let api = Api {
                    base: bases[index].clone(),
                    candidates: None,
                    ..self.clone()
                };
                match within(PROBE_TIMEOUT, &api.base, api.has_leader()).await {
                    Ok(true) => {
                        preferred.store(index, Ordering::Relaxed);
                        return Ok(api);
                    }
                    Ok(false) => leaderless = leaderless.or(Some(api)),
                    Err(failure) => failures.push(failure.to_string()),
                }
            }
            leaderless.ok_or_else(|| {
                Failure::failed(format!(
                    "no controller is reachable (live streams are not affected): {}; \
                 `longspan node status` on a relay or edge needs no controller",
                    failures.join("; ")
                ))
            })
        })
    }

    async fn has_leader(&self) -> Outcome<bool> {
        // Only a leader answers these, the second also to an `app` token.
        for path in ["/overrides", "/tenants"] {
            let url = format!("{}{path}", self.base);
            let response = open(
                &self.transport,
                Method::GET,
                &url,
                self.token.as_deref(),
                None,
            );
            match response.await?.status() {
                StatusCode::FORBIDDEN => {}
                // No other controller would accept the token either.
                StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS => return Ok(true),
                status => return Ok(status.is_success()),
            }
        }
        Ok(false)
    }

    /// `GET`.
    pub fn get<'a>(&'a self, path: &'a str) -> Pending<'a, Value> {
        Box::pin(async move { Ok(self.call(Method::GET, path, None).await?.1) })
    }

    /// `GET` with a typed response.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        decode(&self.get(path).await?)
    }

    /// `GET` of text, such as CSV.
    pub fn text<'a>(&'a self, path: &'a str) -> Pending<'a, String> {
        Box::pin(async move {
            let api = self.choose().await?;
            let answer = api.request(Method::GET, path, None).await?;
            if !answer.status.is_success() {
                return Err(failure(&format!("{}{path}", api.base), &answer));
            }
            Ok(String::from_utf8_lossy(&answer.body).into_owned())
        })
    }

    /// `POST`.
    pub fn post<'a>(&'a self, path: &'a str, body: &'a Value) -> Pending<'a, Value> {
        Box::pin(async move { Ok(self.call(Method::POST, path, Some(body)).await?.1) })
    }

    /// `POST` with a typed request. Fields that are not set are left out.
    pub fn send<'a>(&'a self, path: &'a str, body: &impl Serialize) -> Pending<'a, Value> {
        self.post_set_fields(path, json!(body))
    }

    fn post_set_fields<'a>(&'a self, path: &'a str, mut body: Value) -> Pending<'a, Value> {
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| !value.is_null());
        }
        Box::pin(async move { self.post(path, &body).await })
    }

    /// The leader's API.
    pub fn leader(&self) -> Pending<'_, Api> {
        Box::pin(async move {
            // A small response that only a leader gives.
            Ok(self.call(Method::GET, "/overrides", None).await?.0)
        })
    }

    /// `GET` of server-sent events.
    pub fn stream<'a>(&'a self, path: &'a str) -> Pending<'a, EventStream> {
        Box::pin(async move {
            let url = format!("{}{path}", self.choose().await?.base);
            let request = open(
                &self.transport,
                Method::GET,
                &url,
                self.token.as_deref(),
                None,
            );
            let response = within(TIMEOUT, &url, request).await;
            let response = response.map_err(|why| self.with_hint(why))?;
            if !response.status().is_success() {
                let answer = within(TIMEOUT, &url, collect(&url, response)).await?;
                return Err(failure(&url, &answer));
            }
            Ok(EventStream {
                body: response.into_body(),
                unread: Vec::new(),
            })
        })
    }

    /// The API that responded, and its response.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Outcome<(Api, Value)> {
        let mut api = self.choose().await?;
        let mut answer = api.request(method.clone(), path, body).await?;
        // A follower names the leader. We follow only once, and never from HTTPS to HTTP, which would expose the token.
        if answer.status == StatusCode::SERVICE_UNAVAILABLE
            && let Ok(ErrorResponse {
                leader: Some(leader),
                ..
            }) = serde_json::from_slice(&answer.body)
            && (leader.starts_with("https://") || !api.base.starts_with("https://"))
        {
            api.base = format!("{}/api/v1", leader.trim_end_matches('/'));
            api.hint = "the leader is unreachable; if it has failed, another controller takes over within seconds";
            answer = api.request(method, path, body).await?;
        }
        let url = format!("{}{path}", api.base);
        if !answer.status.is_success() {
            return Err(failure(&url, &answer));
        }
        match serde_json::from_slice(&answer.body) {
            Ok(json) => Ok((api, json)),
            Err(_) => Err(Failure::failed(format!("{url}: the response is not JSON"))),
        }
    }

    async fn request(&self, method: Method, path: &str, body: Option<&Value>) -> Outcome<Answer> {
        let url = format!("{}{path}", self.base);
        let request = open(&self.transport, method, &url, self.token.as_deref(), body);
        let answer = within(TIMEOUT, &url, async { collect(&url, request.await?).await });
        answer.await.map_err(|why| self.with_hint(why))
    }

    fn with_hint(&self, failure: Failure) -> Failure {
        match failure.kind {
            Kind::Failed => Failure::failed(format!("{failure}; {}", self.hint)),
            _ => failure,
        }
    }
}

fn failure(url: &str, answer: &Answer) -> Failure {
    let message = match serde_json::from_slice(&answer.body) {
        Ok(ErrorResponse { message, .. }) => message,
        Err(_) => format!("{url}: HTTP {}", answer.status),
    };
    match answer.status {
        StatusCode::NOT_FOUND => Failure::not_found(message),
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Failure::usage(message),
        StatusCode::UNAUTHORIZED => Failure::refused(format!(
            "{message}; set LONGSPAN_ADMIN_TOKEN or --token-file"
        )),
        StatusCode::FORBIDDEN | StatusCode::CONFLICT => Failure::refused(message),
        _ => Failure::failed(message),
    }
}

/// Server-sent events (WHATWG HTML §9.2) as a controller writes them: each has one `data` line with JSON.
pub struct EventStream {
    body: Incoming,
    unread: Vec<u8>,
}

impl EventStream {
    /// The next event; `None` at the end of the stream.
    pub fn next_event(&mut self) -> Pending<'_, Option<Value>> {
        Box::pin(async move {
            let failed =
                |why: &dyn std::fmt::Display| Failure::failed(format!("event stream: {why}"));
            loop {
                while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = self.unread.drain(..=end).collect();
                    if let Some(data) = line.strip_prefix(b"data:") {
                        return serde_json::from_slice(data)
                            .map(Some)
                            .map_err(|why| failed(&why));
                    }
                }
                if self.unread.len() > MAX_ANSWER {
                    return Err(failed(&"a line is too long"));
                }
                let Some(frame) = self.body.frame().await else {
                    return Ok(None);
                };
                let frame = frame.map_err(|why| failed(&why))?;
                self.unread.extend(frame.into_data().unwrap_or_default());
            }
        })
    }
}
