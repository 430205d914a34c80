//! The certificate authority of a backbone: signs the certificates of nodes and controllers.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, pem::PemObject};

use crate::{
    Error, PeerCertificate, Role, TenantScope,
    peer::{CLOCKS_DIFFER, sha256},
};

/// How long a new authority lives: longer than a backbone that nobody renews.
const CA_LIFETIME: Duration = Duration::from_secs(20 * 365 * 24 * 3_600);

/// A certificate and its private key, both PEM.
#[derive(Clone)]
pub struct Pair {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

/// Signs certificates, if it has the key.
pub struct Authority {
    /// None: somebody else signs.
    issuer: Option<Issuer<'static, KeyPair>>,
    certificate: String,
    hash: [u8; 32],
}

impl Authority {
    /// Makes the certificate and the key of a new authority.
    pub fn create(now: SystemTime) -> Result<Pair, Error> {
        let mut params = valid(Vec::new(), "Longspan CA", now, CA_LIFETIME)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let key_pem = key.serialize_pem();
        let issuer = CertifiedIssuer::self_signed(params, key)?;
        Ok(Pair {
            certificate: issuer.pem(),
            key: key_pem,
        })
    }

    /// Takes an authority's certificate and its private key, both PEM.
    pub fn open(certificate: &str, key: &str) -> Result<Authority, Error> {
        let key = KeyPair::from_pem(key)?;
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|error| Error(format!("invalid CA certificate: {error}")))?;
        let issuer = Issuer::from_ca_cert_der(&der, key)?;
        let authority = Authority {
            issuer: Some(issuer),
            certificate: certificate.to_owned(),
            hash: hash(&der),
        };
        authority.check(&der)?;
        Ok(authority)
    }

    /// An authority whose key is elsewhere: it signs nothing.
    pub fn without_key(certificate: &str) -> Result<Authority, Error> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|error| Error(format!("invalid CA certificate: {error}")))?;
        Ok(Authority {
            issuer: None,
            certificate: certificate.to_owned(),
            hash: hash(&der),
        })
    }

    /// Whether it has its key.
    pub fn can_sign(&self) -> bool {
        self.issuer.is_some()
    }

    fn issuer(&self) -> Result<&Issuer<'static, KeyPair>, Error> {
        let issuer = self.issuer.as_ref();
        issuer.ok_or_else(|| Error("the CA key is not available".to_owned()))
    }

    /// A key of another authority would sign what nobody accepts.
    fn check(&self, ca: &CertificateDer<'_>) -> Result<(), Error> {
        let now = SystemTime::now();
        let pair = self.issue(&["check".to_owned()], None, now, CLOCKS_DIFFER)?;
        let leaf = CertificateDer::from_pem_slice(pair.certificate.as_bytes())
            .map_err(|error| Error(error.to_string()))?;
        let at = now.duration_since(SystemTime::UNIX_EPOCH);
        verify(ca, &leaf, at.unwrap_or_default()).map_err(|error| match error {
            webpki::Error::InvalidSignatureForPublicKey => {
                Error("the CA key does not match the CA certificate".to_owned())
            }
            error => Error(format!("invalid CA certificate: {error}")),
        })
    }

    /// Checks that it has signed this certificate (PEM) for this node, whether or not that is valid now. Returns its
    /// owner, and when it expires, since the Unix epoch.
    pub fn recognize(&self, pem: &str, node: &str) -> Result<(PeerCertificate, Duration), Error> {
        let parse = |pem: &str| {
            let der = CertificateDer::from_pem_slice(pem.as_bytes());
            der.map_err(|error| Error(error.to_string()))
        };
        let (ca, leaf) = (parse(&self.certificate)?, parse(pem)?);
        let expires = crate::expiry(&leaf)?;
        verify(&ca, &leaf, expires).map_err(|_| Error("it is signed by another CA".to_owned()))?;
        crate::check_name(&leaf, node)?;
        Ok((PeerCertificate::read(&leaf)?, expires))
    }

    /// The authority's certificate, PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// SHA-256 of the authority's certificate in DER: how a join token names it.
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// A new key with a certificate for these names; the first is the node's own. Without a role it serves in all.
    pub fn issue(
        &self,
        names: &[String],
        role: Option<Role>,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<Pair, Error> {
        let key = new_key()?;
        let certificate = leaf(names, role, now, lifetime)?.signed_by(&key, self.issuer()?)?;
        Ok(Pair {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }

    /// A certificate, PEM, for the key of a PKCS #10 request in DER. What else the request asks for does not count.
    pub fn sign(
        &self,
        request: &[u8],
        names: &[String],
        role: Role,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<String, Error> {
        self.sign_as(request, leaf(names, Some(role), now, lifetime)?)
    }

    /// The same for an edge that is confined to a tenant.
    pub fn sign_tenant_edge(
        &self,
        request: &[u8],
        node: &str,
        scope: &TenantScope,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<String, Error> {
        let mut params = leaf(&[node.to_owned()], Some(Role::Edge), now, lifetime)?;
        let uris = scope.uris(node).map(|uri| uri.try_into().map(SanType::URI));
        params.subject_alt_names = uris.collect::<Result<_, _>>()?;
        self.sign_as(request, params)
    }

    fn sign_as(&self, request: &[u8], params: CertificateParams) -> Result<String, Error> {
        let der = CertificateSigningRequestDer::from(request);
        let mut request = CertificateSigningRequestParams::from_der(&der)?;
        request.params = params;
        Ok(request.signed_by(self.issuer()?)?.pem())
    }
}

/// A PKCS #10 request, PEM, for whoever signs certificates by hand. `key` is the node's private key, PEM.
pub fn request(key: &str, names: &[String], role: Role) -> Result<String, Error> {
    let mut params = leaf(names, Some(role), SystemTime::now(), Duration::ZERO)?;
    // A request cannot ask for it.
    params.use_authority_key_identifier_extension = false;
    Ok(params.serialize_request(&KeyPair::from_pem(key)?)?.pem()?)
}

/// SHA-256 of the public key in a PKCS #10 request.
pub fn key_hash(request: &[u8]) -> Result<[u8; 32], Error> {
    let der = CertificateSigningRequestDer::from(request);
    let request = CertificateSigningRequestParams::from_der(&der)?;
    Ok(sha256(request.public_key.der_bytes()))
}

/// How a join token names a CA's certificate.
pub fn hash(certificate: &CertificateDer<'_>) -> [u8; 32] {
    sha256(certificate)
}

/// Whether a client's certificate is valid at this time since the Unix epoch.
fn verify(
    ca: &CertificateDer<'_>,
    leaf: &CertificateDer<'_>,
    at: Duration,
) -> Result<(), webpki::Error> {
    let anchors = [webpki::anchor_from_trusted_cert(ca)?];
    let at = rustls::pki_types::UnixTime::since_unix_epoch(at);
    let (algorithms, usage) = (
        webpki::ALL_VERIFICATION_ALGS,
        webpki::KeyUsage::client_auth(),
    );
    let leaf = webpki::EndEntityCert::try_from(leaf)?;
    leaf.verify_for_usage(algorithms, &anchors, &[], at, usage, None, None)
        .map(drop)
}

fn leaf(
    names: &[String],
    role: Option<Role>,
    now: SystemTime,
    lifetime: Duration,
) -> Result<CertificateParams, Error> {
    let own = names.first().map(String::as_str).unwrap_or_default();
    let mut params = valid(names.to_vec(), own, now, lifetime)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    // Edges dial and are never dialed: with an edge's certificate nobody passes for a relay or a controller.
    if role != Some(Role::Edge) {
        let server = ExtendedKeyUsagePurpose::ServerAuth;
        params.extended_key_usages.push(server);
    }
    if let Some(role) = role {
        let uri = SanType::URI(role.uri().try_into()?);
        params.subject_alt_names.push(uri);
    }
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn valid(
    names: Vec<String>,
    common_name: &str,
    now: SystemTime,
    lifetime: Duration,
) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    params.not_before = (now - CLOCKS_DIFFER).into();
    params.not_after = (now + lifetime).into();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    Ok(params)
}

/// A key for a certificate. Handshakes with P-256 are several times as fast as with rcgen's default, P-384.
pub fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_has_a_p256_key() {
        let key = KeyPair::from_pem(&Authority::create(SystemTime::now()).unwrap().key).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn a_request_is_signed_for_the_names_that_the_controller_chose() {
        let pair = Authority::create(SystemTime::now()).unwrap();
        let authority = Authority::open(&pair.certificate, &pair.key).unwrap();
        let key = KeyPair::generate().unwrap();
        let asked = CertificateParams::new(vec!["controller-1".to_owned()]).unwrap();
        let request = asked.serialize_request(&key).unwrap();
        let week = Duration::from_secs(7 * 24 * 3_600);
        let names = ["sg-relay-1".to_owned()];
        let signed = authority
            .sign(request.der(), &names, Role::Relay, SystemTime::now(), week)
            .unwrap();
        let der = CertificateDer::from_pem_slice(signed.as_bytes()).unwrap();
        let certificate = webpki::EndEntityCert::try_from(&der).unwrap();
        let valid_for = |name: &str| {
            let name = rustls::pki_types::ServerName::try_from(name.to_owned()).unwrap();
            certificate.verify_is_valid_for_subject_name(&name).is_ok()
        };
        assert!(valid_for("sg-relay-1"));
        assert!(!valid_for("controller-1"));
        assert!(
            authority
                .sign(b"no request", &names, Role::Relay, SystemTime::now(), week)
                .is_err()
        );
    }

    #[test]
    fn a_key_of_another_authority_is_refused() {
        let now = SystemTime::now();
        let (one, other) = (
            Authority::create(now).unwrap(),
            Authority::create(now).unwrap(),
        );
        let told = Authority::open(&one.certificate, &other.key).err().unwrap();
        assert!(told.to_string().contains("does not match"), "{told}");
        assert!(Authority::open("", &one.key).is_err());
        assert!(Authority::open(&one.certificate, "").is_err());
    }
}
