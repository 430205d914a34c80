//! A single edge with a fake controller.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::Stream;
use longspan_edge::{Addresses, Config, Edge, Handle, Limits, Tls, WebRtc, auth, webhook};
use longspan_proto::{
    control::{
        self, ClaimReply, ClaimRequest, ControlRequest, Directory, FromNode, HttpReply,
        HttpRequest, Keyring, Node, PingReply, PingRequest, RefreshKeysRequest, ReleaseReply,
        ReleaseRequest, RoomControl, RoomServiceReply, RoomServiceRequest, RoomState,
        StreamKeyReply, StreamKeyRequest, StreamState, ToNode, VerifyTokenReply,
        VerifyTokenRequest, Welcome, from_node,
        nodes_server::{Nodes, NodesServer},
        to_node,
    },
    ids::{Generation, NodeId, Region},
    wire::Role,
};
use longspan_relay::{node, tls};
use longspan_tests::eventually;
use tokio::{net::TcpListener, sync::mpsc};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

/// The longest time to wait for anything in these tests, on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The interval at which conditions are checked.
pub const POLL: Duration = Duration::from_millis(10);

/// A fake controller that knows only generations and rooms.
#[derive(Clone, Default)]
pub struct Controller(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    node: Option<Node>,
    sessions: Vec<mpsc::Sender<Result<ToNode, Status>>>,
    generation: u64,
    revision: u64,
    withholds_rooms: bool,
    control: Option<RoomControl>,
    /// While claims fail: how many did.
    failed_claims: Option<usize>,
    /// Streams by room and name, with their publishers' identities.
    streams: HashMap<(String, String), (StreamState, String)>,
    /// What each key opens.
    stream_keys: HashMap<String, StreamKeyReply>,
}

impl State {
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
        let message = ToNode {
            message: Some(message),
        };
        self.sessions
            .retain(|session| session.try_send(Ok(message.clone())).is_ok());
    }
}

impl Controller {
    /// Sends a message to the node.
    pub fn send(&self, message: to_node::Message) {
        self.0.lock().unwrap().send(message);
    }

    /// Acts as if a backup of the store was restored in which the stream had generation 1. Later
    /// generations do not start anew.
    pub fn restore(&self, room: &str, stream: &str) {
        let mut state = self.0.lock().unwrap();
        let key = (room.to_owned(), stream.to_owned());
        let (stream, _) = state.streams.get_mut(&key).expect("a stream");
        stream.generation = Generation::new(0, 1).0;
        state.send_room(room);
    }

    /// Sends no room's state, like a leader that is taking over.
    pub fn withhold_rooms(&self) {
        self.0.lock().unwrap().withholds_rooms = true;
    }

    /// Sends the state of the room `math`, with this control.
    pub fn send_control(&self, control: RoomControl) {
        let mut state = self.0.lock().unwrap();
        (state.withholds_rooms, state.control) = (false, Some(control));
        state.send_room("math");
    }

    /// Loses the streams of the room `math`, and fails claims as during an outage until [`recover`](Self::recover).
    pub fn fail(&self) {
        let mut state = self.0.lock().unwrap();
        state.failed_claims = Some(0);
        state.streams.clear();
        state.send_room("math");
    }

    /// How many claims have failed since [`fail`](Self::fail).
    pub fn failed_claims(&self) -> usize {
        self.0.lock().unwrap().failed_claims.unwrap_or(0)
    }

    /// Accepts claims again.
    pub fn recover(&self) {
        self.0.lock().unwrap().failed_claims = None;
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
        let mut state = self.0.lock().unwrap();
        state.stream_keys.insert(key.to_owned(), opens);
    }

    /// Takes all stream keys back.
    pub fn revoke_stream_keys(&self) {
        self.0.lock().unwrap().stream_keys.clear();
    }

    /// Acts as if an operator drained the edge, or, with None, ended the drain.
    pub fn drain(&self, left: Option<Duration>) {
        let mut state = self.0.lock().unwrap();
        let node = state.node.as_mut().expect("it joined");
        node.draining = left.is_some();
        node.drain_left_ms = left.unwrap_or_default().as_millis() as u32;
        let other = Node {
            id: "other-edge-1".into(),
            role: control::Role::Edge.into(),
            region: "there".into(),
            http_url: OTHER.0.into(),
            rtmp_url: OTHER.1.into(),
            ..Node::default()
        };
        let nodes = [node.clone(), other].into();
        state.send(to_node::Message::Directory(Directory {
            nodes,
            ..Directory::default()
        }));
    }
}

/// The URLs of another edge, which appears once this one is drained.
pub const OTHER: (&str, &str) = ("http://other", "rtmp://other");

type Messages = Pin<Box<dyn Stream<Item = Result<ToNode, Status>> + Send>>;

#[tonic::async_trait]
impl Nodes for Controller {
    type SessionStream = Messages;

    async fn session(
        &self,
        request: Request<Streaming<FromNode>>,
    ) -> Result<Response<Messages>, Status> {
        let (session, messages) = mpsc::channel(1_024);
        let mut received = request.into_inner();
        let state = self.0.clone();
        tokio::spawn(async move {
            while let Ok(Some(FromNode {
                message: Some(message),
            })) = received.message().await
            {
                let mut state = state.lock().unwrap();
                match message {
                    from_node::Message::Join(join) => {
                        state.node = join.node;
                        state.sessions.push(session.clone());
                        state.send(to_node::Message::Welcome(Welcome {
                            session: 1,
                            ttl_ms: 15_000,
                            ..Welcome::default()
                        }));
                        let nodes = state.node.iter().cloned().collect();
                        state.send(to_node::Message::Directory(Directory {
                            nodes,
                            ..Directory::default()
                        }));
                    }
                    from_node::Message::WatchRoom(watch) => state.send_room(&watch.room),
                    _ => {}
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }

    async fn claim(&self, request: Request<ClaimRequest>) -> Result<Response<ClaimReply>, Status> {
        let request = request.into_inner();
        let mut state = self.0.lock().unwrap();
        if let Some(failed) = &mut state.failed_claims {
            *failed += 1;
            return Err(Status::unavailable("the store is down"));
        }
        let key = (request.room.clone(), request.stream.clone());
        if let Some((_, holder)) = state.streams.get(&key)
            && *holder != request.identity
        {
            let message = format!("{} is published by another identity", request.stream);
            return Err(Status::failed_precondition(message));
        }
        state.generation += 1;
        let generation = Generation::new(0, state.generation).0;
        let hls_base = 1_000 * state.generation;
        let stream = StreamState {
            stream: request.stream,
            origin: request.edge,
            generation,
            hls_base,
            claimed_ms: 0,
            ticket: Default::default(),
        };
        state.streams.insert(key, (stream, request.identity));
        state.send_room(&request.room);
        Ok(Response::new(ClaimReply {
            generation,
            hls_base,
        }))
    }

    async fn release(
        &self,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseReply>, Status> {
        let request = request.into_inner();
        let mut state = self.0.lock().unwrap();
        let key = (request.room.clone(), request.stream);
        let current = state.streams.get(&key);
        if current.is_some_and(|(stream, _)| stream.generation == request.generation) {
            state.streams.remove(&key);
            state.send_room(&request.room);
        }
        Ok(Response::new(ReleaseReply {}))
    }

    async fn check_stream_key(
        &self,
        request: Request<StreamKeyRequest>,
    ) -> Result<Response<StreamKeyReply>, Status> {
        let key = request.into_inner().key;
        let known = self.0.lock().unwrap().stream_keys.get(&key).cloned();
        known
            .map(Response::new)
            .ok_or_else(|| Status::permission_denied("this stream key is not known"))
    }

    type ForwardStream = tokio_stream::Empty<Result<HttpReply, Status>>;

    async fn forward(
        &self,
        _: Request<HttpRequest>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        Err(Status::unimplemented("forward"))
    }

    async fn control_room(
        &self,
        _: Request<ControlRequest>,
    ) -> Result<Response<HttpReply>, Status> {
        Err(Status::unimplemented("control_room"))
    }

    async fn transcodes(
        &self,
        _: Request<control::TranscodesRequest>,
    ) -> Result<Response<control::TranscodesReply>, Status> {
        Err(Status::unimplemented("transcodes"))
    }

    async fn decks(
        &self,
        _: Request<control::DecksRequest>,
    ) -> Result<Response<control::DecksReply>, Status> {
        Err(Status::unimplemented("decks"))
    }

    async fn find_recordings(
        &self,
        _: Request<control::FindRecordingsRequest>,
    ) -> Result<Response<control::FoundRecordings>, Status> {
        Err(Status::unimplemented("find_recordings"))
    }

    async fn refresh_keys(
        &self,
        _: Request<RefreshKeysRequest>,
    ) -> Result<Response<Keyring>, Status> {
        Err(Status::unimplemented("refresh_keys"))
    }

    async fn room_service(
        &self,
        _: Request<RoomServiceRequest>,
    ) -> Result<Response<RoomServiceReply>, Status> {
        Err(Status::unimplemented("room_service"))
    }

    async fn verify_token(
        &self,
        _: Request<VerifyTokenRequest>,
    ) -> Result<Response<VerifyTokenReply>, Status> {
        Err(Status::unimplemented("verify_token"))
    }

    async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingReply>, Status> {
        Ok(Response::new(PingReply::default()))
    }
}

/// A running edge that stops when it is dropped.
pub struct Backbone {
    pub edge: Handle,
    pub addresses: Addresses,
    pub controller: Controller,
    controller_stop: CancellationToken,
    shutdown: CancellationToken,
}

impl Backbone {
    /// An edge that requires no tokens.
    pub async fn open() -> Backbone {
        Backbone::with(true, Limits::default()).await
    }

    /// An edge that is open or accepts tokens signed with [`SECRET`](super::client::SECRET).
    pub async fn with(open: bool, limits: Limits) -> Backbone {
        Backbone::start(open, None, None, limits).await
    }

    /// An open edge with TLS, too.
    pub async fn secure(tls: Tls, limits: Limits) -> Backbone {
        Backbone::start(true, Some(tls), None, limits).await
    }

    /// An edge that accepts tokens and asks an application.
    pub async fn asking(webhook: webhook::Config) -> Backbone {
        Backbone::start(false, None, Some(webhook), Limits::default()).await
    }

    async fn start(
        open: bool,
        tls: Option<Tls>,
        webhook: Option<webhook::Config>,
        limits: Limits,
    ) -> Backbone {
        let controller = Controller::default();
        let controller_stop = CancellationToken::new();
        let mut node = node_config();
        node.controllers = vec![serve(controller.clone(), controller_stop.clone()).await];
        let any = ([127, 0, 0, 1], 0).into();
        let edge = Edge::bind(Config {
            node,
            http: any,
            rtmp: any,
            tls,
            webrtc: Some(WebRtc {
                listen: ([127, 0, 0, 1], 0).into(),
                required: true,
                addresses: longspan_edge::WebRtcAddresses::WithInterfaces(Vec::new()),
            }),
            external_ice: Default::default(),
            auth: auth_config(open),
            webhook,
            steering: Default::default(),
            recording: Default::default(),
            transcoding: Default::default(),
            limits,
        })
        .await
        .unwrap();
        let (handle, addresses) = (edge.handle(), edge.addresses());
        let shutdown = CancellationToken::new();
        tokio::spawn(edge.run(shutdown.clone()));
        let backbone = Backbone {
            edge: handle,
            addresses,
            controller,
            controller_stop,
            shutdown,
        };
        eventually("the directory", PATIENCE, async || backbone.knows_itself()).await;
        backbone
    }

    /// Asks another application from now on.
    pub fn change_webhook(&self, webhook: webhook::Config) {
        let changed = self.edge.change_auth(&auth_config(false), Some(webhook));
        changed.unwrap();
    }

    fn knows_itself(&self) -> bool {
        let directory = self.edge.node().directory();
        directory.borrow().get(self.edge.node().id()).is_some()
    }

    pub fn http(&self, path: &str) -> String {
        format!("http://{}{path}", self.addresses.http)
    }

    pub fn rtmp(&self, key: &str) -> String {
        format!("rtmp://{}/live/{key}", self.addresses.rtmp)
    }

    /// Tells the edge to stop.
    pub fn stop(&self) {
        self.shutdown.cancel();
    }

    /// Stops the controller.
    pub fn stop_controller(&self) {
        self.controller_stop.cancel();
    }
}

impl Drop for Backbone {
    fn drop(&mut self) {
        self.shutdown.cancel();
        self.controller_stop.cancel();
    }
}

/// Runs the controller in its own runtime, so that its connections end with it.
async fn serve(controller: Controller, stop: CancellationToken) -> String {
    let (sender, address) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async move {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            sender.send(listener.local_addr().unwrap()).unwrap();
            let server = tonic::transport::Server::builder()
                .add_service(NodesServer::new(controller))
                .serve_with_incoming(TcpListenerStream::new(listener));
            stop.run_until_cancelled(server).await
        });
        runtime.shutdown_background();
    });
    format!("http://{}", address.await.unwrap())
}

pub fn node_config() -> node::Config {
    let id = NodeId::new("here-edge-1").unwrap();
    let region = Region::new("here").unwrap();
    let any = ([127, 0, 0, 1], 0).into();
    let tls = identity(&id);
    node::Config::new(id, Role::Edge, region, any, tls)
}

pub fn auth_config(open: bool) -> auth::Config {
    auth::Config {
        open,
        jwt_keys: [("school".to_owned(), super::client::SECRET.to_owned())].into(),
        streams_end: true,
        has_key_file: false,
        tenant: None,
    }
}

fn identity(node: &NodeId) -> tls::Identity {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca_pem = params.self_signed(&key).unwrap().pem();
    let ca = rcgen::Issuer::new(params, key);
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec![node.to_string()]).unwrap();
    tls::Identity::Pem {
        ca: ca_pem,
        cert: params.signed_by(&key, &ca).unwrap().pem(),
        key: key.serialize_pem(),
    }
}
