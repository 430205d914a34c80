//! Finds out by a handshake of its own why a connection broke. A member that refuses a certificate says so and closes;
//! whoever has sent a request by then sees the end only.

use std::{sync::Arc, time::Duration};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::settings::Access;

/// How long the member may take to say something.
const PATIENCE: Duration = Duration::from_secs(1);

/// What is wrong with TLS.
#[derive(Debug, Clone)]
pub enum Tls {
    /// The member has none.
    Absent,
    /// One end refuses the other.
    Refused(rustls::Error),
}

/// What is wrong with TLS at `http://host:port` or `https://…`. `None`: nothing, or it cannot be found out.
pub async fn fault(endpoint: &str, access: &Access) -> Option<Tls> {
    let uri: http::Uri = endpoint.parse().ok()?;
    let host = uri.host()?.trim_matches(['[', ']']).to_owned();
    let port = uri.port_u16()?;
    let connector = TlsConnector::from(Arc::new(config(access)?));
    let name = ServerName::try_from(host.clone()).ok()?;
    let trying = async {
        let tcp = TcpStream::connect((&*host, port)).await?;
        let mut stream = connector.connect(name, tcp).await?;
        stream.read(&mut [0]).await
    };
    let error = timeout(PATIENCE, trying).await.ok()?.err()?;
    let is_secure = uri.scheme_str() == Some("https");
    let fault = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(error) => Some(Tls::of(error)),
        // A server without TLS may close without a word.
        None => timeout(PATIENCE, answers_plainly(&host, port))
            .await
            .ok()?
            .then_some(Tls::Absent),
    };
    // Without TLS nothing else is expected.
    fault.filter(|fault| is_secure || !matches!(fault, Tls::Absent))
}

impl Tls {
    /// What an error of TLS means.
    pub fn of(error: &rustls::Error) -> Tls {
        match error {
            rustls::Error::InvalidMessage(_) => Tls::Absent,
            other => Tls::Refused(other.clone()),
        }
    }
}

/// Whether `GET /version` is answered. A server with TLS says 400, if anything.
async fn answers_plainly(host: &str, port: u16) -> bool {
    let asking = async {
        let mut tcp = TcpStream::connect((host, port)).await?;
        let request = format!("GET /version HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        tcp.write_all(request.as_bytes()).await?;
        let mut status = [0; "HTTP/1.1 200".len()];
        tcp.read_exact(&mut status).await?;
        std::io::Result::Ok(status.ends_with(b" 200"))
    };
    asking.await.unwrap_or(false)
}

fn config(access: &Access) -> Option<ClientConfig> {
    let mut roots = RootCertStore::empty();
    if let Some(ca) = &access.ca {
        let found = CertificateDer::pem_slice_iter(ca.text.as_bytes());
        roots.add_parsable_certificates(found.flatten());
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    let builder = builder.with_root_certificates(roots);
    let mut config = match &access.identity {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => {
            let chain = CertificateDer::pem_slice_iter(chain.text.as_bytes());
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?;
            builder
                .with_client_auth_cert(chain.flatten().collect(), key)
                .ok()?
        }
    };
    config.alpn_protocols.push(b"h2".to_vec());
    Some(config)
}
