//! Counters and views of the core, for metrics and `/debug`.

use longspan_proto::{
    ids::{NodeId, Position, TrackId},
    time::Time,
};

/// Gauges of one core, and counters since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Tracks known, cached ones without receivers included.
    pub tracks: usize,
    /// Receivers: subscriptions of peers and of this node.
    pub subscriptions: usize,
    /// Bytes in all caches, frames' overhead included.
    pub cache_bytes: usize,
    /// Groups in all caches.
    pub cache_groups: usize,
    /// Connected neighbours.
    pub peers: usize,
    /// Tracks that move to a better upstream now.
    pub moves: usize,
    /// Tracks that leave a failing upstream now.
    pub rescues: usize,
    /// Frames accepted into a cache.
    pub frames_received: u64,
    /// Frames sent to peers, counted for each receiver.
    pub frames_forwarded: u64,
    /// Frames delivered to local consumers.
    pub frames_local: u64,
    /// Frames that were cached already.
    pub frames_duplicate: u64,
    /// Frames that arrived after a gap in their group, or after its end.
    pub frames_gap: u64,
    /// Frames of unknown streams.
    pub frames_unknown: u64,
    /// Frames that found the cache full of newest groups.
    pub frames_cache_full: u64,
    /// Groups dropped for one receiver: older than its budget.
    pub groups_stale: u64,
    /// Groups dropped for one receiver: its link cannot carry its tracks.
    pub groups_congested: u64,
    /// Groups dropped for one receiver: evicted before they were sent.
    pub groups_evicted: u64,
    /// Groups dropped for one receiver: they never arrived completely.
    pub groups_broken: u64,
    /// Upstreams lost (connection gone, ended, or timed out).
    pub upstream_lost: u64,
    /// Tracks that moved from one upstream to another.
    pub moves_done: u64,
    /// Tracks that left a full link.
    pub shed: u64,
    /// Moves that no neighbour accepted.
    pub moves_failed: u64,
    /// Moves away from a failing upstream that were cancelled because it recovered.
    pub rescues_spared: u64,
    /// Subscriptions refused or ended by this node, by reason.
    pub refused: Rejected,
    /// Peers that violated the protocol.
    pub disconnects: u64,
    /// Inputs that were ignored because they did not fit the core's state.
    pub ignored: u64,
}

/// Ended subscriptions by reason; the names are those of `EndReason`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rejected([u64; 11]);

impl Rejected {
    /// The names, in the order of `EndReason`'s numbers.
    const NAMES: [&'static str; 11] = [
        "finished",
        "not_found",
        "loop",
        "too_many_hops",
        "over_budget",
        "over_capacity",
        "forbidden",
        "unreachable",
        "timeout",
        "limit",
        "superseded",
    ];

    /// Each reason's name and count.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Self::NAMES.into_iter().zip(self.0)
    }

    pub(super) fn count(&mut self, reason: longspan_proto::wire::EndReason) {
        self.0[reason as usize] += 1;
    }
}

/// One track as it stands, for `/debug` and for checking invariants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrackView {
    /// The track.
    pub track: TrackId,
    /// The nodes it crosses, the origin first, this node last; empty while not confirmed.
    pub chain: Vec<NodeId>,
    /// The connection that it comes from.
    pub upstream: Option<super::PeerKey>,
    /// The neighbour it is moving to.
    pub moving_to: Option<NodeId>,
    /// It moves away from a degraded link.
    pub urgent: bool,
    /// Receivers.
    pub receivers: usize,
    /// Bytes in its cache.
    pub bytes: usize,
    /// Groups in its cache.
    pub groups: usize,
    /// The last position received.
    pub last: Option<Position>,
    /// The cached groups, oldest first.
    pub held: Vec<GroupView>,
}

/// A cached group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupView {
    /// Its number.
    pub group: u64,
    /// The first cached frame.
    pub first: u64,
    /// The frame after the last cached one.
    pub end: u64,
    /// More frames may come.
    pub open: bool,
    /// When a newer group began.
    pub superseded: Option<Time>,
}
