//! Collects the input of path selection: the paths along which a track may come, and the nodes behind this one.

use longspan_proto::{ids::NodeId, time::Time, wire::Role};
use longspan_topology::policy::Media;

use super::{
    Forwarder,
    connections::fits,
    peer::Peer,
    receiver::To,
    selection::{Candidate, Selection},
    track::Track,
};

impl Forwarder {
    pub(super) fn selection<'a>(&self, now: Time, track: &'a Track) -> Selection<'a> {
        let active = track.upstreams.active.as_ref();
        let peer = active.and_then(|upstream| self.peers.get(&upstream.peer));
        Selection {
            now,
            upstreams: &track.upstreams,
            candidates: self.candidates(now, track),
            branch: self.branch(now, track),
            max_nodes: self.max_nodes(track),
            is_unhealthy: peer.is_some_and(Peer::avoided),
            has_receivers: !track.receivers.attached.is_empty(),
            hold: self.config.hold,
        }
    }

    /// The paths to a track's origin that begin at a connected neighbour, the best first.
    pub(super) fn candidates(&self, now: Time, track: &Track) -> Vec<Candidate> {
        let origin = &track.request.origin;
        let table = self.table_paths(track);
        // The path in the subscription comes first until it has failed, unless the track has receivers already.
        let hint = Some(&track.request.hint).filter(|path| !path.is_empty());
        let is_fresh = track.upstreams.search.rounds == 0 && track.receivers.attached.is_empty();
        let (first, later) = if is_fresh { (hint, None) } else { (None, hint) };
        let by_table = table.iter().map(|(_, path)| path);
        let known = first.into_iter().chain(by_table).chain(later).cloned();
        // Last, the origin's relays and the origin itself, if they are neighbours.
        let relays = self.routes.entries(origin);
        let over_relays = relays.map(|relay| vec![relay.clone(), origin.clone()]);
        let paths = known.chain(over_relays).chain([vec![origin.clone()]]);
        let crossed = self.crossed(track);
        let paths = paths.filter(|path| self.is_allowed(&crossed, path));
        paths
            .filter_map(|path| self.candidate(now, track, &table, path))
            .collect()
    }

    /// None if the path does not begin at a neighbour that forwards.
    pub(super) fn candidate(
        &self,
        now: Time,
        track: &Track,
        table: &[(u64, Vec<NodeId>)],
        path: Vec<NodeId>,
    ) -> Option<Candidate> {
        let neighbour = path.first()?;
        let (key, peer) = self.connection(now, track, &path)?;
        if peer.role != Role::Relay && path.len() > 1 {
            return None;
        }
        // The origin has the track, and so have the nodes on its path before the failing upstream.
        let has_track =
            *neighbour == track.request.origin || track.upstreams.chain.contains(neighbour);
        let rtt = peer.rtt.filter(|_| has_track);
        Some(Candidate {
            table_us: table
                .iter()
                .find(|(_, known)| *known == path)
                .map(|(cost_us, _)| *cost_us),
            peer: key,
            extra_us: peer.extra_us,
            holder_us: rtt.map(|rtt| rtt.as_micros() as u64 / 2),
            is_unhealthy: peer.avoided(),
            is_full: !self.routes.is_open(&self.config.node, &path) || !fits(track, key, peer),
            is_cordoned: self.is_cordoned(peer),
            is_downstream: !track.is_confirmed() && self.serves(track, neighbour),
            path,
        })
    }

    /// Whether a neighbour gets a track from here.
    pub(super) fn serves(&self, track: &Track, node: &NodeId) -> bool {
        let mut receivers = track
            .receivers
            .attached
            .iter()
            .filter_map(|r| self.receivers.get(*r));
        receivers.any(|receiver| receiver.is_for(node))
    }

    /// The route table's paths that a track may take with their costs in µs, the best first.
    pub(super) fn table_paths(&self, track: &Track) -> Vec<(u64, Vec<NodeId>)> {
        let (class, origin) = (self.class_of(track), &track.request.origin);
        let (routes, me) = (&self.routes, &self.config.node);
        if class == 0 || routes.classes.contains_key(&class) {
            return routes.paths_with_costs(class, me, origin);
        }
        // The store has lost the track's policy, which stays in force.
        let is_allowed =
            |node: &NodeId| node == origin || track.request.terms.allow(routes.country(node));
        let mut paths = routes.paths_with_costs(0, me, origin);
        paths.retain(|(_, path)| path.iter().all(is_allowed));
        paths
    }

    /// The number of a track's paths in the route table.
    pub(super) fn class_of(&self, track: &Track) -> u8 {
        let media = Media::of_track(&track.id.track);
        self.routes.class_for(track.request.terms.policy, media)
    }

    /// The nodes that a path for the track must not cross: those that the subscription of a waiting receiver has crossed. The
    /// one with the fewest nodes counts, so that a track is found for some if it would be too long for others.
    pub(super) fn crossed(&self, track: &Track) -> Vec<NodeId> {
        if !track.receivers.attached.is_empty() {
            return Vec::new();
        }
        let waiting = track
            .receivers
            .waiting
            .iter()
            .filter_map(|r| self.receivers.get(*r));
        let rows = waiting.map(|receiver| &receiver.crossed);
        rows.min_by_key(|row| row.len())
            .cloned()
            .unwrap_or_default()
    }

    /// Whether a path crosses no node twice and is short enough.
    fn is_allowed(&self, crossed: &[NodeId], path: &[NodeId]) -> bool {
        let is_crossed = |node: &NodeId| *node == self.config.node || crossed.contains(node);
        crossed.len() + path.len() <= self.config.hop_limit + 1 && !path.iter().any(is_crossed)
    }

    /// The longest path that is short enough for all receivers. A route table has the best path from one node only: if every
    /// node on a track's path followed its own table, the whole would become too long, and tracks would move to and fro.
    fn max_nodes(&self, track: &Track) -> usize {
        let receivers = track
            .receivers
            .iter()
            .filter_map(|r| self.receivers.get(*r));
        let behind = receivers.filter_map(|receiver| {
            let To::Peer(peer, _) = receiver.to else {
                return None;
            };
            // A relay has receivers itself.
            let for_others = self.peers.get(&peer)?.role == Role::Relay;
            Some(receiver.crossed.len().max(1 + usize::from(for_others)))
        });
        (self.config.hop_limit + 1).saturating_sub(behind.max().unwrap_or(0))
    }

    /// The longest row of nodes that get the track through this one, without those on the new path.
    pub(super) fn crossed_by_receivers(&self, track: &Track, path: &[NodeId]) -> Vec<NodeId> {
        let receivers = track
            .receivers
            .attached
            .iter()
            .filter_map(|r| self.receivers.get(*r));
        let rows = receivers.map(|receiver| &receiver.crossed);
        let rows = rows.filter(|row| !row.iter().any(|node| path.contains(node)));
        rows.max_by_key(|row| row.len())
            .cloned()
            .unwrap_or_default()
    }
}
