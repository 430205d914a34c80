//! This node's subscriptions to its neighbours: confirmed, updated, ended.

use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::{End, EndReason, MAX_PATH, Message, Ok, Unsubscribe, Update},
};

use super::{
    Forwarder, LocalEvent, Output, PeerKey,
    failover::AttemptLog,
    receiver::To,
    selection::SILENT_FOR,
    track,
    upstreams::{Purpose, Requests, Upstream},
};

impl Forwarder {
    /// The track of one of our subscriptions that a peer refers to; none: the subscription has ended. A number that was never
    /// used is a protocol violation.
    pub(super) fn asked(&mut self, peer: PeerKey, sub: u64) -> Option<track::Key> {
        let entry = self.peers.get(&peer)?;
        if let Some(key) = entry.asked.get(&sub) {
            return Some(*key);
        }
        if sub >= entry.next_sub {
            self.disconnect(peer, "a response to an unknown subscription");
        }
        None
    }

    /// Checks a chain that a peer sent; none: it is invalid.
    fn chain(&mut self, peer: PeerKey, chain: &[NodeId]) -> Option<Vec<NodeId>> {
        let repeated = |(at, node): (usize, &NodeId)| chain[..at].contains(node);
        let entry = self.peers.get(&peer)?;
        if chain.last() != Some(&entry.node) || chain.iter().enumerate().any(repeated) {
            self.disconnect(
                peer,
                "a path that repeats a node or does not end with its sender",
            );
            return None;
        }
        Some(chain.to_vec())
    }

    /// Why a track cannot come along a chain, if so.
    fn unfit(&self, chain: &[NodeId]) -> Option<EndReason> {
        if chain.contains(&self.config.node) {
            return Some(EndReason::Loop);
        }
        // Receivers get the chain with this node at its end, and would close the connection if it were too long.
        (chain.len() >= MAX_PATH).then_some(EndReason::TooManyHops)
    }

    /// OK: a neighbour has a track.
    pub(super) fn confirmed(&mut self, now: Time, peer: PeerKey, ok: Ok) {
        let Some(key) = self.asked(peer, ok.id) else {
            return;
        };
        let Some(chain) = self.chain(peer, &ok.chain) else {
            return;
        };
        if let Some(reason) = self.unfit(&chain) {
            return self.leave(now, key, peer, ok.id, reason);
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let purpose = track.upstreams.requests.purpose();
        let upstream = track.upstreams.get_mut(peer, ok.id);
        let Some(upstream) = upstream.filter(|upstream| !upstream.is_confirmed()) else {
            self.stats.ignored += 1;
            return;
        };
        upstream.chain = chain;
        upstream.first = ok.first;
        upstream.confirmed_at = Some(now);
        match purpose {
            Some(Purpose::Search) => self.take_over(now, key, peer, ok.id),
            Some(Purpose::Migrate | Purpose::Recover) => {
                upstream.deadline = Some(now + SILENT_FOR);
                self.touch(key);
            }
            Some(Purpose::Backfill) | None => {}
        }
    }

    /// A neighbour that was asked becomes the active upstream; all others are left.
    pub(super) fn take_over(&mut self, now: Time, key: track::Key, peer: PeerKey, sub: u64) {
        let (Some(track), Some(entry)) = (self.tracks.get(key), self.peers.get(&peer)) else {
            return;
        };
        let is_move = track.upstreams.active.is_some();
        // By now the neighbour gets the track from here: the two would form a loop.
        if is_move && self.serves(track, &entry.node) {
            return self.leave(now, key, peer, sub, EndReason::Loop);
        }
        let upstream = self.change_requests(key, |requests| requests.remove(peer, sub));
        let Some(mut upstream) = upstream.flatten() else {
            return;
        };
        upstream.deadline = None;
        self.drop_requests(key);
        let track = self.tracks.get_mut(key);
        if let Some(old) = track.and_then(|track| track.upstreams.active.replace(upstream)) {
            self.unsubscribe_upstream(&old);
            self.stats.moves_done += 1;
        }
        self.record_failover(now, key, is_move);
        self.upstream_confirmed(now, key);
    }

    /// A track has a new active upstream.
    fn upstream_confirmed(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        track.upstreams.end_search();
        track.upstreams.migration.look_now();
        track.deadlines.refill = None;
        let Some(upstream) = &track.upstreams.active else {
            return;
        };
        let (chain, first) = (upstream.chain.clone(), upstream.first);
        self.set_chain(key, chain);
        if let Some(first) = first {
            self.break_before(now, key, first);
        }
        self.forgive_unfed(key);
        self.watch_unfed(now, key);
        self.confirm_waiting(now, key);
        self.notify_all(now, key);
        self.plan_migration(now, key);
        self.start_migrations(now);
    }

    /// Sends the receivers the track's new path, before the first frame that came along it.
    pub(super) fn set_chain(&mut self, key: track::Key, mut chain: Vec<NodeId>) {
        chain.push(self.config.node.clone());
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if track.upstreams.chain == chain {
            return;
        }
        track.upstreams.chain = chain.clone();
        for receiver in self.attached(key) {
            match self.receivers.get(receiver).map(|r| r.to) {
                Some(To::Peer(peer, id)) => {
                    let chain = chain.clone();
                    self.send_to(peer, Message::Update(Update { id, chain }));
                }
                Some(To::Local(local)) => {
                    let event = LocalEvent::Path(chain.clone());
                    self.output(Output::Local { local, event });
                }
                None => {}
            }
        }
    }

    /// UPDATE: an upstream gets the track along another path.
    pub(super) fn updated(&mut self, now: Time, peer: PeerKey, update: Update) {
        let Some(key) = self.asked(peer, update.id) else {
            return;
        };
        let Some(chain) = self.chain(peer, &update.chain) else {
            return;
        };
        if let Some(reason) = self.unfit(&chain) {
            return self.leave(now, key, peer, update.id, reason);
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let upstream = track.upstreams.get_mut(peer, update.id);
        let Some(upstream) = upstream.filter(|upstream| upstream.is_confirmed()) else {
            self.stats.ignored += 1;
            return;
        };
        upstream.chain = chain.clone();
        if track.upstreams.is_active(peer, update.id) {
            self.set_chain(key, chain);
            self.plan_migration(now, key);
            self.start_migrations(now);
        }
    }

    /// END: a neighbour refuses a subscription, or ends it.
    pub(super) fn subscription_ended(&mut self, now: Time, peer: PeerKey, end: End) {
        let Some(key) = self.asked(peer, end.id) else {
            return;
        };
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        let is_active = track.upstreams.is_active(peer, end.id);
        let searches = track.upstreams.requests.purpose() == Some(Purpose::Search);
        match end.reason {
            // The last groups may still be in flight: the upstream stays until they have arrived.
            EndReason::Finished if is_active => self.finish(now, key, end.streams),
            EndReason::Finished | EndReason::Superseded if is_active || searches => {
                if let Some(entry) = self.peers.get_mut(&peer) {
                    entry.asked.remove(&end.id);
                }
                self.end_track(now, key, end.reason, &end.message);
            }
            reason => self.upstream_over(now, key, peer, end.id, Some(reason)),
        }
    }

    /// Ends a subscription, and looks for another upstream if need be.
    pub(super) fn leave(
        &mut self,
        now: Time,
        key: track::Key,
        peer: PeerKey,
        sub: u64,
        reason: EndReason,
    ) {
        self.send_unsubscribe(peer, sub);
        self.stop_streams(peer, key, sub);
        self.upstream_over(now, key, peer, sub, Some(reason));
    }

    /// A subscription has ended on both sides. `reason`: why it was refused or left; none: the connection is lost.
    pub(super) fn upstream_over(
        &mut self,
        now: Time,
        key: track::Key,
        peer: PeerKey,
        sub: u64,
        reason: Option<EndReason>,
    ) {
        match self.tracks.get(key) {
            Some(track) if track.upstreams.is_active(peer, sub) => {
                self.active_over(now, key, reason);
            }
            _ => self.request_over(now, key, peer, sub, reason),
        }
        self.start_migrations(now);
    }

    /// A track has lost its active upstream. Neighbours that were asked to replace it may still do so; otherwise a search
    /// starts.
    fn active_over(&mut self, now: Time, key: track::Key, reason: Option<EndReason>) {
        let track = self.tracks.get_mut(key);
        let Some(upstream) = track.and_then(|track| track.upstreams.active.take()) else {
            return;
        };
        self.stats.upstream_lost += 1;
        self.release(&upstream);
        self.touch(key);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if track.deadlines.finishing.is_some() {
            let message = "the track has ended";
            return self.end_track(now, key, EndReason::Finished, message);
        }
        if track.receivers.is_empty() {
            self.drop_requests(key);
            return self.rest(now, key);
        }
        track.upstreams.search.since.get_or_insert(now);
        track.upstreams.failover.lost_by = None;
        track.upstreams.refused.clear();
        if reason.is_some() {
            track.upstreams.refuse(upstream, reason);
        }
        if !track
            .upstreams
            .requests
            .purpose()
            .is_some_and(Purpose::replaces)
        {
            self.drop_requests(key);
            return self.search(now, key);
        }
        let mut requests = track.upstreams.requests.iter();
        let confirmed = requests.find(|request| request.is_confirmed());
        let confirmed = confirmed.map(|request| (request.peer, request.sub));
        self.change_requests(key, |requests| requests.set_purpose(Purpose::Search));
        if let Some((peer, sub)) = confirmed {
            self.take_over(now, key, peer, sub);
        }
    }

    /// A neighbour that was asked has refused or not answered: the next one is asked.
    fn request_over(
        &mut self,
        now: Time,
        key: track::Key,
        peer: PeerKey,
        sub: u64,
        reason: Option<EndReason>,
    ) {
        let track = self.tracks.get(key);
        let purpose = track.and_then(|track| track.upstreams.requests.purpose());
        let upstream = self.change_requests(key, |requests| requests.remove(peer, sub));
        let (Some(purpose), Some(upstream)) = (purpose, upstream.flatten()) else {
            return;
        };
        self.release(&upstream);
        if purpose == Purpose::Backfill {
            return self.backfill_over(now, key, upstream.start);
        }
        let is_branch = upstream.is_branch;
        let reason = reason.filter(|_| !is_branch);
        if let Some(track) = self.tracks.get_mut(key) {
            if is_branch {
                track.upstreams.branch_search.refused(now);
            }
            if is_branch && purpose == Purpose::Migrate {
                track.upstreams.migration.next = None;
                track.upstreams.failover.log = AttemptLog::default();
                return self.plan_migration(now, key);
            }
            track.upstreams.refuse(upstream, reason);
        }
        // The origin does not publish the track: requests along other paths would only add load.
        let is_unpublished = purpose == Purpose::Search && reason == Some(EndReason::NotFound);
        if is_unpublished {
            self.drop_requests(key);
        } else if purpose != Purpose::Migrate && self.request_next(now, key, purpose) {
            return;
        }
        let track = self.tracks.get(key);
        if track.is_none_or(|track| !track.upstreams.requests.is_empty()) {
            // Others may still answer.
            return;
        }
        match purpose {
            Purpose::Search => self.round_failed(now, key),
            _ => self.migration_failed(now, key),
        }
    }

    /// Handles expired timers: missing answers, further requests, the next round of a search.
    pub(super) fn upstreams_due(&mut self, now: Time, key: track::Key) {
        let due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        while let Some(track) = self.tracks.get(key)
            && let Some(upstream) = track.upstreams.requests.iter().find(|u| due(u.deadline))
        {
            let (peer, sub) = (upstream.peer, upstream.sub);
            let purpose = track.upstreams.requests.purpose();
            // A confirmed upstream takes over even if nothing is sent on the track now.
            match upstream.is_confirmed() && purpose != Some(Purpose::Backfill) {
                true => self.take_over(now, key, peer, sub),
                false => self.leave(now, key, peer, sub, EndReason::Timeout),
            }
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if due(track.upstreams.next_request())
            && let Some(purpose) = track.upstreams.requests.purpose()
        {
            self.request_next(now, key, purpose);
        } else if due(track.upstreams.search.next) {
            track.upstreams.search.next = None;
            self.search_unless_searching(now, key, false);
        }
    }

    /// Ends all requests.
    pub(super) fn drop_requests(&mut self, key: track::Key) {
        let upstreams = self.change_requests(key, Requests::clear);
        for upstream in upstreams.into_iter().flatten() {
            self.unsubscribe_upstream(&upstream);
        }
    }

    /// Ends all subscriptions for a track.
    pub(super) fn drop_upstreams(&mut self, now: Time, key: track::Key) {
        let track = self.tracks.get_mut(key);
        if let Some(active) = track.and_then(|track| track.upstreams.active.take()) {
            self.unsubscribe_upstream(&active);
        }
        self.drop_requests(key);
        self.start_migrations(now);
    }

    /// Unsubscribes an upstream that was removed from its track, and stops its streams.
    pub(super) fn unsubscribe_upstream(&mut self, upstream: &Upstream) {
        if self.release(upstream) {
            self.send_unsubscribe(upstream.peer, upstream.sub);
            for stream in &upstream.streams {
                self.output(Output::Stop {
                    peer: upstream.peer,
                    stream: *stream,
                });
            }
        }
    }

    pub(super) fn send_unsubscribe(&mut self, peer: PeerKey, sub: u64) {
        if self.peers.contains_key(&peer) {
            self.send_to(peer, Message::Unsubscribe(Unsubscribe { id: sub }));
        }
    }

    /// Stops an upstream's streams.
    pub(super) fn stop_streams(&mut self, peer: PeerKey, key: track::Key, sub: u64) {
        let track = self.tracks.get_mut(key);
        let upstream = track.and_then(|track| track.upstreams.get_mut(peer, sub));
        let streams = upstream.map(|upstream| std::mem::take(&mut upstream.streams));
        let Some(entry) = self.peers.get_mut(&peer) else {
            return;
        };
        for stream in streams.into_iter().flatten() {
            entry.incoming.remove(&stream);
            self.outputs.push_back(Output::Stop { peer, stream });
        }
    }

    /// Removes an upstream from its peer's entry; false: it has been removed before.
    fn release(&mut self, upstream: &Upstream) -> bool {
        let Some(entry) = self.peers.get_mut(&upstream.peer) else {
            return false;
        };
        for stream in &upstream.streams {
            entry.incoming.remove(stream);
        }
        entry.asked.remove(&upstream.sub).is_some()
    }
}
