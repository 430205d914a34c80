//! Fetches for new receivers what was sent before this node subscribed: the newest group from its start, or everything after
//! the position at which they resume. It is requested from the active upstream, as a second subscription.

use std::time::Duration;

use longspan_proto::{
    ids::Position,
    time::Time,
    wire::{EndReason, Start},
};

use super::{
    Forwarder, PeerKey, StreamKey, track,
    upstreams::{Purpose, Requests},
};

/// How long a backfill may take.
pub(super) const BACKFILL_FOR: Duration = Duration::from_secs(3);
/// The pause before the start of the newest group is requested again. The reason for its absence, a full link or an upstream
/// that searches itself, may last for minutes and concern thousands of tracks.
const REFILL_PAUSE: Duration = Duration::from_secs(1);

impl Forwarder {
    /// Requests what the receivers of a track lack, unless its upstream is failing or being replaced: then the next one is
    /// asked.
    pub(super) fn backfill(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let Some(active) = &track.upstreams.active else {
            return;
        };
        let is_failing = track.upstreams.failover.cause.is_some();
        let is_busy = !track.upstreams.requests.is_empty() || track.deadlines.finishing.is_some();
        if is_failing || is_busy {
            return;
        }
        let receivers = track
            .receivers
            .attached
            .iter()
            .filter_map(|r| self.receivers.get(*r));
        let starts = receivers.filter_map(|receiver| receiver.lacks(&track.cache));
        let is_due = |start: &Start| *start != Start::Latest || track.deadlines.refill.is_none();
        let start = starts.filter(is_due).min_by_key(|start| match start {
            Start::At(position) => (0, *position),
            Start::Latest => (1, Position::default()),
        });
        let Some(start) = start else {
            return;
        };
        if start == Start::Latest && active.start == Start::Latest {
            // It is what the active upstream begins with.
            return;
        }
        let mut path = active.chain.clone();
        path.reverse();
        let path = (active.peer, &path[..]);
        // Without a budget, as it is old by nature.
        if let Some(mut upstream) = self.subscribe_to(now, key, path, start, 0, Vec::new()) {
            // The upstream is known to work, so its answer has more time than usual.
            upstream.deadline = Some(now + BACKFILL_FOR);
            self.change_requests(key, |requests| requests.push(upstream, Purpose::Backfill));
        }
    }

    /// A backfill has ended. `from`: its start.
    pub(super) fn backfill_over(&mut self, now: Time, key: track::Key, from: Start) {
        for receiver in self.attached(key) {
            if let Some(receiver) = self.receivers.get_mut(receiver) {
                receiver.filled(from);
            }
        }
        self.notify_all(now, key);
        self.watch_unfed(now, key);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if from == Start::Latest && track.cache.latest().is_none() {
            track.deadlines.refill = Some(now + REFILL_PAUSE);
        }
        // A better path had to wait.
        track.upstreams.migration.look_now();
        self.touch(key);
        self.plan_migration(now, key);
        self.start_migrations(now);
        self.backfill(now, key);
    }

    /// Requests the start of the newest group again, if a receiver still lacks it.
    pub(super) fn refill_due(&mut self, now: Time, key: track::Key) {
        if let Some(track) = self.tracks.get_mut(key)
            && track.deadlines.refill.is_some_and(|at| at <= now)
        {
            track.deadlines.refill = None;
            self.backfill(now, key);
        }
    }

    /// A stream of the backfill has reached what is held: the rest is not wanted.
    pub(super) fn overlapped(
        &mut self,
        now: Time,
        key: track::Key,
        peer: PeerKey,
        stream: StreamKey,
    ) {
        self.stop(peer, stream);
        self.change_requests(key, Requests::set_overlapping);
        self.finish_backfill(now, key);
    }

    /// Ends the backfill once it has brought everything that was missing.
    pub(super) fn finish_backfill(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let requests = &track.upstreams.requests;
        let is_backfill = requests.purpose() == Some(Purpose::Backfill);
        let Some(upstream) = requests.iter().next().filter(|_| is_backfill) else {
            return;
        };
        let is_whole = match upstream.start {
            Start::Latest => upstream.overlaps || track.cache.latest().is_some(),
            // Each group has its own stream: held groups may arrive before missing ones, which the upstream may have to
            // fetch itself.
            Start::At(start) => {
                upstream.overlaps && track.cache.is_whole_from(upstream.first.unwrap_or(start))
            }
        };
        if upstream.streams.is_empty() && is_whole {
            let (peer, sub) = (upstream.peer, upstream.sub);
            self.leave(now, key, peer, sub, EndReason::Finished);
        }
    }
}
