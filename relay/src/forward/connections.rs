//! Chooses among the connections to one neighbour, which has one on each net that both share.

use longspan_proto::{ids::NodeId, time::Time, wire::Role};
use longspan_topology::link::LinkState;

use super::{FailoverCause, Forwarder, PeerKey, peer::Peer, selection::FAILING_US, track::Track};

/// What speaks against a connection, in order of importance.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unhealthy: bool,
    has_refused: bool,
    is_cordoned: bool,
    is_full: bool,
    /// It has become much slower than the route table knows.
    is_degraded: bool,
    is_other_than_table: bool,
    /// Where the table names no net, a track stays where it is.
    is_other_than_active: bool,
    rtt_ms: u128,
}

impl Forwarder {
    /// The connection over which a track is requested along a path; none: its first node is no neighbour now.
    pub(super) fn connection(
        &self,
        now: Time,
        track: &Track,
        path: &[NodeId],
    ) -> Option<(PeerKey, &Peer)> {
        // Of equal connections the newest is taken.
        let keys = self.by_node.get(path.first()?)?.iter().rev();
        let mut usable = keys
            .filter_map(|key| Some((*key, self.peers.get(key)?)))
            .filter(|(_, peer)| peer.life != LinkState::Down && !peer.is_standby)
            .map(|primary| self.lane(track, primary))
            .peekable();
        let first = usable.next()?;
        if usable.peek().is_none() {
            return Some(first);
        }
        // Tables have no links from edges.
        let is_relay = first.1.role == Role::Relay;
        let net = self
            .routes
            .first_net(self.class_of(track), path)
            .filter(|_| is_relay);
        let upstreams = &track.upstreams;
        std::iter::once(first)
            .chain(usable)
            .min_by_key(|(key, peer)| Rank {
                is_unhealthy: peer.avoided(),
                has_refused: upstreams.has_refused(&peer.node, *key),
                is_cordoned: self.is_cordoned(peer),
                is_full: upstreams.shed_from(now) == Some(*key) || !fits(track, *key, peer),
                is_degraded: peer.extra_us >= FAILING_US,
                is_other_than_table: net.is_some_and(|net| *net != peer.net),
                is_other_than_active: !upstreams.is_from(*key),
                rtt_ms: peer.rtt.map_or(u128::MAX, |rtt| rtt.as_millis()),
            })
    }

    /// Whether an operator has cordoned the link from a peer.
    pub(super) fn is_cordoned(&self, peer: &Peer) -> bool {
        let mut cordoned = self.routes.cordoned.iter();
        cordoned.any(|(node, net)| *node == peer.node && *net == peer.net)
    }

    pub(super) fn set_standby(&mut self, now: Time, key: PeerKey, is_standby: bool) {
        let Some(peer) = self.peers.get_mut(&key) else {
            return;
        };
        peer.is_standby = is_standby;
        let lanes = peer.lanes.clone();
        if is_standby {
            peer.failover_cause
                .get_or_insert((FailoverCause::Degraded, now));
            self.migrate_from_peer(now, key);
        } else {
            if !peer.is_failing() {
                peer.failover_cause = None;
                self.peer_recovered(now, key);
            }
            self.paths_changed(now);
        }
        for lane in lanes {
            self.set_standby(now, lane, is_standby);
        }
    }

    /// Whether no track crosses a connection in either direction.
    pub fn is_unused(&self, peer: PeerKey) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_none_or(|peer| peer.asked.is_empty() && peer.serving.is_empty())
    }
}

/// Whether the link from a peer has room for a track, as far as the peer has reported. A track fits where it is.
pub(super) fn fits(track: &Track, key: PeerKey, peer: &Peer) -> bool {
    let status = &peer.incoming_status;
    let has_room = status.limit == 0 || status.demand.saturating_add(track.rate()) <= status.limit;
    has_room && !status.condition.is_overloaded() || track.upstreams.is_from(key)
}
