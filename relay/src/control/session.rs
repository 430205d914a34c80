//! One session: a stream of messages in each direction with one controller.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    LEADER_METADATA, RETRY_METADATA,
    control::{
        self, Attached, FromNode, Heartbeat, Join, LinkReport, LinkReports, NodeStatus, TableAck,
        TableNack, ToNode, Traced, UnwatchRoom, WatchRoom, from_node, nodes_client::NodesClient,
        to_node,
    },
    directory,
    ids::RoomName,
    wire::Role,
};
use longspan_tls::explain;
use longspan_topology::{encoding, routes::Version};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, transport::Channel};

use super::{
    advertise::Advertised,
    client, queries,
    rotation::{ADMISSION_TIMEOUT, WELCOME_TIMEOUT, heartbeat_interval},
    status,
    view::View,
};
use crate::{directory::NodeInfo, probe, quic, rooms::Change, shared::Shared, tables};

/// Messages that wait to be sent. A controller that takes none for [`SEND_TIMEOUT`] while the queue is full is left.
const QUEUE: usize = 256;
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// A room's counts of viewers and members are sent at most this often.
const COUNTS_INTERVAL: Duration = Duration::from_secs(1);
/// The node's load is sent at most this often, if it changed.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// Claimed streams sent in a Join: as many as a controller accepts. An edge publishes far fewer.
const MAX_STREAMS: usize = 4_096;
/// The largest message received: a directory of some thousand nodes.
const MAX_MESSAGE: usize = 16 << 20;

/// The node's lease; the next session goes on with it.
#[derive(Default)]
pub(super) struct Lease {
    id: i64,
    ttl_ms: u32,
}

/// How a session ended.
#[derive(Default)]
pub(super) struct Ended {
    /// The controller had sent a Welcome.
    pub was_welcomed: bool,
    pub why: String,
    /// The URL of the leading controller, if this one does not lead and knows who does.
    pub leader: Option<String>,
    /// The controller is busy, and shall be asked again after this time.
    pub retry_after: Option<Duration>,
    /// Another node has this node's name.
    pub name_in_use: bool,
    /// An operator has revoked this node.
    pub is_revoked: bool,
}

impl From<String> for Ended {
    fn from(why: String) -> Ended {
        Ended {
            why,
            ..Ended::default()
        }
    }
}

impl From<&str> for Ended {
    fn from(why: &str) -> Ended {
        why.to_owned().into()
    }
}

impl From<tonic::Status> for Ended {
    fn from(status: tonic::Status) -> Ended {
        let leader = status.metadata().get(LEADER_METADATA);
        let leader = leader.and_then(|url| url.to_str().ok()).map(str::to_owned);
        // An error that the controller did not send has a cause, and a message that hides it.
        let why = match std::error::Error::source(&status) {
            Some(cause) => explain(cause),
            None if status.message().is_empty() => status.to_string(),
            None => status.message().to_owned(),
        };
        Ended {
            why,
            leader,
            retry_after: (status.metadata().get(RETRY_METADATA))
                .and_then(|ms| ms.to_str().ok()?.parse().ok())
                .map(Duration::from_millis),
            name_in_use: status.code() == Code::AlreadyExists,
            // Controllers of every release say it in these words, and use the code for other faults of a certificate, too.
            is_revoked: status.code() == Code::PermissionDenied
                && status.message().contains(" is revoked: "),
            was_welcomed: false,
        }
    }
}

/// An open session, with what was last sent over it.
struct Session<'a> {
    shared: &'a Arc<Shared>,
    view: &'a mut View,
    sender: mpsc::Sender<FromNode>,
    /// When each room's counts were sent.
    counts_sent: HashMap<RoomName, Instant>,
    attached: Option<Vec<String>>,
    status: Option<NodeStatus>,
    status_sent: Option<Instant>,
    links: Option<(Instant, Arc<Vec<LinkReport>>)>,
    /// The parts of a directory that have arrived.
    parts: Vec<u8>,
}

/// Holds a session until it breaks.
pub(super) async fn hold(
    shared: &Arc<Shared>,
    channel: Channel,
    addresses: Advertised,
    lease: &mut Lease,
    view: &mut View,
) -> Ended {
    let ended = run(shared, channel, addresses, lease, view).await;
    (ended.err()).unwrap_or_else(|| "the controller closed the session".into())
}

async fn run(
    shared: &Arc<Shared>,
    channel: Channel,
    addresses: Advertised,
    lease: &mut Lease,
    view: &mut View,
) -> Result<(), Ended> {
    let mut client = NodesClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE)
        .max_encoding_message_size(MAX_MESSAGE);
    let (sender, outgoing) = mpsc::channel(QUEUE);
    let mut session = Session {
        shared,
        view,
        sender,
        counts_sent: HashMap::new(),
        attached: None,
        status: None,
        status_sent: None,
        links: None,
        parts: Vec::new(),
    };
    let node = NodeInfo {
        quic: addresses.quic,
        nets: addresses.nets,
        attached: match shared.config.role {
            Role::Edge => shared.attached(),
            _ => Vec::new(),
        },
        ..shared.config.node_info()
    };
    let (highest_generation, highest_revision) = shared.rooms.highest();
    let table_version = *shared.control.table_version.borrow();
    let routes = session.view.table(shared);
    let has_table = routes.version != Version::default();
    let streams = shared.control.held_streams(MAX_STREAMS);
    let room_log = shared.room_log.get();
    let (directory, directory_entries) = {
        let held = shared.control.directory.lock();
        (
            held.digest,
            held.nodes.iter().map(directory::hash_of).collect(),
        )
    };
    session
        .send(from_node::Message::Join(Join {
            node: Some(node.to_control()),
            session: lease.id,
            ttl_ms: lease.ttl_ms,
            directory_entries,
            highest_generation,
            highest_revision,
            table: table_version.map(encoding::encode_version),
            held: has_table.then(|| encoding::encode(&routes)),
            streams,
            directory,
            disk: room_log.map_or(0, |log| log.disk()),
            groups: room_log.map_or_else(Vec::new, |log| log.records()),
            carries: shared.engine.view(|core| core.stats().tracks) > 0,
        }))
        .await?;
    let opened = client.session(ReceiverStream::new(outgoing));
    let limit = shared.control.controllers.pace().timeout(WELCOME_TIMEOUT);
    let mut incoming = tokio::time::timeout(limit, opened)
        .await
        .map_err(|_| format!("no response within {limit:?}"))??
        .into_inner();
    let first = tokio::time::timeout(ADMISSION_TIMEOUT, incoming.message())
        .await
        .map_err(|_| format!("no welcome message within {ADMISSION_TIMEOUT:?}"))??;
    let Some(to_node::Message::Welcome(welcome)) = first.and_then(|first| first.message) else {
        return Err("its first message is not a welcome".into());
    };
    shared.name_in_use.send_replace(false);
    shared.set_revoked(false);
    session.view.begin_session(shared);
    (lease.id, lease.ttl_ms) = (welcome.session, welcome.ttl_ms);
    let pace = welcome.pace.unwrap_or_default();
    shared.control.controllers.set_pace(pace.into());
    // Through a tunnel the controller sees a relay.
    if shared.config.detect_address && shared.control.via().is_none() {
        shared.control.own_address.set_seen(&welcome.address);
    }
    tracing::info!(session = welcome.session, "controller session established");
    shared.control.current.send_replace(Some(client::Session {
        client,
        id: welcome.session,
        connection: welcome.connection,
    }));

    let ttl = Duration::from_millis(welcome.ttl_ms.into());
    let mut heartbeat = ticks(heartbeat_interval(ttl));
    let mut counts = ticks(COUNTS_INTERVAL);
    let mut status = ticks(STATUS_INTERVAL);
    let mut reports = shared.reports.subscribe();
    let mut peers = shared.peers.changes();
    session.send_attached().await?;
    // A new leader ends its grace period with the last relay's links, and must know by then who leads its groups.
    session.send_status().await?;
    let links = reports.borrow_and_update().clone();
    session.send_links(links).await?;
    for change in shared.rooms.all() {
        session.send_room(change).await?;
    }
    loop {
        tokio::select! {
            received = incoming.message() => match received? {
                Some(ToNode { message }) => session.receive(message).await?,
                None => return Ok(()),
            },
            _ = heartbeat.tick() => {
                session.send(from_node::Message::Heartbeat(Heartbeat {})).await?;
            }
            Ok(()) = reports.changed() => {
                let links = reports.borrow_and_update().clone();
                session.send_links(links).await?;
            }
            Ok(()) = peers.changed() => session.send_attached().await?,
            () = shared.rooms.changed.notified() => session.send_rooms().await?,
            _ = counts.tick() => session.send_rooms().await?,
            _ = status.tick() => {
                session.view.expire(shared);
                session.send_status().await?;
            }
            () = shared.stop.cancelled() => return Err("this node is shutting down".into()),
        }
    }
}

fn ticks(every: Duration) -> tokio::time::Interval {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

impl Session<'_> {
    async fn send(&self, message: from_node::Message) -> Result<(), String> {
        let message = FromNode {
            message: Some(message),
        };
        match self.sender.send_timeout(message, SEND_TIMEOUT).await {
            // If the stream is closed, the incoming side ends too, and only it has the controller's reason.
            Ok(()) | Err(mpsc::error::SendTimeoutError::Closed(_)) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => {
                Err(format!("sending timed out after {SEND_TIMEOUT:?}"))
            }
        }
    }

    async fn receive(&mut self, message: Option<to_node::Message>) -> Result<(), String> {
        match message {
            // A message that only newer nodes know.
            None => {}
            Some(to_node::Message::Welcome(_)) => return Err("duplicate welcome message".into()),
            Some(to_node::Message::Directory(directory)) => self.take_directory(directory).await?,
            Some(to_node::Message::Pace(pace)) => {
                self.shared.control.controllers.set_pace(pace.into())
            }
            Some(to_node::Message::DirectoryPart(part)) => {
                if self.parts.len() + part.len() > MAX_MESSAGE {
                    return Err(format!("a directory exceeds {MAX_MESSAGE} bytes"));
                }
                self.parts.extend_from_slice(&part);
            }
            Some(to_node::Message::EncodedDirectory(last)) => {
                let encoded = self.with_parts(&last);
                let directory = directory::decode(encoded).map_err(|why| why.to_string())?;
                self.take_directory(directory).await?;
            }
            Some(to_node::Message::DirectoryChange(last)) => {
                let change = self.with_parts(&last);
                let change = directory::decode_change(change).map_err(|why| why.to_string())?;
                // After an error the node holds none, so its next session begins with a whole one.
                let held = std::mem::take(&mut *self.shared.control.directory.lock());
                let directory = directory::apply(held, change).map_err(|why| why.to_string())?;
                self.take_directory(directory).await?;
            }
            Some(to_node::Message::Table(table)) => self.take_table(table).await?,
            Some(to_node::Message::Room(room)) => {
                // The paths to its origins may have come just before.
                self.shared.update_routes();
                self.view.set_room(self.shared, room);
            }
            Some(to_node::Message::Ticket(ticket)) => self.shared.rooms.give(ticket),
            Some(to_node::Message::Groups(groups)) => self.shared.set_groups(groups),
            Some(to_node::Message::Tenancy(tenancy)) => self.shared.pools.set_tenancy(tenancy),
            Some(to_node::Message::Moves(moves)) => {
                if let Some(log) = self.shared.room_log.get() {
                    log.set_moves(moves);
                }
            }
            Some(to_node::Message::Policies(policies)) => {
                for room in self.shared.rooms.set_hosted(&policies) {
                    self.shared.apply_policy(&room);
                }
                if let Some(log) = self.shared.room_log.get() {
                    log.set_policies(policies);
                }
            }
            Some(message @ (to_node::Message::UserKeys(_) | to_node::Message::Keyring(_))) => {
                if let Some(handler) = self.shared.message_handler.get() {
                    handler(message);
                }
            }
            Some(to_node::Message::Query(query)) => {
                let Shared { rooms, queries, .. } = &**self.shared;
                let special = self.shared.special_queries.lock();
                let special = special
                    .iter()
                    .find(|(wants, _)| query.request.as_ref().is_some_and(wants));
                let service = special.map(|(_, service)| service).or(queries.get());
                queries::receive(query, rooms, service, &self.sender);
            }
            Some(to_node::Message::Trace(asked)) => {
                let traced = Traced {
                    id: asked.id,
                    tracks: status::traced(self.shared, &asked),
                };
                self.send(from_node::Message::Traced(traced)).await?;
            }
        }
        Ok(())
    }

    fn with_parts(&mut self, last: &[u8]) -> Bytes {
        self.parts.extend_from_slice(last);
        std::mem::take(&mut self.parts).into()
    }

    async fn take_directory(&mut self, directory: control::Directory) -> Result<(), String> {
        let client = &self.shared.control;
        client.controllers.set_told(&directory.controllers);
        self.shared.revocations.replace(&directory);
        quic::close_revoked(self.shared);
        *client.directory.lock() = directory.clone();
        self.view.set_directory(self.shared, directory);
        // The order of attached relays depends on which of them drain.
        self.send_attached().await
    }

    async fn take_table(&mut self, table: control::Table) -> Result<(), String> {
        let directory = self.shared.directory.borrow().clone();
        let version = table.version;
        let held = *self.shared.control.table_version.borrow();
        let in_use = self.view.table(self.shared);
        let me = (&self.shared.config.node, self.shared.config.role);
        match tables::parse(&table, me, &directory, &in_use, held) {
            Ok(routes) => {
                let version_taken = Some(routes.version);
                self.shared
                    .control
                    .table_version
                    .send_replace(version_taken);
                self.view.set_table(self.shared, routes);
                self.send(from_node::Message::TableAck(TableAck { version }))
                    .await
            }
            Err(why) => {
                let reason = why.to_string();
                tracing::warn!(
                    ?version,
                    reason,
                    "route table rejected; keeping the current one"
                );
                metrics::counter!("longspan_config_nacks_total").increment(1);
                let nack = TableNack {
                    version,
                    reason,
                    send_whole: why.wants_whole(),
                };
                self.send(from_node::Message::TableNack(nack)).await
            }
        }
    }

    /// Whether the leader's pace holds back a routine report, of which the last was sent then.
    fn is_too_soon(&self, sent: Instant) -> bool {
        sent.elapsed()
            < self
                .shared
                .control
                .controllers
                .pace()
                .interval(Duration::ZERO)
    }

    async fn send_links(&mut self, links: Arc<Vec<LinkReport>>) -> Result<(), String> {
        if let Some((sent, before)) = &self.links
            && self.is_too_soon(*sent)
            && !probe::is_large(before, &links)
        {
            return Ok(());
        }
        self.links = Some((Instant::now(), links.clone()));
        let links = links.to_vec();
        self.send(from_node::Message::Links(LinkReports { links }))
            .await
    }

    /// Sends the node's load if it changed.
    async fn send_status(&mut self) -> Result<(), String> {
        if self.status_sent.is_some_and(|sent| self.is_too_soon(sent)) {
            return Ok(());
        }
        let status = status::status(self.shared);
        if self.status.as_ref() == Some(&status) {
            return Ok(());
        }
        (self.status, self.status_sent) = (Some(status.clone()), Some(Instant::now()));
        self.send(from_node::Message::Status(status)).await
    }

    /// Sends the relays an edge is attached to if they changed.
    async fn send_attached(&mut self) -> Result<(), String> {
        if self.shared.config.role != Role::Edge {
            return Ok(());
        }
        let relays = self.shared.attached();
        let relays: Vec<String> = relays.iter().map(ToString::to_string).collect();
        if self.attached.as_ref() == Some(&relays) {
            return Ok(());
        }
        self.attached = Some(relays.clone());
        self.send(from_node::Message::Attached(Attached { relays }))
            .await
    }

    /// Sends changes of watched rooms; counts that were sent lately wait.
    async fn send_rooms(&mut self) -> Result<(), String> {
        let hold: BTreeSet<RoomName> = self
            .counts_sent
            .iter()
            .filter(|(_, at)| at.elapsed() < COUNTS_INTERVAL)
            .map(|(room, _)| room.clone())
            .collect();
        for change in self.shared.rooms.take_changes(&hold) {
            self.send_room(change).await?;
        }
        Ok(())
    }

    async fn send_room(&mut self, change: Change) -> Result<(), String> {
        let message = match change {
            Change::Watch {
                room,
                viewers,
                members,
            } => {
                let is_first = self
                    .counts_sent
                    .insert(room.clone(), Instant::now())
                    .is_none();
                let held = is_first.then(|| self.shared.rooms.held(&room)).flatten();
                let (digest, tickets_expire) = held.unwrap_or_default();
                from_node::Message::WatchRoom(WatchRoom {
                    tenant: room.tenant.to_string(),
                    room: room.room.to_string(),
                    viewers,
                    members,
                    digest,
                    tickets_expire,
                })
            }
            Change::Unwatch(room) => {
                self.counts_sent.remove(&room);
                from_node::Message::UnwatchRoom(UnwatchRoom {
                    tenant: room.tenant.to_string(),
                    room: room.room.to_string(),
                })
            }
        };
        self.send(message).await
    }
}
