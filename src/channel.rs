//! gRPC to a controller, outside of a node's own session.

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use longspan_tls::explain;
use tonic::{
    Status,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};

/// How long a controller may take to answer.
pub const TIMEOUT: Duration = Duration::from_secs(15);

/// Connects; `ca` is PEM, `identity` what this side shows.
pub async fn connect(url: &str, ca: &str, identity: Option<Identity>) -> Outcome<Channel> {
    let failed =
        |error: tonic::transport::Error| Failure::failed(format!("{url}: {}", explain(&error)));
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
    if let Some(identity) = identity {
        tls = tls.identity(identity);
    }
    let endpoint = Channel::from_shared(url.to_owned())
        .map_err(|error| Failure::usage(format!("{url}: {error}")))?
        .tls_config(tls)
        .map_err(failed)?
        .connect_timeout(TIMEOUT)
        .timeout(TIMEOUT);
    longspan_relay::channel::connect(endpoint)
        .await
        .map_err(failed)
}

/// Why a call failed: in the controller's words, or what was wrong with the connection.
pub fn why(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(cause) => explain(cause),
        None => status.message().to_owned(),
    }
}
