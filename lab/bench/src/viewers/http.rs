//! An HTTP/1.1 connection of a viewer.

use std::io::Read;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http_body_util::{BodyExt, Empty};
use hyper::{
    Request,
    body::Incoming,
    client::conn::http1::{self, SendRequest},
    header,
};
use hyper_util::rt::TokioIo;
use longspan_command::{Failure, Outcome};
use tokio_util::task::AbortOnDropHandle;

use super::{Server, Socket};

/// Dropping it closes the socket.
pub(super) struct Connection {
    host: String,
    requests: SendRequest<Empty<Bytes>>,
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

/// A successful response.
pub(super) struct Response(hyper::Response<Incoming>);

impl Connection {
    pub(super) async fn open(server: &Server, socket: Socket) -> Outcome<Connection> {
        let socket = TokioIo::new(socket);
        let (requests, driver) = http1::handshake(socket).await.map_err(Failure::failed)?;
        Ok(Connection {
            host: server.address.clone(),
            requests,
            _driver: AbortOnDropHandle::new(tokio::spawn(driver)),
        })
    }

    /// Requests `path` as a browser does. Fails with the status and the body of a refusal or a redirect.
    pub(super) async fn get(&mut self, path: &str) -> Outcome<Response> {
        let request = Request::get(path)
            .header(header::HOST, &self.host)
            .header(header::ACCEPT_ENCODING, "gzip")
            .body(Empty::new())
            .map_err(Failure::failed)?;
        self.requests.ready().await.map_err(Failure::failed)?;
        let response = self.requests.send_request(request).await;
        let response = Response(response.map_err(Failure::failed)?);
        let status = response.0.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.all().await?;
        let body = String::from_utf8_lossy(&body);
        Err(Failure::failed(format!("{path}: {status} {body}")))
    }
}

impl Response {
    /// The next bytes of the body; `None` at its end.
    pub(super) async fn next(&mut self) -> Outcome<Option<Bytes>> {
        let frame = self.0.body_mut().frame().await.transpose();
        let frame = frame.map_err(Failure::failed)?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }

    /// The whole body, decompressed.
    pub(super) async fn all(self) -> Outcome<Bytes> {
        let is_gzip = self.0.headers().contains_key(header::CONTENT_ENCODING);
        let body = self.0.into_body().collect().await;
        let body = body.map_err(Failure::failed)?.to_bytes();
        if !is_gzip {
            return Ok(body);
        }
        let mut plain = Vec::new();
        let read = GzDecoder::new(&body[..]).read_to_end(&mut plain);
        read.map_err(Failure::failed)?;
        Ok(plain.into())
    }
}
