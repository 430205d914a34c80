//! Runs sessions: takes in what has come, sends each frame to all its viewers, then everything to the network.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, Once},
    time::{Duration, Instant},
};

use longspan_rooms::metrics::{Meter, rejected};
use rustc_hash::FxHashMap;
use tokio::{sync::mpsc, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    budget::View,
    candidates::are_private,
    notices::StreamId,
    outbox::Outbox,
    peer_terms::PeerEvent,
    player::Player,
    receiver::Receiver,
    routes::{Routes, SessionId},
    session::{Request, SOON, Session},
    socket::{Datagram, Socket},
};
use crate::{
    feed::{FeedId, Frames, RtcViewer},
    frame::RtcFrame,
};

/// How many datagrams and orders may wait for a worker. Beyond it datagrams are lost, as on a network.
// limit: datagrams waiting for a WebRTC worker | node: none | Further ones are dropped
pub(super) const MAX_COMMANDS: usize = 4_096;

/// How many frames may wait for a worker: some seconds of 20 streams.
// limit: frames waiting for a WebRTC worker | node: none | Further ones are dropped
const MAX_FRAMES: usize = 4_096;

/// A frame that waits longer for its turn is lost: viewers would be later and later.
const LATE: Duration = Duration::from_millis(500);

/// How many viewers get a frame before their packets are sent, while these are still in the CPU's cache.
const VIEWERS_PER_FLUSH: usize = 16;

/// How much is taken in before it is sent.
const BATCH: usize = 64;

/// The warning about private addresses is logged once.
static ONLY_PRIVATE: Once = Once::new();

/// What a worker is to do.
pub(super) enum Command {
    Open(SessionId, Box<Entry>),
    Datagram(SessionId, Datagram),
    Attach(SessionId, StreamId, Box<Attachment>),
    SetView(SessionId, StreamId, View),
    NeedKeyFrame(SessionId, StreamId),
    Detach(SessionId, StreamId),
    Run(SessionId, Work),
    Close(SessionId),
    /// The edge hands its users over to others.
    CloseAll,
}

type Work = Box<dyn FnOnce(&mut Session, Instant, &mut Outbox) + Send>;

/// A session, and what ends with it.
pub(super) struct Entry {
    pub(super) session: Session,
    /// Until the client has connected.
    pub(super) connecting: Option<longspan_rooms::pools::Slot>,
    pub(super) owner: Option<Owner>,
    /// Dropped with the session.
    pub(super) guard: Box<dyn Send>,
}

/// The protocol that signals a [`Peer`](crate::Peer).
pub(super) struct Owner {
    pub(super) events: mpsc::Sender<PeerEvent>,
    /// Counts the bytes that belong to no stream.
    pub(super) meter: Meter,
}

/// A stream to add to a session.
pub(super) struct Attachment {
    pub(super) side: Side,
    pub(super) meter: Meter,
    /// Dropped when the stream leaves the session.
    pub(super) ended: DropGuard,
}

/// What a client does with a stream.
pub(super) enum Side {
    Publisher(Receiver),
    Viewer(Box<Player>, RtcViewer),
}

/// See the [module](self).
pub(super) struct Worker {
    socket: Arc<Socket>,
    routes: Arc<Routes>,
    sessions: FxHashMap<SessionId, Box<Running>>,
    feeds: FxHashMap<FeedId, Feed>,
    timeouts: BTreeSet<(Instant, SessionId)>,
    frames: Frames,
    outbox: Outbox,
}

struct Running {
    session: Session,
    /// Its entry in `timeouts`.
    timeout: Instant,
    connecting: Option<longspan_rooms::pools::Slot>,
    streams: BTreeMap<StreamId, Attached>,
    owner: Option<Owner>,
    _guard: Box<dyn Send>,
}

struct Attached {
    /// `None`: the client publishes it.
    viewer: Option<RtcViewer>,
    /// Counts for the metrics and the telemetry.
    meter: Meter,
    _ended: DropGuard,
}

#[derive(Default)]
struct Feed {
    viewers: Vec<(SessionId, StreamId)>,
}

impl Running {
    /// Does what the session asks for. Returns `false` if its owner has missed an event, so that it must end.
    fn serve(&mut self, id: SessionId, routes: &Routes) -> bool {
        for (stream, bytes) in self.session.take_sent() {
            // What belongs to no stream, such as RTCP, counts for the owner or the first.
            let stream = stream.and_then(|stream| self.streams.get(&stream));
            let meter = (stream.map(|stream| &stream.meter))
                .or(self.owner.as_ref().map(|owner| &owner.meter))
                .or(self.streams.values().next().map(|stream| &stream.meter));
            meter.inspect(|meter| meter.sent(bytes));
        }
        while let Some(request) = self.session.poll_request() {
            match request {
                Request::Layers(stream, layers) => {
                    if let Some(viewer) = self.viewer(stream) {
                        viewer.set_layers(layers.wanted, layers.shown);
                    }
                }
                Request::KeyFrame(stream) => {
                    if let Some(viewer) = self.viewer(stream) {
                        viewer.feed().need_key_frame();
                    }
                }
                Request::CountPause(stream) => {
                    if let Some(stream) = self.streams.get(&stream) {
                        stream.meter.video_paused();
                    }
                }
                Request::Record(measured) => {
                    for Attached { viewer, meter, .. } in self.streams.values() {
                        let loss = match viewer {
                            Some(_) => measured.egress_loss,
                            None => measured.ingress_loss,
                        };
                        meter.log().measured(loss, measured.rtt);
                    }
                }
                Request::Name(name) => routes.add_name(name, id),
                Request::Notify(event) => {
                    if (self.owner.as_ref()).is_some_and(|it| it.events.try_send(event).is_err()) {
                        return false;
                    }
                }
            }
        }
        true
    }

    fn viewer(&mut self, stream: StreamId) -> Option<&mut RtcViewer> {
        self.streams.get_mut(&stream)?.viewer.as_mut()
    }
}

impl Worker {
    fn new(socket: Arc<Socket>, routes: Arc<Routes>, frames: Frames) -> Worker {
        Worker {
            outbox: Outbox::new(socket.max_burst()),
            socket,
            routes,
            sessions: FxHashMap::default(),
            feeds: FxHashMap::default(),
            timeouts: BTreeSet::new(),
            frames,
        }
    }

    /// Runs until `stop`.
    pub(super) async fn run(
        socket: Arc<Socket>,
        routes: Arc<Routes>,
        mut commands: mpsc::Receiver<Command>,
        stop: CancellationToken,
    ) {
        let (frames, mut new_frames) = mpsc::channel(MAX_FRAMES);
        let mut worker = Worker::new(socket, routes, frames);
        let (mut timer, mut stopped) = (pin!(sleep(Duration::ZERO)), pin!(stop.cancelled()));
        loop {
            // Registering a timer can cost a system call that wakes another thread, so one that is early enough stays.
            let timeout = worker.timeouts.first().map(|(at, _)| (*at).into());
            if let Some(at) = timeout.filter(|at| timer.is_elapsed() || *at < timer.deadline()) {
                timer.as_mut().reset(at);
            }
            tokio::select! {
                command = commands.recv() => match command {
                    Some(command) => worker.command(command),
                    None => break,
                },
                Some((feed, frame)) = new_frames.recv() => worker.frame(feed, &frame).await,
                () = &mut timer, if timeout.is_some() => {}
                () = &mut stopped => break,
            }
            for _ in 0..BATCH {
                match (commands.try_recv(), new_frames.try_recv()) {
                    (Err(_), Err(_)) => break,
                    (command, frame) => {
                        command.into_iter().for_each(|it| worker.command(it));
                        if let Ok((feed, frame)) = frame {
                            worker.frame(feed, &frame).await;
                        }
                    }
                }
            }
            worker.handle_timeouts();
            worker.flush().await;
        }
        worker.close_all();
        worker.flush().await;
    }

    fn command(&mut self, command: Command) {
        let now = Instant::now();
        match command {
            Command::Open(id, entry) => self.open(id, *entry, now),
            Command::Datagram(id, datagram) => {
                let had_connected = self.has_connected(id);
                self.with(id, |session, outbox| {
                    session.receive(now, &datagram, outbox)
                });
                if !had_connected && self.has_connected(id) {
                    self.connected(id, now);
                }
            }
            Command::Attach(id, stream, attachment) => self.attach(id, stream, *attachment, now),
            Command::SetView(id, stream, view) => {
                self.with(id, |session, _| session.set_view(stream, view));
                let running = self.sessions.get_mut(&id);
                if let Some(viewer) = running.and_then(|running| running.viewer(stream)) {
                    viewer.set_view(view);
                }
            }
            Command::NeedKeyFrame(id, stream) => {
                self.with(id, |session, outbox| {
                    session.need_key_frame(stream, now, outbox)
                });
            }
            Command::Detach(id, stream) => {
                let running = self.sessions.get_mut(&id);
                if let Some(attached) = running.and_then(|running| running.streams.remove(&stream))
                {
                    self.stop_feed(id, stream, &attached);
                    self.with(id, |session, outbox| session.remove(stream, now, outbox));
                }
            }
            Command::Run(id, work) => {
                self.with(id, |session, outbox| work(session, now, outbox));
            }
            Command::Close(id) => {
                self.with(id, |session, outbox| session.close(now, outbox));
            }
            Command::CloseAll => self.close_all(),
        }
    }

    fn open(&mut self, id: SessionId, entry: Entry, now: Instant) {
        let running = Running {
            session: entry.session,
            timeout: now,
            connecting: entry.connecting,
            streams: BTreeMap::new(),
            owner: entry.owner,
            _guard: entry.guard,
        };
        self.timeouts.insert((now, id));
        self.sessions.insert(id, Box::new(running));
    }

    fn attach(&mut self, id: SessionId, stream: StreamId, attachment: Attachment, now: Instant) {
        let Some(running) = self.sessions.get_mut(&id) else {
            return;
        };
        let viewer = match attachment.side {
            Side::Publisher(receiver) => {
                running.session.add_receiver(stream, receiver);
                None
            }
            Side::Viewer(player, viewer) => {
                running.session.add_player(stream, *player);
                viewer.feed().listen(&self.frames);
                let feed = self.feeds.entry(viewer.feed().id()).or_default();
                feed.viewers.push((id, stream));
                Some(viewer)
            }
        };
        let attached = Attached {
            viewer,
            meter: attachment.meter,
            _ended: attachment.ended,
        };
        running.streams.insert(stream, attached);
        if running.session.has_connected() {
            self.catch_up(id, stream, now);
        }
    }

    fn stop_feed(&mut self, id: SessionId, stream: StreamId, attached: &Attached) {
        let Some(feed) = attached.viewer.as_ref().map(RtcViewer::feed) else {
            return;
        };
        if let Some(known) = self.feeds.get_mut(&feed.id()) {
            known.viewers.retain(|viewer| *viewer != (id, stream));
            if known.viewers.is_empty() {
                feed.ignore(&self.frames);
                self.feeds.remove(&feed.id());
            }
        }
    }

    fn connected(&mut self, id: SessionId, now: Instant) {
        let Some(running) = self.sessions.get_mut(&id) else {
            return;
        };
        running.connecting = None;
        for stream in Vec::from_iter(running.streams.keys().copied()) {
            self.catch_up(id, stream, now);
        }
    }

    /// A viewer gets the frames since the newest key frame at once.
    fn catch_up(&mut self, id: SessionId, stream: StreamId, now: Instant) {
        let running = self.sessions.get_mut(&id);
        let Some(viewer) = running.and_then(|running| running.viewer(stream)) else {
            return;
        };
        for frame in viewer.recent().into_iter().chain(viewer.onset(now)) {
            self.with(id, |session, outbox| {
                session.write(stream, &frame, now, outbox)
            });
        }
    }

    fn has_connected(&self, id: SessionId) -> bool {
        let running = self.sessions.get(&id);
        running.is_some_and(|running| running.session.has_connected())
    }

    async fn frame(&mut self, feed: FeedId, frame: &RtcFrame) {
        let Some(feed) = self.feeds.get(&feed) else {
            return;
        };
        if frame.arrived.elapsed() > LATE {
            return rejected("webrtc_overload");
        }
        // A session that fails leaves the list.
        let viewers = feed.viewers.clone();
        for viewers in viewers.chunks(VIEWERS_PER_FLUSH) {
            let now = Instant::now();
            for &(id, stream) in viewers {
                self.with(id, |session, outbox| {
                    session.write(stream, frame, now, outbox)
                });
            }
            self.flush().await;
        }
    }

    fn handle_timeouts(&mut self) {
        let now = Instant::now();
        // Bounded, so that no session holds up the others.
        for _ in 0..self.sessions.len() {
            match self.timeouts.first().copied() {
                Some((at, id)) if at <= now + SOON => {
                    let now = now.max(at);
                    self.with(id, |session, outbox| session.handle_timeout(now, outbox));
                }
                _ => break,
            }
        }
    }

    /// Works on a session, and removes it if that ended it. A panic ends only this session.
    fn with<T>(
        &mut self,
        id: SessionId,
        work: impl FnOnce(&mut Session, &mut Outbox) -> T,
    ) -> Option<T> {
        let running = self.sessions.get_mut(&id)?;
        let work = AssertUnwindSafe(|| work(&mut running.session, &mut self.outbox));
        let Ok(result) = catch_unwind(work) else {
            rejected("webrtc_panic");
            tracing::error!("a WebRTC session panicked and is closed");
            self.remove(id);
            return None;
        };
        let is_served = running.serve(id, &self.routes);
        if let Some(address) = running.session.take_client_address() {
            self.routes.confirm(address, id, Instant::now());
        }
        let timeout = running.session.poll_timeout();
        if running.session.is_over() || !is_served {
            self.remove(id);
        } else if timeout != running.timeout {
            self.timeouts.remove(&(running.timeout, id));
            self.timeouts.insert((timeout, id));
            running.timeout = timeout;
        }
        Some(result)
    }

    fn remove(&mut self, id: SessionId) {
        let Some(running) = self.sessions.remove(&id) else {
            return;
        };
        self.timeouts.remove(&(running.timeout, id));
        self.routes.remove(id);
        for (stream, attached) in &running.streams {
            if running.session.has_timed_out(Instant::now()) {
                (attached.meter.log()).time_out(running.session.silence(Instant::now()));
            }
            self.stop_feed(id, *stream, attached);
        }
        // A session without streams was refused.
        if !running.session.has_connected() && !running.streams.is_empty() {
            if running.session.failed_handshake() {
                rejected("webrtc_handshake");
                tracing::info!(
                    "DTLS handshake with a WebRTC client failed; its certificate must be ECDSA, not \
                     RSA (RFC 8827, section 6.5; the default in GStreamer 1.28 and later)"
                );
            } else {
                rejected("webrtc_never_connected");
                if are_private(running.session.candidates()) {
                    ONLY_PRIVATE.call_once(|| {
                        tracing::warn!(
                            "a WebRTC client did not connect, and this edge offers only private addresses; if users \
                             come from the internet, set webrtc.addresses to its public address"
                        );
                    });
                }
            }
        }
    }

    fn close_all(&mut self) {
        let now = Instant::now();
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.with(id, |session, outbox| session.close(now, outbox));
        }
    }

    async fn flush(&mut self) {
        for burst in self.outbox.take() {
            self.socket.send(&burst).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use str0m::Rtc;

    use super::*;

    #[tokio::test]
    async fn a_panic_costs_one_session() {
        str0m::crypto::from_feature_flags().install_process_default();
        let socket = Socket::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let mut worker = Worker::new(Arc::new(socket), Arc::default(), mpsc::channel(1).0);
        let (now, [failing, other]) = (Instant::now(), [1, 2].map(SessionId));
        let ended = CancellationToken::new();
        for id in [failing, other] {
            let entry = Entry {
                session: Session::new(Rtc::new(now), Vec::new(), now),
                connecting: None,
                owner: None,
                guard: Box::new((id == failing).then(|| ended.clone().drop_guard())),
            };
            worker.open(id, entry, now);
        }
        assert_eq!(worker.with(failing, |_, _| panic!("in str0m")), None::<()>);
        assert!(ended.is_cancelled());
        assert_eq!(worker.with(failing, |_, _| ()), None);
        assert_eq!(worker.with(other, |_, _| ()), Some(()));
        assert_eq!(worker.timeouts.len(), 1);
    }
}
