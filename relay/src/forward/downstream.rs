//! Subscriptions of peers: served from a track that this node has, kept waiting until it has it, or refused with the
//! reason.

use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::{Budget, End, EndReason, Message, Ok, Role, Subscribe},
};

use super::{
    Forwarder, LocalEvent, Output, PeerKey,
    receiver::{self, Receiver, To},
    search::LONGEST_ROUND_TRIP,
    track::{self, Track},
    upstreams::Purpose,
};

/// A refusal: the reason, and the same as text.
pub(super) type Refusal = (EndReason, String);

/// The longest message of an `End` (`wire::End`).
const MAX_MESSAGE: usize = 256;

impl Forwarder {
    pub(super) fn subscribe(&mut self, now: Time, key: PeerKey, subscribe: Subscribe) {
        let Some(peer) = self.peers.get(&key) else {
            return;
        };
        if peer.serving.contains_key(&subscribe.id) {
            return self.disconnect(key, "a subscription number was used twice");
        }
        if subscribe.crossed.last() != Some(&peer.node) {
            return self.disconnect(key, "a subscription's path does not end with its sender");
        }
        if let Err((reason, message)) = self.consider(now, key, &subscribe) {
            self.refuse(key, subscribe.id, reason, 0, &message);
        }
    }

    fn refuse(&mut self, peer: PeerKey, id: u64, reason: EndReason, streams: u64, message: &str) {
        self.stats.refused.count(reason);
        let mut message = message.to_owned();
        while message.len() > MAX_MESSAGE {
            message.pop();
        }
        self.send_to(
            peer,
            Message::End(End {
                id,
                reason,
                streams,
                message,
            }),
        );
    }

    fn consider(&mut self, now: Time, key: PeerKey, subscribe: &Subscribe) -> Result<(), Refusal> {
        let me = self.config.node.clone();
        let Subscribe { path, crossed, .. } = subscribe;
        self.offer_terms(now, &subscribe.track, &subscribe.ticket, false);
        let terms = self.check_terms(&subscribe.track, &subscribe.ticket, Some(key))?;
        let limit = self.config.limits.subscriptions_per_peer;
        self.admit_flow(key, &subscribe.track)?;
        let Some(peer) = self.peers.get(&key) else {
            return Ok(());
        };
        if peer.serving.len() >= limit {
            let message = format!("the limit of {limit} subscriptions per peer is reached");
            return Err((EndReason::Limit, message));
        }
        let known = self.by_id.get(&subscribe.track).copied();
        let admitted = match self.admission(key, subscribe) {
            Ok(admitted) => admitted,
            Err(refusal) => {
                self.note_refusal(now, key);
                return Err(refusal);
            }
        };
        let twice = path.iter().find(|node| crossed.contains(node));
        let back = [&me]
            .into_iter()
            .find(|me| crossed.contains(me) || path.contains(me));
        if let Some(node) = twice.or(back) {
            return Err((EndReason::Loop, format!("{node} would be crossed twice")));
        }
        self.hops(crossed.len() + 1 + path.len())?;
        if self.config.role == Role::Edge && !path.is_empty() {
            let message = format!("{me} is an edge and does not forward tracks");
            return Err((EndReason::Unreachable, message));
        }
        let mut reversing = false;
        let track = match known.and_then(|known| Some((known, self.tracks.get(known)?))) {
            Some((known, track)) => {
                if let Some(ended) = &track.ended {
                    return Err(ended.clone());
                }
                if self.config.role == Role::Edge && !track.is_own() {
                    let message = format!("{me} is an edge and only subscribes to {}", track.id);
                    return Err((EndReason::NotFound, message));
                }
                if track.is_confirmed() {
                    let merges = self.mergeable(track, crossed, subscribe.budget_ms);
                    reversing = merges.is_err() && self.should_reverse(now, track, &peer.node);
                    if let Err(refusal) = merges
                        && !reversing
                    {
                        return Err(refusal);
                    }
                } else if track.upstreams.iter().any(|asked| asked.node == peer.node) {
                    // Each asks the other: both refuse and ask others, instead of waiting for a timeout.
                    return Err((
                        EndReason::Loop,
                        format!("{me} is itself subscribing from {}", peer.node),
                    ));
                }
                known
            }
            None => {
                let Some(origin) = path.last() else {
                    let message = format!("{} is not published here", subscribe.track);
                    return Err((EndReason::NotFound, message));
                };
                if !self.room_for_track() {
                    let limit = self.config.limits.tracks;
                    return Err((
                        EndReason::Limit,
                        format!("this node has reached its limit of {limit} tracks"),
                    ));
                }
                self.add_track(subscribe.track.clone(), origin.clone())
            }
        };
        self.skip_to(now, track, subscribe.start);
        // The subscriber knows how long the path is, and unsubscribes earlier if need be.
        let deadline = now + LONGEST_ROUND_TRIP + self.config.confirm_margin;
        let receiver = self.receivers.insert(Receiver::new(
            track,
            To::Peer(key, subscribe.id),
            subscribe.start,
            receiver::budget(subscribe.budget_ms),
            crossed.clone(),
            Some(deadline),
        ));
        self.remember_subscription(now, receiver);
        if let Some(peer) = self.peers.get_mut(&key) {
            peer.serving.insert(subscribe.id, receiver);
            if let Some(receiver) = self.receivers.get_mut(receiver) {
                receiver.promise = peer.load.promise(admitted.rate);
                receiver.is_provisional = admitted.is_provisional;
            }
        }
        if let Some(track) = self.tracks.get_mut(track) {
            let is_first = track.receivers.is_empty();
            let is_confirmed = track.is_confirmed();
            if track.is_own() && !terms.residency.is_empty() {
                // Its origin learns only here that it may take no second path.
                track.request.terms = terms.clone();
            }
            let request = &mut track.request;
            request.rate = match is_first {
                true => subscribe.rate,
                false => request.rate.min(subscribe.rate),
            };
            if let Some(origin) = path.last().filter(|_| !is_confirmed) {
                if is_first {
                    request.origin = origin.clone();
                }
                // Terms with a version are replaced only by newer ones.
                if is_first && request.terms.version == 0 {
                    request.ticket = subscribe.ticket.clone();
                    request.terms = terms;
                }
                if request.origin == *origin {
                    request.hint = path.clone();
                }
            }
        }
        self.loosen(track, subscribe.budget_ms);
        match (reversing, crossed.last()) {
            (true, Some(asker)) => self.reverse_path(now, track, receiver, asker.clone()),
            _ => self.admit(now, track, receiver),
        }
        Ok(())
    }

    /// A receiver has this budget: upstreams must not drop frames that one of the receivers still wants.
    pub(super) fn loosen(&mut self, key: track::Key, budget_ms: u32) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        let loosest = match (track.request.budget_ms, budget_ms) {
            _ if track.is_idle() => budget_ms,
            (0, _) | (_, 0) => 0,
            (before, new) => before.max(new),
        };
        if std::mem::replace(&mut track.request.budget_ms, loosest) == loosest {
            return;
        }
        // A backfill has none.
        let is_backfill = track.upstreams.requests.purpose() == Some(Purpose::Backfill);
        let requests = track.upstreams.requests.iter().filter(|_| !is_backfill);
        let upstreams = track.upstreams.active.iter().chain(requests);
        let upstreams = upstreams.map(|upstream| (upstream.peer, upstream.sub));
        for (peer, id) in upstreams.collect::<Vec<_>>() {
            let budget_ms = loosest;
            self.send_to(peer, Message::Budget(Budget { id, budget_ms }));
        }
    }

    /// BUDGET: a peer changes the budget of its subscription.
    pub(super) fn budget(&mut self, peer: PeerKey, budget: &Budget) {
        let serving = self
            .peers
            .get(&peer)
            .and_then(|p| p.serving.get(&budget.id));
        let Some(receiver) = serving.and_then(|key| self.receivers.get_mut(*key)) else {
            // The subscription has just ended here.
            self.stats.ignored += 1;
            return;
        };
        receiver.allow(budget.budget_ms);
        let track = receiver.track;
        self.loosen(track, budget.budget_ms);
    }

    /// Checks the number of nodes on a path, the origin and the first subscriber counted.
    fn hops(&self, nodes: usize) -> Result<(), Refusal> {
        let between = nodes.saturating_sub(2);
        let limit = self.config.most_hops;
        if between > limit {
            let message = format!("{between} intermediate nodes; the limit is {limit}");
            return Err((EndReason::TooManyHops, message));
        }
        Ok(())
    }

    /// Whether a track that this node has may serve a subscription that crossed these nodes.
    fn mergeable(&self, track: &Track, crossed: &[NodeId], budget_ms: u32) -> Result<(), Refusal> {
        let chain = &track.upstreams.chain;
        if let Some(node) = chain.iter().find(|node| crossed.contains(node)) {
            return Err((EndReason::Loop, format!("{node} would be crossed twice")));
        }
        self.hops(chain.len() + crossed.len())?;
        let age_ms = track.cache.least_age_us().unwrap_or(0) / 1_000;
        if budget_ms > 0 && age_ms > u64::from(budget_ms) {
            let message = format!("frames are {age_ms} ms old here; the budget is {budget_ms} ms");
            return Err((EndReason::OverBudget, message));
        }
        Ok(())
    }

    /// Adds a receiver, to be served at once or when there is an upstream.
    pub(super) fn admit(&mut self, now: Time, key: track::Key, receiver: receiver::Key) {
        let deadline = self.receivers.get(receiver).and_then(|r| r.deadline);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        track.deadlines.idle = None;
        self.touch(key);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if track.is_confirmed() {
            self.attach(now, key, receiver);
            self.backfill(now, key);
            return;
        }
        let is_stale = track.is_idle();
        track.receivers.wait(receiver, deadline);
        if is_stale
            && self
                .receivers
                .get(receiver)
                .is_some_and(Receiver::wants_latest)
        {
            // What is cached is no longer the latest.
            self.clear_cache(key);
        }
        self.search_unless_searching(now, key, deadline.is_some());
    }

    /// Confirms the waiting receivers, except those whom the new path does not suit.
    pub(super) fn confirm_waiting(&mut self, now: Time, key: track::Key) {
        let waiting = self.waiting(key);
        if let Some(track) = self.tracks.get_mut(key) {
            track.receivers.expire = None;
        }
        for receiver in waiting {
            let (Some(track), Some(entry)) = (self.tracks.get(key), self.receivers.get(receiver))
            else {
                continue;
            };
            let suits = match entry.to {
                To::Local(_) => Ok(()),
                To::Peer(..) => self.mergeable(track, &entry.crossed, 0),
            };
            match suits {
                Ok(()) => {
                    if let Some(track) = self.tracks.get_mut(key) {
                        track.receivers.waiting.retain(|other| *other != receiver);
                    }
                    self.attach(now, key, receiver);
                }
                Err((reason, message)) => {
                    self.end_receiver(now, receiver, reason, &message);
                }
            }
        }
        self.backfill(now, key);
    }

    /// Confirms a receiver, and sends it what is cached.
    fn attach(&mut self, now: Time, key: track::Key, receiver: receiver::Key) {
        let (Some(track), Some(entry)) =
            (self.tracks.get_mut(key), self.receivers.get_mut(receiver))
        else {
            return;
        };
        track.receivers.attached.push(receiver);
        let first = entry.attach(&track.cache, !track.is_own());
        let chain = track.upstreams.chain.clone();
        if track.is_own() && track.receivers.attached.len() == 1 {
            let track = track.id.clone();
            self.outputs.push_back(Output::Demand {
                track,
                subscribed: true,
            });
        }
        match entry.to {
            To::Peer(peer, id) => self.send_to(peer, Message::Ok(Ok { id, chain, first })),
            To::Local(local) => {
                let event = LocalEvent::Path(chain);
                self.output(Output::Local { local, event });
            }
        }
        self.serve(now, receiver);
    }

    pub(super) fn unsubscribe(&mut self, now: Time, peer: PeerKey, id: u64) {
        let serving = self.peers.get(&peer).and_then(|p| p.serving.get(&id));
        let Some(receiver) = serving.copied() else {
            // The subscription has just ended here, or never existed.
            self.stats.ignored += 1;
            return;
        };
        let key = self.receivers.get(receiver).map(|r| r.track);
        self.remove_receiver(now, receiver);
        // The peer has waited for its own receivers to return, or has another upstream. Waiting at each hop would add up.
        if let Some(key) = key
            && let Some(track) = self.tracks.get(key)
            && !(track.is_own() || !track.receivers.is_empty() || track.is_idle())
        {
            self.let_go(now, key);
        }
    }

    pub(super) fn expire_waiting(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if track.receivers.expire.is_none_or(|at| at > now) {
            return;
        }
        track.receivers.expire = None;
        let mut next = None;
        for receiver in self.waiting(key) {
            let Some(deadline) = self.receivers.get(receiver).and_then(|r| r.deadline) else {
                continue;
            };
            if deadline <= now {
                let message = "timed out waiting for upstream confirmation";
                self.end_receiver(now, receiver, EndReason::Timeout, message);
            } else {
                next = next.into_iter().chain([deadline]).min();
            }
        }
        if let Some(track) = self.tracks.get_mut(key) {
            track.receivers.expire = next;
        }
    }

    pub(super) fn waiting(&self, key: track::Key) -> Vec<receiver::Key> {
        self.tracks
            .get(key)
            .map_or(Vec::new(), |t| t.receivers.waiting.clone())
    }

    pub(super) fn attached(&self, key: track::Key) -> Vec<receiver::Key> {
        self.tracks
            .get(key)
            .map_or(Vec::new(), |t| t.receivers.attached.clone())
    }

    /// Ends a subscription, and removes its receiver.
    pub(super) fn end_receiver(
        &mut self,
        now: Time,
        receiver: receiver::Key,
        reason: EndReason,
        message: &str,
    ) {
        let Some(entry) = self.receivers.get(receiver) else {
            return;
        };
        match entry.to {
            To::Peer(peer, id) => {
                let streams = entry.opened();
                self.refuse(peer, id, reason, streams, message);
            }
            To::Local(local) => {
                self.stats.refused.count(reason);
                let event = LocalEvent::End {
                    reason,
                    message: message.to_owned(),
                };
                self.output(Output::Local { local, event });
            }
        }
        self.remove_receiver(now, receiver);
    }

    /// Removes a receiver without notifying it.
    pub(super) fn remove_receiver(&mut self, now: Time, key: receiver::Key) {
        let Some(receiver) = self.receivers.remove(key) else {
            return;
        };
        match receiver.to {
            To::Local(local) => {
                self.locals.remove(&local);
            }
            To::Peer(peer, id) => {
                let mut ready = false;
                if let Some(peer) = self.peers.get_mut(&peer) {
                    peer.serving.remove(&id);
                    peer.load.release(receiver.promise);
                    peer.resets.extend(receiver.streams());
                    ready = !peer.resets.is_empty() && !peer.ready_signalled;
                    peer.ready_signalled |= ready;
                }
                if ready {
                    self.output(Output::Ready { peer });
                }
            }
        }
        if let Some(track) = self.tracks.get_mut(receiver.track) {
            let before = track.receivers.attached.len();
            track.receivers.attached.retain(|other| *other != key);
            if track.is_own() && before == 1 && track.receivers.attached.is_empty() {
                self.outputs.push_back(Output::Demand {
                    track: track.id.clone(),
                    subscribed: false,
                });
            }
            let waited = track.receivers.waiting.contains(&key);
            track.receivers.waiting.retain(|other| *other != key);
            if waited {
                self.waiting_gone(now, receiver.track);
            }
            self.rest(now, receiver.track);
        }
    }
}
