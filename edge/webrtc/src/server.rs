//! The sessions of an edge: opens them, finds them again by their URL, and hands them datagrams.

use std::{
    collections::{HashMap, VecDeque},
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use longspan_access::auth::{Access, Denied};
use longspan_rooms::{
    TooMany, metrics,
    pools::{Pool, Slot, User},
};
use longspan_streams::{Streams, publish::Refused, subscribe::WatchError};
use longspan_task::essential;
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString};
use str0m::{Candidate, IceCreds};
use tokio::{net::TcpStream, sync::mpsc, time::sleep};

use super::{
    bundle_state::{Bundle, MAX_CHANGES},
    candidates::{Addresses, candidates},
    connection::Connection,
    offer::{Answer, Direction, Line, OfferError, accept, parse},
    routes::{Routes, SessionId, named_by},
    session::Session,
    socket::{Datagram, READ_SIZE, Socket, canonical},
    tcp::{self, TcpSender},
    worker::{Command, Entry, MAX_COMMANDS, Worker},
};

/// The most workers: more cores do not help one UDP port.
const MAX_WORKERS: usize = 8;

/// The length of a session's name in its URL, which nobody can guess: 190 bits.
const NAME: usize = 32;

/// How many ended sessions a `DELETE` still succeeds for.
const REMEMBERED: usize = 1_024;

/// How long clients have to leave an edge that stops before their sessions are closed.
const LEAVE: Duration = Duration::from_secs(3);

/// Where WebRTC is served.
#[derive(Debug, Clone)]
pub struct Config {
    /// The address of the UDP port for all sessions.
    pub listen: SocketAddr,
    /// Whether the edge fails to start without that port. Otherwise it runs without WebRTC.
    pub required: bool,
    /// The addresses at which clients reach it.
    pub addresses: Addresses,
}

/// All sessions of an edge.
pub struct Server {
    pub(crate) streams: Arc<Streams>,
    socket: Arc<Socket>,
    pub(crate) routes: Arc<Routes>,
    workers: Vec<mpsc::Sender<Command>>,
    pub(crate) candidates: Vec<Candidate>,
    sessions: Arc<Sessions>,
    /// For clients that have not connected yet.
    pub(crate) connecting: Pool,
    next: AtomicU64,
}

/// An accepted offer.
pub struct Opened {
    /// SDP.
    pub answer: String,
    /// The session's name in its URL.
    pub name: String,
    /// Of the credentials, for `ETag` (RFC 9725 §4.3.1).
    pub version: String,
}

/// Why a session cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The user may not do this.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The request names media sections that do not fit, or too many streams.
    #[error("{0}")]
    Streams(String),
    /// The offer is not acceptable.
    #[error(transparent)]
    Offer(#[from] OfferError),
    /// The stream cannot be published.
    #[error(transparent)]
    Publish(#[from] Refused),
    /// The stream cannot be watched.
    #[error(transparent)]
    Watch(#[from] WatchError),
    /// WebRTC players cannot decode the stream.
    #[error("{0}")]
    Unplayable(String),
}

impl From<TooMany> for OpenError {
    fn from(error: TooMany) -> OpenError {
        WatchError::from(error).into()
    }
}

/// Why a session cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// It has ended, or never was.
    #[error("session not found: it has ended, or belongs to another edge")]
    Unknown,
    /// The client names another version than the current one.
    #[error("the session has changed: its ETag is {0:?}")]
    Version(String),
    /// The list of streams is not acceptable.
    #[error("{0}")]
    Streams(String),
    /// It is changed too often.
    #[error("the session has reached its limit of {0} changes in 10 s; try again")]
    TooOften(usize),
    /// The new offer is not acceptable.
    #[error(transparent)]
    Offer(#[from] OfferError),
}

/// Sessions by their names.
#[derive(Default)]
struct Sessions {
    open: Mutex<HashMap<String, Known>>,
    /// The last ones that have ended without a `DELETE`. A browser's request often arrives after it has closed DTLS.
    ended: Mutex<VecDeque<String>>,
}

struct Known {
    connection: Connection,
    offer: String,
    version: String,
    /// `None`: it is a session of WHIP or WHEP.
    bundle: Option<Arc<tokio::sync::Mutex<Bundle>>>,
}

/// Forgets a session when it ends.
struct Guard {
    sessions: Arc<Sessions>,
    name: String,
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.sessions.open.lock().remove(&self.name).is_some() {
            let mut ended = self.sessions.ended.lock();
            ended.push_front(std::mem::take(&mut self.name));
            ended.truncate(REMEMBERED);
        }
    }
}

impl Server {
    /// Binds the UDP port. `http`: the TCP port for clients without UDP. `max_connecting`: the most sessions whose
    /// clients have not connected yet.
    pub fn bind(
        streams: Arc<Streams>,
        config: &Config,
        http: SocketAddr,
        max_connecting: usize,
    ) -> io::Result<Server> {
        let socket = Arc::new(Socket::bind(config.listen)?);
        let routes = Arc::new(Routes::default());
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers = (0..cores.min(MAX_WORKERS)).map(|_| {
            let (commands, queue) = mpsc::channel(MAX_COMMANDS);
            let (socket, routes, stop) = (socket.clone(), routes.clone(), streams.stop.clone());
            let worker = Worker::run(socket, routes, queue, stop);
            streams.tasks.spawn(essential("WebRTC worker", worker));
            commands
        });
        Ok(Server {
            workers: workers.collect(),
            candidates: candidates(socket.address(), http, &config.addresses),
            socket,
            routes,
            sessions: Arc::default(),
            connecting: (streams.node.pools()).add("connecting WebRTC clients", max_connecting),
            next: AtomicU64::new(0),
            streams,
        })
    }

    /// The UDP port that all sessions share.
    pub fn address(&self) -> SocketAddr {
        self.socket.address()
    }

    /// The addresses that clients are offered, except private ones.
    pub fn public_addresses(&self) -> Vec<std::net::IpAddr> {
        Vec::from_iter(super::candidates::public_addresses(&self.candidates))
    }

    /// Serves all sessions until the edge stops.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // WebRTC has no redirect: clients move when their session is closed.
            let hand_over = async {
                self.streams.rooms.admission.wait_for_handover().await;
                sleep(LEAVE).await;
                for worker in &self.workers {
                    let _ = worker.send(Command::CloseAll).await;
                }
            };
            let all = async { tokio::join!(self.receive(), hand_over) };
            self.streams.stop.run_until_cancelled(all).await;
        })
    }

    /// Hands datagrams to the workers. Never returns.
    async fn receive(&self) {
        let mut buffer = vec![0; READ_SIZE];
        loop {
            let datagrams = match self.socket.receive(&mut buffer).await {
                Ok(datagrams) => datagrams,
                Err(error) => {
                    // Such as an ICMP message about an earlier datagram.
                    tracing::debug!(%error, "error on the WebRTC socket");
                    continue;
                }
            };
            for datagram in datagrams {
                match self.routes.find(datagram.from, &datagram.bytes) {
                    Some(id) => {
                        let _ = self.worker(id).try_send(Command::Datagram(id, datagram));
                    }
                    None => metrics::rejected("webrtc_unknown_sender"),
                }
            }
        }
    }

    /// Serves a client that has connected over TCP, until it leaves or the edge stops.
    pub fn serve_tcp(&self, tcp: TcpStream) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let to = tcp.local_addr().ok().map(|local| local.ip().to_canonical());
            let mut session = None;
            let receive = |from, bytes: Vec<u8>, sender: &TcpSender| {
                if let Some(name) = named_by(&bytes) {
                    session = self.routes.find_by_name(&name);
                }
                let Some(id) = session else {
                    metrics::rejected("webrtc_unknown_sender");
                    return false;
                };
                let datagram = Datagram {
                    from: canonical(from),
                    to,
                    bytes,
                    tcp: Some(sender.clone()),
                };
                let _ = self.worker(id).try_send(Command::Datagram(id, datagram));
                true
            };
            let served = self
                .streams
                .stop
                .run_until_cancelled(tcp::serve(tcp, receive))
                .await;
            if let Some(Err(error)) = served {
                tracing::debug!(%error, "WebRTC connection over TCP failed");
            }
        })
    }

    /// A place among the connecting clients.
    pub(crate) fn take_connecting(&self, access: &Access) -> Result<Slot, OfferError> {
        let user = User::new(&access.room, &access.identity);
        let slot = self.connecting.take(&access.room.tenant, user);
        slot.ok_or(OfferError::Busy(self.connecting.limit()))
    }

    /// Accepts an offer. The session has no stream yet.
    pub(crate) async fn open(
        &self,
        access: &Access,
        offer: String,
        direction: Direction,
    ) -> Result<(Opened, Connection, Vec<Line>), OfferError> {
        let connecting = self.take_connecting(access)?;
        let now = Instant::now();
        let credentials = credentials();
        let stun_name = credentials.ufrag.clone();
        let (rtc, answer) = accept(&offer, direction, credentials, &self.candidates, now)?;
        let name = Alphanumeric.sample_string(&mut rand::rng(), NAME);
        let (id, connection) = self.new_connection(direction);
        let bundle = || Arc::new(Bundle::new(connection.clone(), answer.lines.clone()).into());
        let known = Known {
            connection: connection.clone(),
            offer,
            version: stun_name.clone(),
            bundle: (direction == Direction::Both).then(bundle),
        };
        self.sessions.open.lock().insert(name.clone(), known);
        let guard = Guard {
            sessions: self.sessions.clone(),
            name: name.clone(),
        };
        let entry = Entry {
            session: Session::new(rtc, self.candidates.clone(), now),
            connecting: Some(connecting),
            owner: None,
            guard: Box::new(guard),
        };
        self.start_session(id, stun_name.clone(), entry).await;
        let opened = Opened {
            answer: answer.sdp,
            name,
            version: stun_name,
        };
        Ok((opened, connection, answer.lines))
    }

    pub(crate) fn new_connection(&self, direction: Direction) -> (SessionId, Connection) {
        let id = SessionId(self.next.fetch_add(1, Ordering::Relaxed));
        (id, Connection::new(id, self.worker(id).clone(), direction))
    }

    /// `name`: that of its STUN messages.
    pub(crate) async fn start_session(&self, id: SessionId, name: String, entry: Entry) {
        if let Ok(slot) = self.worker(id).reserve().await {
            self.routes.add_name(name, id);
            slot.send(Command::Open(id, Box::new(entry)));
        }
    }

    /// The streams of a session that can have many.
    pub(crate) fn bundle(&self, name: &str) -> Option<Arc<tokio::sync::Mutex<Bundle>>> {
        self.sessions.open.lock().get(name)?.bundle.clone()
    }

    /// Ends a session. `false` if there is none of this name.
    pub async fn close(&self, name: &str) -> bool {
        let Some(known) = self.sessions.open.lock().remove(name) else {
            return self.sessions.ended.lock().iter().any(|ended| ended == name);
        };
        known.connection.close().await;
        true
    }

    /// The current version of a session, for `If-Match`.
    pub fn version(&self, name: &str) -> Option<String> {
        let sessions = self.sessions.open.lock();
        sessions.get(name).map(|known| known.version.clone())
    }

    /// Restarts ICE with the client's new credentials. Returns the answer as SDP, and the new version.
    pub async fn restart(
        &self,
        name: &str,
        change: impl FnOnce(&str) -> String,
    ) -> Result<(String, String), ChangeError> {
        if let Some(bundle) = self.bundle(name)
            && !bundle.lock().await.admits_change(Instant::now())
        {
            return Err(ChangeError::TooOften(MAX_CHANGES));
        }
        let (answer, version) = self.negotiate(name, change).await?;
        Ok((answer.sdp, version))
    }

    /// Answers the offer that `change` makes of the session's last one. Also returns the new version.
    pub(crate) async fn negotiate(
        &self,
        name: &str,
        change: impl FnOnce(&str) -> String,
    ) -> Result<(Answer, String), ChangeError> {
        let (connection, text) = {
            let sessions = self.sessions.open.lock();
            let known = sessions.get(name).ok_or(ChangeError::Unknown)?;
            (known.connection.clone(), change(&known.offer))
        };
        let offer = parse(&text)?;
        let answered = connection.ask(|session, now, outbox| session.negotiate(offer, now, outbox));
        let (answer, version) = answered.await.ok_or(ChangeError::Unknown)??;
        if let Some(known) = self.sessions.open.lock().get_mut(name) {
            known.offer = text;
            known.version.clone_from(&version);
        }
        Ok((answer, version))
    }

    pub(crate) fn worker(&self, id: SessionId) -> &mpsc::Sender<Command> {
        &self.workers[id.0 as usize % self.workers.len()]
    }
}

/// At least 24 bits for the name and 128 for the password (RFC 8445 §5.3). The name also finds the session.
pub(crate) fn credentials() -> IceCreds {
    let text = |len| Alphanumeric.sample_string(&mut rand::rng(), len);
    IceCreds {
        ufrag: text(16),
        pass: text(32),
    }
}
