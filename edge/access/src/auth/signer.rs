//! The key behind a session's token, and the keys that are valid now. Comparing them costs no signature check, so a change
//! of keys is cheap however many sessions an edge has.

use std::{collections::HashSet, fmt, sync::Arc};

use longspan_proto::ids::Tenant;

use super::keys::{Key, StoredKeys};

/// The key that has signed a token.
#[derive(Clone, PartialEq, Eq)]
pub enum Signer {
    /// The fingerprint of a key that this edge has.
    Key(u64),
    /// The token itself, because only a controller has its key.
    AtController(Arc<str>),
}

/// The fingerprints of the keys that are valid now, each with the only tenant that it signs for.
pub(crate) struct Signers(HashSet<(u64, Option<Tenant>)>);

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").finish_non_exhaustive()
    }
}

impl Signers {
    pub(super) fn new(stored: &StoredKeys, configured: &[Key]) -> Signers {
        let tenant =
            |key: &Key| (key.tenant.clone()).or_else(|| stored.tenant_of_file_key(&key.id));
        let keys = stored
            .usable(configured)
            .map(|key| (key.fingerprint, tenant(key)));
        Signers(keys.collect())
    }

    /// Whether the key with this fingerprint signs for this tenant.
    pub fn has(&self, fingerprint: u64, tenant: &Tenant) -> bool {
        let mut bindings = [Some(tenant.clone()), None].into_iter();
        bindings.any(|tenant| self.0.contains(&(fingerprint, tenant)))
    }
}
