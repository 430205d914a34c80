//! Moves tracks to another upstream, make before break: the new one is asked to start at the first missing position, and
//! takes over once it delivers. Few tracks move at once, the others wait in a queue.

use std::time::Duration;

use longspan_proto::time::Time;

use super::{
    FailoverCause, Forwarder,
    selection::Decision,
    track::{self, Track},
    upstreams::Purpose,
};

/// The pause before the second attempt of a move; doubled for each further one, up to `Limits::move_attempts` for one route
/// table.
const MOVE_PAUSE: Duration = Duration::from_millis(250);

impl Forwarder {
    /// The route table or the neighbours have changed: searches continue at once, and tracks may have better paths.
    pub(super) fn paths_changed(&mut self, now: Time) {
        let keys: Vec<_> = self.tracks.iter().map(|(key, _)| key).collect();
        for key in keys {
            self.path_changed(now, key);
        }
        self.start_migrations(now);
    }

    /// The same for one track. Its move is only queued.
    pub(super) fn path_changed(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if track.is_own() || track.ended.is_some() {
            return;
        }
        if track.upstreams.active.is_some() {
            track.upstreams.migration.start_over();
            self.plan_migration(now, key);
        } else if track.upstreams.requests.is_empty() && !track.receivers.is_empty() {
            track.upstreams.refused.clear();
            self.search(now, key);
        }
    }

    /// Queues a track that should leave its upstream, or sets the time of the next check.
    pub(super) fn plan_migration(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let queued = track.upstreams.migration.queued;
        if track.upstreams.migration.next.is_some() || queued == Some(Purpose::Recover) {
            return;
        }
        let decision = self.decide(now, track);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let migration = &mut track.upstreams.migration;
        match decision {
            Decision::Stay => {}
            Decision::CheckAt(at) => {
                migration.next = Some(at);
                self.touch(key);
            }
            Decision::Migrate(_, cause) if queued.is_none() => {
                migration.queued = Some(Purpose::Migrate);
                migration.urgent = cause.is_some();
                match cause {
                    Some(_) => self.move_queue.push_front(key),
                    None => self.move_queue.push_back(key),
                }
            }
            Decision::Migrate(..) => {}
            // It may be in the other queue already, behind tracks with sound upstreams.
            Decision::Recover(_) => {
                migration.queued = Some(Purpose::Recover);
                self.rescue_queue.push_back(key);
            }
        }
    }

    /// A track stays if it has no receivers, or already has requests.
    fn decide(&self, now: Time, track: &Track) -> Decision {
        let is_free = track.upstreams.requests.is_empty() && track.deadlines.finishing.is_none();
        match is_free && !track.receivers.is_empty() {
            true => self.selection(now, track).decide(),
            false => Decision::Stay,
        }
    }

    /// Starts as many of the queued moves as the limits allow, the urgent ones first.
    pub(super) fn start_migrations(&mut self, now: Time) {
        while self.rescues < self.config.limits.rescues
            && let Some(key) = self.rescue_queue.pop_front()
        {
            self.start_migration(now, key);
        }
        while let Some(&key) = self.move_queue.front() {
            let migration = self.tracks.get(key).map(|t| &t.upstreams.migration);
            let urgent = migration.is_some_and(|migration| migration.urgent);
            if self.moves >= self.config.limits.moves_at_once(self.tracks.len(), urgent) {
                break;
            }
            self.move_queue.pop_front();
            // A track whose upstream failed has left through the other queue.
            if migration.is_some_and(|migration| migration.queued == Some(Purpose::Migrate)) {
                self.start_migration(now, key);
            }
        }
    }

    fn start_migration(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let queued = track.upstreams.migration.queued.take();
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        match self.decide(now, track) {
            Decision::Recover(path) => {
                // Either the neighbour has failed or only the link to it. If the best path leads over the neighbour, one around
                // it is requested as well.
                let is_doubtful = track.upstreams.is_over_active(&path);
                self.request(now, key, path, Purpose::Recover);
                if is_doubtful {
                    self.request_next(now, key, Purpose::Recover);
                }
            }
            Decision::Migrate(path, cause) if queued == Some(Purpose::Migrate) => {
                self.request(now, key, path, Purpose::Migrate);
                if let Some(track) = self.tracks.get_mut(key) {
                    let known = &mut track.upstreams.failover.cause;
                    *known = known.or(cause.map(|cause| (cause, now)));
                }
            }
            _ => self.plan_migration(now, key),
        }
    }

    /// Every neighbour that was asked refused: the next best path is tried at once, all again after a pause.
    pub(super) fn migration_failed(&mut self, now: Time, key: track::Key) {
        self.stats.moves_failed += 1;
        if let Some(track) = self.tracks.get_mut(key) {
            track.upstreams.migration.next = None;
        }
        self.plan_migration(now, key);
        let limit = self.config.limits.move_attempts;
        if let Some(track) = self.tracks.get_mut(key)
            && track.upstreams.migration.queued.is_none()
        {
            track.upstreams.refused.clear();
            let cause = &mut track.upstreams.failover.cause;
            cause.take_if(|(cause, _)| *cause == FailoverCause::Degraded);
            let migration = &mut track.upstreams.migration;
            migration.attempts += 1;
            let pause = MOVE_PAUSE * 2u32.saturating_pow(migration.attempts.min(8) - 1);
            migration.next = (migration.attempts < limit).then_some(now + pause);
            self.touch(key);
            self.backfill(now, key);
        }
    }

    pub(super) fn migration_due(&mut self, now: Time, key: track::Key) {
        if let Some(track) = self.tracks.get_mut(key)
            && track.upstreams.migration.next.is_some_and(|at| at <= now)
        {
            track.upstreams.migration.next = None;
            self.plan_migration(now, key);
            self.start_migrations(now);
        }
    }
}
