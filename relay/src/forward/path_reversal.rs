//! A node on a track's path subscribes to the track here: it has lost its upstream, and its best path leads over a node that
//! gets the track from it. If this were refused as a loop, both would lose the track though there is a path. Instead, this
//! node requests the track along a path around the other one, which waits and then gets it from here: the direction between
//! the two is reversed.

use std::time::Duration;

use longspan_proto::{ids::NodeId, time::Time};

use super::{
    FailoverCause, Forwarder, receiver,
    track::{self, Track},
    upstreams::{LostBy, Purpose},
};

/// If a track's last frame is not older than this, the other node has not lost it, and only looks for a better path. Less
/// than the time until a suspicion, more than the time between two video frames.
const QUIET: Duration = Duration::from_millis(60);

impl Forwarder {
    /// Whether this node should request the track along a path around `asker`, which waits.
    pub(super) fn should_reverse(&self, now: Time, track: &Track, asker: &NodeId) -> bool {
        let upstreams = &track.upstreams;
        let Some(active) = &upstreams.active else {
            return false;
        };
        let is_quiet = |at: Time| now.saturating_since(at) >= QUIET;
        // While the nodes have different route tables, a track must not move to and fro.
        let is_settled = upstreams
            .migration
            .hold_until
            .is_none_or(|until| until <= now);
        let is_free = matches!(upstreams.requests.purpose(), None | Some(Purpose::Recover));
        active.last_frame.is_none_or(is_quiet)
            && is_settled
            && is_free
            && track.deadlines.finishing.is_none()
            && !track.receivers.is_empty()
            && upstreams.chain.contains(asker)
            && self.candidates(now, track).iter().any(|candidate| {
                !candidate.is_unhealthy
                    && !candidate.path.contains(asker)
                    && *candidate.neighbour() != active.node
            })
    }

    /// Requests the track along a path around `asker`, whose subscription waits.
    pub(super) fn reverse_path(
        &mut self,
        now: Time,
        key: track::Key,
        receiver: receiver::Key,
        asker: NodeId,
    ) {
        let deadline = self.receivers.get(receiver).and_then(|r| r.deadline);
        if let Some(track) = self.tracks.get_mut(key) {
            track.receivers.wait(receiver, deadline);
        }
        self.route_around(now, key, LostBy::Above(asker));
    }

    /// Requests a track along a path around a node that has lost it.
    pub(super) fn route_around(&mut self, now: Time, key: track::Key, lost_by: LostBy) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let upstreams = &mut track.upstreams;
        if upstreams.failover.lost_by.is_none() {
            upstreams.failover.lost_by = Some(lost_by);
            let cause = &mut upstreams.failover.cause;
            cause.get_or_insert((FailoverCause::Upstream, now));
            upstreams.migration.start_over();
            upstreams.refused.clear();
        }
        self.touch(key);
        self.plan_migration(now, key);
        self.start_migrations(now);
    }

    /// A waiting receiver was removed. If it was the reason to avoid a node, the track stays with its upstream.
    pub(super) fn waiting_gone(&mut self, now: Time, key: track::Key) {
        let track = self.tracks.get(key);
        let lost_by = track.and_then(|track| track.upstreams.failover.lost_by.as_ref());
        let (Some(track), Some(LostBy::Above(asker))) = (track, lost_by) else {
            return;
        };
        let waiting = track.receivers.waiting.iter();
        let mut waiting = waiting.filter_map(|r| self.receivers.get(*r));
        if !waiting.any(|receiver| receiver.crossed.contains(asker)) {
            self.upstream_recovered(now, key);
            self.start_migrations(now);
        }
    }
}
