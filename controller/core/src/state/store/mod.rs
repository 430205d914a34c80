//! What the leader knows of the store: a copy of its resources, its era and revision, and whether it can be reached.

pub(super) mod commit;
pub(super) mod loss;

use std::{collections::BTreeMap, sync::Arc};

use longspan_proto::{ids::Generation, time::Time};
use longspan_store::{self as store, Entry, LeaseId, Revision, Snapshot, Write, decode};
use serde::de::DeserializeOwned;

use self::loss::StoreLoss;
use super::{Event, StoreCall, StoreMut, calls::Purpose, key::Key, resource};

#[derive(Default)]
pub(crate) struct Store {
    /// The revision of this controller's election resource; 0 before it was elected.
    election: Revision,
    /// The store can be reached.
    is_up: bool,
    /// Why it could not be reached last.
    why_lost: Arc<str>,
    lost_at: Time,
    era: u16,
    /// The era to which the store's is to be raised.
    wanted_era: u16,
    loss: StoreLoss,
    /// The store's highest revision so far.
    revision: Revision,
    /// The store's highest revision since all resources were last read. It is lower than `revision` if the
    /// store was restored from a backup.
    read_revision: Revision,
    /// The store's resources, as far as they are known.
    mirror: BTreeMap<Key, StoredValue>,
    /// The last known revision of each resource that this controller has deleted, until the watch reports the deletion. The
    /// watch may report that revision before it.
    deleted: BTreeMap<Key, Revision>,
}

/// A resource as the store had it last.
#[derive(Debug, Clone)]
pub(crate) struct StoredValue {
    pub revision: Revision,
    pub lease: Option<LeaseId>,
    pub value: Arc<str>,
}

impl From<&Entry> for StoredValue {
    fn from(entry: &Entry) -> StoredValue {
        StoredValue {
            revision: entry.revision,
            lease: entry.lease,
            value: entry.value.clone(),
        }
    }
}

/// A change of the store that was not known yet.
pub(crate) enum Changed {
    Put(Key, StoredValue),
    /// With the lease that held the resource.
    Deleted(Key, Option<LeaseId>),
}

impl Store {
    pub fn new() -> Store {
        Store {
            why_lost: "it has not been read yet".into(),
            ..Store::default()
        }
    }

    pub fn election(&self) -> Revision {
        self.election
    }

    pub fn era(&self) -> u16 {
        self.era
    }

    pub fn is_up(&self) -> bool {
        self.is_up
    }

    /// Since when it cannot be reached; none: it can, or has never been read.
    pub fn lost_since(&self) -> Option<Time> {
        (!self.is_up && self.election != 0).then_some(self.lost_at)
    }

    pub fn mirror(&self) -> &BTreeMap<Key, StoredValue> {
        &self.mirror
    }

    pub fn wanted_era(&self) -> u16 {
        self.wanted_era
    }

    pub fn observe_revision(&mut self, revision: Revision) {
        // While the store is lost, resources are read again, maybe of an older revision.
        if self.is_up {
            self.read_revision = self.read_revision.max(revision);
        }
        self.revision = self.revision.max(revision);
    }

    fn mirror_put(&mut self, key: Key, stored: StoredValue) {
        // There is a generation for every stream of the last hours, so they are read when needed.
        if !matches!(key, Key::Generation(..)) {
            self.mirror.insert(key, stored);
        }
    }

    /// Takes writes into the mirror that this controller has committed. What they say is known already.
    /// Returns the keys that were put.
    pub fn mirror_writes(&mut self, writes: &[Write], revision: Revision) -> Vec<Key> {
        let mut put = Vec::new();
        self.observe_revision(revision);
        for write in writes {
            let Some(key) = Key::parse(write.key()) else {
                continue;
            };
            let known = self.mirror.get(&key);
            if known.is_some_and(|known| known.revision > revision) {
                continue;
            }
            match write {
                Write::Put { value, lease, .. } => {
                    let stored = StoredValue {
                        revision,
                        lease: *lease,
                        value: value.as_str().into(),
                    };
                    self.mirror_put(key.clone(), stored);
                    put.push(key);
                }
                Write::Delete(_) => {
                    self.mirror.remove(&key);
                }
            }
        }
        put
    }

    /// A resource, if it is stored and this program can read it.
    pub fn decoded<T: DeserializeOwned>(&self, key: &Key) -> Option<T> {
        decode(&self.mirror.get(key)?.value)
    }

    /// The revision that nodes compare: the era in the upper 16 bits, the store's revision below. It never
    /// falls: a store that was restored with a lower revision has a higher era.
    pub fn wire_revision(&self) -> u64 {
        u64::from(self.era) << 48 | self.revision & ((1 << 48) - 1)
    }

    /// The same with the store's present revision, which the next leader exceeds even after a restore.
    pub fn sealed_revision(&self) -> u64 {
        u64::from(self.era) << 48 | self.read_revision & ((1 << 48) - 1)
    }

    /// A generation and HLS base above all earlier ones.
    pub fn next_issued(
        &self,
        last: Option<resource::Issued>,
        unix_seconds: u64,
    ) -> resource::Issued {
        match last {
            None => resource::Issued {
                generation: Generation::new(self.era, 1),
                hls_base: unix_seconds,
            },
            Some(last) => {
                let (era, counter) = (last.generation.era(), last.generation.counter());
                let generation = if self.era > era {
                    Generation::new(self.era, 1)
                } else {
                    Generation::new(era, counter + 1)
                };
                resource::Issued {
                    generation,
                    hls_base: unix_seconds.max(last.hls_base + 1),
                }
            }
        }
    }

    /// The message for a request that needs the store, if the store is not available. `what`: such as
    /// "nothing can be changed now".
    pub fn refuses(&self, what: &str) -> Option<String> {
        let why = &self.why_lost;
        (!self.is_up).then(|| format!("the store is unavailable, so {what}: {why}"))
    }

    /// The store was read. Returns whether it was emptied or restored from a backup since it was read last.
    pub fn reconnected(
        &mut self,
        election: Revision,
        era: u16,
        last_audit: u64,
        revision: Revision,
    ) -> bool {
        self.election = election;
        self.era = self.era.max(era);
        let has_lost = self.loss.store_read(era, last_audit) || revision < self.read_revision;
        self.read_revision = revision;
        self.observe_revision(revision);
        self.is_up = true;
        has_lost
    }

    /// This controller has deleted a resource.
    pub fn forget(&mut self, key: Key) {
        if let Some(stored) = self.mirror.remove(&key) {
            self.deleted.insert(key, stored.revision);
        }
    }

    /// A lease has ended. Forgets those of these resources that it held.
    pub fn forget_leased(&mut self, lease: LeaseId, keys: Vec<Key>) {
        // The watch reports any others. A search of all resources would stall the leader when many leases end.
        for key in keys {
            if self
                .mirror
                .get(&key)
                .is_some_and(|stored| stored.lease == Some(lease))
            {
                self.mirror.remove(&key);
            }
        }
    }
}

impl StoreMut<'_> {
    /// Ends the leases of earlier runs of nodes that are connected as a new run.
    pub fn revoke_stale_leases(&mut self) {
        let stale = self.nodes.values().filter_map(|node| {
            let stored = self.store.mirror.get(&Key::Node(node.info.id.clone()))?;
            let lease = stored.lease?;
            (node.conn.is_some() && lease != node.lease).then_some(lease)
        });
        for lease in Vec::from_iter(stale) {
            self.revoke(lease);
        }
    }

    pub fn lost(&mut self, why: Arc<str>) {
        self.store.why_lost = why;
        if std::mem::replace(&mut self.store.is_up, false) {
            self.store.lost_at = self.cx.now.time;
            self.cx.event(Event::StoreLost);
            self.push_store_state();
        }
    }

    /// Replaces all resources. Returns the keys of the earlier ones.
    pub fn replace_mirror(&mut self, snapshot: &Snapshot, has_lost: bool) -> Vec<Key> {
        let before = std::mem::take(&mut self.store.mirror);
        self.store.deleted.clear();
        for entry in &snapshot.entries {
            if let Some(key) = Key::parse(&entry.key) {
                self.store.mirror_put(key, entry.into());
            }
        }
        if has_lost {
            self.store.keep_safeguards(&before);
            self.notice_loss(self.store.era);
        } else {
            // Repeats an attempt that failed because the store was unavailable.
            self.raise_era();
        }
        self.cx.event(Event::Leading {
            election: self.store.election,
            era: self.store.era,
        });
        before.into_keys().collect()
    }

    /// Takes an event of a batch with this revision into the mirror. None: it is outdated, or not the state's.
    pub fn mirror_event(&mut self, event: store::Event, revision: Revision) -> Option<Changed> {
        self.follow_audit_log(&event);
        match event {
            store::Event::Put(entry) => {
                let key = Key::parse(&entry.key)?;
                let known = self.store.mirror.get(&key).map(|known| &known.revision);
                if known.max(self.store.deleted.get(&key)) >= Some(&entry.revision) {
                    return None;
                }
                let stored = StoredValue::from(&entry);
                self.store.mirror_put(key.clone(), stored.clone());
                let stored = self.store.loss.replace_kept(&key, stored);
                Some(Changed::Put(key, stored))
            }
            store::Event::Delete(key) => {
                let key = Key::parse(&key)?;
                if self.store.deleted.get(&key) < Some(&revision) {
                    self.store.deleted.remove(&key);
                }
                let known = self.store.mirror.get(&key);
                if known.is_some_and(|known| known.revision > revision) {
                    return None;
                }
                let deleted = self.store.mirror.remove(&key);
                self.store.loss.kept.remove(&key);
                Some(Changed::Deleted(
                    key,
                    deleted.and_then(|deleted| deleted.lease),
                ))
            }
        }
    }

    /// Ends the lease of a node's earlier run.
    pub fn revoke(&mut self, lease: LeaseId) {
        self.store
            .mirror
            .retain(|_, stored| stored.lease != Some(lease));
        if self.store.is_up {
            self.cx.call(Purpose::RevokeStale, StoreCall::Revoke(lease));
        }
    }
}

/// Sets or removes an entry of a map of decoded resources. Returns whether that changed it.
pub(crate) fn set_entry<K: Ord, V: PartialEq>(
    map: &mut BTreeMap<K, V>,
    key: K,
    value: Option<V>,
) -> bool {
    let is_changed = map.get(&key) != value.as_ref();
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    is_changed
}
