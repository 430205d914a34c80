//! The key behind a session's token, and the keys that are valid now. Comparing them costs no signature check, so a change
//! of keys is cheap however many sessions an edge has.

use std::{collections::HashSet, fmt, sync::Arc};

use longspan_proto::ids::Tenant;

use super::keys::{Key, StoredKeys};

/// The key that has signed a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Signer {
    /// The era of the keyring that had it.
    pub(crate) era: u32,
    fingerprint: u64,
    /// The token, if only a controller has its key.
    pub(crate) token: Option<Arc<str>>,
}

/// The keys that are valid now.
#[derive(Default)]
pub(crate) struct Signers {
    pub era: u32,
    /// Each with the only tenant that it signs for.
    keys: HashSet<(u64, Option<Tenant>)>,
}

impl Signer {
    pub(super) fn key(era: u32, fingerprint: u64) -> Signer {
        Signer {
            era,
            fingerprint,
            token: None,
        }
    }

    pub(super) fn unknown(era: u32, token: &str) -> Signer {
        Signer {
            token: Some(token.into()),
            ..Signer::key(era, 0)
        }
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").finish_non_exhaustive()
    }
}

impl Signers {
    pub(super) fn new(stored: &StoredKeys, configured: &[Key]) -> Signers {
        let tenant = |key: &Key| (key.tenant.clone()).or_else(|| stored.tenant_of_file_key(&key.id));
        let keys = stored.usable(configured).map(|key| (key.fingerprint, tenant(key)));
        Signers {
            era: stored.era,
            keys: keys.collect(),
        }
    }

    /// Whether this key signs for this tenant.
    pub fn has(&self, signer: &Signer, tenant: &Tenant) -> bool {
        let mut bindings = [Some(tenant.clone()), None].into_iter();
        bindings.any(|tenant| self.keys.contains(&(signer.fingerprint, tenant)))
    }
}
