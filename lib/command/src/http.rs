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
use serde_json::Value;
use tokio::net::UnixStream;

use crate::failure::{Failure, Outcome};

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
    send_request(None, method, url, token, body, timeout).await
}

/// Uses the Unix socket if there is one, and ignores the host of the URL then.
async fn send_request(
    socket: Option<&Path>,
    method: Method,
    url: &str,
    token: Option<&str>,
    body: Option<&Value>,
    timeout: Duration,
) -> Outcome<Answer> {
    let failed = |why: &dyn std::fmt::Display| Failure::failed(format!("{url}: {why}"));
    if url.starts_with("https://") {
        return Err(Failure::usage(format!(
            "{url}: operator verbs speak plain HTTP; reach the controller over loopback or a tunnel"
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
    let exchange = async {
        let response = match socket {
            Some(path) => request_on_socket(path, request)
                .await
                .map_err(|error| failed(&*error))?,
            None => {
                let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
                client.request(request).await.map_err(|error| {
                    // The message of hyper is only "client error (Connect)"; its source has the reason.
                    let mut reason: &dyn std::error::Error = &error;
                    while let Some(source) = reason.source() {
                        reason = source;
                    }
                    failed(reason)
                })?
            }
        };
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_ANSWER)
            .collect()
            .await;
        let body = body.map_err(|error| failed(&*error))?.to_bytes();
        Ok(Answer { status, body })
    };
    tokio::time::timeout(timeout, exchange)
        .await
        .unwrap_or_else(|_| Err(failed(&format!("no answer within {} s", timeout.as_secs()))))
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
        self.call(Method::GET, path, None).await
    }

    /// `POST`.
    pub async fn post(&self, path: &str, body: &Value) -> Outcome<Value> {
        self.call(Method::POST, path, Some(body)).await
    }

    async fn request(&self, method: Method, url: &str, body: Option<&Value>) -> Outcome<Answer> {
        let token = self.token.as_deref();
        let socket = self.socket.as_deref();
        let answer = send_request(socket, method, url, token, body, TIMEOUT).await;
        answer.map_err(|failure| match failure.kind {
            crate::failure::Kind::Failed => Failure::failed(format!("{failure}; {}", self.hint)),
            _ => failure,
        })
    }

    async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Outcome<Value> {
        let url = format!("{}{path}", self.base);
        let mut answer = self.request(method.clone(), &url, body).await?;
        let mut json: Option<Value> = serde_json::from_slice(&answer.body).ok();
        // A controller that is not the leader names the leader. We follow only once.
        let leader = json.as_ref().and_then(|json| json["leader"].as_str());
        if answer.status == StatusCode::SERVICE_UNAVAILABLE
            && let Some(leader) = leader
        {
            let url = format!("{}/api/v1{path}", leader.trim_end_matches('/'));
            answer = self.request(method, &url, body).await?;
            json = serde_json::from_slice(&answer.body).ok();
        }
        if answer.status.is_success() {
            return json.ok_or_else(|| Failure::failed(format!("{url}: the answer is not JSON")));
        }
        let message = json
            .as_ref()
            .and_then(|json| json["message"].as_str())
            .map_or_else(|| format!("{url}: HTTP {}", answer.status), str::to_owned);
        Err(match answer.status {
            StatusCode::NOT_FOUND => Failure::not_found(message),
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Failure::usage(message),
            StatusCode::UNAUTHORIZED => Failure::refused(format!(
                "{message}; set LONGSPAN_ADMIN_TOKEN, or --token-file"
            )),
            StatusCode::FORBIDDEN | StatusCode::CONFLICT => Failure::refused(message),
            _ => Failure::failed(message),
        })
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
