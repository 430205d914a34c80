//! Tests of one core, whose neighbours are played by the test.

mod batching;
mod branches;
mod downstream;
mod feed;
mod hostile;
mod lanes;
mod link_events;
mod load_shedding;
mod migration;
mod nets;
mod parallel_requests;
mod path_reversal;
mod stalled;
mod subscriptions;
mod terms;
mod transmit;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    ids::{Generation, Net, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    time::Time,
    wire::{
        EndReason, Flags, Frame, GroupHeader, Message, Ok, Priority, Role, Start, Subscribe,
        Unsubscribe,
    },
};
use longspan_topology::routes::{Hop, Path, Routes};

use super::{
    Config, FailoverCause, Forwarder, Input, LocalEvent, LocalKey, Output, PeerKey, StreamKey,
    Transmit,
};

pub(super) fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("a slug")
}

pub(super) fn nodes(names: &[&str]) -> Vec<NodeId> {
    names.iter().map(|name| node(name)).collect()
}

pub(super) fn track(name: &str) -> TrackId {
    TrackId {
        room: RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new("room").expect("a name"),
        },
        stream: Stream::new("teacher").expect("a name"),
        track: Track::new(name).expect("a name"),
        generation: Generation::new(0, 1),
    }
}

pub(super) fn frame(priority: Priority, size: usize) -> Frame {
    Frame {
        timestamp: 0,
        flags: Flags::default(),
        priority,
        payload: vec![7; size].into(),
    }
}

/// The core under test: the node `me`, a relay by default.
pub(super) struct TestCore {
    pub forwarder: Forwarder,
    pub now: Time,
}

impl TestCore {
    pub fn new() -> TestCore {
        TestCore::with(|_| {})
    }

    pub fn with(change: impl FnOnce(&mut Config)) -> TestCore {
        let mut config = Config::new(node("me"), Role::Relay);
        change(&mut config);
        TestCore {
            forwarder: Forwarder::new(config),
            now: Time::from_micros(1_000_000),
        }
    }

    pub fn input(&mut self, input: Input) {
        self.forwarder.handle(self.now, input);
    }

    /// Connects a neighbour. Names that begin with `edge` are edges.
    pub fn peer(&mut self, key: u64, name: &str) -> PeerKey {
        self.peer_on(key, name, "internet")
    }

    pub fn peer_on(&mut self, key: u64, name: &str, net: &str) -> PeerKey {
        let peer = PeerKey(key);
        let role = match name.starts_with("edge") {
            true => Role::Edge,
            false => Role::Relay,
        };
        self.input(Input::PeerUp {
            peer,
            node: node(name),
            role,
            net: Net::new(net).expect("a slug"),
            is_standby: false,
        });
        peer
    }

    pub fn receive(&mut self, peer: PeerKey, message: Message) {
        self.input(Input::Control { peer, message });
    }

    /// A peer subscribes. The last of `crossed` must be its name.
    pub fn peer_subscribes(&mut self, peer: PeerKey, id: u64, path: &[&str], crossed: &[&str]) {
        self.peer_subscribes_from(peer, id, path, crossed, Start::Latest, 0);
    }

    pub fn peer_subscribes_from(
        &mut self,
        peer: PeerKey,
        id: u64,
        path: &[&str],
        crossed: &[&str],
        start: Start,
        budget_ms: u32,
    ) {
        let subscribe = Subscribe {
            id,
            track: track("video"),
            path: nodes(path),
            crossed: nodes(crossed),
            start,
            rate: 0,
            budget_ms,
            ticket: Bytes::new(),
        };
        self.receive(peer, Message::Subscribe(subscribe));
    }

    pub fn ok(&mut self, peer: PeerKey, id: u64, chain: &[&str]) {
        let chain = nodes(chain);
        let first = None;
        self.receive(peer, Message::Ok(Ok { id, chain, first }));
    }

    /// A peer unsubscribes.
    pub fn peer_unsubscribes(&mut self, peer: PeerKey, id: u64) {
        self.receive(peer, Message::Unsubscribe(Unsubscribe { id }));
    }

    pub fn publish(&mut self, name: &str) {
        self.input(Input::Publish { track: track(name) });
    }

    pub fn publish_group(&mut self, name: &str, group: u64) {
        self.input(Input::PublishGroup {
            track: track(name),
            group,
            timestamp: 0,
            origin_time: 0,
        });
    }

    pub fn publish_frame(&mut self, name: &str, priority: Priority, size: usize) {
        self.input(Input::PublishFrame {
            track: track(name),
            frame: frame(priority, size),
        });
    }

    pub fn open(&mut self, peer: PeerKey, stream: u64, id: u64, group: u64, first_frame: u64) {
        let header = GroupHeader {
            subscription: id,
            group,
            first_frame,
            timestamp: 0,
            origin_time: 0,
            replay: false,
        };
        self.input(Input::GroupOpened {
            peer,
            stream: StreamKey(stream),
            header,
        });
    }

    pub fn frame(&mut self, peer: PeerKey, stream: u64) {
        self.input(Input::Frame {
            peer,
            stream: StreamKey(stream),
            frame: frame(Priority::VideoDelta, 10),
            age_us: 1_000,
        });
    }

    pub fn finish(&mut self, peer: PeerKey, stream: u64) {
        let stream = StreamKey(stream);
        self.input(Input::GroupFinished { peer, stream });
    }

    pub fn subscribe(&mut self, key: u64, origin: &str) {
        self.subscribe_from(key, origin, Start::Latest);
    }

    pub fn subscribe_from(&mut self, key: u64, origin: &str, start: Start) {
        self.input(Input::Subscribe {
            local: LocalKey(key),
            track: track("video"),
            origin: node(origin),
            start,
            budget_ms: 0,
            ticket: Bytes::new(),
        });
    }

    /// A new route table with these paths, the best first.
    pub fn routes(&mut self, paths: &[&[&str]]) {
        self.routes_with(paths, &[]);
    }

    /// The same with full links, as sender and receiver.
    pub fn routes_with(&mut self, paths: &[&[&str]], full: &[(&str, &str)]) {
        let paths: Vec<_> = (0..).zip(paths.iter().copied()).collect();
        self.routes_costing(&paths, full);
    }

    /// The same with the cost of each path in µs.
    pub fn routes_costing(&mut self, costs: &[(u64, &[&str])], full: &[(&str, &str)]) {
        let mut paths: BTreeMap<NodeId, Vec<Path>> = BTreeMap::new();
        for (cost_us, nodes) in costs {
            let hops = nodes.iter().map(|name| Hop {
                node: node(name),
                net: Net::internet(),
            });
            let to = nodes.last().expect("a destination");
            paths.entry(node(to)).or_default().push(Path {
                hops: hops.collect(),
                cost_us: *cost_us,
            });
        }
        self.input(Input::Routes(Arc::new(Routes {
            paths,
            full: full.iter().map(|(a, b)| (node(a), node(b))).collect(),
            ..Routes::default()
        })));
    }

    /// Advances the time, and handles the timers that expire.
    pub fn advance(&mut self, time: Duration) {
        let until = self.now + time;
        while let Some(at) = self.forwarder.poll_timeout()
            && at <= until
        {
            self.now = self.now.max(at);
            self.forwarder.handle_timeout(self.now);
        }
        self.now = until;
    }

    pub fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.forwarder.poll_output()).collect()
    }

    /// The messages sent to peers.
    pub fn messages(&mut self) -> Vec<(u64, Message)> {
        let outputs = self.outputs().into_iter();
        outputs
            .filter_map(|output| match output {
                Output::Control { peer, message } => Some((peer.0, message)),
                _ => None,
            })
            .collect()
    }

    /// The subscriptions sent: the peer, their number, the path after the peer, and the start.
    pub fn subscriptions(&mut self) -> Vec<(u64, u64, Vec<String>, Start)> {
        let messages = self.messages().into_iter();
        messages
            .filter_map(|(peer, message)| match message {
                Message::Subscribe(s) => {
                    let path = s.path.iter().map(ToString::to_string).collect();
                    Some((peer, s.id, path, s.start))
                }
                _ => None,
            })
            .collect()
    }

    /// The ENDs sent: the peer, the subscription and the reason.
    pub fn ends(&mut self) -> Vec<(u64, u64, EndReason)> {
        let messages = self.messages().into_iter();
        messages
            .filter_map(|(peer, message)| match message {
                Message::End(end) => Some((peer, end.id, end.reason)),
                _ => None,
            })
            .collect()
    }

    pub fn disconnects(&mut self) -> Vec<String> {
        let outputs = self.outputs().into_iter();
        outputs
            .filter_map(|output| match output {
                Output::Disconnect { reason, .. } => Some(reason),
                _ => None,
            })
            .collect()
    }

    pub fn events(&mut self) -> Vec<LocalEvent> {
        let outputs = self.outputs().into_iter();
        outputs
            .filter_map(|output| match output {
                Output::Local { event, .. } => Some(event),
                _ => None,
            })
            .collect()
    }

    /// Everything that can be sent to a peer now, as text: `open 3 …` (the group), `frame 0`, `finish 0`, `reset 0` (the stream).
    pub fn transmitted(&mut self, peer: PeerKey) -> Vec<String> {
        let now = self.now;
        std::iter::from_fn(|| self.forwarder.poll_transmit(now, peer))
            .map(|transmit| match transmit {
                Transmit::Open { stream, header, .. } => format!(
                    "open {} as {} from {}{}",
                    header.group,
                    stream.0,
                    header.first_frame,
                    if header.replay { " replay" } else { "" }
                ),
                Transmit::Frame { stream, frame, .. } => format!(
                    "frame {}{}",
                    stream.0,
                    if frame.flags.replay { " replay" } else { "" }
                ),
                Transmit::Finish { stream } => format!("finish {}", stream.0),
                Transmit::Reset { stream } => format!("reset {}", stream.0),
            })
            .collect()
    }
}

/// The groups announced as dropped, each with the first missing frame.
pub(super) fn dropped(events: Vec<LocalEvent>) -> Vec<(u64, u64)> {
    let dropped = |event| match event {
        LocalEvent::GroupDropped { group, from_frame } => Some((group, from_frame)),
        _ => None,
    };
    events.into_iter().filter_map(dropped).collect()
}

/// A relay with a track from `up` (peer 1) and a local consumer.
pub(super) fn with_upstream() -> (TestCore, PeerKey) {
    let mut core = TestCore::new();
    let up = core.peer(1, "up");
    core.subscribe(1, "up");
    core.ok(up, 0, &["up"]);
    core.outputs();
    (core, up)
}
