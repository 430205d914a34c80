//! Certificates that are replaced while they are in use, the [`authority`] that signs them, and TCP listeners that
//! speak TLS with them.

mod acceptor;
mod acme;
pub mod authority;
mod explain;
mod listener;
mod peer;
mod validity;

use std::{fmt, sync::Arc, time::Duration};

use arc_swap::{ArcSwap, ArcSwapOption};
use longspan_clock::unix_time;
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use webpki::{EndEntityCert, KeyUsage};

pub use acceptor::{Acceptor, Stream};
pub use acme::{ACME_PROTOCOL, Challenge};
pub use explain::explain;
pub use listener::Listener;
pub use peer::{PeerCertificate, Role, TenantScope};
pub use validity::{check_name, check_time};

/// A certificate or a key is not usable, in words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Error {
        Error(error.to_string())
    }
}

/// This process's own certificate. Each handshake takes the current one; connections that are open go on with theirs.
pub struct Certificate(
    ArcSwap<CertifiedKey>,
    /// The answer to an ACME challenge.
    ArcSwapOption<CertifiedKey>,
);

impl Certificate {
    /// A chain, its own certificate first, and the private key, both PEM.
    pub fn new(chain: &[u8], key: &[u8]) -> Result<Arc<Certificate>, Error> {
        let own = ArcSwap::new(read(chain, key)?);
        Ok(Arc::new(Certificate(own, ArcSwapOption::empty())))
    }

    /// Takes another one; an error keeps the old one.
    pub fn replace(&self, chain: &[u8], key: &[u8]) -> Result<(), Error> {
        self.0.store(read(chain, key)?);
        Ok(())
    }

    /// When it ends, since the Unix epoch.
    pub fn ends(&self) -> Duration {
        let ends = self.0.load().cert.first().map(|own| expiry(own));
        ends.and_then(Result::ok).unwrap_or_default()
    }

    /// The first host name that it is for, unless that stands for several (`*.example.org`).
    pub fn host(&self) -> Option<String> {
        let current = self.0.load();
        let own = EndEntityCert::try_from(current.cert.first()?).ok()?;
        let mut names = own.valid_dns_names();
        names.find(|name| !name.starts_with('*')).map(str::to_owned)
    }

    /// From then on its end is near, since the Unix epoch: whoever renews it should have done so.
    pub fn late(&self) -> Duration {
        let late = self.0.load().cert.first().map(|own| peer::late(own));
        late.and_then(Result::ok).unwrap_or_default()
    }

    /// How long it is still valid; zero: not any more.
    pub fn remaining(&self) -> Duration {
        self.ends().saturating_sub(unix_time())
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificate")
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match acme::is_validation(&hello) {
            true => self.1.load_full(),
            false => Some(self.0.load_full()),
        }
    }
}

impl ResolvesClientCert for Certificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn read(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, Error> {
    let unusable = |why: &dyn fmt::Display| Error(why.to_string());
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(&error))?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| unusable(&error))?;
    // It compares their public keys.
    CertifiedKey::from_der(chain, key, &default_provider())
        .map(Arc::new)
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                unusable(&"the private key does not match the certificate")
            }
            error => unusable(&error),
        })
}

/// When a certificate ends, since the Unix epoch.
pub fn expiry(certificate: &CertificateDer<'_>) -> Result<Duration, Error> {
    let unusable = |why: webpki::Error| Error(why.to_string());
    let certificate = EndEntityCert::try_from(certificate).map_err(unusable)?;
    // The library names a certificate's end only as the reason why it is not valid after it, and checks that before
    // it looks for who signed it.
    let never = UnixTime::since_unix_epoch(Duration::MAX);
    let usage = KeyUsage::client_auth();
    match certificate.verify_for_usage(&[], &[], &[], never, usage, None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            Ok(Duration::from_secs(not_after.as_secs()))
        }
        Err(why) => Err(unusable(why)),
        Ok(_) => Ok(Duration::MAX),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn pair(days: u64) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["node".to_owned()]).unwrap();
        params.not_after = (SystemTime::now() + Duration::from_secs(days * 86_400)).into();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    #[test]
    fn a_wrong_certificate_leaves_the_old_one() {
        let (chain, key) = pair(7);
        let own = Certificate::new(chain.as_bytes(), key.as_bytes()).unwrap();
        let days = |own: &Certificate| own.remaining().as_secs_f64() / 86_400.0;
        assert!((6.9..=7.0).contains(&days(&own)));
        let (other, others_key) = pair(30);
        assert!(own.replace(other.as_bytes(), key.as_bytes()).is_err());
        assert!(own.replace(b"", b"").is_err());
        assert!((6.9..=7.0).contains(&days(&own)));
        own.replace(other.as_bytes(), others_key.as_bytes())
            .unwrap();
        assert!((29.9..=30.0).contains(&days(&own)));
        assert_eq!(own.host().as_deref(), Some("node"));
    }
}
