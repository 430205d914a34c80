//! Nodes whose certificates operators have revoked, as the controller tells them.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{control, ids::NodeId, text::hex};
use longspan_tls::PeerCertificate;
use parking_lot::{Mutex, MutexGuard};

/// The revoked nodes. Kept with the directory while no controller can be reached.
#[derive(Debug, Default)]
pub(crate) struct Revocations(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    revoked: BTreeMap<NodeId, control::Revoked>,
    /// Those that were refused since.
    refused: BTreeSet<NodeId>,
}

/// A node is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Revoked {
    /// The operator's reason.
    pub reason: String,
    /// It was not refused before.
    pub is_first: bool,
}

impl Revocations {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Takes the list of a new directory.
    pub fn replace(&self, directory: &control::Directory) {
        let revoked = directory.revoked.iter();
        let revoked = BTreeMap::from_iter(
            revoked.filter_map(|entry| Some((NodeId::new(&entry.node).ok()?, entry.clone()))),
        );
        let State {
            revoked: before,
            refused,
        } = &mut *self.lock();
        refused.retain(|node| before.get(node) == revoked.get(node));
        *before = revoked;
    }

    pub fn list(&self) -> Vec<control::Revoked> {
        self.lock().revoked.values().cloned().collect()
    }

    /// Whether a node may be connected that shows this certificate.
    pub fn check(&self, node: &NodeId, certificate: &PeerCertificate) -> Result<(), Revoked> {
        let mut state = self.lock();
        let Some(revocation) = state.revoked.get(node) else {
            return Ok(());
        };
        if revocation.accepted_key == hex(&certificate.key) {
            return Ok(());
        }
        let reason = revocation.reason.clone();
        let is_first = state.refused.insert(node.clone());
        Err(Revoked { reason, is_first })
    }
}

#[cfg(test)]
mod tests {
    use longspan_tls::authority::Authority;
    use rustls::pki_types::{CertificateDer, pem::PemObject};

    use super::*;

    fn certificate() -> PeerCertificate {
        let now = std::time::SystemTime::now();
        let ca = Authority::create(now).unwrap();
        PeerCertificate::read(&CertificateDer::from_pem_slice(ca.certificate.as_bytes()).unwrap())
            .unwrap()
    }

    fn told(node: &str, accepted: Option<&PeerCertificate>) -> control::Directory {
        let revoked = control::Revoked {
            node: node.into(),
            accepted_key: accepted.map_or_else(String::new, |peer| hex(&peer.key)),
            reason: "stolen".into(),
        };
        control::Directory {
            revoked: vec![revoked],
            ..control::Directory::default()
        }
    }

    #[test]
    fn only_a_machine_that_joined_anew_is_accepted_under_a_revoked_name() {
        let (old, new) = (certificate(), certificate());
        let (edge, other) = (NodeId::new("edge").unwrap(), NodeId::new("other").unwrap());
        let refused = |is_first| {
            let reason = "stolen".to_owned();
            Err(Revoked { reason, is_first })
        };
        let revocations = Revocations::default();
        assert_eq!(revocations.check(&edge, &old), Ok(()));
        revocations.replace(&told("edge", None));
        assert_eq!(revocations.check(&edge, &old), refused(true));
        assert_eq!(revocations.check(&edge, &new), refused(false));
        assert_eq!(revocations.check(&other, &old), Ok(()));
        revocations.replace(&told("edge", Some(&new)));
        assert_eq!(revocations.check(&edge, &new), Ok(()));
        assert_eq!(revocations.check(&edge, &old), refused(true));
        revocations.replace(&control::Directory::default());
        assert_eq!(revocations.check(&edge, &old), Ok(()));
    }
}
