//! The certificate authority of a backbone on one machine. Its key is only in memory: every start creates a new one.

use std::time::{Duration, SystemTime};

use longspan_tls::authority;
pub use longspan_tls::authority::Pair;

use crate::failure::{Failure, Outcome};

/// Longer than any backbone on one machine runs.
const LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Signs the certificates of nodes.
pub struct Authority(authority::Authority);

impl Authority {
    /// Creates an authority with a new key.
    pub fn new() -> Outcome<Authority> {
        let ca = authority::Authority::create(SystemTime::now()).map_err(failed)?;
        let authority = authority::Authority::open(&ca.certificate, &ca.key);
        authority.map(Authority).map_err(failed)
    }

    /// The certificate of the authority, in PEM.
    pub fn pem(&self) -> String {
        self.0.certificate().to_owned()
    }

    /// Issues a certificate for the name of a node, for clients and servers.
    pub fn issue(&self, node: &str) -> Outcome<Pair> {
        self.issue_all(&[node])
    }

    /// The same with additional names or IP addresses. The first one is the common name.
    pub fn issue_all(&self, names: &[&str]) -> Outcome<Pair> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let pair = self.0.issue(&names, None, SystemTime::now(), LIFETIME);
        pair.map_err(failed)
    }
}

fn failed(error: longspan_tls::Error) -> Failure {
    Failure::failed(format!("cannot create certificates: {error}"))
}
