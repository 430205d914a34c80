//! Knows a controller before there is any certificate: its chain must hold the CA whose hash is in the join token.

use std::{
    fmt,
    io::{ErrorKind, Write},
    net::{TcpStream, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use hyper::{Uri, http::uri::Authority};
use longspan_command::{Failure, Outcome};
use longspan_tls::authority::hash;
use parking_lot::Mutex;
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
};

/// How long a controller may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Where a controller is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// `https://host:port`
    pub url: String,
    /// A name or an IP address.
    pub host: String,
    /// Its gRPC port.
    pub port: u16,
}

impl Address {
    /// Reads `https://HOST[:PORT]` as people type it.
    pub fn parse(text: &str) -> Outcome<Address> {
        let wrong = || {
            Failure::usage(format!(
                "{text:?} is not a controller URL, such as https://ctl.example.org:7440"
            ))
        };
        let uri: Uri = text
            .trim()
            .trim_end_matches('/')
            .parse()
            .map_err(|_| wrong())?;
        let host = uri
            .host()
            .filter(|host| !host.is_empty())
            .ok_or_else(wrong)?;
        // A port that is no number, or a user's name.
        let is_odd = |authority: &Authority| authority != host && authority.port_u16().is_none();
        if !matches!(
            (uri.scheme_str(), uri.path()),
            (Some("https"), "/") | (None, "")
        ) || uri.query().is_some()
            || uri.authority().is_some_and(is_odd)
        {
            return Err(wrong());
        }
        let port = uri.port_u16().unwrap_or(longspan_controller::GRPC_PORT);
        Ok(Address {
            url: format!("https://{host}:{port}"),
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
        })
    }
}

/// The CA's certificate, PEM, out of the controller's chain.
pub fn find_ca(address: &Address, hash: &[u8; 32]) -> Outcome<String> {
    let Address { url, host, port } = address;
    let mut stream = connect(address)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Arc::new(ByHash {
        hash: *hash,
        provider: provider.clone(),
        found: Mutex::new(None),
    });
    let failed = |error: &dyn fmt::Display| Failure::failed(format!("{url}: {error}"));
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| failed(&error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_no_client_auth();
    let name = ServerName::try_from(host.clone()).map_err(|error| failed(&error))?;
    let connection =
        ClientConnection::new(Arc::new(config), name).map_err(|error| failed(&error))?;
    let shake = StreamOwned::new(connection, &mut stream).flush();
    if let Err(error) = shake {
        let tls = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<Error>());
        return Err(failed(&match tls {
            Some(error) => explain(error, host),
            None => format!("no controller responds on port {port}: {error}"),
        }));
    }
    let found = verifier.found.lock().take();
    let format = EncodeConfig::new().set_line_ending(LineEnding::LF);
    found
        .map(|ca| pem::encode_config(&Pem::new("CERTIFICATE", ca.to_vec()), format))
        .ok_or_else(|| failed(&"it presented no certificate"))
}

fn connect(address: &Address) -> Outcome<TcpStream> {
    let Address { url, host, port } = address;
    let addresses = (host.as_str(), *port)
        .to_socket_addrs()
        .map_err(|error| Failure::failed(format!("{url}: cannot resolve {host}: {error}")))?;
    let mut last = None;
    for address in addresses {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => {
                let _ = stream.set_read_timeout(Some(TIMEOUT));
                let _ = stream.set_write_timeout(Some(TIMEOUT));
                return Ok(stream);
            }
            Err(error) => last = Some((address, error)),
        }
    }
    Err(Failure::failed(match last {
        None => format!("{url}: {host} resolves to no address"),
        Some((at, error)) if error.kind() == ErrorKind::ConnectionRefused => format!(
            "{url}: nothing is listening on TCP port {port} of {}; is the controller running?",
            at.ip()
        ),
        Some((at, error)) => format!(
            "{url}: cannot reach {}: {error}; allow TCP port {port} in the firewall",
            at.ip()
        ),
    }))
}

fn explain(error: &Error, host: &str) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "this controller and the token belong to different backbones; copy the command again"
                .to_owned()
        }
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => format!(
            "the controller's certificate is not valid for {host}; use the address that was printed with the token"
        ),
        Error::InvalidCertificate(
            CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
            | CertificateError::Expired
            | CertificateError::ExpiredContext { .. },
        ) => format!("{error}; check this machine's clock"),
        error => error.to_string(),
    }
}

/// Accepts a chain that leads to the CA with this hash.
#[derive(Debug)]
struct ByHash {
    hash: [u8; 32],
    provider: Arc<CryptoProvider>,
    found: Mutex<Option<CertificateDer<'static>>>,
}

impl ServerCertVerifier for ByHash {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_ca = |certificate: &&CertificateDer<'_>| hash(certificate) == self.hash;
        let ca = intermediates.iter().find(is_ca);
        let ca = ca.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone())
                .build()
                .map_err(|error| Error::General(error.to_string()))?;
        let verified = verifier.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        )?;
        let mut found = self.found.lock();
        *found = Some(ca.clone().into_owned());
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controllers_address_is_read_as_it_is_typed() {
        let address = |text: &str| Address::parse(text).map(|address| address.url);
        for text in [
            "https://ctl:7440",
            "https://ctl:7440/",
            "ctl",
            " ctl:7440 ",
            "https://ctl",
        ] {
            assert_eq!(address(text).as_deref(), Ok("https://ctl:7440"), "{text}");
        }
        assert_eq!(
            address("https://[::1]").as_deref(),
            Ok("https://[::1]:7440")
        );
        assert_eq!(Address::parse("[::1]:80").expect("an address").host, "::1");
        for text in [
            "http://ctl:7440",
            "",
            "https://",
            "https://ctl/api",
            "ctl:port",
        ] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
