//! Certificates, configurations and directory entries for nodes that run in the test's process.

use std::{net::SocketAddr, time::Duration};

use longspan_proto::{
    ids::{BootId, NodeId, Region, Zone},
    version,
    wire::Role,
};
use longspan_relay::{
    node::{Config, NodeInfo},
    tls::Identity,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

/// A certificate authority. The default is a new one.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Default for Ca {
    fn default() -> Ca {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Ca(CertifiedIssuer::self_signed(params, key).expect("a CA"))
    }
}

impl Ca {
    /// Its own certificate.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate and its new key, in PEM.
    pub fn issue(&self, params: &CertificateParams) -> (String, String) {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    /// A certificate for the node `name`.
    pub fn identity(&self, name: &str) -> Identity {
        self.identity_with(name, None)
    }

    /// The same for one role only, `longspan:relay` or `longspan:edge`.
    pub fn identity_with(&self, name: &str, role: Option<&str>) -> Identity {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        let role = role.map(|role| SanType::URI(role.try_into().expect("a URI")));
        params.subject_alt_names.extend(role);
        let (ca, (cert, key)) = (self.pem(), self.issue(&params));
        Identity::Pem { ca, cert, key }
    }

    /// A node of the region `here`, on a free loopback port.
    pub fn config(&self, name: &str, role: Role) -> Config {
        let id = NodeId::new(name).expect("a name");
        let region = Region::new("here").expect("a name");
        let any = ([127, 0, 0, 1], 0).into();
        Config::new(id, role, region, any, self.identity(name))
    }
}

/// A node's entry in a directory.
pub fn info(id: &NodeId, role: Role, region: &str, address: SocketAddr) -> NodeInfo {
    NodeInfo {
        id: id.clone(),
        role,
        boot: BootId(0),
        region: Region::new(region).expect("a name"),
        zone: Zone::new(region).expect("a name"),
        country: String::new(),
        city: String::new(),
        lat: 0.0,
        lon: 0.0,
        quic: vec![address],
        nets: Vec::new(),
        http_url: String::new(),
        rtmp_url: String::new(),
        admin_url: String::new(),
        version: version::RELEASE.to_owned(),
        attached: Vec::new(),
        draining: false,
        cordoned: false,
        drain_left: Duration::ZERO,
    }
}
