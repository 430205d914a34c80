//! Stores tombstones, and repeats their erasures after a restore.

use std::collections::{BTreeMap, BTreeSet};

use longspan_core::state::query;
use longspan_proto::{ids::Tenant, version};
use longspan_store::{Transaction, archive::Query, decode};

use super::{
    Erasures, Scope,
    tombstone::{DAY_MS, Hasher, Tombstone},
};
use crate::{Error, Services};

/// An erasure can wait for the database, so a dump can still have what was erased this long before it, in ms.
const PENDING_MS: u64 = 30 * DAY_MS;
// limit: remembered erasures | tenant | The oldest is forgotten
const MAX_TOMBSTONES: usize = 50_000;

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
