//! Three fixed loads for the forwarding core, whose instructions `dev/instructions` counts.

use std::time::Duration;

use bytes::Bytes;
use longspan_proto::{
    ids::{Generation, Net, NodeId, Room, RoomName, Stream, Tenant, Track, TrackId},
    time::Time,
    wire::{Flags, Frame, Message, Priority, Role, Start, Subscribe, Unsubscribe},
};
use longspan_relay::forward::{Config, Forwarder, Input, Output, PeerKey};

const RECEIVERS: u64 = 100;
const FRAMES: u64 = 500;

fn main() {
    let mut node = Node::new();
    match std::env::args().nth(1).as_deref() {
        Some("video") => node.broadcast(50, Priority::VideoDelta),
        Some("audio") => node.broadcast(1, Priority::Realtime),
        Some("joins") => node.joins(),
        _ => panic!("usage: instructions video|audio|joins"),
    }
    assert_eq!(node.core.stats().frames_forwarded, RECEIVERS * FRAMES);
}

struct Node {
    core: Forwarder,
    now: Time,
    track: TrackId,
}

impl Node {
    fn new() -> Node {
        let track = TrackId {
            room: RoomName {
                tenant: Tenant::default_tenant(),
                room: Room::new("math").unwrap(),
            },
            stream: Stream::new("anna").unwrap(),
            track: Track::new("video").unwrap(),
            generation: Generation(1),
        };
        let core = Forwarder::new(Config::new(name(RECEIVERS), Role::Relay));
        let mut node = Node {
            core,
            now: Time::ZERO,
            track: track.clone(),
        };
        node.handle(Input::Publish { track });
        for peer in 0..RECEIVERS {
            node.handle(Input::PeerUp {
                peer: PeerKey(peer),
                node: name(peer),
                role: Role::Edge,
                net: Net::internet(),
                is_standby: false,
            });
        }
        node
    }

    /// Everybody gets each frame as it is published.
    fn broadcast(&mut self, frames_per_group: u64, priority: Priority) {
        (0..RECEIVERS).for_each(|peer| self.subscribe(peer, 0));
        (0..FRAMES).for_each(|n| self.publish(n, frames_per_group, priority));
    }

    /// Receivers come, get a group from the cache, and go.
    fn joins(&mut self) {
        const CACHED: u64 = 5;
        (0..CACHED).for_each(|n| self.publish(n, CACHED, Priority::VideoKey));
        for id in 0..FRAMES / CACHED {
            for peer in 0..RECEIVERS {
                self.subscribe(peer, id);
                let message = Message::Unsubscribe(Unsubscribe { id });
                self.handle(Input::Control {
                    peer: PeerKey(peer),
                    message,
                });
            }
        }
    }

    fn subscribe(&mut self, peer: u64, id: u64) {
        let message = Message::Subscribe(Subscribe {
            id,
            track: self.track.clone(),
            path: Vec::new(),
            crossed: vec![name(peer)],
            start: Start::Latest,
            rate: 0,
            budget_ms: 4_000,
            ticket: Bytes::new(),
        });
        self.handle(Input::Control {
            peer: PeerKey(peer),
            message,
        });
    }

    fn publish(&mut self, n: u64, frames_per_group: u64, priority: Priority) {
        self.now = self.now + Duration::from_millis(20);
        self.core.handle_timeout(self.now);
        let (track, timestamp) = (self.track.clone(), self.now.as_micros());
        if n.is_multiple_of(frames_per_group) {
            let (track, group) = (track.clone(), n / frames_per_group);
            self.handle(Input::PublishGroup {
                track,
                group,
                timestamp,
                origin_time: 0,
            });
        }
        let payload = Bytes::from(vec![0; 1_200]);
        let frame = Frame {
            timestamp,
            flags: Flags::default(),
            priority,
            payload,
        };
        self.handle(Input::PublishFrame { track, frame });
    }

    fn handle(&mut self, input: Input) {
        self.core.handle(self.now, input);
        while let Some(output) = self.core.poll_output() {
            if let Output::Ready { peer } = output {
                while self.core.poll_transmit(self.now, peer).is_some() {}
            }
        }
    }
}

fn name(n: u64) -> NodeId {
    NodeId::new(&format!("node-{n}")).unwrap()
}
