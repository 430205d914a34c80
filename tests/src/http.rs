//! An HTTP client. Each request has its own connection, and each HLS playlist that it gets is checked.

use std::borrow::Cow;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Response, body::Incoming, http::request::Builder};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::Value;

use crate::{hls, within};

/// A longer body is an error: it is probably a live stream.
const MAX_BODY: usize = 64 << 20;

/// A request that is not sent yet.
pub struct Request {
    url: String,
    head: Builder,
    body: String,
}

impl Request {
    /// One without headers and body.
    pub fn new(method: &str, url: &str) -> Request {
        Request {
            url: url.to_owned(),
            head: Builder::new().method(method).uri(url),
            body: String::new(),
        }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Request {
        self.head = self.head.header(name, value);
        self
    }

    /// Adds a bearer token, if there is one.
    pub fn bearer(self, token: Option<&str>) -> Request {
        match token {
            Some(token) => self.header("authorization", &format!("Bearer {token}")),
            None => self,
        }
    }

    /// Sets the body, but no content type.
    pub fn body(mut self, body: impl ToString) -> Request {
        self.body = body.to_string();
        self
    }

    /// Sends it, and leaves the response's body to the caller.
    pub async fn open(self) -> Result<Response<Incoming>, String> {
        let request = self.head.body(Full::<Bytes>::from(self.body));
        let client = Client::builder(TokioExecutor::new()).build_http();
        let response = within(&self.url, client.request(request.expect("a request"))).await;
        response.map_err(|error| format!("{}: {error:?}", self.url))
    }

    /// Sends it, and reads the whole response.
    pub async fn send(self) -> Result<Answer, String> {
        Answer::read(self.open().await?).await
    }
}

/// A complete response.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// Reads the rest of a response.
    pub async fn read(response: Response<Incoming>) -> Result<Answer, String> {
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), MAX_BODY).collect();
        let body = within("the end of a response", body).await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        hls::check_response(&body);
        Ok(Answer { status, body })
    }

    /// The body as text.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// The body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// GET.
pub async fn get(url: &str) -> Result<Answer, String> {
    get_as(url, None).await
}

/// GET with a bearer token.
pub async fn get_as(url: &str, token: Option<&str>) -> Result<Answer, String> {
    Request::new("GET", url).bearer(token).send().await
}

/// GET that must have the status 200.
pub async fn get_ok(url: &str) -> Answer {
    let answer = get(url).await.expect("a response");
    assert_eq!(answer.status, 200, "{url}: {}", answer.text());
    answer
}

/// The [`metric`] at a process's admin URL; `None` also if it does not respond.
pub async fn scrape(admin: &str, name: &str, labels: &[&str]) -> Option<f64> {
    let answer = get(&format!("{admin}/metrics")).await.ok()?;
    metric(&answer.text(), name, labels)
}

/// Sum of a counter or gauge over its label sets that contain all of `labels` (`k="v"`).
pub fn metric(text: &str, name: &str, labels: &[&str]) -> Option<f64> {
    let mut found = None;
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let Some((key, value)) = line.rsplit_once(' ') else {
            continue;
        };
        let (metric, set) = key.split_once('{').unwrap_or((key, ""));
        if metric == name && labels.iter().all(|label| set.contains(label)) {
            found = Some(found.unwrap_or(0.0) + value.parse::<f64>().unwrap_or(0.0));
        }
    }
    found
}
