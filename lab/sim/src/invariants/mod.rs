//! What must always hold. A broken invariant panics with its name. [`crate::run`] catches that, and [`crate::shrink`] looks
//! for the shortest plan that breaks the same one.
//!
//! Messages, tables and received frames are checked as they come; the state of cores after each step, if it changed.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    time::Duration,
};

use longspan_proto::{
    ids::{Generation, NodeId, Position, RoomName, TrackId},
    time::Time,
    wire::{Message, Start},
};
use longspan_relay::forward::{Input, PeerKey, TrackView};
use longspan_topology::{
    paths::MAX_INTERMEDIATES,
    routes::{Routes, Version},
};

use crate::{Layout, World};

/// The invariants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    /// No forwarding loop: no path crosses a node twice, and cycles of upstreams end.
    NoLoop,
    /// No node of a forbidden country carries media or messages, or stores a log.
    NoForbiddenCountry,
    /// Every cache, every queue and the number of tracks that move at once stay within their bounds.
    BoundedMemory,
    /// Every viewer gets frames again within `fed::FED_WITHIN` of the last fault, also without controllers.
    Fed,
    /// A resumed subscription skips no position that a cache holds.
    NothingSkipped,
    /// Both ends of a link that loses everything in one or both directions detect it.
    BlackholesDetected,
    /// A viewer is told of each group that is dropped.
    DropsAnnounced,
    /// A table is never replaced by an older one.
    NewestTable,
    /// The generations of a stream rise, and each is assigned once.
    GenerationsRise,
    /// Only the elected controller writes to the store.
    OnlyTheLeaderWrites,
    /// No path has more than three relays between its ends.
    ShortPaths,
    /// Tracks do not move while nothing fails.
    Stable,
    /// Nodes drop the tracks that nobody watches.
    Idle,
    /// A class continues while the path that it takes works and is permitted, and so does its recording.
    ClassContinues,
    /// A minute after the last fault, edges have two relays and logs three replicas.
    Redundant,
    /// The leader reports a loss of the store until it is accepted, and none otherwise.
    LossReported,
    /// Every class that the rules allow starts.
    ClassStarts,
    /// None starts outside its residency, or on settings that are out of reach or too old.
    ClassRefused,
    /// Of two publishers of a stream whose edges reach each other one remains, and the store has that one.
    OnePublisher,
    /// A room's placement group differs between edges only by a move.
    OneLog,
    /// After a successful ban its user gets no frame, except at the edges that were reported as unreached.
    Banned,
    /// An attendance that is called complete equals what the users did.
    Complete,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Invariant::NoLoop => "no loop",
            Invariant::NoForbiddenCountry => "no forbidden country",
            Invariant::BoundedMemory => "bounded memory",
            Invariant::Fed => "fed within its bound",
            Invariant::NothingSkipped => "nothing skipped",
            Invariant::BlackholesDetected => "blackholes detected",
            Invariant::DropsAnnounced => "drops announced",
            Invariant::NewestTable => "the newest table",
            Invariant::GenerationsRise => "generations rise",
            Invariant::OnlyTheLeaderWrites => "only the leader writes",
            Invariant::ShortPaths => "short paths",
            Invariant::Stable => "stable",
            Invariant::Idle => "idle",
            Invariant::ClassContinues => "a class continues",
            Invariant::Redundant => "redundant",
            Invariant::LossReported => "loss reported",
            Invariant::ClassStarts => "a class starts",
            Invariant::ClassRefused => "a class is refused",
            Invariant::OnePublisher => "one publisher",
            Invariant::OneLog => "one log",
            Invariant::Banned => "a ban holds",
            Invariant::Complete => "complete is true",
        };
        f.write_str(name)
    }
}

/// Begins the panics of broken invariants.
pub(crate) const BROKEN: &str = "invariant broken: ";

#[track_caller]
fn broken(invariant: Invariant, why: fmt::Arguments<'_>) -> ! {
    panic!("{BROKEN}{invariant}: {why}")
}

macro_rules! holds {
    ($invariant:expr, $holds:expr, $($why:tt)*) => {
        if !$holds {
            broken($invariant, format_args!($($why)*));
        }
    };
}

pub(crate) mod classes;
mod fed;
mod generations;
pub(crate) mod liveness;
mod residency;
mod truth;

/// A cycle of upstreams ends once a track's path has travelled around it.
const CYCLE_LIFETIME: Duration = Duration::from_secs(2);
/// An idle link is probed once a second. Its failure takes four probes, a round trip, and the prober's last questions.
const DETECTED_WITHIN: Duration = Duration::from_secs(8);

/// The start of each subscription of a peer, by its number.
type Asked = HashMap<u64, (TrackId, Position)>;

/// What the checks remember.
pub(crate) struct Checker {
    /// The generations of each room's stream that were published, with the edge.
    chosen: BTreeMap<RoomName, BTreeMap<Generation, usize>>,
    /// When each cycle of upstreams was first seen.
    cycles: BTreeMap<(usize, TrackId), Time>,
    /// The subscriptions of each node's peers.
    asked: Vec<HashMap<PeerKey, Asked>>,
    /// The nodes whose cores changed since the last check.
    touched: Vec<bool>,
    /// Each node's upstream by track, as of the last check.
    upstreams: Vec<HashMap<TrackId, usize>>,
}

impl Checker {
    pub fn new(nodes: usize) -> Checker {
        Checker {
            chosen: BTreeMap::new(),
            cycles: BTreeMap::new(),
            asked: vec![HashMap::new(); nodes],
            touched: vec![false; nodes],
            upstreams: vec![HashMap::new(); nodes],
        }
    }

    pub fn touched(&mut self, node: usize) {
        self.touched[node] = true;
    }

    pub fn forget(&mut self, node: usize) {
        self.upstreams[node].clear();
        self.asked[node].clear();
    }

    /// A core gets an input.
    pub fn received(&mut self, node: usize, input: &Input) {
        let asked = &mut self.asked[node];
        match input {
            Input::Control { peer, message } => match message {
                Message::Subscribe(subscribe) => {
                    if let Start::At(start) = subscribe.start {
                        let asked_start = (subscribe.track.clone(), start);
                        asked
                            .entry(*peer)
                            .or_default()
                            .insert(subscribe.id, asked_start);
                    }
                }
                Message::Unsubscribe(over) => {
                    if let Some(asked) = asked.get_mut(peer) {
                        asked.remove(&over.id);
                    }
                }
                _ => {}
            },
            Input::PeerDown { peer } => {
                asked.remove(peer);
            }
            _ => {}
        }
    }

    /// [`Invariant::NoLoop`] for a track's path.
    pub fn path(&self, path: &[NodeId]) {
        for (at, node) in path.iter().enumerate() {
            let twice = path[..at].contains(node);
            holds!(Invariant::NoLoop, !twice, "{path:?} crosses {node} twice");
        }
    }

    /// [`Invariant::BoundedMemory`]: open groups of one subscription.
    pub fn open_sends(&self, open: usize) {
        holds!(
            Invariant::BoundedMemory,
            open <= 64,
            "{open} groups are open on one subscription"
        );
    }

    /// [`Invariant::NewestTable`], [`Invariant::ShortPaths`] and [`Invariant::NoLoop`] for a table that a node accepts.
    pub fn table(&self, me: &NodeId, held: Option<Version>, table: &Routes, layout: &Layout) {
        let version = table.version;
        holds!(
            Invariant::NewestTable,
            held.is_none_or(|held| held <= version),
            "{me} takes {version:?} in place of {held:?}"
        );
        for path in table.paths.values().flatten() {
            let between = path.hops.len().saturating_sub(1);
            let at_edge = usize::from(layout.is_edge(layout.index(me)));
            holds!(
                Invariant::ShortPaths,
                between <= MAX_INTERMEDIATES + at_edge,
                "{me} gets the path {path:?}"
            );
            for (at, hop) in path.hops.iter().enumerate() {
                let twice = path.hops[..at].iter().any(|h| h.node == hop.node);
                holds!(
                    Invariant::NoLoop,
                    !twice && hop.node != *me,
                    "{me} gets the path {path:?}"
                );
            }
        }
    }

    /// [`Invariant::GenerationsRise`]. `given`: the stream's generations so far. The late answer of a deposed controller may
    /// be lower than the newest.
    pub fn generation(
        &self,
        stream: usize,
        given: &BTreeSet<Generation>,
        now: Generation,
        is_late: bool,
    ) {
        let newest = given.last();
        holds!(
            Invariant::GenerationsRise,
            !given.contains(&now) && (is_late || newest.is_none_or(|newest| *newest < now)),
            "stream {stream} had {newest:?} and is given {now:?}"
        );
    }

    /// [`Invariant::OnlyTheLeaderWrites`].
    pub fn commit(&self, who: &NodeId, leader: Option<&NodeId>) {
        holds!(
            Invariant::OnlyTheLeaderWrites,
            leader == Some(who),
            "{who} writes while {leader:?} leads"
        );
    }

    /// A controller reports a loss of the store.
    pub fn loss_noticed(&self, who: &NodeId, was_replaced: bool) {
        holds!(
            Invariant::LossReported,
            was_replaced,
            "{who} reports a loss, but the store is whole"
        );
    }
}

impl World {
    /// Checks the state of all cores that changed since the last call.
    pub fn check(&mut self) {
        let nodes = self.checker.touched.iter_mut().enumerate();
        let touched = nodes.filter_map(|(node, touched)| std::mem::take(touched).then_some(node));
        let touched: BTreeSet<usize> = touched.collect();
        for node in &touched {
            self.check_core(*node);
        }
        self.no_cycle(&touched);
        self.check_logs();
    }

    /// [`Invariant::BlackholesDetected`].
    pub fn check_blackholes(&self) {
        let long_ago = |at: Time| self.now.saturating_since(at) >= DETECTED_WITHIN;
        for (at, link) in self.links.iter().enumerate() {
            if link.cut == [false; 2] || !long_ago(link.cut_since) {
                continue;
            }
            for side in 0..2 {
                let node = self.end(at, side);
                let since = link.conns[side].and_then(|id| self.conns[id as usize].as_deref());
                let since = since.map(|conn| conn.halves[side].opened);
                let could = self.runs(node)
                    && long_ago(self.nodes[node].resumed_at)
                    && since.is_some_and(long_ago);
                holds!(
                    Invariant::BlackholesDetected,
                    !could || !self.is_up(at, side),
                    "{} still trusts its link to {}, cut {:?} since {:?}",
                    self.layout.name(node),
                    self.layout.name(self.end(at, 1 - side)),
                    link.cut,
                    link.cut_since
                );
            }
        }
    }

    fn check_core(&mut self, at: usize) {
        let Some(core) = &self.nodes[at].core else {
            return;
        };
        let name = self.layout.name(at);
        let local = self.nodes[at].clock.local_time(self.now);
        let (stats, config, tracks) = (core.stats(), core.config(), core.tracks());
        let moving = tracks.iter().filter(|t| t.moving_to.is_some()).count();
        let hurried = tracks.iter().filter(|t| t.urgent).count();
        let may_move = |hurry| config.limits.moves_at_once(config.limits.tracks, hurry);
        let bytes: usize = tracks.iter().map(|t| t.bytes).sum();
        let groups: usize = tracks.iter().map(|t| t.groups).sum();
        let cache = &config.cache;
        let is_bounded = stats.cache_bytes <= cache.node_bytes
            && stats.tracks <= config.limits.tracks
            && stats.moves <= may_move(true)
            && stats.moves <= may_move(false) + hurried
            && stats.moves <= moving
            && (stats.cache_bytes, stats.cache_groups) == (bytes, groups);
        holds!(Invariant::BoundedMemory, is_bounded, "{name}: {stats:?}");
        let mut upstreams = HashMap::new();
        for track in &tracks {
            let fits = track.bytes <= cache.track_bytes && track.groups <= cache.groups;
            holds!(Invariant::BoundedMemory, fits, "{name}: {track:?}");
            for group in &track.held {
                let age = group.superseded.map(|at| local.saturating_since(at));
                // A stopped node evicts when it is continued.
                let state = &self.nodes[at];
                let rests = state.stopped || state.resumed_at == self.now;
                let is_young = age.is_none_or(|age| age <= cache.max_age) || rests;
                holds!(Invariant::BoundedMemory, is_young, "{name}: {track:?}");
            }
            let chain = &track.chain;
            self.checker.path(chain);
            holds!(
                Invariant::NoLoop,
                chain.last().is_none_or(|last| last == name),
                "{name} ends {chain:?}"
            );
            self.check_countries(at, track);
            if let [.., upstream, _] = &chain[..] {
                upstreams.insert(track.track.clone(), self.layout.index(upstream));
            }
        }
        self.checker.upstreams[at] = upstreams;
    }

    /// [`Invariant::NoLoop`]: the nodes of a cycle of upstreams end it.
    fn no_cycle(&mut self, touched: &BTreeSet<usize>) {
        let upstreams = &self.checker.upstreams;
        let mut seen = BTreeSet::new();
        for from in touched {
            for track in upstreams[*from].keys() {
                let mut at = *from;
                for _ in 0..upstreams.len() {
                    match upstreams[at].get(track) {
                        Some(next) if next == from => {
                            seen.insert((*from, track.clone()));
                            break;
                        }
                        Some(next) => at = *next,
                        None => break,
                    }
                }
            }
        }
        self.checker
            .cycles
            .retain(|cycle, _| seen.contains(cycle) || !touched.contains(&cycle.0));
        let stopped = self.nodes.iter().any(|n| n.stopped);
        for cycle in seen {
            let since = *self.checker.cycles.entry(cycle.clone()).or_insert(self.now);
            let age = self.now.saturating_since(since);
            holds!(
                Invariant::NoLoop,
                age < CYCLE_LIFETIME || stopped,
                "a cycle of upstreams at {} lives for {age:?}: {}",
                self.layout.name(cycle.0),
                cycle.1
            );
        }
    }

    /// [`Invariant::NothingSkipped`] for a subscription that a node sends, or its answer to one.
    pub(crate) fn check_subscription(&self, node: usize, peer: PeerKey, message: &Message) {
        let Some(core) = &self.nodes[node].core else {
            return;
        };
        match message {
            Message::Subscribe(subscribe) => {
                let Start::At(start) = subscribe.start else {
                    return;
                };
                if let Some(track) = core.track(&subscribe.track) {
                    check_start(start, &track);
                }
            }
            Message::Ok(ok) => {
                let asked = self.checker.asked[node].get(&peer);
                let asked = asked.and_then(|asked| asked.get(&ok.id));
                let (Some((track, start)), Some(first)) = (asked, ok.first) else {
                    return;
                };
                if let Some(track) = core.track(track) {
                    check_answer(*start, first, &track);
                }
            }
            _ => {}
        }
    }

    /// How often each core lost an upstream, and how often a move failed, for [`World::check_stable`].
    pub fn moves(&self) -> Vec<(u64, u64)> {
        let cores = self.nodes.iter().filter_map(|n| n.core.as_ref());
        cores
            .map(|core| core.stats())
            .map(|s| (s.upstream_lost, s.moves_failed))
            .collect()
    }

    /// How often running cores moved a track to another neighbour, make before break.
    pub(crate) fn moved(&self) -> u64 {
        let cores = self.nodes.iter().filter_map(|n| n.core.as_ref());
        cores.map(|core| core.stats().moves_done).sum()
    }

    /// [`Invariant::Stable`]: `before` is what [`World::moves`] returned a while ago.
    pub fn check_stable(&self, before: &[(u64, u64)]) {
        let now = self.moves();
        holds!(
            Invariant::Stable,
            now == before,
            "tracks still move; by node: {before:?}, then {now:?}"
        );
    }

    /// [`Invariant::Idle`], long after the last viewer left.
    pub fn check_idle(&self) {
        for (at, node) in self.nodes.iter().enumerate() {
            let name = self.layout.name(at);
            let Some(core) = &node.core else { continue };
            let stats = core.stats();
            let mut tracks = core.tracks();
            tracks.retain(|t| t.chain.len() != 1);
            holds!(
                Invariant::Idle,
                tracks.is_empty(),
                "{name} still has {tracks:?}"
            );
            holds!(
                Invariant::Idle,
                (stats.subscriptions, stats.moves) == (0, 0),
                "{name}: {stats:?}"
            );
        }
    }
}

fn check_start(start: Position, track: &TrackView) {
    if let [.., upstream, _] = &track.chain[..]
        && track.moving_to.as_ref() == Some(upstream)
    {
        // A second subscription to the same neighbour, which fetches older groups.
        return;
    }
    for group in &track.held {
        let end = Position {
            group: group.group,
            frame: group.end,
        };
        holds!(
            Invariant::NothingSkipped,
            !group.open || end >= start,
            "{start:?} skips {end:?}: {track:?}"
        );
    }
    if let Some(last) = track.held.last() {
        holds!(
            Invariant::NothingSkipped,
            start.group <= last.group + 1,
            "{start:?} skips groups: {track:?}"
        );
    }
}

fn check_answer(start: Position, first: Position, track: &TrackView) {
    for group in track.held.iter().filter(|g| g.group >= start.group) {
        let from = match group.group == start.group {
            true => start.frame.max(group.first),
            false => group.first,
        };
        let held = Position {
            group: group.group,
            frame: from,
        };
        let skipped = held < first && from < group.end;
        holds!(
            Invariant::NothingSkipped,
            !skipped,
            "{start:?} answered by {first:?}: {track:?}"
        );
    }
}
