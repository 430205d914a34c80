//! The HTTP client of commands: small JSON messages over plain HTTP.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode, body::Incoming, client::conn::http1::handshake, header,
};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo},
};
use longspan_api::ErrorResponse;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::net::UnixStream;

use crate::{
    failure::{Failure, Kind, Outcome},
    output::decode,
};

/// Time limit of a request. A person waits for it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Largest accepted response, in bytes. The directory of thousands of nodes is smaller.
const MAX_ANSWER: usize = 32 << 20;

/// An HTTP response.
pub struct Answer {
    /// The status code.
    pub status: StatusCode,
    /// The complete body.
    pub body: Bytes,
}

/// Sends a request. Errors name the URL.
pub async fn request(
    method: Method,
    url: &str,
    token: Option<&str>,
    body: Option<&Value>,
    timeout: Duration,
) -> Outcome<Answer> {
    within(timeout, url, async {
        collect(url, open(None, method, url, token, body).await?).await
    })
    .await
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
    let body = Limited::new(response.into_body(), MAX_ANSWER)
        .collect()
        .await;
    let body = body.map_err(|error| Failure::failed(format!("{url}: {error}")))?;
    Ok(Answer {
        status,
        body: body.to_bytes(),
    })
}

/// Returns after the response's header. Uses the Unix socket if there is one, and ignores the URL's host then.
async fn open(
    socket: Option<&Path>,
    method: Method,
    url: &str,
    token: Option<&str>,
    body: Option<&Value>,
) -> Outcome<Response<Incoming>> {
    let failed = |why: &dyn std::fmt::Display| Failure::failed(format!("{url}: {why}"));
    if url.starts_with("https://") {
        return Err(Failure::usage(format!(
            "{url}: HTTPS is not supported; connect to the controller over loopback or a tunnel"
        )));
    }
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
    if let Some(path) = socket {
        let response = request_on_socket(path, request).await;
        return response.map_err(|error| failed(&*error));
    }
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
    client.request(request).await.map_err(|error| {
        // The message of hyper is only "client error (Connect)"; its source has the reason.
        let mut reason: &dyn std::error::Error = &error;
        while let Some(source) = reason.source() {
            reason = source;
        }
        failed(reason)
    })
}

/// Sends a request on a new connection to a Unix socket.
async fn request_on_socket(
    socket: &Path,
    mut request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, Box<dyn std::error::Error + Send + Sync>> {
    let stream = TokioIo::new(UnixStream::connect(socket).await?);
    let (mut sender, connection) = handshake(stream).await?;
    tokio::spawn(connection);
    // In HTTP/1.1 the host is in a header and only the path is in the request line (RFC 9112 §3.2).
    let path = request
        .uri()
        .path_and_query()
        .map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse()?;
    request
        .headers_mut()
        .insert(header::HOST, header::HeaderValue::from_static("lab"));
    Ok(sender.send_request(request).await?)
}

/// The address of an API with its credentials.
#[derive(Debug, Clone)]
pub struct Api {
    /// Base URL, without a slash at the end.
    pub base: String,
    /// Unix socket to use instead of the host in `base`.
    pub socket: Option<PathBuf>,
    /// Bearer token.
    pub token: Option<String>,
    /// Added to the message if the API cannot be reached.
    pub hint: &'static str,
}

impl Api {
    /// `GET`.
    pub async fn get(&self, path: &str) -> Outcome<Value> {
        Ok(self.call(Method::GET, path, None).await?.1)
    }

    /// `GET` with a typed response.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        decode(&self.get(path).await?)
    }

    /// `GET` of text, such as CSV.
    pub async fn text(&self, path: &str) -> Outcome<String> {
        let answer = self.request(Method::GET, path, None).await?;
        if !answer.status.is_success() {
            return Err(failure(&format!("{}{path}", self.base), &answer));
        }
        Ok(String::from_utf8_lossy(&answer.body).into_owned())
    }

    /// `POST`.
    pub async fn post(&self, path: &str, body: &Value) -> Outcome<Value> {
        Ok(self.call(Method::POST, path, Some(body)).await?.1)
    }

    /// `POST` with a typed request. Null and false fields are left out, as an older controller may not know them.
    pub async fn send(&self, path: &str, body: &impl Serialize) -> Outcome<Value> {
        let mut body = json!(body);
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| !matches!(value, Value::Null | Value::Bool(false)));
        }
        self.post(path, &body).await
    }

    /// The leader's API.
    pub async fn leader(&self) -> Outcome<Api> {
        // A small response that only a leader gives, in every version.
        Ok(self.call(Method::GET, "/overrides", None).await?.0)
    }

    /// `GET` of server-sent events.
    pub async fn stream(&self, path: &str) -> Outcome<EventStream> {
        let url = format!("{}{path}", self.base);
        let request = open(
            self.socket.as_deref(),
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
    }

    /// The API that responded, and its response.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Outcome<(Api, Value)> {
        let mut api = self.clone();
        let mut answer = api.request(method.clone(), path, body).await?;
        // A follower names the leader. We follow only once.
        if answer.status == StatusCode::SERVICE_UNAVAILABLE
            && let Ok(ErrorResponse {
                leader: Some(leader),
                ..
            }) = serde_json::from_slice(&answer.body)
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
        let request = open(
            self.socket.as_deref(),
            method,
            &url,
            self.token.as_deref(),
            body,
        );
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
    pub async fn next(&mut self) -> Outcome<Option<Value>> {
        let failed = |why: &dyn std::fmt::Display| Failure::failed(format!("event stream: {why}"));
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
    }
}

/// Percent-encodes a path segment or a query value (RFC 3986 §2.3).
pub fn escape(text: &str) -> String {
    use std::fmt::Write;
    text.bytes().fold(String::new(), |mut escaped, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
        escaped
    })
}
