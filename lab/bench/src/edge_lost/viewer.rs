//! A viewer over HTTP-FLV that knows several edges and switches to another one if its edge is silent.

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use longspan_media::{Kind, flv};
use tokio::{
    sync::mpsc,
    task::{self, AbortHandle, JoinSet},
    time::{Instant, timeout},
};

use super::playhead::{Playhead, Received};
use crate::{
    runtime::SideRuntime,
    viewers::{FlvTags, Server, Socket},
};

/// After this time without data the viewer connects to the next edge, like the TypeScript client
/// (`web/client/src/media/failover.ts`).
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_millis(450);
/// If the next edge delivers nothing either for this long, another one is tried in addition.
const NEXT_EDGE_DELAY: Duration = Duration::from_millis(500);
/// If a TCP connection takes this long, a second one is opened, as browsers do (Chromium's
/// `kMaxConnectRetryIntervalMs`, Firefox's `network.http.connection-retry-timeout`): the system would repeat a
/// lost SYN only after a second.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Time limit for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before an edge is tried again after an error.
const ERROR_DELAY: Duration = Duration::from_millis(200);
const EVENT_QUEUE: usize = 1_024;

/// An FLV tag that the viewer shows.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShownTag {
    pub(super) at: Instant,
    /// Index of the edge that sent it.
    pub(super) edge: usize,
    pub(super) picture: bool,
    /// The first picture after a decoder configuration: a new publisher connection begins here.
    pub(super) new_stream: bool,
    /// In ms.
    pub(super) timestamp: u32,
}

enum Event {
    Tag(Instant, flv::Tag),
    Closed,
}

struct Connection {
    edge: usize,
    since: Instant,
    /// Its ID marks the connection's events.
    task: AbortHandle,
    received: Received,
    /// A decoder configuration has arrived, and no picture since.
    config_received: bool,
}

pub(super) struct Viewer {
    /// In the network of the viewer's host.
    runtime: tokio::runtime::Handle,
    hosts: Vec<String>,
    path: String,
    connections: JoinSet<()>,
    open_connections: Vec<Connection>,
    sender: mpsc::Sender<(task::Id, Event)>,
    events: mpsc::Receiver<(task::Id, Event)>,
    at: usize,
    last_received: Instant,
    playhead: Playhead,
    /// Pictures after a decoder configuration that are no key frames: a decoder cannot show them.
    pub(super) not_at_key: u64,
}

impl Viewer {
    /// Plays `path` (`/live/…`) from the first of the edges `hosts` (`HOST:PORT`).
    pub(super) fn new(users: &SideRuntime, hosts: &[String], path: &str) -> Viewer {
        let (sender, events) = mpsc::channel(EVENT_QUEUE);
        let mut viewer = Viewer {
            runtime: users.handle().clone(),
            hosts: hosts.to_vec(),
            path: path.to_owned(),
            connections: JoinSet::new(),
            open_connections: Vec::new(),
            sender,
            events,
            at: 0,
            last_received: Instant::now(),
            playhead: Playhead::default(),
            not_at_key: 0,
        };
        viewer.connect(0);
        viewer
    }

    /// Returns the next tag to show. After a switch of edges, older tags than the last one are skipped.
    pub(super) async fn next(&mut self) -> ShownTag {
        loop {
            let newest = self
                .open_connections
                .iter()
                .map(|connection| connection.since)
                .max();
            let due = match self.open_connections.as_slice() {
                [one] => self.last_received.max(one.since) + SILENCE_TIMEOUT,
                _ => newest.unwrap_or(self.last_received) + NEXT_EDGE_DELAY,
            };
            tokio::select! {
                event = self.events.recv() => {
                    // We own a sender, so the channel never closes.
                    let Some((id, event)) = event else { continue };
                    // Events of a closed connection may still be queued.
                    let mut open = self.open_connections.iter();
                    let Some(index) = open.position(|open| open.task.id() == id) else { continue };
                    match event {
                        Event::Closed => self.closed(self.open_connections[index].edge),
                        Event::Tag(at, tag) => if let Some(shown) = self.show(index, at, &tag) {
                            return shown;
                        },
                    }
                }
                () = tokio::time::sleep_until(due) => self.connect_next(),
            }
        }
    }

    /// Fails if there is no tag to show within `bound`.
    pub(super) async fn next_within(&mut self, bound: Duration) -> Outcome<ShownTag> {
        let shown = timeout(bound, self.next()).await;
        shown.map_err(|_| Failure::failed(format!("{}: no tag within {bound:?}", self.path)))
    }

    fn show(&mut self, connection: usize, at: Instant, tag: &flv::Tag) -> Option<ShownTag> {
        let connection = &mut self.open_connections[connection];
        let edge = connection.edge;
        let kind = match tag.tag_type {
            8 => Kind::Audio,
            9 => Kind::Video,
            _ => return None,
        };
        if edge == self.at {
            self.last_received = at;
        }
        if flv::is_config(kind, &tag.body) {
            connection.config_received |= kind == Kind::Video;
            return None;
        }
        let picture = kind == Kind::Video;
        let new_stream = picture && std::mem::take(&mut connection.config_received);
        self.not_at_key += u64::from(new_stream && !flv::is_key(&tag.body));
        if !self
            .playhead
            .advance(&mut connection.received, kind, tag.timestamp)
        {
            return None;
        }
        if edge != self.at {
            self.at = edge;
            self.last_received = at;
            self.close(|connection| connection.edge != edge);
        }
        Some(ShownTag {
            at,
            edge,
            picture,
            new_stream,
            timestamp: tag.timestamp,
        })
    }

    /// If the connection in use closed, the next edge is tried at once.
    fn closed(&mut self, edge: usize) {
        self.close(|connection| connection.edge == edge);
        if edge == self.at || self.open_connections.is_empty() {
            self.connect_next();
        }
    }

    fn close(&mut self, mut which: impl FnMut(&Connection) -> bool) {
        for connection in self
            .open_connections
            .extract_if(.., |connection| which(connection))
        {
            connection.task.abort();
        }
    }

    fn connect_next(&mut self) {
        let from = self
            .open_connections
            .last()
            .map_or(self.at, |connection| connection.edge);
        let candidates = (1..=self.hosts.len()).map(|step| (from + step) % self.hosts.len());
        let mut free = candidates.filter(|edge| {
            self.open_connections
                .iter()
                .all(|connection| connection.edge != *edge)
        });
        match free.next() {
            Some(edge) => self.connect(edge),
            // All edges are being tried: give them more time.
            None => self
                .open_connections
                .iter_mut()
                .for_each(|connection| connection.since = Instant::now()),
        }
    }

    fn connect(&mut self, edge: usize) {
        let (host, path) = (self.hosts[edge].clone(), self.path.clone());
        let sender = self.sender.clone();
        let watching = async move {
            let mut delivered = false;
            // The viewer does the same for all errors.
            let _ = read(&host, &path, &sender, &mut delivered).await;
            if !delivered {
                tokio::time::sleep(ERROR_DELAY).await;
            }
            // The viewer may be gone.
            let _ = sender.send((task::id(), Event::Closed)).await;
        };
        let task = self.connections.spawn_on(watching, &self.runtime);
        self.open_connections.push(Connection {
            edge,
            since: Instant::now(),
            task,
            // The edge in use must not end a connection and then repeat tags on the next one.
            received: match edge == self.at {
                true => self.playhead.as_received(),
                false => Received::default(),
            },
            config_received: false,
        });
    }
}

async fn connected(server: &Server) -> Outcome<Socket> {
    let again = async {
        tokio::time::sleep(RETRY_DELAY).await;
        server.connect().await
    };
    tokio::select! {
        first = server.connect() => first,
        second = again => second,
    }
}

/// Reads a stream to its end. Sets `delivered` at the first tag.
async fn read(
    host: &str,
    path: &str,
    sender: &mpsc::Sender<(task::Id, Event)>,
    delivered: &mut bool,
) -> Outcome {
    let server = Server::plain(host);
    let socket = timeout(CONNECT_TIMEOUT, connected(&server)).await;
    let mut tags = FlvTags::request(&server, socket.map_err(Failure::failed)??, path).await?;
    loop {
        let tag = tags.next().await?;
        *delivered = true;
        let sent = sender.send((task::id(), Event::Tag(Instant::now(), tag)));
        sent.await.map_err(Failure::failed)?;
    }
}
