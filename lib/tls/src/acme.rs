//! What a certificate from an ACME CA needs of TLS: the challenge `tls-alpn-01` (RFC 8737), and a stand-in until the
//! first one is issued.

use std::{sync::Arc, time::Duration};

use rcgen::{CertificateParams, CustomExtension, date_time_ymd};
use rustls::{
    crypto::aws_lc_rs::sign::any_supported_type, pki_types::PrivateKeyDer, server::ClientHello,
    sign::CertifiedKey,
};
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

use crate::{Certificate, Error, authority::new_key};

/// The ALPN protocol of a CA's validation, which the listener on port 443 must offer (RFC 8737 §6.2).
pub const ACME_PROTOCOL: &str = "acme-tls/1";

/// Answers a challenge until it is dropped.
#[must_use]
pub struct Challenge<'a>(&'a Certificate);

impl Drop for Challenge<'_> {
    fn drop(&mut self) {
        self.0.1.store(None);
    }
}

impl Certificate {
    /// A self-signed certificate that has expired, so that clients and metrics do not take it for a real one.
    pub fn placeholder(domain: &str) -> Result<Arc<Certificate>, Error> {
        let key = new_key()?;
        let mut params = CertificateParams::new([domain.to_owned()])?;
        params.not_after = date_time_ymd(2000, 1, 1);
        let pem = params.self_signed(&key)?.pem();
        Certificate::new(pem.as_bytes(), key.serialize_pem().as_bytes())
    }

    /// Answers the CA's validation of `domain`, given the SHA-256 of the key authorization. Other clients see no change.
    pub fn challenge(&self, domain: &str, digest: &[u8]) -> Result<Challenge<'_>, Error> {
        let key = new_key()?;
        let mut params = CertificateParams::new([domain.to_owned()])?;
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
        let chain = vec![params.self_signed(&key)?.der().clone()];
        let key = any_supported_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        let key = key.map_err(|why| Error(why.to_string()))?;
        // `from_der` would reject the critical extension.
        self.1.store(Some(Arc::new(CertifiedKey::new(chain, key))));
        Ok(Challenge(self))
    }

    /// The length of its validity period.
    pub fn lifetime(&self) -> Duration {
        let current = self.0.load();
        let seconds = current.cert.first().and_then(|own| {
            let (_, own) = X509Certificate::from_der(own).ok()?;
            let validity = own.validity();
            u64::try_from(validity.not_after.timestamp() - validity.not_before.timestamp()).ok()
        });
        Duration::from_secs(seconds.unwrap_or_default())
    }
}

/// A CA offers this protocol and no other (RFC 8737 §3).
pub(crate) fn is_validation(hello: &ClientHello<'_>) -> bool {
    hello
        .alpn()
        .is_some_and(|offered| offered.eq([ACME_PROTOCOL.as_bytes()]))
}
