//! Counts the bytes that each track sends to each neighbour, for the node's records.

use std::collections::BTreeMap;

use longspan_proto::ids::{Net, NodeId, TrackId};

use super::{PeerKey, peer::Peer, track};

/// Pairs of neighbour and track between two calls of [`Tally::take`]. Further ones are not counted.
const MAX_ENTRIES: usize = 1 << 18;

/// The payload of one track's frames to one neighbour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// The track.
    pub track: TrackId,
    /// The neighbour.
    pub to: NodeId,
    /// The net of its connection.
    pub net: Net,
    /// The bytes.
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Tally(BTreeMap<(PeerKey, track::Key), Sent>);

impl Tally {
    pub fn add(&mut self, key: (PeerKey, track::Key), peer: &Peer, track: &TrackId, bytes: usize) {
        if let Some(sent) = self.0.get_mut(&key) {
            sent.bytes += bytes as u64;
        } else if self.0.len() < MAX_ENTRIES {
            let sent = Sent {
                track: track.clone(),
                to: peer.node.clone(),
                net: peer.net.clone(),
                bytes: bytes as u64,
            };
            self.0.insert(key, sent);
        }
    }

    pub fn take(&mut self) -> impl Iterator<Item = Sent> + use<> {
        std::mem::take(&mut self.0).into_values()
    }
}
