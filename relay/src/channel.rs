//! Opens gRPC channels. The functions are not generic and return boxed futures, so that HTTP/2's client is compiled only here.

use std::io;

use futures_util::{TryFutureExt, future::BoxFuture};
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::service_fn;

use crate::config::Io;

/// Opens the byte stream of a channel, and again whenever that breaks.
pub(crate) type Dial = Box<dyn FnMut(Uri) -> BoxFuture<'static, io::Result<Box<dyn Io>>> + Send>;

/// Connects over TCP.
pub fn connect(endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
    Box::pin(async move { endpoint.connect().await })
}

/// Connects over the streams that `dial` opens.
pub(crate) fn connect_with(
    endpoint: Endpoint,
    mut dial: Dial,
) -> BoxFuture<'static, Result<Channel, Error>> {
    let connector = service_fn(move |uri: Uri| dial(uri).map_ok(TokioIo::new));
    Box::pin(async move { endpoint.connect_with_connector(connector).await })
}
