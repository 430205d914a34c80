//! TLS to PostgreSQL.

use std::{ops::RangeInclusive, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs::default_provider,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
        pem::PemObject,
    },
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use webpki::RawPublicKeyEntity;

use super::legacy_certificate::{self, parse};

/// What is checked of the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verification {
    None,
    Issuer,
    /// Its issuer and its name.
    Full,
}

pub(super) struct Tls {
    pub verification: Verification,
    /// In PEM; none: the system's CAs.
    pub ca: Option<String>,
    /// The client's certificates and key, in PEM.
    pub identity: Option<(String, String)>,
    /// 2 is TLS 1.2.
    pub minor_versions: RangeInclusive<u8>,
    pub has_sni: bool,
    /// The handshake begins without PostgreSQL's own request.
    pub is_direct: bool,
}

impl Tls {
    /// Blocks while it reads the system's CAs.
    pub fn config(&self) -> Result<ClientConfig, String> {
        let provider = Arc::new(default_provider());
        let (own, roots) = self
            .cas()
            .map_err(|why| format!("cannot use the CA certificate: {why}"))?;
        let verifier = Verifier {
            verification: self.verification,
            algorithms: provider.signature_verification_algorithms,
            roots,
            own,
        };
        let versions = [(2, &TLS12), (3, &TLS13)].into_iter();
        let versions = versions
            .filter_map(|(minor, version)| self.minor_versions.contains(&minor).then_some(version));
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&Vec::from_iter(versions))
            .map_err(|_| "the URL allows no version of TLS")?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.identity {
            Some((chain, key)) => {
                builder.with_client_cert_resolver(Arc::new(identity(chain, key, &provider)?))
            }
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = self.has_sni;
        config
            .alpn_protocols
            .extend(self.is_direct.then(|| b"postgresql".to_vec()));
        Ok(config)
    }

    /// The operator's CAs, and all that are trusted.
    fn cas(&self) -> Result<(Vec<CertificateDer<'static>>, RootCertStore), String> {
        let own = self.ca.as_deref().map_or(Ok(Vec::new()), certificates)?;
        let mut roots = RootCertStore::empty();
        for ca in &own {
            roots.add(ca.clone()).map_err(|why| why.to_string())?;
        }
        if own.is_empty() && self.verification != Verification::None {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                return Err(
                    "the system has none; install ca-certificates, or pass --database-ca-file"
                        .into(),
                );
            }
        }
        Ok((own, roots))
    }
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or("it contains no PEM certificate")
}

/// rustls's own constructor refuses a certificate of X.509 version 1.
fn identity(chain: &str, key: &str, provider: &CryptoProvider) -> Result<SingleCertAndKey, String> {
    let chain = certificates(chain).map_err(|why| format!("cannot use sslcert: {why}"))?;
    let key = (PrivateKeyDer::from_pem_slice(key.as_bytes()).ok())
        .and_then(|key| provider.key_provider.load_private_key(key).ok())
        .ok_or("cannot use sslkey: it contains no unencrypted PEM key")?;
    if key.public_key() != public_key(&chain[0]).ok() {
        return Err("sslkey is not the key of sslcert".into());
    }
    Ok(CertifiedKey::new(chain, key).into())
}

fn public_key<'a>(certificate: &'a CertificateDer) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    Ok(parse(certificate)?.tbs_certificate.subject_pki.raw.into())
}

#[derive(Debug)]
struct Verifier {
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
    roots: RootCertStore,
    /// The operator's CAs. Only they may issue a legacy certificate.
    own: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer,
        intermediates: &[CertificateDer],
        name: &ServerName,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let issued = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            Ok(verify_server_name(&parsed, name).is_ok())
        });
        let check_chain =
            || legacy_certificate::check_chain(certificate, intermediates, &self.own, now);
        let has_name = || legacy_certificate::has_name(certificate, name);
        let is_named = match (issued, self.verification) {
            (Ok(true), _) | (_, Verification::None) | (Ok(false), Verification::Issuer) => true,
            // rustls has applied no name constraint to the common name.
            (Ok(false), Verification::Full) => has_name()? && check_chain().is_ok(),
            (Err(why), _) if !legacy_certificate::is_legacy(certificate)? => return Err(why),
            (Err(_), verification) => {
                check_chain()?;
                verification == Verification::Issuer || has_name()?
            }
        };
        if !is_named {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let is_valid = (self.algorithms.mapping.iter())
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| {
                key.verify_signature(*algorithm, message, signed.signature())
                    .is_ok()
            });
        match is_valid {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(certificate)?,
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
