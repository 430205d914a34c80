//! The sessions of an edge: opens them, finds them again by their URL, and hands them datagrams.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use longspan_proto::ids::{RoomName, Stream};
use parking_lot::{Mutex, MutexGuard};
use rand::distr::{Alphanumeric, SampleString};
use str0m::{Candidate, IceCreds};
use tokio::{
    net::TcpStream,
    sync::{Semaphore, mpsc, oneshot},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    SessionId,
    candidates::candidates,
    offer::{Direction, Line, OfferError, accept},
    player::Player,
    receiver::{MAX_WAITING, Received, Receiver},
    routes::{Routes, named_by},
    session::{Session, Side},
    socket::{Datagram, Socket},
    tcp::{self, TcpSender},
    worker::{Command, Entry, MAX_COMMANDS, Worker},
};
use crate::{BindError, config::WebRtc, live::RtcViewer, metrics};

/// The most workers: more cores do not help one UDP port.
const MAX_WORKERS: usize = 8;

/// The length of a session's name in its URL, which nobody can guess: 190 bits.
const NAME: usize = 32;

/// All sessions of an edge.
pub(crate) struct Server {
    socket: Arc<Socket>,
    routes: Arc<Routes>,
    workers: Vec<mpsc::Sender<Command>>,
    candidates: Vec<Candidate>,
    sessions: Arc<Sessions>,
    /// For clients that have not connected yet.
    connecting: Arc<Semaphore>,
    max_connecting: usize,
    next: AtomicU64,
}

/// An accepted offer.
pub(crate) struct Opened {
    /// SDP.
    pub(crate) answer: String,
    /// The session's name in its URL.
    pub(crate) name: String,
    /// Of the credentials, for `ETag` (RFC 9725 §4.3.1).
    pub(crate) version: String,
}

/// A publisher's frames, until its session ends.
pub(crate) struct Incoming {
    pub(crate) media: mpsc::Receiver<Received>,
}

/// Why a session cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    /// It has ended, or never was.
    #[error("there is no such session: it has ended, or was another edge's")]
    Unknown,
    /// The client names another version than the current one.
    #[error("the session has changed since: its ETag is {0:?}")]
    Version(String),
    #[error(transparent)]
    Offer(#[from] OfferError),
}

type StreamName = (RoomName, Stream);

/// Sessions by their names.
#[derive(Default)]
struct Sessions(Mutex<HashMap<String, Known>>);

struct Known {
    id: SessionId,
    /// The stream that its client publishes.
    publishes: Option<StreamName>,
    offer: String,
    version: String,
}

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Known>> {
        self.0.lock()
    }
}

/// Forgets a session when it ends.
struct Guard {
    sessions: Arc<Sessions>,
    name: String,
    _session: metrics::Session,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.sessions.lock().remove(&self.name);
    }
}

impl Server {
    /// Binds the UDP port. `None` if that fails and need not succeed. `http`: the TCP port for those without UDP.
    pub(crate) async fn bind(
        config: WebRtc,
        http: SocketAddr,
        max_connecting: usize,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Result<Option<Server>, BindError> {
        let address = config.listen;
        let socket = match Socket::bind(address).await {
            Ok(socket) => Arc::new(socket),
            Err(source) if config.required => return Err(BindError::WebRtc { address, source }),
            Err(error) => {
                tracing::warn!(%address, %error, "no WebRTC: the UDP port is not free; set webrtc.listen");
                return Ok(None);
            }
        };
        let routes = Arc::new(Routes::default());
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers = (0..cores.min(MAX_WORKERS)).map(|_| {
            let (commands, queue) = mpsc::channel(MAX_COMMANDS);
            let (socket, routes, stop) = (socket.clone(), routes.clone(), stop.clone());
            tasks.spawn(Worker::run(socket, routes, queue, stop));
            commands
        });
        Ok(Some(Server {
            workers: workers.collect(),
            candidates: candidates(socket.address(), http, &config.addresses),
            socket,
            routes,
            sessions: Arc::default(),
            connecting: Arc::new(Semaphore::new(max_connecting)),
            max_connecting,
            next: AtomicU64::new(0),
        }))
    }

    /// The UDP port that all sessions share.
    pub(crate) fn address(&self) -> SocketAddr {
        self.socket.address()
    }

    /// Hands datagrams to the workers until `stop`.
    pub(crate) async fn run(&self, stop: &CancellationToken) {
        while let Some(received) = stop.run_until_cancelled(self.socket.receive()).await {
            let datagrams = match received {
                Ok(datagrams) => datagrams,
                Err(error) => {
                    // Such as an ICMP message about an earlier datagram.
                    tracing::debug!(%error, "the WebRTC socket");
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

    /// Serves a client that has connected over TCP, until it leaves or `stop`.
    pub(crate) async fn serve_tcp(&self, tcp: TcpStream, stop: &CancellationToken) {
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
                from,
                to,
                bytes,
                tcp: Some(sender.clone()),
            };
            let _ = self.worker(id).try_send(Command::Datagram(id, datagram));
            true
        };
        let served = stop.run_until_cancelled(tcp::serve(tcp, receive)).await;
        if let Some(Err(error)) = served {
            tracing::debug!(%error, "a WebRTC connection over TCP");
        }
    }

    /// Asks all viewers to go on elsewhere, by ending their sessions, and publishers if they have to, too.
    pub(crate) async fn close_all(&self, publishers: bool) {
        for worker in &self.workers {
            let _ = worker.send(Command::CloseAll { publishers }).await;
        }
    }

    /// Accepts a viewer's offer.
    pub(crate) async fn play(
        &self,
        offer: String,
        viewer: RtcViewer,
    ) -> Result<Opened, OfferError> {
        let side = |video, audio| Side::Viewer(Player::new(viewer, video, audio));
        self.open(offer, Direction::Out, side).await
    }

    /// Accepts a publisher's offer.
    pub(crate) async fn publish(
        &self,
        offer: String,
        stream: StreamName,
    ) -> Result<(Opened, Incoming), OfferError> {
        let (frames, media) = mpsc::channel(MAX_WAITING);
        let side = |video, _| Side::Publisher(Receiver::new(video, frames));
        let opened = self.open(offer, Direction::In, side).await?;
        if let Some(known) = self.sessions.lock().get_mut(&opened.name) {
            known.publishes = Some(stream);
        }
        Ok((opened, Incoming { media }))
    }

    async fn open(
        &self,
        offer: String,
        direction: Direction,
        side: impl FnOnce(Option<Line>, Option<Line>) -> Side,
    ) -> Result<Opened, OfferError> {
        let connecting = self.connecting.clone().try_acquire_owned();
        let connecting = connecting.map_err(|_| OfferError::Busy(self.max_connecting))?;
        let now = Instant::now();
        let credentials = credentials();
        let stun_name = credentials.ufrag.clone();
        let negotiated = accept(&offer, direction, credentials, &self.candidates, now)?;
        let id = SessionId(self.next.fetch_add(1, Ordering::Relaxed));
        let name = Alphanumeric.sample_string(&mut rand::rng(), NAME);
        let known = Known {
            id,
            publishes: None,
            offer,
            version: stun_name.clone(),
        };
        self.sessions.lock().insert(name.clone(), known);
        let guard = Guard {
            sessions: self.sessions.clone(),
            name: name.clone(),
            _session: metrics::Session::new(match direction {
                Direction::In => "whip",
                Direction::Out => "whep",
            }),
        };
        let side = side(negotiated.video, negotiated.audio);
        let entry = Entry {
            session: Session::new(negotiated.rtc, side, self.candidates.clone(), now),
            connecting: Some(connecting),
            guard: Box::new(guard),
        };
        self.routes.add_name(stun_name.clone(), id);
        let _ = self
            .worker(id)
            .send(Command::Open(id, Box::new(entry)))
            .await;
        Ok(Opened {
            answer: negotiated.answer,
            name,
            version: stun_name,
        })
    }

    /// Ends a session. `false` if there is none of this name.
    pub(crate) async fn close(&self, name: &str) -> bool {
        let id = self.sessions.lock().get(name).map(|known| known.id);
        if let Some(id) = id {
            let _ = self.worker(id).send(Command::Close(id)).await;
        }
        id.is_some()
    }

    /// The current version of a session, for `If-Match`.
    pub(crate) fn version(&self, name: &str) -> Option<String> {
        let sessions = self.sessions.lock();
        sessions.get(name).map(|known| known.version.clone())
    }

    /// Restarts ICE with the client's new credentials. Returns the answer as SDP, and the new version.
    pub(crate) async fn restart(
        &self,
        name: &str,
        change: impl FnOnce(&str) -> String,
    ) -> Result<(String, String), ChangeError> {
        let (id, offer) = {
            let mut sessions = self.sessions.lock();
            let known = sessions.get_mut(name).ok_or(ChangeError::Unknown)?;
            known.offer = change(&known.offer);
            (known.id, known.offer.clone())
        };
        let (answer, answered) = oneshot::channel();
        let restart = Command::Restart {
            session: id,
            offer,
            answer,
        };
        let _ = self.worker(id).send(restart).await;
        let (answer, version) = answered.await.map_err(|_| ChangeError::Unknown)??;
        if let Some(known) = self.sessions.lock().get_mut(name) {
            known.version.clone_from(&version);
        }
        Ok((answer, version))
    }

    /// Asks a stream's publisher for a key frame, if that is a browser here.
    pub(crate) fn need_key_frame(&self, stream: &StreamName) {
        let sessions = self.sessions.lock();
        let of_stream = sessions
            .values()
            .filter(|it| it.publishes.as_ref() == Some(stream));
        // The newest one has taken the stream over.
        if let Some(id) = of_stream.map(|known| known.id).max() {
            let _ = self.worker(id).try_send(Command::NeedKeyFrame(id));
        }
    }

    fn worker(&self, id: SessionId) -> &mpsc::Sender<Command> {
        &self.workers[id.0 as usize % self.workers.len()]
    }
}

/// At least 24 bits for the name and 128 for the password (RFC 8445 §5.3). The name also finds the session.
fn credentials() -> IceCreds {
    let text = |len| Alphanumeric.sample_string(&mut rand::rng(), len);
    IceCreds {
        ufrag: text(16),
        pass: text(32),
    }
}
