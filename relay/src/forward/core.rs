//! The core's interface and state. Its other modules:
//!
//! * `downstream`: subscriptions of peers to this node; `admission`: whether their links have room;
//!   `overload`: whether the CPU has; `local`: subscriptions
//!   of its own consumers, and what it publishes.
//! * `selection`: which neighbour a track is requested from; `candidates` collects the input for that;
//!   `connections`: over which net.
//! * `search`: requests tracks; `subscriptions`: handles the answers; `upstreams`: the state of both for each track.
//! * `migration`: moves tracks to a better upstream; `load_shedding`: away from full links.
//! * `link_events`, `stalled`, `path_reversal`: failover.
//! * `policy`: which nodes may have a track.
//! * `backfill`: fetches the past for new receivers.
//! * `feed`: puts frames into the caches, and evicts old ones; `transmit`: sends them to receivers.

use std::{
    collections::{BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use longspan_proto::{
    ids::{NodeId, TrackId},
    time::Time,
    wire::{EndReason, Message},
};
use longspan_topology::routes::Routes;

use super::{
    Config, FailoverCause, Gate, Input, LocalKey, Numbered, Output, PeerKey, Stats, StreamKey,
    TrackView,
    batching::Batching,
    cache::Group,
    failover::{Failover, Failovers},
    load_shedding::LoadShedding,
    local::Source,
    peer::Peer,
    receiver::{self, Receiver},
    slab::Slab,
    tally::{Sent, Tally},
    track::{self, Finishing, Track},
    upstreams::{FailoverState, Purpose},
};

/// The forwarding core of one node: see the [module](super).
#[derive(Debug)]
pub struct Forwarder {
    pub(super) config: Config,
    /// Counters only; `stats` adds the gauges.
    pub(super) stats: Stats,
    pub(super) tally: Tally,
    pub(super) peers: Numbered<PeerKey, Peer>,
    /// Connections by node, the newest last: one for each net and transport, and for a while those that were replaced.
    pub(super) by_node: HashMap<NodeId, Vec<PeerKey>>,
    pub(super) tracks: Slab<Track>,
    pub(super) by_id: HashMap<TrackId, track::Key>,
    pub(super) receivers: Slab<Receiver>,
    pub(super) locals: Numbered<LocalKey, receiver::Key>,
    pub(super) routes: Arc<Routes>,
    pub(super) cache_bytes: usize,
    pub(super) cache_groups: usize,
    /// Groups that may be evicted, by the time when they were superseded: all but the newest of each track.
    pub(super) evictable: BTreeSet<(Time, track::Key, u64)>,
    /// Tracks that are to move to a better upstream. A track that has left the queue otherwise keeps its entry.
    pub(super) move_queue: VecDeque<track::Key>,
    /// How many tracks do so now.
    pub(super) moves: usize,
    /// Tracks that are to leave a failing upstream; each once.
    pub(super) rescue_queue: VecDeque<track::Key>,
    /// How many tracks do so now.
    pub(super) rescues: usize,
    pub(super) failovers: Failovers,
    pub(super) load_shedding: LoadShedding,
    pub(super) batching: Batching,
    pub(super) gate: Gate<receiver::Key>,
    /// While new work is limited: hashes of the flows that are served (see `overload`).
    pub(super) flows: HashSet<u64>,
    /// Streams to be reset once the frames in flight have had time to arrive.
    pub(super) late_resets: VecDeque<(Time, PeerKey, StreamKey)>,
    timers: BTreeSet<(Time, track::Key)>,
    /// Tracks whose timer may have changed since the input began.
    touched: Vec<track::Key>,
    pub(super) outputs: VecDeque<Output>,
}

/// How long after its upstream announced the end a track's last groups are waited for at the most (WIRE.md). They come on
/// streams of their own, and later if packets are lost; a stream that was reset early may never appear.
const FINISH: Duration = Duration::from_secs(5);

impl Forwarder {
    /// A node without peers and tracks.
    pub fn new(config: Config) -> Forwarder {
        Forwarder {
            config,
            stats: Stats::default(),
            tally: Tally::default(),
            peers: Numbered::default(),
            by_node: HashMap::new(),
            tracks: Slab::new(),
            by_id: HashMap::new(),
            receivers: Slab::new(),
            locals: Numbered::default(),
            routes: Arc::new(Routes::default()),
            cache_bytes: 0,
            cache_groups: 0,
            evictable: BTreeSet::new(),
            move_queue: VecDeque::new(),
            moves: 0,
            rescue_queue: VecDeque::new(),
            rescues: 0,
            failovers: Failovers::default(),
            load_shedding: LoadShedding::default(),
            batching: Batching::default(),
            gate: Gate::default(),
            flows: HashSet::new(),
            late_resets: VecDeque::new(),
            timers: BTreeSet::new(),
            touched: Vec::new(),
            outputs: VecDeque::new(),
        }
    }

    /// What was sent since the last call.
    pub fn take_sent(&mut self) -> impl Iterator<Item = Sent> + use<> {
        self.tally.take()
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Handles an event.
    pub fn handle(&mut self, now: Time, input: Input) {
        match input {
            Input::PeerUp {
                peer,
                node,
                role,
                net,
                is_standby,
            } => {
                self.peer_up(now, peer, Peer::new(node, role, net, is_standby));
            }
            Input::LaneUp { peer, primary } => self.lane_up(now, peer, primary),
            Input::Standby { peer, is_standby } => self.set_standby(now, peer, is_standby),
            Input::Headroom(headroom) => self.set_headroom(now, headroom),
            Input::PeerDown { peer } => self.peer_down(now, peer),
            Input::Control { peer, message } => self.control(now, peer, message),
            Input::GroupOpened {
                peer,
                stream,
                header,
            } => self.group_opened(now, peer, stream, &header),
            Input::Frame {
                peer,
                stream,
                frame,
                age_us,
            } => self.frame(now, peer, stream, frame, age_us),
            Input::GroupFinished { peer, stream } => self.group_finished(now, peer, stream),
            Input::GroupReset { peer, stream } => self.group_reset(now, peer, stream),
            Input::Routes(routes) => {
                self.routes = routes;
                self.watch_full_links(now);
                self.paths_changed(now);
            }
            Input::Policy { room, tickets } => self.set_policy(now, &room, &tickets),
            Input::Rtt { peer, rtt } => {
                if let Some(peer) = self.peers.get_mut(&peer) {
                    peer.rtt = Some(rtt);
                }
            }
            Input::Link { peer, event } => self.link_event(now, peer, event),
            Input::Cost { peer, extra_us } => self.link_costs(now, peer, extra_us),
            Input::Load {
                peer,
                sent_bps,
                capacity_bps,
            } => self.load_measured(now, peer, sent_bps, capacity_bps),
            Input::Publish { track } => self.publish(now, track),
            Input::PublishGroup {
                track,
                group,
                timestamp,
                origin_time,
            } => self.publish_group(now, &track, group, timestamp, origin_time),
            Input::PublishFrame { track, frame } => self.publish_frame(now, &track, frame),
            Input::Unpublish { track } => self.unpublish(now, &track),
            Input::Subscribe {
                local,
                track,
                origin,
                start,
                budget_ms,
                ticket,
            } => {
                let source = Source { origin, ticket };
                self.subscribe_local(now, local, track, source, start, budget_ms);
            }
            Input::Unsubscribe { local } => self.unsubscribe_local(now, local),
        }
        self.rearm();
    }

    /// The next request to the driver; `None`: there is none left.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `handle_timeout` is to be called.
    pub fn poll_timeout(&self) -> Option<Time> {
        let track = self.timers.first().map(|(at, _)| *at);
        let oldest = self.evictable.first().map(|(at, ..)| *at);
        let reset = self.late_resets.front().map(|(at, ..)| *at);
        let evict = oldest.map(|at| at + self.config.cache.max_age);
        let times = [
            track,
            evict,
            reset,
            self.load_shedding.next,
            self.batching.due,
        ];
        times.into_iter().flatten().min()
    }

    /// Handles expired timers. May be called early.
    pub fn handle_timeout(&mut self, now: Time) {
        self.evict_old(now);
        self.reset_late(now);
        self.shed_due(now);
        self.release_batch(now);
        while let Some((at, key)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            if let Some(track) = self.tracks.get_mut(key) {
                track.timer = None;
                self.track_due(now, key);
                self.touch(key);
            }
        }
        self.rearm();
    }

    /// Gauges and counters.
    pub fn stats(&self) -> Stats {
        Stats {
            tracks: self.tracks.len(),
            subscriptions: self.receivers.len(),
            cache_bytes: self.cache_bytes,
            cache_groups: self.cache_groups,
            peers: self.by_node.len(),
            moves: self.moves,
            rescues: self.rescues,
            ..self.stats.clone()
        }
    }

    /// Whether a neighbour gets a track from here. Those that cannot be reached, or will close themselves, do not count.
    pub fn is_serving(&self) -> bool {
        let mut staying = self.peers.values().filter(|peer| !peer.is_failing());
        staying.any(|peer| !peer.serving.is_empty())
    }

    /// The last tracks that changed their upstream, oldest first.
    pub fn failovers(&self) -> impl Iterator<Item = &Failover> {
        self.failovers.iter()
    }

    /// Every track.
    pub fn tracks(&self) -> Vec<TrackView> {
        self.tracks.iter().map(|(_, track)| view(track)).collect()
    }

    /// One track.
    pub fn track(&self, id: &TrackId) -> Option<TrackView> {
        let key = self.by_id.get(id)?;
        self.tracks.get(*key).map(view)
    }

    fn control(&mut self, now: Time, peer: PeerKey, message: Message) {
        if !self.peers.contains_key(&peer) {
            self.stats.ignored += 1;
            return;
        }
        match message {
            Message::Hello(_) => self.disconnect(peer, "duplicate hello"),
            Message::Subscribe(subscribe) => self.subscribe(now, peer, subscribe),
            Message::Ok(ok) => self.confirmed(now, peer, ok),
            Message::Update(update) => self.updated(now, peer, update),
            Message::End(end) => self.subscription_ended(now, peer, end),
            Message::Unsubscribe(unsubscribe) => self.unsubscribe(now, peer, unsubscribe.id),
            Message::Budget(budget) => self.budget(peer, &budget),
            Message::Stalled(stalled) => self.upstream_stalled(now, peer, stalled.id),
            Message::Policy(policy) => self.offer_terms(now, &policy.track, &policy.ticket, false),
            Message::LinkStatus(status) => self.link_status(now, peer, status),
            Message::GroupDropped(dropped) => self.group_dropped(now, peer, &dropped),
            Message::GoAway { .. } => {
                if let Some(entry) = self.peers.get_mut(&peer) {
                    entry.leaving = true;
                    entry
                        .failover_cause
                        .get_or_insert((FailoverCause::Leaving, now));
                    self.migrate_from_peer(now, peer);
                }
            }
        }
    }

    fn peer_up(&mut self, now: Time, key: PeerKey, peer: Peer) {
        if peer.node == self.config.node || self.peers.contains_key(&key) {
            self.stats.ignored += 1;
            return;
        }
        self.by_node.entry(peer.node.clone()).or_default().push(key);
        self.peers.insert(key, peer);
        self.paths_changed(now);
    }

    fn peer_down(&mut self, now: Time, key: PeerKey) {
        let Some(peer) = self.peers.remove(&key) else {
            return;
        };
        if let Some(connections) = self.by_node.get_mut(&peer.node) {
            connections.retain(|other| *other != key);
            if connections.is_empty() {
                self.by_node.remove(&peer.node);
            }
        }
        if let Some(primary) = peer.primary.and_then(|key| self.peers.get_mut(&key)) {
            primary.lanes.retain(|lane| *lane != key);
        }
        for receiver in peer.serving.into_values() {
            self.remove_receiver(now, receiver);
        }
        let failover_cause = peer.failover_cause.unwrap_or((FailoverCause::Closed, now));
        self.lose_upstreams(now, key, peer.asked, failover_cause);
    }

    /// The peer violated the protocol: the driver closes its connection.
    pub(super) fn disconnect(&mut self, peer: PeerKey, reason: &str) {
        self.stats.disconnects += 1;
        self.output(Output::Disconnect {
            peer,
            reason: reason.to_owned(),
        });
    }

    pub(super) fn output(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(super) fn send_to(&mut self, peer: PeerKey, message: Message) {
        self.output(Output::Control { peer, message });
    }

    /// The track's timer is updated at the end of the input.
    pub(super) fn touch(&mut self, key: track::Key) {
        self.touched.push(key);
    }

    fn rearm(&mut self) {
        while let Some(key) = self.touched.pop() {
            let Some(track) = self.tracks.get_mut(key) else {
                continue;
            };
            let due = track.due();
            if due == track.timer {
                continue;
            }
            if let Some(at) = track.timer {
                self.timers.remove(&(at, key));
            }
            if let Some(at) = due {
                self.timers.insert((at, key));
            }
            track.timer = due;
        }
    }

    fn track_due(&mut self, now: Time, key: track::Key) {
        self.expire_waiting(now, key);
        self.upstreams_due(now, key);
        self.migration_due(now, key);
        self.refill_due(now, key);
        let due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if due(track.deadlines.unfed) {
            track.deadlines.unfed = None;
            self.break_unfed(now, key);
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if let Some(finishing) = &track.deadlines.finishing
            && finishing.at <= now
        {
            return self.end_track(now, key, EndReason::Finished, "the track has ended");
        }
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if due(track.deadlines.idle) {
            track.deadlines.idle = None;
            self.idle_due(now, key);
        }
    }

    /// The upstream announced the track's end: it ends here once its last groups have arrived.
    pub(super) fn finish(&mut self, now: Time, key: track::Key, streams: u64) {
        if let Some(track) = self.tracks.get_mut(key) {
            track.deadlines.finishing = Some(Finishing {
                at: now + FINISH,
                streams,
            });
            self.touch(key);
        }
        self.finish_if_whole(now, key);
    }

    /// Ends a track whose upstream announced the end, once all its streams have arrived and ended.
    pub(super) fn finish_if_whole(&mut self, now: Time, key: track::Key) {
        let whole = self.tracks.get(key).is_some_and(|track| {
            let upstream = track.upstreams.active.as_ref();
            track
                .deadlines
                .finishing
                .as_ref()
                .zip(upstream)
                .is_some_and(|(finishing, upstream)| {
                    upstream.opened >= finishing.streams && upstream.streams.is_empty()
                })
        });
        if whole {
            self.end_track(now, key, EndReason::Finished, "the track has ended");
        }
    }

    /// Nothing more comes: receivers get what is cached, then the end.
    pub(super) fn end_track(
        &mut self,
        now: Time,
        key: track::Key,
        reason: EndReason,
        message: &str,
    ) {
        self.drop_upstreams(now, key);
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        track.deadlines.finishing = None;
        track.upstreams.end_search();
        track.ended = Some((reason, message.to_owned()));
        self.close_groups(now, key);
        for receiver in self.waiting(key) {
            self.end_receiver(now, receiver, reason, message);
        }
        for receiver in self.attached(key) {
            if let Some(receiver) = self.receivers.get_mut(receiver) {
                receiver.give_up_filling();
            }
        }
        self.notify(now, key, longspan_proto::wire::Priority::Realtime);
        self.forget_unwanted(key);
    }

    /// Forgets a track that has ended once it has no receivers.
    pub(super) fn forget_unwanted(&mut self, key: track::Key) {
        if let Some(track) = self.tracks.get(key)
            && track.ended.is_some()
            && track.receivers.is_empty()
        {
            self.forget(key);
        }
    }

    /// Drops a track, which has neither receivers nor upstreams, and its cache.
    pub(super) fn forget(&mut self, key: track::Key) {
        self.clear_cache(key);
        let Some(track) = self.tracks.remove(key) else {
            return;
        };
        self.by_id.remove(&track.id);
        if let Some(at) = track.timer {
            self.timers.remove(&(at, key));
        }
    }

    /// A track has no receivers, or has lost its upstream: sets the timer to unsubscribe or forget it.
    pub(super) fn rest(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get_mut(key) else {
            return;
        };
        if !track.receivers.is_empty() || track.is_own() && track.ended.is_none() {
            return;
        }
        if track.ended.is_some() {
            self.forget_unwanted(key);
            return;
        }
        if track.is_idle() {
            track.upstreams.end_search();
            // The next receiver has nothing to do with past failures.
            track.upstreams.failover = FailoverState::default();
            track.deadlines.idle = Some(now + self.config.cache.max_age);
        } else {
            track.deadlines.idle = Some(now + self.config.linger);
        }
        self.touch(key);
    }

    /// A track without receivers is unsubscribed, and later forgotten.
    fn idle_due(&mut self, now: Time, key: track::Key) {
        let Some(track) = self.tracks.get(key) else {
            return;
        };
        if !track.receivers.is_empty() || track.is_own() {
            return;
        }
        match track.is_idle() {
            true => self.forget(key),
            false => self.let_go(now, key),
        }
    }

    /// Leaves the upstream of a track without receivers. Its cache stays for the cache's age.
    pub(super) fn let_go(&mut self, now: Time, key: track::Key) {
        self.drop_upstreams(now, key);
        match self.tracks.get(key) {
            Some(track) if track.cache.len() == 0 => self.forget(key),
            _ => self.rest(now, key),
        }
    }

    /// Makes room for a new track by forgetting those that are only cached; whether there is room.
    pub(super) fn room_for_track(&mut self) -> bool {
        if self.tracks.len() >= self.config.limits.tracks {
            let idle: Vec<_> = self.tracks.iter().filter(|(_, t)| t.is_idle()).collect();
            let idle: Vec<_> = idle.into_iter().map(|(key, _)| key).collect();
            for key in idle {
                self.forget(key);
            }
        }
        self.tracks.len() < self.config.limits.tracks
    }
}

fn view(track: &Track) -> TrackView {
    let upstreams = &track.upstreams;
    let (active, requests) = (upstreams.active.as_ref(), &upstreams.requests);
    TrackView {
        track: track.id.clone(),
        chain: match track.is_confirmed() {
            true => upstreams.chain.clone(),
            false => Vec::new(),
        },
        upstream: active.map(|upstream| upstream.peer),
        moving_to: active
            .and(requests.iter().next())
            .map(|upstream| upstream.node.clone()),
        urgent: requests.purpose() == Some(Purpose::Migrate) && upstreams.migration.urgent,
        receivers: track.receivers.len(),
        bytes: track.cache.bytes(),
        groups: track.cache.len(),
        last: track.cache.last(),
        held: track.cache.iter().map(Group::view).collect(),
    }
}
