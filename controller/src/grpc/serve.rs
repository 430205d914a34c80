//! The gRPC listener.

use std::{io, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use longspan_proto::control::{enrolment_server::EnrolmentServer, nodes_server::NodesServer};
use longspan_tls::{Certificate, Listener};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::aws_lc_rs::{Ticketer, default_provider},
    pki_types::{CertificateDer, pem::PemObject},
    server::WebPkiClientVerifier,
    version::{TLS12, TLS13},
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Status,
    service::interceptor::InterceptedService,
    transport::{
        Server,
        server::{TcpConnectInfo, TcpIncoming, TlsConnectInfo},
    },
};

use super::{
    Service,
    connection::{Connection, identified},
    enrolment,
};
use crate::config::Tls;

/// The longest message of a node, in bytes: thousands of link reports.
const MAX_MESSAGE: usize = 1 << 20;
/// The longest request of a machine that joins, in bytes.
const MAX_REQUEST: usize = 64 << 10;
/// A silent connection is pinged this often …
const PING_EVERY: Duration = Duration::from_secs(5);
/// … and closed if it does not answer within this. Both together are shorter than a lease's TTL.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Lets only nodes with a certificate of ours pass, where there is TLS: without it only this machine reaches the port.
#[allow(clippy::result_large_err, reason = "the signature of an interceptor")]
fn certified(request: Request<()>) -> Result<Request<()>, Status> {
    let request = identified(request)?;
    let tls = request.extensions().get::<TlsConnectInfo<TcpConnectInfo>>();
    match tls.is_some_and(|tls| tls.peer_certs().is_none()) {
        true => Err(Status::unauthenticated(
            "a client certificate is required, but the node presented none",
        )),
        false => Ok(request),
    }
}

fn roots(tls: &Tls) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for ca in CertificateDer::pem_slice_iter(&tls.ca) {
        let ca = ca.map_err(|error| format!("invalid CA certificate: {error}"))?;
        roots
            .add(ca)
            .map_err(|error| format!("invalid CA certificate: {error}"))?;
    }
    Ok(roots)
}

/// For a follower's connection to the leader.
pub fn client_config(tls: &Tls, own: Arc<Certificate>) -> Result<Arc<ClientConfig>, String> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots(tls)?)
        .with_client_cert_resolver(own);
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Both sides show certificates of the same CA; a machine that joins has none yet, and `Nodes` asks for one.
pub fn server_config(tls: &Tls, own: Arc<Certificate>) -> Result<Arc<ServerConfig>, String> {
    let roots = roots(tls)?;
    let provider = Arc::new(default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(|error| format!("invalid CA certificate: {error}"))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(own);
    // A node that waits for a new leader connects to each controller several times.
    config.ticketer = Ticketer::new().map_err(|error| error.to_string())?;
    // gRPC is HTTP/2.
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Serves until `shutdown`.
pub async fn serve(
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    (nodes, joining): (Service, enrolment::Service),
    shutdown: CancellationToken,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let nodes = NodesServer::new(nodes).max_decoding_message_size(MAX_MESSAGE);
    let joining = EnrolmentServer::new(joining).max_decoding_message_size(MAX_REQUEST);
    let router = Server::builder()
        .http2_keepalive_interval(Some(PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .add_service(InterceptedService::new(nodes, certified))
        .add_service(InterceptedService::new(joining, identified));
    let incoming = match tls {
        None => {
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            incoming.map_ok(Connection::plain).boxed()
        }
        Some(config) => {
            let listener = Listener::new(listener, config);
            let incoming = stream::unfold(listener, |mut listener| async move {
                let connection = Connection::secure(listener.next().await?);
                Some((Ok::<_, io::Error>(connection), listener))
            });
            incoming.boxed()
        }
    };
    router
        .serve_with_incoming_shutdown(incoming, shutdown.cancelled_owned())
        .await?;
    Ok(())
}
