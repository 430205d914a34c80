//! Erases the data of tenants, rooms and participants at all placement groups and nodes (docs/decisions/erasure.md).
//!
//! An erasure is stored with the change that causes it (`Erasures::plan`), and is pending until all have applied it.
//!
//! * `resource`: what is stored; `requests`: removes rooms and erases participants; `kept`: what that cannot change.
//! * `progress`: applies erasures; `tombstone`: what is remembered of them; `restores`: repeats them.
//! * `empty_start`: clears a room for a new class.

mod empty_start;
mod kept;
mod progress;
mod requests;
mod resource;
mod restores;
mod tombstone;

use std::collections::BTreeMap;

use longspan_api as api;
use longspan_proto::{
    ids::{RoomName, Tenant},
    text::hex,
};
use longspan_store::{Collection, Transaction};
use longspan_telemetry::Row;

pub use self::{empty_start::Start, resource::Scope};
use self::{
    resource::{Erasure, PENDING},
    tombstone::{Hasher, Tombstone},
};
use crate::{Error, context::Context, secrets::random};

/// See the [module](self).
#[derive(Clone)]
pub struct Erasures {
    all: Collection<Erasure>,
    tombstones: Collection<Tombstone>,
    cx: Context,
}

impl Erasures {
    pub(crate) fn new(cx: &Context) -> Erasures {
        Erasures {
            all: cx.leader.collection(),
            tombstones: cx.leader.collection(),
            cx: cx.clone(),
        }
    }

    /// Adds an erasure to a transaction, and returns its ID. Every erasure is created here. The caller adds the audit
    /// record.
    pub(crate) fn plan(&self, tx: &mut Transaction, scope: Scope) -> Result<String, Error> {
        let id = new_id(&scope)?;
        self.cx.archive.erase(tx, &id, &scope.history())?;
        let erasure = Erasure::new(scope);
        match erasure.kind() {
            api::ErasureKind::Tenant => self.all.put_beyond_limit(tx, &id, &erasure)?,
            _ => self.all.put(tx, &id, &erasure)?,
        }
        Ok(id)
    }

    /// Fails if a limit would refuse an erasure. Otherwise it counts against the tenant's limit until the returned
    /// transaction, which must not be committed, is dropped.
    async fn reserve(&self, scope: Scope) -> Result<Transaction, Error> {
        // A new leader may still be reading them.
        drop(self.all.read().await?);
        drop(self.cx.archive.erasures().read().await?);
        let mut tx = Transaction::default();
        self.plan(&mut tx, scope)?;
        Ok(tx)
    }

    /// The erasures that concern a room, and that a group or node has not applied yet. Reads only the cache's index.
    pub fn pending(&self, room: &RoomName) -> Result<Vec<Scope>, Error> {
        let all = self.all.view()?;
        let labels = [Some(&room.room), None].map(|name| resource::label(&room.tenant, name));
        let pending = labels.iter().flat_map(|label| all.find(label));
        Ok(pending.map(|(_, erasure)| erasure.scope.clone()).collect())
    }

    /// The erasures that cover what a room had at this time (Unix ms). A complete erasure of a participant has its identity
    /// if that is among `suspects`, and otherwise an empty one.
    pub(crate) async fn since(
        &self,
        room: &RoomName,
        at_ms: u64,
        suspects: &[&str],
    ) -> Result<Vec<Scope>, Error> {
        let covers = |scope: &Scope| at_ms < scope.before_ms && scope.message().covers_room(room);
        let mut scopes = BTreeMap::new();
        for (id, erasure) in self.all.read().await?.of_tenant(Some(&room.tenant)) {
            if covers(&erasure.scope) {
                scopes.insert(id.clone(), erasure.scope.clone());
            }
        }
        let remembered: Vec<_> = (self.tombstones.read().await?.find(&room.tenant))
            .filter(|(_, tombstone)| at_ms < tombstone.before_ms && covers(&tombstone.scope(None)))
            .map(|(id, tombstone)| (id.clone(), tombstone.clone()))
            .collect();
        let mut by_hash = BTreeMap::new();
        if !remembered.is_empty() && !suspects.is_empty() {
            let hasher = Hasher::new(&self.cx).await?;
            by_hash.extend(
                suspects
                    .iter()
                    .map(|name| (hasher.hash(&room.tenant, name), *name)),
            );
        }
        for (id, tombstone) in remembered {
            let hash = tombstone.identity_hash.as_ref();
            let identity = hash.map(|hash| by_hash.get(hash).copied().unwrap_or_default());
            if scopes
                .get(&id)
                .is_none_or(|listed| listed.identity.as_deref() == Some(""))
            {
                scopes.insert(id, tombstone.scope(identity));
            }
        }
        Ok(scopes.into_values().collect())
    }

    /// See [`ErasedRooms`].
    pub(crate) async fn erased_rooms(&self) -> Result<ErasedRooms, Error> {
        let (all, mut cut_offs) = (self.all.read().await?, BTreeMap::<String, u64>::new());
        for (_, erasure) in all.find(PENDING) {
            let scope = &erasure.scope;
            if scope.identity.is_none() {
                let label = resource::label(&scope.tenant, scope.room.as_ref());
                let cut_off = cut_offs.entry(label).or_default();
                *cut_off = scope.before_ms.max(*cut_off);
            }
        }
        Ok(ErasedRooms(cut_offs))
    }

    /// The erasures of one tenant or of all, the oldest first, that were requested since this time (Unix ms).
    pub async fn list(
        &self,
        tenant: Option<&Tenant>,
        since_ms: u64,
    ) -> Result<Vec<api::Erasure>, Error> {
        let all = self.all.read().await?;
        let own = all.of_tenant(tenant);
        let own = own.filter(|(_, erasure)| erasure.scope.requested_ms() >= since_ms);
        Ok(own.map(|(id, erasure)| erasure.view(id)).collect())
    }

    /// Fails while a placement group may still have messages or events of a removed tenant of this name.
    pub(crate) async fn check_tenant_is_erased(&self, tenant: &Tenant) -> Result<(), Error> {
        let all = self.all.read().await?;
        let mut pending = all.find(&resource::label(tenant, None));
        let blocking = pending.find(|(_, erasure)| {
            erasure.kind() == api::ErasureKind::Tenant && erasure.awaits_groups()
        });
        blocking.map_or(Ok(()), |(id, erasure)| {
            Err(Error::Refused(
                erasure.not_yet(id, &format!("tenant {tenant}")),
            ))
        })
    }
}

/// IDs sort by their cut-off.
fn new_id(scope: &Scope) -> Result<String, Error> {
    Ok(format!(
        "er-{:011x}{}",
        scope.before_ms,
        hex(&random::<3>()?)
    ))
}

/// The removed tenants and rooms whose records a node may still have: the latest cut-off for each label, Unix ms.
pub(crate) struct ErasedRooms(BTreeMap<String, u64>);

impl ErasedRooms {
    /// Whether a record's node has yet to erase it.
    pub fn covers(&self, record: &Row) -> bool {
        let cut_off = |room: &str| self.0.get(&format!("{}/{room}", record.tenant)).copied();
        cut_off("").max(cut_off(&record.room)) > Some(record.start_ms())
    }
}
