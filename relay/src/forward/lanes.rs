//! Divides the tracks of a busy link among its connections. The receiving end chooses, by rendezvous hashing: a new lane
//! takes an equal share from each of the others, and a lost one moves only its own tracks.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use longspan_proto::time::Time;

use super::{Forwarder, PeerKey, peer::Peer, track::Track};

impl Forwarder {
    pub(super) fn lane_up(&mut self, now: Time, key: PeerKey, primary: PeerKey) {
        let is_new = !self.peers.contains_key(&key);
        let Some(first) = self.peers.get_mut(&primary).filter(|_| is_new) else {
            self.stats.ignored += 1;
            return;
        };
        first.lanes.push(key);
        let (node, net) = (first.node.clone(), first.net.clone());
        let mut lane = Peer::new(node, first.role, net, first.is_standby);
        (lane.primary, lane.rtt, lane.extra_us) = (Some(primary), first.rtt, first.extra_us);
        self.peers.insert(key, lane);
        self.paths_changed(now);
    }

    /// The healthy connection of a link that a track belongs on; the first one if none is healthy.
    pub(super) fn lane<'a>(
        &'a self,
        track: &Track,
        primary: (PeerKey, &'a Peer),
    ) -> (PeerKey, &'a Peer) {
        if primary.1.lanes.is_empty() {
            return primary;
        }
        let lanes = primary.1.lanes.iter();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        lanes
            .filter_map(|key| Some((*key, self.peers.get(key)?)))
            .chain([primary])
            .filter(|(_, peer)| !peer.avoided())
            .max_by_key(|(key, _)| hasher.hash_one((&track.id, key.0)))
            .unwrap_or(primary)
    }

    /// The first connection of a connection's link.
    pub(super) fn link_of(&self, key: PeerKey) -> PeerKey {
        let primary = self.peers.get(&key).and_then(|peer| peer.primary);
        primary.unwrap_or(key)
    }
}
