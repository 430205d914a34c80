//! Failover: reactions to the state of links, faster than a new route table.
//!
//! The tracks of a suspected neighbour are requested from others at once, starting at the first missing position. They move to
//! the first that delivers, and stay if the neighbour recovers before. A link that is down loses its upstreams, whether there
//! is another path or not. A degraded link is left make before break. A track that has moved stays there for a hold time.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::{ids::NodeId, time::Time};
use longspan_topology::link::{Event, LinkState};

use super::{
    Failover, FailoverCause, Forwarder, Output, PeerKey,
    peer::Peer,
    selection::Decision,
    track::{self, Track},
    upstreams::{FailoverState, Purpose},
};

impl Forwarder {
    pub(super) fn link_event(&mut self, now: Time, peer: PeerKey, event: Event) {
        let Some(entry) = self.peers.get_mut(&peer) else {
            self.stats.ignored += 1;
            return;
        };
        let before = entry.life;
        match event {
            Event::Up => {
                entry.life = LinkState::Up;
                let cause = match entry.leaving {
                    true => Some(FailoverCause::Leaving),
                    false => entry.is_standby.then_some(FailoverCause::Degraded),
                };
                entry.failover_cause = cause.map(|cause| (cause, now));
                self.peer_recovered(now, peer);
                if before == LinkState::Down {
                    self.paths_changed(now);
                }
            }
            Event::Suspect(why) => {
                entry.life = LinkState::Suspect;
                entry.failover_cause = Some((why.cause.into(), now));
                self.migrate_from_peer(now, peer);
            }
            Event::Down(why) => {
                entry.life = LinkState::Down;
                let cause = *entry.failover_cause.get_or_insert((why.cause.into(), now));
                let asked = std::mem::take(&mut entry.asked);
                self.lose_upstreams(now, peer, asked, cause);
            }
        }
    }

    pub(super) fn link_costs(&mut self, now: Time, peer: PeerKey, extra_us: u64) {
        let Some(entry) = self.peers.get_mut(&peer) else {
            self.stats.ignored += 1;
            return;
        };
        let grew = extra_us > entry.extra_us;
        entry.extra_us = extra_us;
        // Tracks that have left look for a better path after their hold time.
        if grew {
            self.migrate_from_peer(now, peer);
        }
    }

    /// Looks for other upstreams for the tracks from a peer: audio first, then data, then video.
    pub(super) fn migrate_from_peer(&mut self, now: Time, peer: PeerKey) {
        let Some(entry) = self.peers.get(&peer) else {
            return;
        };
        let cause = entry.failover_cause.filter(|_| entry.avoided());
        let tracks: BTreeSet<_> = entry.asked.values().copied().collect();
        let mut tracks: Vec<_> = tracks.into_iter().collect();
        tracks.sort_by_key(|key| self.tracks.get(*key).map(|t| t.cache.priority()));
        for key in tracks {
            let Some(track) = self.tracks.get_mut(key) else {
                continue;
            };
            match cause {
                _ if !track.upstreams.is_from(peer) => {}
                Some(cause) => self.upstream_fails(key, cause),
                None => track.upstreams.migration.look_now(),
            }
            self.plan_migration(now, key);
        }
        self.start_migrations(now);
    }

    /// A track's upstream is suspected, or will close.
    fn upstream_fails(&mut self, key: track::Key, cause: (FailoverCause, Time)) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let upstreams = &mut track.upstreams;
        upstreams.migration.start_over();
        upstreams.refused.clear();
        upstreams.failover.cause.get_or_insert(cause);
        match upstreams.requests.purpose() {
            // The track was about to move anyway.
            Some(Purpose::Migrate) => {
                self.change_requests(key, |requests| requests.set_purpose(Purpose::Recover));
            }
            // The next upstream is asked for what receivers lack.
            Some(Purpose::Backfill) => self.drop_requests(key),
            _ => {}
        }
        self.announce_stalled(key);
    }

    /// A suspected peer has recovered: the tracks that still come from there stay.
    pub(super) fn peer_recovered(&mut self, now: Time, peer: PeerKey) {
        let asked = self.peers.get(&peer).map(|p| p.asked.values().copied());
        let tracks: BTreeSet<_> = asked.into_iter().flatten().collect();
        for key in tracks {
            if self
                .tracks
                .get(key)
                .is_some_and(|track| track.upstreams.is_from(peer))
            {
                self.upstream_recovered(now, key);
            }
        }
        self.start_migrations(now);
    }

    /// A track's upstream has recovered: the track stays, unless there is a better path.
    pub(super) fn upstream_recovered(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let upstreams = &mut track.upstreams;
        upstreams.failover.lost_by = None;
        let peer = upstreams
            .active
            .as_ref()
            .and_then(|active| self.peers.get(&active.peer));
        if peer.is_some_and(Peer::avoided) {
            // The upstream's own link is still failing, or it will close.
            return;
        }
        upstreams.refused.clear();
        upstreams.migration.look_now();
        if upstreams.requests.purpose() == Some(Purpose::Recover) {
            if self.recovery_becomes_move(now, key) {
                return;
            }
            self.drop_requests(key);
            self.stats.rescues_spared += 1;
            self.watch_unfed(now, key);
        }
        if let Some(track) = self.tracks.get_mut(key) {
            track.upstreams.failover = FailoverState::default();
        }
        self.plan_migration(now, key);
        self.backfill(now, key);
    }

    /// If the link has recovered with a higher cost, or the track was about to move before, the neighbours that were asked
    /// stay asked. Tracks that leave a healthy link wait for their turn instead, once the limit on moves is reached.
    fn recovery_becomes_move(&mut self, now: Time, key: track::Key) -> bool {
        let Some(track) = self.tracks.get(key) else {
            return false;
        };
        let Decision::Migrate(path, cause) = self.selection(now, track).decide() else {
            return false;
        };
        let mut requests = track.upstreams.requests.iter();
        let is_asked = requests.any(|request| request.node == path[0]);
        let is_at_limit = self.moves >= self.config.limits.moves_at_once(self.tracks.len(), false);
        if !is_asked || (cause.is_none() && is_at_limit) {
            return false;
        }
        self.change_requests(key, |requests| requests.set_purpose(Purpose::Migrate));
        if let Some(track) = self.tracks.get_mut(key) {
            track.upstreams.migration.urgent = cause.is_some();
            let before = track.upstreams.failover.cause;
            let since = before.map_or(now, |(_, since)| since);
            track.upstreams.failover.cause = cause.map(|cause| (cause, since));
        }
        true
    }

    /// Subscriptions to a peer that is gone or down.
    pub(super) fn lose_upstreams(
        &mut self,
        now: Time,
        peer: PeerKey,
        asked: BTreeMap<u64, track::Key>,
        cause: (FailoverCause, Time),
    ) {
        let mut upstreams: Vec<_> = asked.into_iter().collect();
        upstreams.sort_by_key(|(_, track)| self.tracks.get(*track).map(|t| t.cache.priority()));
        for (sub, key) in upstreams {
            if let Some(track) = self.tracks.get_mut(key)
                && track.upstreams.is_active(peer, sub)
            {
                track.upstreams.failover.cause.get_or_insert(cause);
                self.announce_stalled(key);
            }
            // In case the link recovers.
            self.send_unsubscribe(peer, sub);
            self.stop_streams(peer, key, sub);
            self.upstream_over(now, key, peer, sub, None);
        }
        self.start_migrations(now);
    }

    /// A track has a new upstream: records how that went, and ends the failover.
    pub(super) fn record_failover(&mut self, now: Time, key: track::Key, is_move: bool) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let FailoverState { cause, log, .. } = std::mem::take(&mut track.upstreams.failover);
        if let Some(upstream) = &track.upstreams.active
            && (is_move || cause.is_some())
        {
            self.failovers
                .add(Failover::new(now, &track.id, cause, log, upstream));
        }
        if let Some((failover_cause, since)) = cause {
            track.upstreams.migration.hold_until = Some(now + self.config.hold);
            let took = now.saturating_since(since);
            self.output(Output::Healed {
                failover_cause,
                took,
            });
        }
    }

    /// The neighbours that tracks would move to if theirs failed. Their links are probed more often.
    pub fn backups(&self, now: Time) -> BTreeSet<NodeId> {
        // Many tracks, few pairs of an origin and a neighbour.
        let mut pairs: BTreeMap<(&NodeId, &NodeId), &Track> = BTreeMap::new();
        for (_, track) in self.tracks.iter() {
            if let Some(upstream) = &track.upstreams.active {
                let pair = (&track.request.origin, &upstream.node);
                pairs.entry(pair).or_insert(track);
            }
        }
        let backup = |((_, active), track): ((&NodeId, &NodeId), &Track)| {
            let mut others = self.candidates(now, track);
            others.retain(|candidate| candidate.neighbour() != active);
            let best = others
                .into_iter()
                .min_by_key(|candidate| candidate.is_unhealthy)?;
            Some(best.neighbour().clone())
        };
        pairs.into_iter().filter_map(backup).collect()
    }
}
