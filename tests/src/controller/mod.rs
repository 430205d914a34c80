//! A fake controller for nodes that run in the test's process. It knows only generations and rooms.

mod service;
mod session;

use std::{
    collections::HashMap,
    net::{SocketAddr, TcpListener},
    sync::Arc,
    thread,
    time::Duration,
};

use longspan_proto::{
    control::{
        self, Directory, Node, RoomControl, RoomState, StreamKeyReply, StreamState, ToNode,
        Welcome, nodes_server::NodesServer, to_node,
    },
    ids::Generation,
    version,
};
use parking_lot::Mutex;
use tokio::{runtime, sync::mpsc};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Server};

use self::service::{Mode, Service};
pub use self::session::Session;
use crate::{eventually, within};

/// The URLs of another edge, which appears once this one is drained.
pub const OTHER: (&str, &str) = ("http://other", "rtmp://other");

/// A running one, which stops when it is dropped.
pub struct Controller {
    /// Where it serves gRPC.
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    sessions: mpsc::Receiver<Session>,
    stop: CancellationToken,
    thread: thread::JoinHandle<()>,
}

impl Controller {
    /// One that welcomes a node, and sends it the directory and the rooms that it watches.
    pub fn automatic() -> Controller {
        Controller::start(Mode::Automatic, 0, Server::builder())
    }

    /// One that sends nothing by itself: the test takes each [`session`](Self::session).
    pub fn manual() -> Controller {
        Controller::manual_on(0, Server::builder())
    }

    /// The same on this port (0: any), with a configured server.
    pub fn manual_on(port: u16, server: Server) -> Controller {
        Controller::start(Mode::Manual, port, server)
    }

    /// One that refuses sessions, and names this leader.
    pub fn follower(leader: SocketAddr) -> Controller {
        Controller::start(Mode::Follower(leader), 0, Server::builder())
    }

    fn start(mode: Mode, port: u16, mut server: Server) -> Controller {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let address = listener.local_addr().expect("a socket");
        let (state, stop) = (Arc::default(), CancellationToken::new());
        let (sender, sessions) = mpsc::channel(1);
        let router = server.add_service(NodesServer::new(Service {
            mode,
            state: Arc::clone(&state),
            sessions: sender,
        }));
        let serve = stop.clone().run_until_cancelled_owned(async {
            let listener = TcpListenerStream::new(listener.try_into().expect("a socket"));
            router.serve_with_incoming(listener).await.expect("it runs");
        });
        // It has its own runtime, so that its connections end with it.
        let thread = thread::spawn(|| {
            let runtime = runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(serve);
        });
        Controller {
            address,
            state,
            sessions,
            stop,
            thread,
        }
    }

    /// The next session of a [`manual`](Self::manual) one.
    pub async fn session(&mut self) -> Session {
        let session = within("a session", self.sessions.recv()).await;
        session.expect("it runs")
    }

    /// Breaks all connections.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// The same, and waits until its address is free.
    pub async fn kill(self) -> SocketAddr {
        self.stop();
        eventually("the controller stops", async || self.thread.is_finished()).await;
        self.address
    }

    /// Sends a message to the node of an [`automatic`](Self::automatic) one.
    pub fn send(&self, message: to_node::Message) {
        self.state.lock().send(message);
    }

    /// The generation of the claim that it granted last.
    pub fn last_generation(&self) -> Generation {
        Generation::new(0, self.state.lock().generation)
    }

    /// Refuses the claims of this identity.
    pub fn deny(&self, identity: &str) {
        self.state.lock().denied = Some(identity.to_owned());
    }

    /// Acts as if a backup of the store was restored in which the stream had generation 1. Later
    /// generations do not start anew.
    pub fn restore(&self, room: &str, stream: &str) {
        let mut state = self.state.lock();
        let key = (room.to_owned(), stream.to_owned());
        let (stream, _) = state.streams.get_mut(&key).expect("a stream");
        stream.generation = Generation::new(0, 1).0;
        state.send_room(room);
    }

    /// Sends no room's state, like a leader that is taking over.
    pub fn withhold_rooms(&self) {
        self.state.lock().withholds_rooms = true;
    }

    /// Sends the state of the room `math`, with this control.
    pub fn send_control(&self, control: RoomControl) {
        let mut state = self.state.lock();
        (state.withholds_rooms, state.control) = (false, Some(control));
        state.send_room("math");
    }

    /// Loses the streams of the room `math`, and fails claims as during an outage until [`recover`](Self::recover).
    pub fn fail(&self) {
        let mut state = self.state.lock();
        state.failed_claims = Some(0);
        state.streams.clear();
        state.send_room("math");
    }

    /// How many claims have failed since [`fail`](Self::fail).
    pub fn failed_claims(&self) -> usize {
        self.state.lock().failed_claims.unwrap_or(0)
    }

    /// The room actions that it has taken, with repetitions. It takes none while it [fails](Self::fail).
    pub fn actions(&self) -> Vec<control::RoomAction> {
        self.state.lock().actions.clone()
    }

    /// Accepts claims again.
    pub fn recover(&self) {
        self.state.lock().failed_claims = None;
    }

    /// Creates a stream key for `math/teacher`.
    pub fn add_stream_key(&self, key: &str) {
        let opens = StreamKeyReply {
            tenant: "default".to_owned(),
            room: "math".to_owned(),
            stream: "teacher".to_owned(),
            identity: "ms-li".to_owned(),
            ends_ms: 0,
            made_ms: 0,
        };
        let mut state = self.state.lock();
        state.stream_keys.insert(key.to_owned(), opens);
    }

    /// Takes all stream keys back.
    pub fn revoke_stream_keys(&self) {
        self.state.lock().stream_keys.clear();
    }

    /// Acts as if an operator drained the edge, or, with None, ended the drain.
    pub fn drain(&self, left: Option<Duration>) {
        let mut state = self.state.lock();
        let node = state.node.as_mut().expect("it joined");
        node.draining = left.is_some();
        node.drain_left_ms = left.unwrap_or_default().as_millis() as u32;
        let other = Node {
            id: "other-edge-1".into(),
            role: control::Role::Edge.into(),
            region: "there".into(),
            http_url: OTHER.0.into(),
            rtmp_url: OTHER.1.into(),
            version: version::RELEASE.into(),
            ..Node::default()
        };
        let nodes = [node.clone(), other].into();
        state.send(to_node::Message::Directory(Directory {
            nodes,
            backbone_version: version::CURRENT.to_wire(),
            ..Directory::default()
        }));
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.stop();
    }
}

#[derive(Default)]
struct State {
    /// The node that was welcomed last, and its session.
    node: Option<Node>,
    session: i64,
    denied: Option<String>,
    sessions: Vec<mpsc::Sender<Result<ToNode, Status>>>,
    generation: u64,
    revision: u64,
    withholds_rooms: bool,
    /// The last one that the test has sent.
    keyring: control::Keyring,
    control: Option<RoomControl>,
    /// While claims fail: how many did.
    failed_claims: Option<usize>,
    /// Streams by room and name, with their publishers' identities.
    streams: HashMap<(String, String), (StreamState, String)>,
    actions: Vec<control::RoomAction>,
    /// What each key opens.
    stream_keys: HashMap<String, StreamKeyReply>,
}

impl State {
    fn welcome(&mut self, node: Option<Node>) {
        (self.node, self.session) = (node, 1);
        self.send(to_node::Message::Welcome(Welcome {
            session: self.session,
            ttl_ms: 15_000,
            ..Welcome::default()
        }));
        self.send(to_node::Message::Directory(Directory {
            nodes: self.node.iter().cloned().collect(),
            backbone_version: version::CURRENT.to_wire(),
            ..Directory::default()
        }));
    }

    fn send_room(&mut self, room: &str) {
        if self.withholds_rooms {
            return;
        }
        self.revision += 1;
        let streams = self.streams.iter();
        let state = RoomState {
            tenant: "default".to_owned(),
            room: room.to_owned(),
            revision: self.revision,
            streams: streams
                .filter(|((of, _), _)| of == room)
                .map(|(_, (stream, _))| stream.clone())
                .collect(),
            control: self.control.clone(),
            ..RoomState::default()
        };
        self.send(to_node::Message::Room(state));
    }

    fn send(&mut self, message: to_node::Message) {
        if let to_node::Message::Keyring(keyring) = &message {
            self.keyring.clone_from(keyring);
        }
        let message = ToNode {
            message: Some(message),
        };
        self.sessions
            .retain(|session| session.try_send(Ok(message.clone())).is_ok());
    }
}
