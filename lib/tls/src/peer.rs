//! What a peer's certificate says about it besides its names.

use std::{fmt, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, prelude::FromDer};

use crate::Error;

/// What the owner of a certificate may be. It stands in the certificate as a URI, `longspan:edge`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A relay.
    Relay,
    /// An edge.
    Edge,
    /// A controller.
    Controller,
}

const SCHEME: &str = "longspan:";

impl Role {
    fn name(self) -> &'static str {
        match self {
            Role::Relay => "relay",
            Role::Edge => "edge",
            Role::Controller => "controller",
        }
    }

    pub(crate) fn uri(self) -> String {
        format!("{SCHEME}{self}")
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What confines an edge to a tenant. Its certificate has the URIs `longspan:tenant:TENANT`, `longspan:node:NAME` and
/// `longspan:serves:CIDR`, and neither a role nor a DNS name: releases that would not confine it find no name in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantScope {
    /// The tenant.
    pub tenant: String,
    /// The CIDR blocks whose users are sent to the edge.
    pub serves: Vec<String>,
}

const TENANT: &str = "tenant:";
const NODE: &str = "node:";
const SERVES: &str = "serves:";

impl TenantScope {
    pub(crate) fn uris<'a>(&'a self, node: &'a str) -> impl Iterator<Item = String> {
        let serves = self.serves.iter().map(|block| (SERVES, block.as_str()));
        let all = [(TENANT, self.tenant.as_str()), (NODE, node)].into_iter();
        (all.chain(serves)).map(|(kind, value)| format!("{SCHEME}{kind}{value}"))
    }
}

/// Certificates of our authority are valid from this long before they are made: clocks differ.
pub(crate) const CLOCKS_DIFFER: Duration = Duration::from_secs(3_600);

/// The last part of a certificate's life in which its end is near …
const LAST_PART: u32 = 4;
/// … but not longer than this.
const LAST_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// From when on a certificate's end is near, since the Unix epoch.
pub(crate) fn late(certificate: &CertificateDer<'_>) -> Result<Duration, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|error| Error(format!("invalid certificate: {error}")))?;
    let since_epoch = |seconds: i64| Duration::from_secs(seconds.try_into().unwrap_or_default());
    let validity = parsed.validity();
    let mut begins = since_epoch(validity.not_before.timestamp());
    // Our authority's begin before they are made; they have a role.
    if !PeerCertificate::read(certificate)?.roles.is_empty() {
        begins += CLOCKS_DIFFER;
    }
    let ends = since_epoch(validity.not_after.timestamp());
    let life = ends.saturating_sub(begins);
    Ok(ends.saturating_sub((life / LAST_PART).min(LAST_MAX)))
}

/// The owner of a certificate whose chain and name are checked already.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// SHA-256 of its public key, as [`key_hash`](crate::authority::key_hash) gives it for a request. It stays when the
    /// certificate is renewed.
    pub key: [u8; 32],
    /// Set for an edge that is confined to a tenant.
    pub scope: Option<TenantScope>,
    /// The name of such an edge.
    pub(crate) node: Option<String>,
    /// The only roles it may have; empty: any, as in certificates that other tools made.
    roles: Vec<String>,
}

impl PeerCertificate {
    /// Reads the peer's own certificate.
    pub fn read(certificate: &CertificateDer<'_>) -> Result<PeerCertificate, Error> {
        let unusable = |why: &dyn fmt::Display| Error(format!("invalid certificate: {why}"));
        let (_, parsed) =
            X509Certificate::from_der(certificate).map_err(|error| unusable(&error))?;
        // Names that this library does not read name no role of ours.
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let roles = names.filter_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(SCHEME).map(str::to_owned),
            _ => None,
        });
        let uris: Vec<String> = roles.collect();
        let values = |kind: &'static str| {
            (uris.iter()).filter_map(move |uri| uri.strip_prefix(kind).map(str::to_owned))
        };
        let scope = values(TENANT).next().map(|tenant| TenantScope {
            tenant,
            serves: values(SERVES).collect(),
        });
        Ok(PeerCertificate {
            key: sha256(&parsed.public_key().subject_public_key.data),
            node: scope.as_ref().and_then(|_| values(NODE).next()),
            roles: match scope {
                Some(_) => vec![Role::Edge.name().to_owned()],
                None => uris,
            },
            scope,
        })
    }

    /// The tenant to which its owner is confined.
    pub fn tenant(&self) -> Option<&str> {
        self.scope.as_ref().map(|scope| scope.tenant.as_str())
    }

    /// The error says which role it has instead.
    pub fn check_role(&self, role: Role) -> Result<(), String> {
        if self.roles.is_empty() || self.roles.iter().any(|own| own == role.name()) {
            return Ok(());
        }
        let own = self.roles.join(", ");
        Err(format!("the certificate is for role {own}, not {role}"))
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::{CertificateParams, KeyPair};
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::authority::{Authority, key_hash};

    fn read(pem: &str) -> PeerCertificate {
        PeerCertificate::read(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn a_certificate_serves_in_its_role_only_and_keeps_its_key() {
        let now = SystemTime::now();
        let ca = Authority::create(now).unwrap();
        let ca = Authority::open(&ca.certificate, &ca.key).unwrap();
        let key = KeyPair::generate().unwrap();
        let request = CertificateParams::new(Vec::new()).unwrap();
        let request = request.serialize_request(&key).unwrap();
        let names = ["sg-edge-1".to_owned()];
        let sign = |role| {
            let day = Duration::from_secs(86_400);
            read(&ca.sign(request.der(), &names, role, now, day).unwrap())
        };
        let edge = sign(Role::Edge);
        assert_eq!(edge.check_role(Role::Edge), Ok(()));
        for role in [Role::Relay, Role::Controller] {
            let refused = edge.check_role(role).unwrap_err();
            assert!(refused.contains("role edge, not"), "{refused}");
        }
        assert_eq!(edge.key, sign(Role::Edge).key);
        assert_eq!(edge.key, key_hash(request.der()).unwrap());
    }

    #[test]
    fn a_tenants_edge_has_no_name_for_releases_that_would_not_confine_it() {
        let now = SystemTime::now();
        let ca = Authority::create(now).unwrap();
        let ca = Authority::open(&ca.certificate, &ca.key).unwrap();
        // What the request asks for does not count.
        let request = CertificateParams::new(vec!["school".to_owned()]).unwrap();
        let request = request.serialize_request(&KeyPair::generate().unwrap());
        let scope = TenantScope {
            tenant: "north".into(),
            serves: vec!["203.0.113.0/24".into(), "2001:db8::/32".into()],
        };
        let day = Duration::from_secs(86_400);
        let pem = ca.sign_tenant_edge(request.unwrap().der(), "school", &scope, now, day);
        let der = CertificateDer::from_pem_slice(pem.unwrap().as_bytes()).unwrap();
        let peer = PeerCertificate::read(&der).unwrap();
        assert_eq!(peer.scope, Some(scope));
        assert_eq!(peer.check_role(Role::Edge), Ok(()));
        assert!(peer.check_role(Role::Relay).is_err());
        assert!(peer.check_role(Role::Controller).is_err());
        assert_eq!(crate::check_name(&der, "school"), Ok(()));
        assert!(crate::check_name(&der, "other").is_err());
        let leaf = webpki::EndEntityCert::try_from(&der).unwrap();
        assert_eq!(leaf.valid_dns_names().count(), 0);
    }

    #[test]
    fn the_end_is_near_in_the_last_days() {
        let days = |days: u64| Duration::from_secs(days * 86_400);
        let now = SystemTime::now();
        let ca = Authority::create(now).unwrap();
        let ca = Authority::open(&ca.certificate, &ca.key).unwrap();
        for (life, last) in [(7, 1.75), (365, 30.0)] {
            let role = Some(Role::Relay);
            let pair = ca.issue(&["node".to_owned()], role, now, days(life));
            let pair = pair.unwrap();
            let own = crate::Certificate::new(pair.certificate.as_bytes(), pair.key.as_bytes());
            let own = own.unwrap();
            let near = (own.ends() - own.late()).as_secs_f64() / 86_400.0;
            assert!((near - last).abs() < 0.01, "{near} of {life} days");
        }
    }

    #[test]
    fn a_certificate_without_a_role_serves_in_all() {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["node".to_owned()]).unwrap();
        let peer = read(&params.self_signed(&key).unwrap().pem());
        for role in [Role::Relay, Role::Edge, Role::Controller] {
            assert_eq!(peer.check_role(role), Ok(()));
        }
    }
}
