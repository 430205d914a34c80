//! What is remembered of an erasure, so that neither a late room action nor a restored backup undoes it.

use aws_lc_rs::hmac;
use longspan_core::state::key;
use longspan_proto::{
    ids::{Room, Tenant},
    text::hex,
};
use longspan_store::Resource;
use serde::{Deserialize, Serialize};

use super::resource::Scope;
use crate::{Error, context::Context};

pub(super) const DAY_MS: u64 = 24 * 3_600_000;
/// How long a tombstone is kept, in ms: longer than yearly backups are apart.
const KEPT_MS: u64 = 400 * DAY_MS;

/// It names no person. Its ID is that of its erasure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tombstone {
    pub tenant: Tenant,
    /// None: all its rooms.
    pub room: Option<Room>,
    /// From a [`Hasher`]; none: everybody.
    pub identity_hash: Option<String>,
    /// Data from this time on stays, Unix ms.
    pub before_ms: u64,
    /// Identifies the last restore of the database after which it was applied again; 0: none.
    pub restore_ms: u64,
}

impl Resource for Tombstone {
    const KIND: &str = "tombstone";
    const KEYS: &[&str] = key::TOMBSTONE;
    type Id = String;

    /// It outlasts its tenant, so that is no owner.
    fn indexes(&self, _: &String) -> Vec<String> {
        vec![self.tenant.to_string()]
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.before_ms + KEPT_MS < now_ms
    }
}

impl Tombstone {
    /// Its scope, if `identity` is the one that it has erased.
    pub fn scope(&self, identity: Option<&str>) -> Scope {
        Scope {
            tenant: self.tenant.clone(),
            room: self.room.clone(),
            identity: identity.map(str::to_owned),
            before_ms: self.before_ms,
            streams: false,
        }
    }
}

/// Hashes identities with a key that only controllers have, so that a copy of the store cannot confirm a guess.
pub(super) struct Hasher(hmac::Key);

impl Hasher {
    pub async fn new(cx: &Context) -> Result<Hasher, Error> {
        let key = cx.cipher().await?.derive("erased identities");
        Ok(Hasher(hmac::Key::new(hmac::HMAC_SHA256, &key)))
    }

    pub fn hash(&self, tenant: &Tenant, identity: &str) -> String {
        let tag = hmac::sign(&self.0, format!("{tenant}/{identity}").as_bytes());
        hex(&tag.as_ref()[..16])
    }
}

#[cfg(test)]
mod tests {
    use longspan_store::{decode, encode};

    use super::*;

    #[test]
    fn version_1_opens_and_outlasts_a_yearly_backup() {
        let fixture = include_str!("tombstone-v1.json").trim();
        let tombstone: Tombstone = decode(fixture).unwrap();
        assert_eq!(encode(&tombstone), fixture);
        let has_expired = |days| tombstone.has_expired(tombstone.before_ms + days * DAY_MS);
        assert!(!has_expired(400) && has_expired(401));
    }
}
