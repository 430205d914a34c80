//! A light node's directory: only the hashes of its entries, as thousands of nodes could not decode them on one machine.

use std::collections::HashMap;

use bytes::Bytes;
use longspan_proto::{
    directory,
    hash::{FNV_OFFSET, fnv1a},
};
use prost::Message;

/// Of a `Directory`.
#[derive(Clone, PartialEq, Message)]
struct Whole {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    nodes: Vec<Bytes>,
    #[prost(fixed64, tag = "5")]
    digest: u64,
}

/// Of a `Node`.
#[derive(Clone, PartialEq, Message)]
struct Named {
    #[prost(bytes = "bytes", tag = "1")]
    id: Bytes,
}

/// Of a `DirectoryChange`.
#[derive(Clone, PartialEq, Message)]
struct Change {
    #[prost(fixed64, tag = "1")]
    base: u64,
    #[prost(message, required, tag = "2")]
    changed: Whole,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    gone: Vec<Bytes>,
    #[prost(fixed64, repeated, tag = "4")]
    gone_entries: Vec<u64>,
}

#[derive(Default)]
pub struct Directory {
    pub digest: u64,
    /// By the hashes of their names.
    pub entries: HashMap<u64, u64>,
    /// The parts of the next one that have arrived.
    pub parts: Vec<u8>,
}

impl Directory {
    /// Takes the last bytes of a whole directory or of a change.
    pub fn take(&mut self, last: &[u8], is_whole: bool) -> Result<(), String> {
        let malformed = |why: prost::DecodeError| why.to_string();
        let name = |id: Bytes| fnv1a(FNV_OFFSET, id);
        self.parts.extend_from_slice(last);
        let bytes = Bytes::from(std::mem::take(&mut self.parts));
        let new = if is_whole {
            self.entries.clear();
            Whole::decode(bytes).map_err(malformed)?
        } else {
            let change = Change::decode(bytes).map_err(malformed)?;
            if change.base != self.digest {
                *self = Directory::default();
                return Err("a change of another directory".into());
            }
            for id in change.gone {
                self.entries.remove(&name(id));
            }
            if !change.gone_entries.is_empty() {
                self.entries
                    .retain(|_, hash| !change.gone_entries.contains(hash));
            }
            change.changed
        };
        for node in new.nodes {
            let hash = directory::hash(&node);
            let id = Named::decode(node).map_err(malformed)?.id;
            self.entries.insert(name(id), hash);
        }
        self.digest = new.digest;
        Ok(())
    }
}
