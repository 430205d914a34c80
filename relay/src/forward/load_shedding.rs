//! Load shedding: while a link is above its share of the capacity, some of its tracks move to other paths, the largest first
//! and at most 5 % of them a second. The receiving end decides, as it chooses where its tracks come from. When the sender
//! reports more load than the link carries, the excess leaves at once.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::{LinkStatus, Priority},
};

use super::{
    Forwarder, PeerKey,
    track::{self, Track},
};

/// How often tracks are chosen. A track's rate is measured over this time.
const INTERVAL: Duration = Duration::from_secs(1);
/// The share of a link's tracks that may leave it in each interval. With fewer than twenty tracks, one leaves every few
/// intervals.
const SHARE: f64 = 0.05;
/// How long a track does not return to the link, unless there is no other path. A lesson lasts longer than a peak of the
/// load, and the link would be full again if all returned.
const STAYS_AWAY: Duration = Duration::from_secs(300);
/// The share of an overloaded link's limit that its remaining tracks may have.
const REMAINING: f64 = 0.85;

#[derive(Debug, Default)]
pub(super) struct LoadShedding {
    /// When tracks are chosen next; none while no link is full.
    pub(super) next: Option<Time>,
    /// The full links to this node, by their sending ends, each with the number of tracks that may leave now.
    credits: BTreeMap<NodeId, f64>,
}

impl Forwarder {
    /// A new route table may name other full links.
    pub(super) fn watch_full_links(&mut self, now: Time) {
        let LoadShedding { next, credits } = &mut self.load_shedding;
        let full = self.routes.full.iter();
        let to_here = full.filter(|(_, to)| *to == self.config.node);
        let known = std::mem::take(credits);
        credits.extend(to_here.map(|(from, _)| {
            let credit = known.get(from).copied().unwrap_or(0.0);
            (from.clone(), credit)
        }));
        if credits.is_empty() {
            *next = None;
        } else if next.is_none() {
            *next = Some(now + INTERVAL);
            self.reset_byte_counts();
        }
    }

    fn reset_byte_counts(&mut self) {
        let tracks = self.tracks.values_mut();
        for upstream in tracks.filter_map(|track| track.upstreams.active.as_mut()) {
            upstream.bytes = 0;
        }
    }

    pub(super) fn shed_due(&mut self, now: Time) {
        if self.load_shedding.next.is_none_or(|at| at > now) {
            return;
        }
        self.load_shedding.next = Some(now + INTERVAL);
        let mut credits = std::mem::take(&mut self.load_shedding.credits);
        for (from, credit) in &mut credits {
            self.shed_from(now, from, credit);
        }
        self.load_shedding.credits = credits;
        self.reset_byte_counts();
        self.start_migrations(now);
    }

    fn shed_from(&mut self, now: Time, from: &NodeId, credit: &mut f64) {
        let tracks = self.tracks.iter().filter_map(|(key, track)| {
            let active = track.upstreams.active.as_ref();
            let upstream = active.filter(|upstream| upstream.node == *from)?;
            Some((upstream.bytes, key))
        });
        let mut tracks: Vec<(u64, track::Key)> = tracks.collect();
        // Only a fraction is carried over: a link without another path accumulates nothing.
        *credit = credit.min(1.0) + tracks.len() as f64 * SHARE;
        tracks.sort_by_key(|(bytes, _)| Reverse(*bytes));
        for (_, key) in tracks {
            if *credit < 1.0 {
                break;
            }
            if self.shed(now, key, false) {
                *credit -= 1.0;
            }
        }
    }

    /// LINK_STATUS: the state of the link from a peer.
    pub(super) fn link_status(&mut self, now: Time, key: PeerKey, status: LinkStatus) {
        let Some(peer) = self.peers.get_mut(&key) else {
            return;
        };
        let before = std::mem::replace(&mut peer.incoming_status, status);
        if status.limit > 0 && status.demand > status.limit {
            let excess = 1.0 - REMAINING * status.limit as f64 / status.demand as f64;
            self.shed_excess(now, key, excess);
        } else if before.condition.is_overloaded() && !status.condition.is_overloaded() {
            for track in self.tracks.values_mut() {
                track.upstreams.shed.take_if(|(from, _)| *from == key);
            }
            self.paths_changed(now);
        }
    }

    /// Moves this share of the bitrate from a peer to other paths, the largest tracks first.
    fn shed_excess(&mut self, now: Time, peer: PeerKey, share: f64) {
        let tracks = self
            .tracks
            .iter()
            .filter(|(_, track)| track.upstreams.is_from(peer));
        let is_leaving = |track: &Track| track.upstreams.shed_from(now) == Some(peer);
        // Those that are leaving already come first, so that a repeated report moves no others. The bitrate of video that
        // arrives in part may be unknown.
        let mut tracks: Vec<_> = tracks
            .map(|(key, track)| {
                (
                    is_leaving(track),
                    track.cache.priority() >= Some(Priority::VideoKey),
                    track.rate(),
                    key,
                )
            })
            .collect();
        tracks.sort_unstable_by(|a, b| b.cmp(a));
        let mut excess = share * tracks.iter().map(|(.., rate, _)| *rate as f64).sum::<f64>();
        for (is_leaving, _, rate, key) in tracks {
            if excess < 0.0 {
                break;
            }
            if is_leaving || self.shed(now, key, true) {
                excess -= rate as f64;
            }
        }
        self.start_migrations(now);
    }

    /// Moves a track to another path, if there is one.
    fn shed(&mut self, now: Time, key: track::Key, is_overloaded: bool) -> bool {
        let Some(track) = self.tracks.get_mut(key) else {
            return false;
        };
        let from = track.upstreams.active.as_ref().map(|active| active.peer);
        let shed = from.map(|from| (from, now + STAYS_AWAY));
        let before = std::mem::replace(&mut track.upstreams.shed, shed);
        track.upstreams.is_overloaded = is_overloaded;
        track.upstreams.migration.look_now();
        self.plan_migration(now, key);
        let Some(track) = self.tracks.get_mut(key) else {
            return false;
        };
        if track.upstreams.migration.queued.is_none() {
            track.upstreams.shed = before;
            return false;
        }
        self.stats.shed += 1;
        true
    }
}
