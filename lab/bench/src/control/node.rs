//! A light node: it keeps a session with the controllers as a real one does, and carries nothing.

use std::collections::{BTreeMap, HashMap};

use longspan_command::local::pki::Pair;
use longspan_proto::{
    control::{
        self, ClaimRequest, HeldStream, RoomState, WatchRoom, from_node::Message,
        nodes_client::NodesClient,
    },
    pace::Pace,
};
use longspan_relay::control::rotation::CONNECT_TIMEOUT;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

const TENANT: &str = "default";
const STREAM: &str = "teacher";

pub struct Node {
    pub number: usize,
    pub info: control::Node,
    tls: ClientTlsConfig,
    /// By URL. Each resumes its TLS sessions.
    endpoints: Mutex<HashMap<String, Endpoint>>,
    pub state: Mutex<State>,
}

/// What a node shares with the bench.
#[derive(Default)]
pub struct State {
    pub connection: Option<Connection>,
    pub streams: Vec<HeldStream>,
    /// The digest of each room's state, and when its ticket expires.
    pub rooms: BTreeMap<String, (u64, u64)>,
    pub pace: Pace,
    waiting: BTreeMap<String, (Until, oneshot::Sender<()>)>,
    /// Why its last session ended.
    pub error: String,
}

/// An open session.
pub struct Connection {
    pub client: NodesClient<Channel>,
    pub sender: mpsc::UnboundedSender<Message>,
    pub welcome: control::Welcome,
    pub welcomed: Instant,
    /// Since when it has a table of this session with the paths that it needs.
    pub routed: Option<Instant>,
    /// When it last got a room's state.
    pub rooms_complete: Instant,
}

/// What is awaited of a room.
#[derive(Clone, Copy, PartialEq)]
pub enum Until {
    /// Its state.
    Known,
    /// Its placement group, which is in the store then.
    Placed,
}

impl Node {
    pub fn new(number: usize, info: control::Node, ca: &str, pair: Pair) -> Node {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(ca))
            .identity(Identity::from_pem(pair.certificate, pair.key));
        Node {
            number,
            info,
            tls,
            endpoints: Mutex::default(),
            state: Mutex::default(),
        }
    }

    pub async fn connect(&self, url: String) -> Result<Channel, tonic::transport::Error> {
        let known = self.endpoints.lock().get(&url).cloned();
        let endpoint = match known {
            Some(known) => known,
            None => Endpoint::from_shared(url.clone())?.tls_config(self.tls.clone())?,
        };
        self.endpoints.lock().insert(url, endpoint.clone());
        let limit = self.pace().timeout(CONNECT_TIMEOUT);
        longspan_relay::channel::connect(endpoint.connect_timeout(limit)).await
    }

    pub fn pace(&self) -> Pace {
        self.state.lock().pace
    }

    /// Begins to serve a room.
    pub async fn open(&self, room: &str, until: Until) {
        let (done, opened) = oneshot::channel();
        {
            let mut state = self.state.lock();
            state.rooms.insert(room.to_owned(), (0, 0));
            state.waiting.insert(room.to_owned(), (until, done));
            if let Some(connection) = &state.connection {
                // The next session names all rooms again.
                let _ = connection.sender.send(watch(room, (0, 0)));
            }
        }
        let _ = opened.await;
    }

    /// Claims a stream for a publisher; none: it was not granted.
    pub async fn claim(&self, room: &str) -> Option<()> {
        let (mut client, welcome) = {
            let state = self.state.lock();
            let connection = state.connection.as_ref()?;
            (connection.client.clone(), connection.welcome.clone())
        };
        let request = ClaimRequest {
            proposal: None,
            session: welcome.session,
            connection: welcome.connection,
            edge: self.info.id.clone(),
            tenant: TENANT.into(),
            room: room.into(),
            stream: STREAM.into(),
            identity: STREAM.into(),
        };
        let granted = client.claim(request).await.ok()?.into_inner();
        self.state.lock().streams.push(HeldStream {
            tenant: TENANT.into(),
            room: room.into(),
            stream: STREAM.into(),
            generation: granted.generation,
            hls_base: granted.hls_base,
            identity: STREAM.into(),
        });
        Some(())
    }
}

impl State {
    pub fn room_received(&mut self, room: &RoomState) {
        let is_placed = room.group != 0;
        let until = self.waiting.get(&room.room).map(|it| it.0);
        if (is_placed || until == Some(Until::Known))
            && let Some((_, done)) = self.waiting.remove(&room.room)
        {
            let _ = done.send(());
        }
        self.rooms.entry(room.room.clone()).or_default().0 = room.digest;
        if let Some(connection) = &mut self.connection {
            connection.rooms_complete = Instant::now();
        }
    }
}

pub fn watch(room: &str, (digest, tickets_expire): (u64, u64)) -> Message {
    Message::WatchRoom(WatchRoom {
        tenant: TENANT.into(),
        room: room.into(),
        viewers: 10,
        members: 10,
        digest,
        tickets_expire,
    })
}
