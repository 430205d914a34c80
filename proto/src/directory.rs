//! Versions of the directory, and the changes between them (WIRE.md, "Directory").

use std::{
    collections::{BTreeSet, HashSet},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use aws_lc_rs::digest::{Context, SHA256, digest};
use bytes::Bytes;
use prost::Message;

use crate::control::{Directory, DirectoryChange, Node};

/// A node in the directory. Versions share the entries that have not changed, which makes comparing them cheap.
#[derive(Debug, Clone)]
pub struct Entry {
    /// With its encoding.
    node: Arc<(Node, Vec<u8>)>,
    hash: u64,
}

impl Entry {
    /// The entry of this node.
    pub fn new(node: Node) -> Entry {
        let encoded = node.encode_to_vec();
        Entry {
            hash: hash(&encoded),
            node: Arc::new((node, encoded)),
        }
    }

    /// The node's name.
    pub fn id(&self) -> &str {
        &self.node().id
    }

    /// The node.
    pub fn node(&self) -> &Node {
        &self.node.0
    }

    /// A copy with a change.
    pub fn with(&self, change: impl FnOnce(&mut Node)) -> Entry {
        let mut node = self.node().clone();
        change(&mut node);
        Entry::new(node)
    }
}

/// One version of the directory, as a controller keeps it.
#[derive(Debug)]
pub struct Snapshot {
    entries: Vec<Entry>,
    /// All fields but the nodes.
    rest: Directory,
    /// Many nodes get it, so its encodings are kept.
    is_shared: bool,
    encoded: OnceLock<Bytes>,
    /// Encoded changes, by the digests of their bases.
    changes: Mutex<Vec<(u64, Bytes)>>,
}

impl Snapshot {
    /// `entries` are ordered by name. `rest` has neither nodes nor a digest.
    pub fn new(entries: Vec<Entry>, mut rest: Directory) -> Snapshot {
        let hashes: Vec<_> = entries.iter().map(|it| it.hash.to_le_bytes()).collect();
        let mut all = Context::new(&SHA256);
        all.update(hashes.as_flattened());
        all.update(&rest.encode_to_vec());
        rest.digest = prefix(all.finish().as_ref());
        Snapshot {
            entries,
            rest,
            is_shared: true,
            encoded: OnceLock::new(),
            changes: Mutex::default(),
        }
    }

    /// The nodes, ordered by name.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The directory of one edge: the entries at these places, in ascending order.
    pub fn subset(&self, places: &[usize]) -> Snapshot {
        let entries = places.iter().map(|at| self.entries[*at].clone());
        let rest = Directory {
            digest: 0,
            is_subset: true,
            ..self.rest.clone()
        };
        Snapshot {
            is_shared: false,
            ..Snapshot::new(entries.collect(), rest)
        }
    }

    /// Whether it is that [`subset`](Self::subset) of `whole`.
    pub fn is_subset(&self, whole: &Snapshot, places: &[usize]) -> bool {
        let (own, other) = (&self.rest, &whole.rest);
        let hashes = places.iter().map(|at| whole.entries[*at].hash);
        hashes.eq(self.entries.iter().map(|it| it.hash))
            && *own
                == Directory {
                    digest: own.digest,
                    is_subset: true,
                    ..other.clone()
                }
    }

    /// Whether it has this node.
    pub fn contains(&self, id: &str) -> bool {
        self.entries.binary_search_by(|it| it.id().cmp(id)).is_ok()
    }

    /// Identifies its content, at any controller.
    pub fn digest(&self) -> u64 {
        self.rest.digest
    }

    /// The message with all nodes.
    pub fn whole(&self) -> Directory {
        let nodes = self.entries.iter().map(|it| it.node().clone());
        Directory {
            nodes: nodes.collect(),
            ..self.rest.clone()
        }
    }

    /// [`whole`](Self::whole), encoded only once: with thousands of nodes that takes milliseconds.
    pub fn encoded(&self) -> Bytes {
        let encode = || self.encode_with(self.entries.iter()).into();
        match self.is_shared {
            true => self.encoded.get_or_init(encode).clone(),
            false => encode(),
        }
    }

    /// The encoded message that changes `base` into this version. Most nodes hold the same base, and share it.
    pub fn encoded_change(&self, base: &Snapshot) -> Bytes {
        const KEPT: usize = 16;
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, known)) = changes.iter().find(|it| it.0 == base.digest()) {
            return known.clone();
        }
        let change = self.change_from(base);
        if self.is_shared && base.is_shared {
            changes.truncate(KEPT - 1);
            changes.push((base.digest(), change.clone()));
        }
        change
    }

    /// The same for a base of which only the digest and the hashes of its nodes are known.
    pub fn encoded_change_of_hashes(&self, base: u64, hashes: &[u64]) -> Bytes {
        let mut gone: HashSet<u64> = hashes.iter().copied().collect();
        let new = self.entries.iter().filter(|it| !gone.remove(&it.hash));
        let changed = self.encode_with(new);
        let change = DirectoryChange {
            base,
            gone_entries: Vec::from_iter(hashes.iter().copied().filter(|it| gone.contains(it))),
            ..DirectoryChange::default()
        };
        with_changed(&change, &changed)
    }

    fn change_from(&self, base: &Snapshot) -> Bytes {
        let (mut new, mut gone) = (Vec::new(), Vec::new());
        let mut old = base.entries.iter().peekable();
        for entry in &self.entries {
            let is_gone = |it: &&Entry| it.hash != entry.hash && it.id() < entry.id();
            while let Some(entry) = old.next_if(is_gone) {
                gone.push(entry.id().to_owned());
            }
            let before = old.next_if(|it| it.hash == entry.hash || it.id() == entry.id());
            if before.is_none_or(|it| it.hash != entry.hash) {
                new.push(entry);
            }
        }
        gone.extend(old.map(|it| it.id().to_owned()));
        let change = DirectoryChange {
            base: base.digest(),
            gone,
            ..DirectoryChange::default()
        };
        with_changed(&change, &self.encode_with(new.into_iter()))
    }

    /// This directory with only these nodes.
    fn encode_with<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> Vec<u8> {
        let mut bytes = self.rest.encode_to_vec();
        entries.for_each(|entry| append_field(&mut bytes, 1, &entry.node.1));
        bytes
    }
}

fn with_changed(change: &DirectoryChange, changed: &[u8]) -> Bytes {
    let mut bytes = change.encode_to_vec();
    append_field(&mut bytes, 2, changed);
    bytes.into()
}

/// Appends a message that is encoded already, as a field with a number below 16.
fn append_field(bytes: &mut Vec<u8>, number: u8, message: &[u8]) {
    const LENGTH_DELIMITED: u8 = 2;
    bytes.push(number << 3 | LENGTH_DELIMITED);
    prost::encode_length_delimiter(message.len(), bytes).expect("a vector grows");
    bytes.extend_from_slice(message);
}

/// The first 8 bytes of the SHA-256 of an encoded message.
pub fn hash(encoded: &[u8]) -> u64 {
    prefix(digest(&SHA256, encoded).as_ref())
}

/// The [`hash`] of a message.
pub fn hash_of(message: &impl Message) -> u64 {
    hash(&message.encode_to_vec())
}

fn prefix(hash: &[u8]) -> u64 {
    u64::from_le_bytes(hash.first_chunk().copied().unwrap_or_default())
}

/// A change is not for the directory that the node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a change of directory {base:016x} does not apply to directory {held:016x}")]
pub struct OtherBase {
    /// The digest in the change.
    pub base: u64,
    /// The digest of the node's directory.
    pub held: u64,
}

/// Reads what [`Snapshot::encoded`] returns.
pub fn decode(encoded: Bytes) -> Result<Directory, prost::DecodeError> {
    Directory::decode(encoded)
}

/// A change as it is sent.
pub fn encode_change(change: &DirectoryChange) -> Bytes {
    change.encode_to_vec().into()
}

/// Reads what [`encode_change`] returns.
pub fn decode_change(encoded: Bytes) -> Result<DirectoryChange, prost::DecodeError> {
    DirectoryChange::decode(encoded)
}

/// The directory after a change, its nodes ordered by name.
pub fn apply(held: Directory, change: DirectoryChange) -> Result<Directory, OtherBase> {
    let (base, digest) = (change.base, held.digest);
    let Some(mut directory) = change.changed.filter(|_| base == digest) else {
        return Err(OtherBase { base, held: digest });
    };
    let changed = directory.nodes.iter().map(|it| &it.id);
    let outdated: BTreeSet<&String> = changed.chain(&change.gone).collect();
    let mut kept = held.nodes;
    kept.retain(|it| !outdated.contains(&it.id));
    if !change.gone_entries.is_empty() {
        let gone: HashSet<u64> = change.gone_entries.into_iter().collect();
        kept.retain(|it| !gone.contains(&hash_of(it)));
    }
    directory.nodes.append(&mut kept);
    directory.nodes.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection, prelude::*, test_runner::RngSeed};

    use super::*;

    /// The boot IDs of nodes by name, a controller's port, and the backbone's version.
    type Content = (BTreeMap<String, u64>, u8, u32);

    fn snapshot((nodes, port, version): &Content) -> Snapshot {
        let entry = |(id, boot_id): (&String, &u64)| {
            Entry::new(Node {
                id: id.clone(),
                boot_id: *boot_id,
                ..Node::default()
            })
        };
        let rest = Directory {
            controllers: vec![format!("https://controller:{port}")],
            backbone_version: *version,
            ..Directory::default()
        };
        Snapshot::new(nodes.iter().map(entry).collect(), rest)
    }

    fn content() -> impl Strategy<Value = Content> {
        let name = (0..12u8).prop_map(|n| format!("n{n}"));
        (
            collection::btree_map(name, 0..2u64, 0..10),
            0..2u8,
            9..11u32,
        )
    }

    #[test]
    fn a_change_of_the_backbone_version_alone_reaches_an_edge() {
        let nodes = BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 1)]);
        let [old, new] = [9, 10].map(|version| snapshot(&(nodes.clone(), 0, version)));
        let (held, next) = (old.subset(&[1]), new.subset(&[1]));
        assert!(!held.is_subset(&new, &[1]));
        assert_ne!(held.digest(), next.digest());
        let change = decode_change(next.encoded_change(&held)).unwrap();
        assert_eq!(apply(held.whole(), change).unwrap().backbone_version, 10);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn changes_name_only_what_differs_and_lead_to_each_version(
            versions in collection::vec(content(), 2..8),
        ) {
            let mut held = decode(snapshot(&versions[0]).encoded()).unwrap();
            for (old, new) in versions.iter().zip(&versions[1..]) {
                let (base, next) = (snapshot(old), snapshot(new));
                prop_assert_eq!(base.digest() == next.digest(), old == new);
                prop_assert_eq!(next.encoded_change(&next), next.change_from(&next));
                let change = decode_change(next.encoded_change(&base)).unwrap();
                let differing = new.0.iter().filter(|(id, boot)| old.0.get(*id) != Some(*boot));
                let changed = change.changed.iter().flat_map(|it| &it.nodes);
                prop_assert!(changed.map(|it| &it.id).eq(differing.map(|it| it.0)));
                prop_assert!(change.gone.iter().eq(old.0.keys().filter(|id| !new.0.contains_key(*id))));
                prop_assert_eq!(apply(next.whole(), change.clone()).is_ok(), old == new);
                let hashes = Vec::from_iter(held.nodes.iter().map(hash_of));
                let of_hashes = decode_change(next.encoded_change_of_hashes(held.digest, &hashes)).unwrap();
                prop_assert_eq!(&of_hashes.changed, &change.changed);
                prop_assert_eq!(&apply(held.clone(), of_hashes).unwrap(), &next.whole());
                held = apply(held, change).unwrap();
                prop_assert_eq!(&held, &next.whole());
            }
        }
    }
}
