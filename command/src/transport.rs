//! Sends one HTTP/1.1 request on a new connection: TCP, TLS or a Unix socket.

use std::{path::Path, sync::Arc};

use axum::BoxError;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Response, body::Incoming, client::conn::http1::handshake, header};
use hyper_util::rt::TokioIo;
use longspan_tls::{PeerCertificate, Role};
use rustls::{
    CertificateError, ClientConfig, RootCertStore,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::TlsConnector;

use crate::failure::{Failure, Outcome};

/// How requests reach their server.
#[derive(Debug, Clone, Default)]
pub enum Transport {
    /// By the URL. HTTPS trusts the system's CAs.
    #[default]
    System,
    /// The same for a server that is no controller.
    Public,
    /// By the URL. HTTPS uses this configuration.
    Tls(Arc<ClientConfig>),
    /// A Unix socket; the URL's host is ignored.
    Socket(Arc<Path>),
}

impl Transport {
    /// Trusts the CAs in a PEM file, and with `and_system` those of the system.
    pub fn trusting(file: &Path, and_system: bool) -> Outcome<Transport> {
        let invalid = |why: &dyn std::fmt::Display| {
            Failure::usage(format!(
                "cannot use the CA certificate {}: {why}",
                file.display()
            ))
        };
        let mut roots = RootCertStore::empty();
        let text = crate::text_file::read(file).map_err(|why| invalid(&why))?;
        for ca in CertificateDer::pem_slice_iter(text.as_bytes()) {
            let ca = ca.map_err(|why| invalid(&why))?;
            roots.add(ca).map_err(|why| invalid(&why))?;
        }
        if roots.is_empty() {
            return Err(invalid(&"it contains no PEM certificate"));
        }
        if and_system {
            roots.roots.extend(system_roots().roots);
        }
        client_config(roots)
            .map(Transport::Tls)
            .map_err(Failure::failed)
    }

    /// Returns after the response's header. The request has an absolute URL.
    pub async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, BoxError> {
        let uri = request.uri();
        let tls = match (self, uri.scheme_str()) {
            (Transport::Socket(path), _) => {
                return exchange(UnixStream::connect(path).await?, request).await;
            }
            (_, Some("http")) => None,
            (Transport::System | Transport::Public, Some("https")) => {
                Some(client_config(system_roots())?)
            }
            (Transport::Tls(config), Some("https")) => Some(config.clone()),
            _ => return Err("the URL must start with https:// or http://".into()),
        };
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if tls.is_some() { 443 } else { 80 };
        let tcp = TcpStream::connect((host, uri.port_u16().unwrap_or(default_port))).await?;
        tcp.set_nodelay(true)?;
        let Some(tls) = tls else {
            return exchange(tcp, request).await;
        };
        let connecting = TlsConnector::from(tls).connect(host.to_owned().try_into()?, tcp);
        let stream = connecting.await.map_err(handshake_error)?;
        if matches!(self, Transport::Public) {
            return exchange(stream, request).await;
        }
        // The backbone's CA also signs relays' certificates, and a relay must not get the caller's token.
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        PeerCertificate::read(chain.first().ok_or("no certificate")?)?
            .check_role(Role::Controller)?;
        exchange(stream, request).await
    }
}

/// The server's certificate is signed by a CA that is not trusted.
#[derive(Debug, thiserror::Error)]
#[error("its certificate is signed by an unknown CA")]
pub struct UnknownCa;

fn handshake_error(error: std::io::Error) -> BoxError {
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        // The CAs of all backbones have the same name, so another one fails by its signature.
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => UnknownCa.into(),
        _ => longspan_tls::explain(&error).into(),
    }
}

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

fn client_config(roots: RootCertStore) -> Result<Arc<ClientConfig>, rustls::Error> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    mut request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, BoxError> {
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    // In HTTP/1.1 the host is in a header and only the path is in the request line (RFC 9112 §3.2).
    let uri = request.uri().clone();
    let authority = uri.authority().map_or("", |it| it.as_str());
    let host = authority.rsplit('@').next().unwrap_or_default();
    request.headers_mut().insert(header::HOST, host.parse()?);
    *request.uri_mut() = uri.path_and_query().map_or("/", |it| it.as_str()).parse()?;
    Ok(sender.send_request(request).await?)
}
