//! The HTTP/1.1 client of all roles and commands. It follows no redirects and uses no proxy.
//! Servers compress shared responses with [`gzip`], and time idle connections with [`keep_alive`].

mod connector;
pub mod gzip;
pub mod keep_alive;
pub mod tls;

use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Limited, combinators::UnsyncBoxBody};
use hyper::body::{Body, Incoming};
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use tower::BoxError;

pub use connector::{Connector, Options, Stream, host, resolve};

const USER_AGENT: &str = concat!("longspan/", env!("CARGO_PKG_VERSION"));

/// Why a request got no complete response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server's certificate is signed by a CA that is not trusted.
    #[error("its certificate is signed by an unknown CA")]
    UnknownCa,
    /// No connection was made, or it failed before the response's header.
    #[error("{0}")]
    Request(String),
    /// The response's body is incomplete or too long.
    #[error("cannot read the response: {0}")]
    Body(BoxError),
    /// The time limit has passed.
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

/// Sends requests with absolute URLs. Clones share their idle connections, which close with the last clone.
#[derive(Debug, Clone)]
pub struct Client(legacy::Client<Connector, AnyBody>);

/// One type for all request bodies, so that hyper's client is compiled once.
type AnyBody = UnsyncBoxBody<Bytes, BoxError>;

impl Client {
    /// Does no I/O until the first request.
    pub fn new(options: Options) -> Client {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new());
        Client(builder.build(Connector::new(options)))
    }

    /// Returns after the response's header. The caller limits the time.
    pub fn send(
        &self,
        request: Request<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static>,
    ) -> BoxFuture<'static, Result<Response<Incoming>, Error>> {
        self.send_any(request.map(|body| body.map_err(Into::into).boxed_unsync()))
    }

    /// Sends a request, and reads a response of at most `max_bytes` within `timeout`.
    pub fn fetch(
        &self,
        request: Request<impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static>,
        max_bytes: usize,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Response<Bytes>, Error>> {
        read_response(self.send(request), max_bytes, timeout)
    }

    fn send_any(
        &self,
        mut request: Request<AnyBody>,
    ) -> BoxFuture<'static, Result<Response<Incoming>, Error>> {
        let agent = request.headers_mut().entry(header::USER_AGENT);
        agent.or_insert(HeaderValue::from_static(USER_AGENT));
        let response = self.0.request(request);
        Box::pin(async move { response.await.map_err(|error| request_error(&error)) })
    }
}

fn read_response(
    response: BoxFuture<'static, Result<Response<Incoming>, Error>>,
    max_bytes: usize,
    timeout: Duration,
) -> BoxFuture<'static, Result<Response<Bytes>, Error>> {
    let exchange = async move {
        let (head, body) = response.await?.into_parts();
        Ok(Response::from_parts(head, read(body, max_bytes).await?))
    };
    Box::pin(async move {
        let response = tokio::time::timeout(timeout, exchange).await;
        response.unwrap_or(Err(Error::Timeout(timeout)))
    })
}

/// Reads a whole body. Fails if it is longer than `max_bytes`.
pub fn read(body: Incoming, max_bytes: usize) -> BoxFuture<'static, Result<Bytes, Error>> {
    Box::pin(async move {
        let body = Limited::new(body, max_bytes).collect().await;
        Ok(body.map_err(Error::Body)?.to_bytes())
    })
}

/// A URL without its query, which may hold a secret.
pub fn without_query(url: &str) -> &str {
    url.split_once('?').map_or(url, |(before, _)| before)
}

fn request_error(error: &(dyn std::error::Error + 'static)) -> Error {
    // The client's own text is only "client error (Connect)".
    let cause = error.source().unwrap_or(error);
    let io = cause.downcast_ref::<io::Error>();
    match io.and_then(|io| io.get_ref()?.downcast_ref()) {
        // The CAs of all backbones have the same name, so another one fails by its signature.
        Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) => Error::UnknownCa,
        _ => Error::Request(longspan_tls::explain(cause)),
    }
}

#[cfg(test)]
mod tests;
