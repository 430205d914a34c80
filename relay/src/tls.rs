//! The identity of a node: the operator's CA, its own certificate and its key.

mod located;
mod pem;

use std::{fmt, io, path::PathBuf, sync::Arc};

use longspan_proto::ids::NodeId;
use longspan_tls::Certificate;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
    server::WebPkiClientVerifier,
};

pub use pem::{read_certificates, read_key};

/// The application protocol of nodes (WIRE.md, "Connections").
pub const ALPN: &[u8] = b"longspan/1";

/// The PEM data of the operator's CA, this node's certificate chain and its key.
#[derive(Clone, PartialEq, Eq)]
pub enum Identity {
    /// In files.
    Files {
        /// The CA's certificates.
        ca: PathBuf,
        /// This node's chain, its own certificate first; it must name the node's id.
        cert: PathBuf,
        /// Its private key.
        key: PathBuf,
    },
    /// In memory.
    Pem {
        /// The CA's certificates.
        ca: String,
        /// This node's chain, its own certificate first; it must name the node's id.
        cert: String,
        /// Its private key.
        key: String,
    },
}

/// Without the key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Identity::Files { ca, cert, key } => f
                .debug_struct("Files")
                .field("ca", ca)
                .field("cert", cert)
                .field("key", key)
                .finish(),
            Identity::Pem { .. } => f.write_str("Pem"),
        }
    }
}

/// Why an identity cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read the {what} {}: {source}", path.display())]
    Read {
        /// What it should hold.
        what: &'static str,
        /// Which file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file does not hold what it should.
    #[error("invalid {what} {}: {why}", path.display())]
    File {
        /// What it should hold.
        what: &'static str,
        /// Which file.
        path: PathBuf,
        /// Why it does not.
        why: String,
    },
    /// The data is not what it should be.
    #[error("invalid {what}: {why}")]
    Parse {
        /// What it should hold.
        what: &'static str,
        /// Why it does not.
        why: String,
    },
    /// The certificate is for another node.
    #[error("the certificate is not valid for node {node}: {why}")]
    Name {
        /// This node.
        node: NodeId,
        /// What is wrong with the certificate.
        why: String,
    },
}

/// An identity that has been read.
#[derive(PartialEq)]
pub(crate) struct Loaded {
    pub ca: Vec<u8>,
    pub cert: Vec<u8>,
    pub key: Vec<u8>,
}

impl Identity {
    pub(crate) fn load(&self) -> Result<Loaded, Error> {
        Ok(match self {
            Identity::Files { ca, cert, key } => Loaded {
                ca: read_certificates("CA certificate", ca)?,
                cert: read_certificates("certificate", cert)?,
                key: read_key(key)?,
            },
            Identity::Pem { ca, cert, key } => Loaded {
                ca: ca.clone().into(),
                cert: cert.clone().into(),
                key: key.clone().into(),
            },
        })
    }
}

fn certificates(what: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|e| Error::Parse {
            what,
            why: pem::explain(&e),
        })?;
    if found.is_empty() {
        return Err(Error::Parse {
            what,
            why: "it contains no certificate".into(),
        });
    }
    Ok(found)
}

/// TLS 1.3 for both roles. Each end must have a certificate.
pub(crate) struct Configs {
    pub server: rustls::ServerConfig,
    pub client: rustls::ClientConfig,
    /// The certificate that both show.
    pub own: Arc<Certificate>,
}

/// Builds both configurations and checks that the certificate names `node`.
pub(crate) fn configs(identity: &Identity, node: &NodeId) -> Result<Configs, Error> {
    let loaded = identity.load()?;
    check_name(&loaded, node)?;
    let own = Certificate::new(&loaded.cert, &loaded.key).map_err(unusable)?;
    let mut roots = RootCertStore::empty();
    for ca in certificates("CA certificate", &loaded.ca)? {
        roots.add(ca).map_err(|e| Error::Parse {
            what: "CA certificate",
            why: e.to_string(),
        })?;
    }
    let roots = Arc::new(roots);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .map_err(|e| Error::Parse {
            what: "CA certificate",
            why: e.to_string(),
        })?;
    let mut server = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(unusable)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(own.clone());
    server.alpn_protocols = vec![ALPN.to_vec()];
    // Without session tickets every connection checks the certificate, and there is no 0-RTT.
    server.send_tls13_tickets = 0;
    let mut client = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(unusable)?
        .with_root_certificates(roots)
        .with_client_cert_resolver(own.clone());
    client.alpn_protocols = vec![ALPN.to_vec()];
    client.resumption = rustls::client::Resumption::disabled();
    Ok(Configs {
        server,
        client,
        own,
    })
}

/// Reads the identity's certificate again. Open connections keep theirs; after an error the old one stays in use.
pub(crate) fn reload(identity: &Identity, node: &NodeId, own: &Certificate) -> Result<(), Error> {
    let loaded = identity.load()?;
    check_name(&loaded, node)?;
    own.replace(&loaded.cert, &loaded.key).map_err(unusable)
}

fn check_name(loaded: &Loaded, node: &NodeId) -> Result<(), Error> {
    let chain = certificates("certificate", &loaded.cert)?;
    verify_name(&chain[0], node).map_err(|why| Error::Name {
        node: node.clone(),
        why,
    })
}

fn unusable(error: impl fmt::Display) -> Error {
    Error::Parse {
        what: "certificate and key",
        why: error.to_string(),
    }
}

/// Checks that a certificate, whose chain is already verified, names `node`.
pub(crate) fn verify_name(certificate: &CertificateDer<'_>, node: &NodeId) -> Result<(), String> {
    longspan_tls::check_name(certificate, node).map_err(|error| error.to_string())
}
