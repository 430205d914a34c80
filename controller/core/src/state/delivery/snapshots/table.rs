//! The entries of all countries' snapshots, with their digests and their unsent changes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use longspan_proto::{
    control::{Snapshot, SnapshotEntry},
    directory::hash_of,
};
use prost::Message;

/// The digest of a snapshot without entries. No digest is 0.
pub(super) const EMPTY_DIGEST: u64 = 1;
/// The bytes in one message, unless that would need more than [`MAX_PARTS`].
const PART: usize = 64 << 10;
/// The messages of one snapshot, which take an eighth of a session's queue. A larger snapshot has larger parts.
const MAX_PARTS: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<String, Entry>,
    /// The XOR of the hashes of what a country gets that no entry names.
    common_digest: u64,
    /// How each other country's differs from it.
    differences: BTreeMap<String, u64>,
    /// What relays were last sent under the keys that have changed since.
    replaced: BTreeMap<String, Option<Entry>>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Entry {
    pub tenant: String,
    /// The countries that get `value`.
    pub countries: Vec<String>,
    pub value: Bytes,
    /// What all others get.
    pub elsewhere: Option<Bytes>,
}

impl Entry {
    pub fn everywhere(tenant: String, value: Bytes) -> Entry {
        Entry {
            tenant,
            elsewhere: Some(value),
            ..Entry::default()
        }
    }

    fn in_country(&self, key: &str, country: &String) -> Option<SnapshotEntry> {
        let own = self.countries.contains(country).then_some(&self.value);
        Some(self.with_value(key, own.or(self.elsewhere.as_ref())?))
    }

    fn with_value(&self, key: &str, value: &Bytes) -> SnapshotEntry {
        SnapshotEntry {
            key: key.to_owned(),
            tenant: self.tenant.clone(),
            value: value.clone(),
        }
    }
}

impl Table {
    /// Sets or removes an entry. Returns whether that changed it.
    pub fn set(&mut self, key: String, entry: Option<Entry>) -> bool {
        if self.entries.get(&key) == entry.as_ref() {
            return false;
        }
        let before = self.entries.remove(&key);
        for entry in before.iter().chain(&entry) {
            let hash = |value: &Bytes| hash_of(&entry.with_value(&key, value));
            let elsewhere = entry.elsewhere.as_ref().map_or(0, hash);
            self.common_digest ^= elsewhere;
            for country in &entry.countries {
                *self.differences.entry(country.clone()).or_default() ^=
                    elsewhere ^ hash(&entry.value);
            }
        }
        self.entries.extend(entry.map(|entry| (key.clone(), entry)));
        self.replaced.entry(key).or_insert(before);
        true
    }

    /// Replaces the entries with this prefix in all countries. Returns whether that changed any.
    pub fn replace(&mut self, prefix: &str, entries: Vec<SnapshotEntry>) -> bool {
        let kept = BTreeSet::from_iter(entries.iter().map(|entry| &entry.key));
        let removed = Vec::from_iter(self.keys(prefix).filter(|key| !kept.contains(key)).cloned());
        let mut is_changed = false;
        for key in removed {
            is_changed |= self.set(key, None);
        }
        for SnapshotEntry { key, tenant, value } in entries {
            is_changed |= self.set(key, Some(Entry::everywhere(tenant, value)));
        }
        is_changed
    }

    pub fn keys<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a String> {
        let keys = self.entries.range(prefix.to_owned()..).map(|(key, _)| key);
        keys.take_while(move |key| key.starts_with(prefix))
    }

    pub fn digest(&self, country: &str) -> u64 {
        (self.common_digest ^ self.differences.get(country).unwrap_or(&0)) | EMPTY_DIGEST
    }

    pub fn whole(&self, country: &String) -> Snapshot {
        let entries = self.entries.iter();
        Snapshot {
            is_whole: true,
            entries: entries
                .filter_map(|(key, entry)| entry.in_country(key, country))
                .collect(),
            ..Snapshot::default()
        }
    }

    /// What has changed for a country since [`forget_changes`](Self::forget_changes).
    pub fn changes(&self, country: &String) -> Snapshot {
        let mut changes = Snapshot::default();
        for (key, before) in &self.replaced {
            let seen = |entry: Option<&Entry>| entry?.in_country(key, country);
            match seen(self.entries.get(key)) {
                same if same == seen(before.as_ref()) => {}
                Some(entry) => changes.entries.push(entry),
                None => changes.removed.push(key.clone()),
            }
        }
        changes
    }

    pub fn forget_changes(&mut self) {
        self.replaced.clear();
    }
}

/// Splits a snapshot into messages.
pub(super) fn parts(mut snapshot: Snapshot) -> Vec<Snapshot> {
    let limit = PART.max(snapshot.encoded_len().div_ceil(MAX_PARTS));
    let mut entries = std::mem::take(&mut snapshot.entries).into_iter();
    let mut removed = std::mem::take(&mut snapshot.removed).into_iter();
    let mut parts = Vec::<Snapshot>::new();
    while parts.last().is_none_or(|last| last.has_more) {
        let (mut part, mut bytes) = (snapshot.clone(), 0);
        while bytes < limit
            && let Some(entry) = entries.next()
        {
            bytes += entry.encoded_len();
            part.entries.push(entry);
        }
        while bytes < limit
            && let Some(key) = removed.next()
        {
            bytes += key.len();
            part.removed.push(key);
        }
        part.is_whole &= parts.is_empty();
        part.has_more = entries.len() + removed.len() > 0;
        parts.push(part);
    }
    parts
}
