//! What a node may rely on without a controller, and how old that is.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    control::{self, RoomState, SnapshotEntry},
    ids::RoomName,
    snapshot::{room_key, tenant_key},
    time::Time,
};
use prost::Message;

/// How far a node's snapshot can be relied on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Knowledge {
    /// The time since a controller confirmed it; `None`: the node has never had one.
    pub age: Option<Duration>,
    /// The age up to which new admissions may rest on it.
    pub max_age: Duration,
    /// The store's era and revision.
    pub revision: u64,
    /// The number of its entries. An edge has none.
    pub entries: usize,
}

impl Knowledge {
    /// For how much longer new admissions may rest on it.
    pub fn remaining(&self) -> Duration {
        self.max_age
            .saturating_sub(self.age.unwrap_or(Duration::MAX))
    }

    /// Whether new admissions may rest on it; else why not.
    pub fn check(&self) -> Result<(), String> {
        match self.age {
            None => Err("no controller has sent a snapshot".into()),
            Some(_) if self.max_age.is_zero() => {
                Err("admissions without a controller are switched off".into())
            }
            Some(age) if age >= self.max_age => Err(format!(
                "the snapshot is {} s old, and controller.snapshot_max_age is {} s",
                age.as_secs(),
                self.max_age.as_secs()
            )),
            Some(_) => Ok(()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    revision: u64,
    max_age: Duration,
    digest: u64,
    backbone_version: u32,
    /// A time, and the age then.
    confirmed: Option<(Time, Duration)>,
    /// The tenant and the value, by key.
    entries: BTreeMap<String, (String, Bytes)>,
    /// What has arrived of the next change.
    parts: Option<control::Snapshot>,
    /// A change was refused, so the next ones lack their base.
    has_refused: bool,
}

impl Snapshot {
    pub fn restore(now: Time, saved: control::Snapshot, age: Duration) -> Snapshot {
        let mut snapshot = Snapshot::default();
        snapshot.handle(now, saved);
        snapshot.confirmed = Some((now, age));
        snapshot
    }

    /// Returns the keys that have changed. `None`: the change is incomplete, or older than this snapshot.
    pub fn handle(&mut self, now: Time, mut change: control::Snapshot) -> Option<Vec<String>> {
        if let Some(mut first) = self.parts.take().filter(|_| !change.is_whole) {
            first.entries.append(&mut change.entries);
            first.removed.append(&mut change.removed);
            (change.is_whole, change.entries, change.removed) =
                (first.is_whole, first.entries, first.removed);
        }
        if change.has_more {
            self.parts = Some(change);
            return None;
        }
        self.has_refused =
            change.revision < self.revision || (self.has_refused && !change.is_whole);
        if self.has_refused {
            return None;
        }
        let mut keys = change.removed;
        if change.is_whole {
            keys.extend(std::mem::take(&mut self.entries).into_keys());
        }
        for key in &keys {
            self.entries.remove(key);
        }
        for SnapshotEntry { key, tenant, value } in change.entries {
            keys.push(key.clone());
            // A slice would keep the whole message in memory.
            self.entries
                .insert(key, (tenant, Bytes::copy_from_slice(&value)));
        }
        (self.revision, self.digest) = (change.revision, change.digest);
        self.backbone_version = change.backbone_version;
        self.max_age = Duration::from_millis(change.max_age_ms);
        self.confirmed = Some((now, Duration::ZERO));
        Some(keys)
    }

    pub fn end_session(&mut self) {
        (self.parts, self.has_refused) = (None, false);
    }

    pub fn is_on(&self) -> bool {
        !self.max_age.is_zero()
    }

    pub fn knowledge(&self, now: Time) -> Knowledge {
        Knowledge {
            age: self
                .confirmed
                .map(|(at, age)| age.saturating_add(now.saturating_since(at))),
            max_age: self.max_age,
            revision: self.revision,
            entries: self.entries.len(),
        }
    }

    /// All but the entries.
    pub fn head(&self) -> control::Snapshot {
        control::Snapshot {
            revision: self.revision,
            max_age_ms: self.max_age.as_millis() as u64,
            digest: self.digest,
            backbone_version: self.backbone_version,
            is_whole: true,
            ..Default::default()
        }
    }

    pub fn entries(&self) -> Vec<SnapshotEntry> {
        let all = self.entries.clone().into_iter();
        all.map(|(key, (tenant, value))| SnapshotEntry { key, tenant, value })
            .collect()
    }

    /// `reader`: the tenant to which the reader is confined.
    pub fn get(&self, key: &str, reader: Option<&str>) -> Option<Bytes> {
        let (tenant, value) = self.entries.get(key)?;
        reader
            .is_none_or(|reader| reader == tenant)
            .then(|| value.clone())
    }

    /// A room's settings, whatever their age; else why they are unknown.
    pub fn settings(&self, room: &RoomName) -> Result<RoomState, String> {
        let default = self.get(&tenant_key(&room.tenant), None);
        let default = default.ok_or_else(|| format!("tenant {} is unknown", room.tenant))?;
        let own = self.get(&room_key(room), None);
        if own.as_ref().is_some_and(Bytes::is_empty) {
            return Err(format!(
                "room {} has settings that only other countries hold",
                room.room
            ));
        }
        let settings = RoomState::decode(own.unwrap_or(default));
        Ok(RoomState {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            revision: self.revision,
            ..settings
                .map_err(|why| format!("the settings of room {} are invalid: {why}", room.room))?
        })
    }
}
