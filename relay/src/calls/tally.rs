//! Counts the bytes of the calls that this node passes on, so that its records show each room whose messages it carried.

use std::collections::BTreeMap;

use longspan_proto::ids::{Generation, Net, NodeId, RoomName, Stream, Track, TrackId};
use parking_lot::Mutex;

use crate::{forward::Sent, peer::Peer};

/// Pairs of room and neighbour between two calls of [`Tally::take`]. Further ones are not counted.
const MAX_ENTRIES: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct Tally(Mutex<BTreeMap<(RoomName, NodeId, Net), u64>>);

impl Tally {
    pub fn add(&self, room: &RoomName, to: &Peer, bytes: usize) {
        let key = (room.clone(), to.node.clone(), to.worker.net.clone());
        let mut counts = self.0.lock();
        if counts.len() < MAX_ENTRIES || counts.contains_key(&key) {
            *counts.entry(key).or_default() += bytes as u64;
        }
    }

    /// What was passed on since the last call, as if it had been on the rooms' log tracks.
    pub fn take(&self) -> impl Iterator<Item = Sent> + use<> {
        let counts = std::mem::take(&mut *self.0.lock());
        counts.into_iter().map(|((room, to, net), bytes)| Sent {
            track: TrackId {
                room,
                stream: Stream::room(),
                track: Track::log(),
                generation: Generation::default(),
            },
            to,
            net,
            bytes,
        })
    }
}
