//! Requests tracks from neighbours.
//!
//! A track without an upstream is requested along every known path, starting at the first missing position. When all
//! neighbours have refused, peers are told at once, as they may know other paths. For this node's own consumers the search
//! goes on with pauses, up to a limit.

use std::time::Duration;

use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::{EndReason, Message, Start, Subscribe},
};

use super::{
    Forwarder, PeerKey,
    receiver::To,
    track::{self, Track},
    upstreams::{Purpose, Requests, Upstream},
};

/// The longest time that an answer may take, whatever a path costs by the route table: more than twice around the earth.
pub(super) const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(2);

impl Forwarder {
    /// Starts a search, unless the track has an upstream or requests. `urgent`: a peer waits, so the pause between two rounds
    /// is skipped.
    pub(super) fn search_unless_searching(&mut self, now: Time, key: track::Key, urgent: bool) {
        if let Some(track) = self.tracks.get(key)
            && !track.is_confirmed()
            && track.upstreams.requests.is_empty()
            && (track.upstreams.search.next.is_none() || urgent)
        {
            self.search(now, key);
        }
    }

    /// Requests the track from the best neighbour that has not refused in this round.
    pub(super) fn search(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        track.upstreams.search.since.get_or_insert(now);
        track.upstreams.search.next = None;
        self.touch(key);
        if !self.request_next(now, key, Purpose::Search) {
            self.round_failed(now, key);
        }
    }

    /// Requests a track without a sound upstream from one more neighbour; false: there is none.
    pub(super) fn request_next(&mut self, now: Time, key: track::Key, purpose: Purpose) -> bool {
        let Some(track) = self.tracks.get(key) else {
            return false;
        };
        let path = self.selection(now, track).next_request();
        let asked = path.is_some_and(|path| self.request(now, key, path, purpose));
        if !asked {
            self.change_requests(key, |requests| requests.set_none_left(now));
        }
        asked
    }

    /// Requests a track along a path.
    pub(super) fn request(
        &mut self,
        now: Time,
        key: track::Key,
        path: Vec<NodeId>,
        purpose: Purpose,
    ) -> bool {
        let Some(track) = self.tracks.get(key) else {
            return false;
        };
        let crossed = match purpose {
            Purpose::Search => self.crossed(track),
            Purpose::Migrate => self.crossed_by_receivers(track, &path),
            // Any path is better than a failing upstream, even one that is too long for the receivers.
            Purpose::Recover | Purpose::Backfill => Vec::new(),
        };
        let (start, budget_ms) = (self.start_of(track), track.request.budget_ms);
        let Some((peer, _)) = self.connection(now, track, &path) else {
            return false;
        };
        let Some(upstream) = self.subscribe_to(now, key, (peer, &path), start, budget_ms, crossed)
        else {
            return false;
        };
        self.change_requests(key, |requests| requests.push(upstream, purpose));
        if let Some(track) = self.tracks.get_mut(key) {
            track.upstreams.failover.log.asked(path);
        }
        true
    }

    /// Changes a track's requests, and counts those that replace an upstream.
    pub(super) fn change_requests<T>(
        &mut self,
        key: track::Key,
        change: impl FnOnce(&mut Requests) -> T,
    ) -> Option<T> {
        let requests = &mut self.tracks.get_mut(key)?.upstreams.requests;
        let before = requests.purpose();
        let result = change(requests);
        let after = requests.purpose();
        for (purpose, count) in [
            (Purpose::Migrate, &mut self.moves),
            (Purpose::Recover, &mut self.rescues),
        ] {
            *count += usize::from(after == Some(purpose));
            *count -= usize::from(before == Some(purpose));
        }
        self.touch(key);
        Some(result)
    }

    /// Where a new upstream has to start: where the cache ends, or at the lowest start of the receivers.
    fn start_of(&self, track: &Track) -> Start {
        if let Some(position) = track.cache.resume() {
            return Start::At(position);
        }
        let receivers = track
            .receivers
            .iter()
            .filter_map(|r| self.receivers.get(*r));
        let positions = receivers.filter_map(|receiver| match receiver.start {
            Start::At(position) => Some(position),
            Start::Latest => None,
        });
        positions.min().map_or(Start::Latest, Start::At)
    }

    /// Sends a SUBSCRIBE along a path. `crossed`: the nodes behind this one.
    pub(super) fn subscribe_to(
        &mut self,
        now: Time,
        key: track::Key,
        (peer, path): (PeerKey, &[NodeId]),
        start: Start,
        budget_ms: u32,
        mut crossed: Vec<NodeId>,
    ) -> Option<Upstream> {
        let (node, rest) = path.split_first()?;
        let track = self.tracks.get(key)?;
        let (expected, longest) = self.round_trip(track, peer, path);
        let entry = self.peers.get_mut(&peer)?;
        let sub = entry.next_sub;
        entry.next_sub += 1;
        entry.asked.insert(sub, key);
        crossed.push(self.config.node.clone());
        let subscribe = Subscribe {
            id: sub,
            track: track.id.clone(),
            path: rest.to_vec(),
            crossed,
            start,
            rate: track.rate(),
            budget_ms,
            ticket: track.request.ticket.clone(),
        };
        self.send_to(peer, Message::Subscribe(subscribe));
        Some(Upstream {
            peer,
            node: node.clone(),
            sub,
            start,
            is_branch: rest.is_empty() && *node != self.tracks.get(key)?.request.origin,
            asked_at: now,
            overdue: now + expected + self.config.confirm_margin,
            deadline: Some(now + longest + self.config.confirm_margin),
            confirmed_at: None,
            chain: Vec::new(),
            first: None,
            fed: false,
            last_frame: None,
            bytes: 0,
            opened: 0,
            overlaps: false,
            streams: Vec::new(),
        })
    }

    /// The expected and the longest time until an answer. For a neighbour that is the origin, both are its round trip.
    /// Otherwise the route table's costs count, which are no less than delays. The neighbour may take another path than the
    /// requested one, so the longest path sets the limit.
    fn round_trip(&self, track: &Track, peer: PeerKey, path: &[NodeId]) -> (Duration, Duration) {
        let assumed = self.config.rtt;
        let peer = self.peers.get(&peer);
        let measured = peer.and_then(|peer| peer.rtt).unwrap_or(assumed);
        if path.len() == 1 {
            return (measured, measured);
        }
        let there_and_back = |cost_us: u64| {
            let round_trip = Duration::from_micros(cost_us.saturating_mul(2));
            round_trip.min(LONGEST_ROUND_TRIP)
        };
        let table = self.table_paths(track);
        let this = table.iter().find(|(_, nodes)| nodes == path);
        let expected = this.map_or(assumed, |(cost_us, _)| there_and_back(*cost_us));
        let longest = table.iter().map(|(cost_us, _)| *cost_us).max();
        let longest = there_and_back(longest.unwrap_or(0)).max(assumed);
        (expected.max(measured), longest.max(measured))
    }

    /// Every neighbour has refused: ends the subscriptions of peers, and starts the next round after a pause.
    pub(super) fn round_failed(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let search = &mut track.upstreams.search;
        let reason = search.reason.take().unwrap_or(EndReason::Unreachable);
        let pause = self.config.retry_first * 2u32.saturating_pow(search.rounds.min(16));
        let pause = pause.min(self.config.retry_max);
        let searched = now.saturating_since(search.since.unwrap_or(now));
        search.rounds += 1;
        track.upstreams.refused.clear();
        // A viewer can fall back to less, so it learns of a full link early.
        let patience = if reason == EndReason::OverCapacity {
            self.config.retry_for / 5
        } else {
            self.config.retry_for
        };
        let over = searched >= patience;
        let message = format!(
            "{}: no path to {} is available",
            track.id, track.request.origin
        );
        for receiver in track.receivers.iter().copied().collect::<Vec<_>>() {
            let to = self.receivers.get(receiver).map(|r| r.to);
            if over || !matches!(to, Some(To::Local(_))) {
                self.end_receiver(now, receiver, reason, &message);
            }
        }
        if let Some(track) = self.tracks.get_mut(key)
            && !track.receivers.is_empty()
        {
            track.upstreams.search.next = Some(now + pause);
            self.touch(key);
        }
    }
}
