//! A backbone of three relays that replicate a room's log, with edges and members.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use futures_util::SinkExt;
use longspan_edge::{Config, Edge, Handle, Limits, auth};
use longspan_proto::{
    control::{GroupMember, Groups, MoveStatus, Moves, PlacementGroup, RoomMove, RoomState},
    ids::{Net, NodeId},
    wire::Role,
};
use longspan_relay::node::{self, BindError, Directory, Fixed, Node};
use longspan_tests::{
    eventually,
    nodes::{Ca, info},
    websocket::{self, WebSocket},
    within,
};
use longspan_topology::routes::{Hop, Path};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::sync::CancellationToken;

pub const GROUP: u64 = 9;
/// A second group of the same relays.
pub const OTHER: u64 = 10;

/// How soon a request is repeated.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(10);
const RELAYS: [&str; 3] = ["a", "b", "c"];

pub const JSON: &str = "longspan.v1+json";
pub const CBOR: &str = "longspan.v1+cbor";

pub struct Relay {
    config: node::Config,
    /// Dropped when the relay is killed: it holds the node's socket.
    handle: Option<node::Handle>,
    runtime: Option<Runtime>,
    _dir: TempDir,
}

impl Relay {
    async fn new(ca: &Ca, name: &str) -> Relay {
        let dir = tempfile::tempdir().unwrap();
        let mut config = ca.config(name, Role::Relay);
        config.data_dir = Some(dir.path().to_owned());
        let mut relay = Relay {
            config,
            handle: None,
            runtime: None,
            _dir: dir,
        };
        relay.start().await;
        relay
    }

    pub async fn start(&mut self) {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        // Threads of its own would outlive the runtime for a moment, and say goodbye.
        self.config.threads = 0;
        let config = self.config.clone();
        // The previous instance may still hold the port or the disk.
        let bind = async || {
            let config = config.clone();
            let bound = runtime.spawn(async move {
                let mut node = match Node::bind(config).await {
                    Err(BindError::InUse { .. }) => return None,
                    bound => bound.unwrap(),
                };
                let is_hosted = longspan_roomlog::host(&mut node).is_ok();
                is_hosted.then_some(node)
            });
            bound.await.unwrap()
        };
        let node = eventually("it can start", bind).await;
        self.config.internet.listen = node.handle().address();
        self.handle = Some(node.handle());
        runtime.spawn(node.run(CancellationToken::new()));
        self.runtime = Some(runtime);
    }

    /// Kills it, as `kill -9` does.
    pub fn kill(&mut self) {
        self.handle = None;
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    fn leads(&self) -> bool {
        let groups = self.handle.as_ref().map(node::Handle::groups);
        groups
            .iter()
            .flatten()
            .any(|group| group.leader == group.number)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A running edge in its own runtime.
pub struct TestEdge {
    handle: Option<Handle>,
    id: NodeId,
    address: SocketAddr,
    http: SocketAddr,
    shutdown: CancellationToken,
    runtime: Option<Runtime>,
}

impl TestEdge {
    async fn start(config: Config) -> TestEdge {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let edge = runtime.spawn(Edge::bind(config)).await.unwrap().unwrap();
        let handle = edge.handle();
        let shutdown = CancellationToken::new();
        let mut running = TestEdge {
            id: handle.node().id().clone(),
            address: handle.node().address(),
            handle: Some(handle),
            http: edge.addresses().http,
            shutdown: shutdown.clone(),
            runtime: None,
        };
        runtime.spawn(edge.run(shutdown));
        running.runtime = Some(runtime);
        running
    }

    fn node(&self) -> Option<&node::Handle> {
        self.handle.as_ref().map(Handle::node)
    }

    /// Its URL in the directory.
    pub fn url(&self) -> String {
        format!("http://{}", self.http)
    }

    /// Sends a GET request and returns the JSON response.
    pub async fn get(&self, path: &str) -> Value {
        let answer = longspan_tests::http::get(&format!("http://{}{path}", self.http)).await;
        answer.unwrap().json()
    }

    /// Stops it gracefully.
    pub fn stop(&self) {
        self.shutdown.cancel();
    }

    /// Kills it, as `kill -9` does.
    pub fn kill(&mut self) {
        self.handle = None;
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for TestEdge {
    fn drop(&mut self) {
        self.kill();
    }
}

pub struct Logs {
    pub relays: Vec<Relay>,
    pub edges: Vec<TestEdge>,
}

impl Logs {
    /// One edge that requires no tokens, without presence.
    pub async fn new() -> Logs {
        let mut limits = Limits::default();
        limits.messages.presence = false;
        Logs::with(1, true, limits).await
    }

    /// So many edges, open or accepting tokens signed with [`SECRET`](super::client::SECRET).
    pub async fn with(edges: usize, open: bool, limits: Limits) -> Logs {
        Logs::of(&[GROUP], edges, open, limits).await
    }

    /// The same with these placement groups; the room starts in [`GROUP`].
    pub async fn of(groups: &[u64], edges: usize, open: bool, limits: Limits) -> Logs {
        let ca = Ca::default();
        let mut relays = Vec::new();
        for name in RELAYS {
            relays.push(Relay::new(&ca, name).await);
        }
        let mut logs = Logs {
            relays,
            edges: Vec::new(),
        };
        for at in 1..=edges {
            let mut node = ca.config(&format!("edge-{at}"), Role::Edge);
            node.limits.attachments = RELAYS.len();
            let any = ([127, 0, 0, 1], 0).into();
            let auth = auth::Config {
                open,
                jwt_keys: [("school".to_owned(), super::client::SECRET.to_owned())].into(),
                streams_end: false,
                ..auth::Config::default()
            };
            let edge = TestEdge::start(Config {
                node,
                http: any,
                rtmp: any,
                tls: None,
                webrtc: None,
                external_ice: Default::default(),
                auth,
                webhook: None,
                steering: Default::default(),
                balancer: Default::default(),
                recording: Default::default(),
                transcoding: Default::default(),
                limits,
            });
            logs.edges.push(edge.await);
        }
        logs.send_directory();
        let members = (1..).zip(&logs.relays).map(|(number, relay)| GroupMember {
            number,
            node: relay.config.node.to_string(),
            disk: relay.handle.as_ref().unwrap().disk(),
        });
        let members: Vec<GroupMember> = members.collect();
        let group = |id: &u64| PlacementGroup {
            id: *id,
            era: 1,
            revision: 1,
            members: members.clone(),
            born: vec![1, 2, 3],
            leaving: Vec::new(),
        };
        let groups: Vec<PlacementGroup> = groups.iter().map(group).collect();
        for relay in &logs.relays {
            let groups = groups.clone();
            relay.handle.as_ref().unwrap().set_groups(Groups {
                groups,
                has_residency: false,
            });
        }
        logs.leader().await;
        eventually("the edges are attached", async || {
            let mut nodes = logs.edges.iter().filter_map(TestEdge::node);
            nodes.all(|node| node.attached().len() == RELAYS.len())
        })
        .await;
        logs
    }

    /// Sends the directory and routes to all nodes.
    pub fn send_directory(&self) {
        self.send_directory_with(|_| {});
    }

    /// Acts as if an operator drained an edge, or, with None, ended the drain.
    pub fn drain(&self, edge: usize, left: Option<Duration>) {
        self.send_directory_with(|directory| {
            let edge = directory.nodes.get_mut(&self.edges[edge].id);
            let edge = edge.expect("the edge is listed");
            edge.draining = left.is_some();
            edge.drain_left = left.unwrap_or_default();
        });
    }

    /// Waits until an edge admits members.
    pub async fn wait_until_admitted(&self, edge: usize) {
        let connect = async || self.try_connect(edge, None, JSON).await;
        eventually("the edge admits members", connect).await;
    }

    /// Sends them with a change of the directory.
    pub fn send_directory_with(&self, change: impl FnOnce(&mut Directory)) {
        let mut directory = Directory::default();
        for relay in &self.relays {
            let info = info(
                &relay.config.node,
                Role::Relay,
                "here",
                relay.config.internet.listen,
            );
            directory.nodes.insert(info.id.clone(), info);
        }
        for edge in &self.edges {
            let mut node = info(&edge.id, Role::Edge, "here", edge.address);
            node.attached = RELAYS.map(|name| NodeId::new(name).unwrap()).to_vec();
            node.http_url = edge.url();
            directory.nodes.insert(node.id.clone(), node);
        }
        change(&mut directory);
        for relay in &self.relays {
            let mut fixed = Fixed {
                directory: directory.clone(),
                ..Fixed::default()
            };
            let others = self.relays.iter().map(|other| &other.config.node);
            let others = others.filter(|other| **other != relay.config.node);
            fixed.routes.neighbours = others.cloned().collect();
            // Members of a group call each other.
            for other in &fixed.routes.neighbours {
                let hop = Hop {
                    node: other.clone(),
                    net: Net::internet(),
                };
                let path = Path {
                    hops: [hop].into(),
                    cost_us: 1_000,
                };
                fixed.routes.paths.insert(other.clone(), vec![path]);
            }
            if let Some(handle) = &relay.handle {
                handle.set_world(fixed);
            }
        }
        for node in self.edges.iter().filter_map(TestEdge::node) {
            node.set_world(Fixed {
                directory: directory.clone(),
                ..Fixed::default()
            });
        }
    }

    /// Waits for a leader; returns its index in `relays`.
    pub async fn leader(&self) -> usize {
        eventually("a leader", async || self.relays.iter().any(Relay::leads)).await;
        self.relays.iter().position(Relay::leads).unwrap()
    }

    /// Moves the room, as a controller would.
    pub fn move_room(&self, transfer: u64, from: u64, to: u64) {
        let moves = vec![RoomMove {
            tenant: "default".into(),
            room: "math".into(),
            word: transfer,
            from,
            to,
            nodes: RELAYS.map(str::to_owned).to_vec(),
        }];
        for handle in self.relays.iter().filter_map(|relay| relay.handle.as_ref()) {
            let moves = moves.clone();
            handle.set_moves(Moves { moves });
        }
    }

    /// The status of the moves, as the relays report it.
    pub fn moves(&self) -> Vec<MoveStatus> {
        let handles = self.relays.iter().filter_map(|relay| relay.handle.as_ref());
        handles.flat_map(node::Handle::moves).collect()
    }

    /// Joins a member.
    pub async fn join(&self, session: u8) -> Member {
        self.join_at(0, session, None, JSON).await.0
    }

    /// Joins a member at an edge; also returns its welcome.
    pub async fn join_at(
        &self,
        edge: usize,
        session: u8,
        token: Option<&str>,
        protocol: &str,
    ) -> (Member, Value) {
        let hello = json!({ "t": "hello", "session": format!("{session:02x}").repeat(16) });
        let mut member = self.connect(edge, token, protocol).await;
        member.send(hello).await;
        let welcome = self.welcome(edge, &mut member).await;
        (member, welcome)
    }

    /// Opens a connection without a hello.
    pub async fn connect(&self, edge: usize, token: Option<&str>, protocol: &str) -> Member {
        self.try_connect(edge, token, protocol).await.unwrap()
    }

    /// The same, or the error that the edge returns.
    pub async fn try_connect(
        &self,
        edge: usize,
        token: Option<&str>,
        protocol: &str,
    ) -> Result<Member, Value> {
        let query = token.map_or(String::new(), |token| format!("?token={token}"));
        self.try_connect_with(edge, &query, protocol).await
    }

    /// The same with a query.
    pub async fn try_connect_with(
        &self,
        edge: usize,
        query: &str,
        protocol: &str,
    ) -> Result<Member, Value> {
        let http = self.edges[edge].http;
        let url = format!("ws://{http}/rooms/math/messages{query}");
        let socket = WebSocket::connect(&url, &[(websocket::PROTOCOL, protocol)]).await;
        Ok(Member {
            socket: socket.map_err(|error| websocket::refusal(error).json())?,
            cbor: protocol == CBOR,
            events: VecDeque::new(),
        })
    }

    /// Waits for the welcome of a member that has sent its hello.
    pub async fn welcome(&self, edge: usize, member: &mut Member) -> Value {
        let node = self.edges[edge].node().expect("it runs");
        let welcome = async {
            loop {
                // The edge watches the room only once it has a member.
                node.set_room(RoomState {
                    tenant: "default".into(),
                    room: "math".into(),
                    revision: 1,
                    group: GROUP,
                    members: RELAYS.map(str::to_owned).to_vec(),
                    ..RoomState::default()
                });
                if let Ok(message) = tokio::time::timeout(RETRY_INTERVAL, member.next()).await
                    && message["t"] == "welcome"
                {
                    break message;
                }
            }
        };
        within("a welcome", welcome).await
    }
}

/// A member's connection.
#[derive(Debug)]
pub struct Member {
    socket: WebSocket,
    cbor: bool,
    /// Received events that were not returned yet.
    events: VecDeque<Value>,
}

impl Member {
    pub async fn send(&mut self, message: Value) {
        let message = match self.cbor {
            false => Message::text(message.to_string()),
            true => {
                let mut out = Vec::new();
                ciborium::into_writer(&message, &mut out).unwrap();
                Message::binary(out)
            }
        };
        self.send_raw(message).await;
    }

    pub async fn send_raw(&mut self, message: Message) {
        self.socket
            .stream
            .send(message)
            .await
            .expect("the edge receives");
    }

    pub async fn publish(&mut self, n: u64, class: &str) {
        self.send(json!({ "t": "pub", "n": n, "class": class, "topic": "chat", "body": n }))
            .await;
    }

    /// The next message. Cancel safe.
    pub async fn next(&mut self) -> Value {
        match self.next_or_close().await {
            Ok(message) => message,
            Err(close) => panic!("the edge closed: {close:?}"),
        }
    }

    /// The next message, or the code and reason with which the edge closed the connection. Cancel
    /// safe.
    pub async fn next_or_close(&mut self) -> Result<Value, Option<(u16, String)>> {
        if !self.cbor {
            return self.socket.receive().await;
        }
        match self.socket.receive_frame().await? {
            Message::Binary(bytes) => Ok(ciborium::from_reader(&bytes[..]).unwrap()),
            other => panic!("in the wrong frame: {other:?}"),
        }
    }

    /// Keeps events of the room for [`Member::event`]; returns other messages.
    fn keep_event(&mut self, message: Value) -> Option<Value> {
        match message["t"].as_str() {
            Some("ev") => self.events.push_back(message),
            Some("evs") => {
                let events = message["evs"].as_array().unwrap();
                self.events.extend(events.iter().cloned());
            }
            _ => return Some(message),
        }
        None
    }

    /// The next message that is not an event of the room.
    pub async fn answer(&mut self) -> Value {
        let answer = async {
            loop {
                let message = self.next().await;
                if let Some(message) = self.keep_event(message) {
                    return message;
                }
            }
        };
        within("an answer", answer).await
    }

    /// The next event of the room that matches, also from batches.
    pub async fn event(&mut self, wanted: impl Fn(&Value) -> bool) -> Value {
        let event = async {
            loop {
                while let Some(event) = self.events.pop_front() {
                    if wanted(&event) {
                        return event;
                    }
                }
                let message = self.next().await;
                self.keep_event(message);
            }
        };
        within("an event as wanted", event).await
    }
}

/// The messages that a member received.
#[derive(Debug, Default)]
pub struct Received {
    /// `n` and `seq` of each ack.
    pub acked: Vec<(u64, u64)>,
    /// `seq`, publisher and `n` of each ordered message.
    pub seen: Vec<(u64, String, u64)>,
}

impl Received {
    /// Records a message; all but acks and events fail the test.
    pub fn record(&mut self, message: &Value) {
        match message["t"].as_str() {
            Some("ack") => {
                let n = message["n"].as_u64().unwrap();
                self.acked.push((n, message["seq"].as_u64().unwrap_or(0)));
            }
            Some("ev") => self.event(message),
            Some("evs") => message["evs"]
                .as_array()
                .unwrap()
                .iter()
                .for_each(|ev| self.event(ev)),
            _ => panic!("neither ack nor message: {message}"),
        }
    }

    fn event(&mut self, event: &Value) {
        let Some(seq) = event["seq"].as_u64() else {
            return;
        };
        let from = event["from"].as_str().unwrap_or_default().to_owned();
        self.seen.push((seq, from, event["body"].as_u64().unwrap()));
    }
}
