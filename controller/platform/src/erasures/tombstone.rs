//! What is remembered of an erasure, so that neither a late room action nor a restored backup undoes it.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use longspan_core::state::{key, query};
use longspan_proto::{
    ids::{Room, Tenant},
    text::hex,
    version,
};
use longspan_store::{Resource, Transaction, archive::Query, decode};
use serde::{Deserialize, Serialize};

use super::{Erasures, Scope};
use crate::{Error, Services, context::Context};

const DAY_MS: u64 = 24 * 3_600_000;
/// How long a tombstone is kept, in ms: longer than yearly backups are apart.
const KEPT_MS: u64 = 400 * DAY_MS;
/// An erasure can wait for the database, so a dump can still have what was erased this long before it, in ms.
const PENDING_MS: u64 = 30 * DAY_MS;
// limit: remembered erasures | tenant | The oldest is forgotten
const MAX_TOMBSTONES: usize = 50_000;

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

impl Erasures {
    /// The tombstone of a pending erasure. None: the backbone's version has none yet.
    pub(super) async fn tombstone(&self, scope: &Scope) -> Result<Option<Tombstone>, Error> {
        if self.cx.backbone.inspect(query::backbone_version).await? < version::CURRENT {
            return Ok(None);
        }
        // A new leader may still be reading them.
        drop(self.tombstones.read().await?);
        let identity_hash = match &scope.identity {
            Some(identity) => Some(Hasher::new(&self.cx).await?.hash(&scope.tenant, identity)),
            None => None,
        };
        Ok(Some(Tombstone {
            tenant: scope.tenant.clone(),
            room: scope.room.clone(),
            identity_hash,
            before_ms: scope.before_ms,
            restore_ms: 0,
        }))
    }

    /// Stores a tombstone, unless that is done.
    pub(super) fn remember(
        &self,
        tx: &mut Transaction,
        id: &String,
        tombstone: &Tombstone,
    ) -> Result<(), Error> {
        if self.tombstones.get(tx, id)?.is_some() {
            return Ok(());
        }
        let excess = {
            let all = self.tombstones.scan(tx)?;
            let excess = all.find(&tombstone.tenant).nth_back(MAX_TOMBSTONES - 1);
            excess.map(|(id, _)| id.clone())
        };
        if let Some(oldest) = excess {
            self.tombstones.delete(tx, &oldest)?;
        }
        Ok(self.tombstones.put(tx, id, tombstone)?)
    }

    /// The tombstones that a restored store lacks, and those whose data a restored database may have, as they are to be
    /// stored once they are applied.
    async fn undone(&self) -> Result<Vec<(String, Tombstone)>, Error> {
        let lost = self.cx.backbone.inspect(query::lost_tombstones).await?;
        let lost = lost.into_iter();
        let mut undone = Vec::from_iter(lost.filter_map(|(id, value)| Some((id, decode(&value)?))));
        let mark = self.cx.archive.mark().read().await?.get(&()).cloned();
        let all = self.tombstones.read().await?;
        if let Some((dumped_ms, restore_ms)) = mark.and_then(|mark| mark.lost) {
            let is_undone = |tombstone: &Tombstone| {
                // The archive keeps the erasures of tenants, and repeats them itself.
                let is_partial = tombstone.room.is_some() || tombstone.identity_hash.is_some();
                is_partial
                    && tombstone.restore_ms != restore_ms
                    && dumped_ms < tombstone.before_ms + PENDING_MS
            };
            for (id, tombstone) in all.all().filter(|(_, tombstone)| is_undone(tombstone)) {
                let applied = Tombstone {
                    restore_ms,
                    ..Tombstone::clone(tombstone)
                };
                undone.push((id.clone(), applied));
            }
        }
        Ok(undone)
    }
}

impl Services {
    /// Erases the history again that a restored store or database has brought back. Groups and nodes have no backups.
    pub(super) async fn repeat_undone_erasures(&self) -> Result<(), Error> {
        let mut undone = self.erasures.undone().await?;
        let tenants = undone.iter().map(|(_, tombstone)| tombstone.tenant.clone());
        for tenant in BTreeSet::from_iter(tenants) {
            let own =
                Vec::from_iter(undone.extract_if(.., |(_, tombstone)| tombstone.tenant == tenant));
            let hashes = own
                .iter()
                .filter_map(|(_, tombstone)| tombstone.identity_hash.clone());
            let identities = self.find_identities(&tenant, hashes.collect()).await?;
            drop(self.cx.archive.erasures().read().await?);
            for (id, tombstone) in &own {
                let scope = match &tombstone.identity_hash {
                    Some(hash) => identities
                        .get(hash)
                        .map(|identity| tombstone.scope(Some(identity))),
                    None => Some(tombstone.scope(None)),
                };
                let repeated = self.cx.change(|tx| {
                    if let Some(scope) = &scope {
                        // A new ID, because the archive may still count the first erasure as applied.
                        let id = super::new_id(scope)?;
                        self.cx.archive.erase(tx, &id, &scope.history())?;
                    }
                    Ok(self.erasures.tombstones.put(tx, id, tombstone)?)
                });
                repeated.await?;
            }
        }
        Ok(())
    }

    /// The identities in a tenant's attendance that have one of these hashes, by hash.
    async fn find_identities(
        &self,
        tenant: &Tenant,
        mut hashes: BTreeSet<String>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut found = BTreeMap::new();
        if hashes.is_empty() {
            return Ok(found);
        }
        let hasher = Hasher::new(&self.cx).await?;
        let visit = |identity: &str| {
            if let Some(hash) = hashes.take(&hasher.hash(tenant, identity)) {
                found.insert(hash, identity.to_owned());
            }
        };
        let query = Query::of(Some(tenant), None);
        self.classes.visit_identities(query, visit).await?;
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use longspan_store::encode;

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
