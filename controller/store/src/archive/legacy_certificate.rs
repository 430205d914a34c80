//! Certificates that libpq accepts and rustls does not: those of X.509 version 1, those that are a CA themselves, and
//! those with only a common name. The commands in PostgreSQL's manual create all three.

use rustls::{
    CertificateError,
    pki_types::{CertificateDer, IpAddr, ServerName, UnixTime},
};
use x509_parser::{
    oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA},
    prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate, X509Version},
};

/// Further certificates that a server sends are ignored.
const MAX_INTERMEDIATES: usize = 6;

pub(super) fn parse<'a>(der: &'a CertificateDer) -> Result<X509Certificate<'a>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// Whether rustls refuses it for a server, regardless of its issuer.
pub(super) fn is_legacy(der: &CertificateDer) -> Result<bool, CertificateError> {
    parse(der).map(|certificate| certificate.version == X509Version::V1 || certificate.is_ca())
}

/// Checks that it leads to a trusted certificate, or is one (RFC 5280, 6.1). It refuses a chain with name constraints.
pub(super) fn check_chain(
    der: &CertificateDer,
    intermediates: &[CertificateDer],
    trusted: &[CertificateDer],
    now: UnixTime,
) -> Result<(), CertificateError> {
    let sent = intermediates.iter().take(MAX_INTERMEDIATES);
    let issuers = Vec::from_iter(trusted.iter().flat_map(parse).chain(sent.flat_map(parse)));
    let is_trusted = |it: &X509Certificate| trusted.iter().any(|ca| **ca == *it.as_raw());
    let own = parse(der)?;
    let mut current = &own;
    for below in 0..=MAX_INTERMEDIATES + 1 {
        check_use(current, now)?;
        if is_trusted(current) {
            return Ok(());
        }
        let found = (issuers.iter())
            .filter(|issuer| {
                may_issue(issuer, below, is_trusted(issuer)) && has_signed(issuer, current)
            })
            .min_by_key(|issuer| check_use(issuer, now).is_err());
        current = found.ok_or(CertificateError::UnknownIssuer)?;
    }
    Err(CertificateError::UnknownIssuer)
}

fn check_use(certificate: &X509Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let (now, validity) = (now.as_secs() as i64, certificate.validity());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    } else if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    let mut extensions = certificate.iter_extensions();
    extensions.try_for_each(|extension| match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) if !usage.server_auth => {
            Err(CertificateError::InvalidPurpose)
        }
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => Ok(()),
        ParsedExtension::ParseError { .. } => Err(CertificateError::BadEncoding),
        other if extension.critical || matches!(other, ParsedExtension::NameConstraints(_)) => {
            Err(CertificateError::UnhandledCriticalExtension)
        }
        _ => Ok(()),
    })
}

/// `below`: the number of CAs between it and the server's certificate.
fn may_issue(issuer: &X509Certificate, below: usize, is_trusted: bool) -> bool {
    let is_ca = match issuer.basic_constraints() {
        Ok(Some(it)) => {
            it.value.ca
                && it
                    .value
                    .path_len_constraint
                    .is_none_or(|max| below <= max as usize)
        }
        _ => is_trusted && issuer.version == X509Version::V1 && issuer.subject == issuer.issuer,
    };
    let usage = issuer.key_usage();
    is_ca && usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

fn has_signed(issuer: &X509Certificate, certificate: &X509Certificate) -> bool {
    let algorithm = &certificate.signature_algorithm.algorithm;
    issuer.subject.as_raw() == certificate.issuer.as_raw()
        && ![OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(algorithm)
        && certificate
            .verify_signature(Some(issuer.public_key()))
            .is_ok()
}

/// As in libpq, the common name counts only if no alternative name has the type of the host.
pub(super) fn has_name(der: &CertificateDer, host: &ServerName) -> Result<bool, CertificateError> {
    let (certificate, text) = (parse(der)?, host.to_str());
    let address: Option<&[u8]> = match host {
        ServerName::IpAddress(IpAddr::V4(address)) => Some(address.as_ref()),
        ServerName::IpAddress(IpAddr::V6(address)) => Some(address.as_ref()),
        _ => None,
    };
    let is_host = |name: &str| match name.strip_prefix("*.").zip(text.split_once('.')) {
        Some((domain, (_, own))) => address.is_none() && domain.eq_ignore_ascii_case(own),
        None => name.eq_ignore_ascii_case(&text),
    };
    let alternatives =
        (certificate.subject_alternative_name()).map_err(|_| CertificateError::BadEncoding)?;
    let mut common = certificate.subject.iter_common_name().next();
    for name in alternatives.iter().flat_map(|it| &it.value.general_names) {
        match (name, address) {
            (GeneralName::DNSName(name), _) if is_host(name) => return Ok(true),
            (GeneralName::IPAddress(named), Some(own)) if *named == own => return Ok(true),
            (GeneralName::DNSName(_), None) | (GeneralName::IPAddress(_), Some(_)) => common = None,
            _ => {}
        }
    }
    Ok(common.is_some_and(|name| name.as_str().is_ok_and(is_host)))
}
