//! When and for whom a certificate is valid.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime, pem::PemObject};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::{Certificate, Error, PeerCertificate, explain::names};

impl Certificate {
    /// Whether it is valid at `now`, since the Unix epoch; else why not.
    pub fn check_time(&self, now: Duration) -> Result<(), Error> {
        match self.0.load().cert.first() {
            Some(own) => check_time(own, now),
            None => Ok(()),
        }
    }

    /// Whether others that know only the CA in `ca` (PEM) take it for a client's; else why not.
    pub fn check_issuer(&self, ca: &[u8], now: Duration) -> Result<(), Error> {
        let chain = self.0.load();
        let Some((own, between)) = chain.cert.split_first() else {
            return Ok(());
        };
        let unusable = |error: &dyn std::fmt::Display| Error(error.to_string());
        let ca: Vec<CertificateDer<'_>> = CertificateDer::pem_slice_iter(ca)
            .collect::<Result<_, _>>()
            .map_err(|error| unusable(&error))?;
        let anchors: Vec<TrustAnchor<'_>> = ca
            .iter()
            .map(anchor_from_trusted_cert)
            .collect::<Result<_, _>>()
            .map_err(|error| unusable(&error))?;
        let own = EndEntityCert::try_from(own).map_err(|error| unusable(&error))?;
        let now = UnixTime::since_unix_epoch(now);
        let (algorithms, usage) = (ALL_VERIFICATION_ALGS, KeyUsage::client_auth());
        match own.verify_for_usage(algorithms, &anchors, between, now, usage, None, None) {
            Ok(_) => Ok(()),
            Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
                Err(unusable(&"it is signed by another CA"))
            }
            Err(error) => Err(unusable(&error)),
        }
    }

    /// Whether it names a host or a node; else whom it names.
    pub fn check_name(&self, name: &str) -> Result<(), Error> {
        match self.0.load().cert.first() {
            Some(own) => check_name(own, name),
            None => Ok(()),
        }
    }
}

/// Whether a certificate names a host or a node; else whom it names.
pub fn check_name(certificate: &CertificateDer<'_>, name: &str) -> Result<(), Error> {
    if PeerCertificate::read(certificate).is_ok_and(|peer| peer.node.as_deref() == Some(name)) {
        return Ok(());
    }
    let name = ServerName::try_from(name).map_err(|error| Error(error.to_string()))?;
    let certificate =
        EndEntityCert::try_from(certificate).map_err(|error| Error(error.to_string()))?;
    certificate
        .verify_is_valid_for_subject_name(&name)
        .map_err(|error| match error {
            webpki::Error::CertNotValidForName(found) => {
                Error(format!("it is valid for {}", names(&found.presented)))
            }
            error => Error(error.to_string()),
        })
}

/// Whether a certificate is valid at `now`, since the Unix epoch; else why not.
pub fn check_time(certificate: &CertificateDer<'_>, now: Duration) -> Result<(), Error> {
    let seconds = now.as_secs();
    let certificate =
        EndEntityCert::try_from(certificate).map_err(|error| Error(error.to_string()))?;
    // The time is checked before who signed it, which is unknown here.
    let now = UnixTime::since_unix_epoch(now);
    let usage = KeyUsage::client_auth();
    Err(Error(
        match certificate.verify_for_usage(&[], &[], &[], now, usage, None, None) {
            Err(webpki::Error::CertExpired { not_after, .. }) => format!(
                "it expired {} ago",
                span(seconds.saturating_sub(not_after.as_secs()))
            ),
            Err(webpki::Error::CertNotValidYet { not_before, .. }) => format!(
                "it only becomes valid in {}; check this machine's clock",
                span(not_before.as_secs().saturating_sub(seconds))
            ),
            _ => return Ok(()),
        },
    ))
}

/// A time in its largest unit with at least two of them.
fn span(seconds: u64) -> String {
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let unit = units.iter().find(|(length, _)| seconds >= 2 * length);
    let (length, name) = unit.unwrap_or(&(1, "s"));
    format!("{} {name}", seconds / length)
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn a_certificate_is_for_its_names() {
        let key = KeyPair::generate().unwrap();
        let names = ["relay-1".to_owned(), "203.0.113.7".to_owned()];
        let own = CertificateParams::new(names)
            .unwrap()
            .self_signed(&key)
            .unwrap();
        let check = |name| check_name(own.der(), name).map_err(|error| error.to_string());
        assert_eq!((check("relay-1"), check("203.0.113.7")), (Ok(()), Ok(())));
        let other = check("relay-2").unwrap_err();
        assert!(other.starts_with("it is valid for relay-1, "), "{other}");
    }

    #[test]
    fn a_certificate_is_valid_from_its_beginning_to_its_end() {
        const DAY: Duration = Duration::from_secs(86_400);
        let now = SystemTime::now();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["node".to_owned()]).unwrap();
        (params.not_before, params.not_after) = ((now - DAY).into(), (now + DAY).into());
        let own = params.self_signed(&key).unwrap();
        let now = now.duration_since(UNIX_EPOCH).unwrap();
        let check = |at| check_time(own.der(), at).map_err(|error| error.to_string());
        assert_eq!(check(now), Ok(()));
        assert_eq!(
            check(now + 4 * DAY),
            Err("it expired 3 days ago".to_owned())
        );
        let early = check(now - 3 * DAY).unwrap_err();
        assert!(
            early.starts_with("it only becomes valid in 2 days"),
            "{early}"
        );
    }
}
