//! The messages of a light node's session.

use std::{convert::Infallible, sync::atomic::Ordering::Relaxed, time::Duration};

use bytes::Bytes;
use futures_util::stream;
use hyper::http::uri::PathAndQuery;
use longspan_proto::control::{
    Answer, Done, EdgeLoad, FromNode, GroupStatus, Groups, Heartbeat, Join, LinkReport,
    LinkReports, NodeStatus, Pace, PlacementGroup, Query, RoomState, RoomTicket, Snapshot, Table,
    TableAck, Welcome, answer::Reply, from_node::Message, nodes_client::NodesClient,
    query::Request,
};
use longspan_relay::control::rotation::{ADMISSION_TIMEOUT, WELCOME_TIMEOUT, heartbeat_interval};
use longspan_topology::{encoding, routes::Routes};
use prost::Message as _;
use tokio::{
    sync::mpsc,
    time::{Instant, Interval, MissedTickBehavior, interval, timeout},
};
use tonic::{Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use super::{
    Backbone,
    directory::Directory,
    layout::Layout,
    node::{Connection, Node, watch},
};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A link that changes becomes slower by this, or as fast as before.
const CHANGE_US: u64 = 5_000;

/// `ToNode` with its directories undecoded.
#[derive(Clone, PartialEq, prost::Message)]
struct Received {
    #[prost(message, optional, tag = "1")]
    welcome: Option<Welcome>,
    #[prost(message, optional, tag = "4")]
    room: Option<RoomState>,
    #[prost(message, optional, tag = "6")]
    table: Option<Table>,
    #[prost(message, optional, tag = "7")]
    groups: Option<Groups>,
    #[prost(message, optional, tag = "11")]
    ticket: Option<RoomTicket>,
    #[prost(message, optional, tag = "13")]
    query: Option<Query>,
    #[prost(bytes = "bytes", optional, tag = "14")]
    directory_change: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "15")]
    directory: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "16")]
    directory_part: Option<Bytes>,
    #[prost(message, optional, tag = "17")]
    pace: Option<Pace>,
    #[prost(message, optional, tag = "19")]
    snapshot: Option<Snapshot>,
}

/// What a node keeps from one session to the next.
pub struct Session<'a> {
    node: &'a Node,
    backbone: &'a Backbone,
    /// The last session's.
    welcome: Welcome,
    directory: Directory,
    snapshot_digest: u64,
    routes: Option<Routes>,
    groups: Vec<PlacementGroup>,
    attachments: Vec<LinkReport>,
    neighbours: Vec<LinkReport>,
}

impl<'a> Session<'a> {
    pub fn new(node: &'a Node, backbone: &'a Backbone) -> Session<'a> {
        let attachments = backbone.layout.attachments(node.number).into_iter();
        let attachments = attachments.map(|from| backbone.layout.link(from, node.number));
        Session {
            node,
            backbone,
            welcome: Welcome::default(),
            directory: Directory::default(),
            snapshot_digest: 0,
            routes: None,
            groups: Vec::new(),
            attachments: attachments.collect(),
            neighbours: Vec::new(),
        }
    }

    /// Holds a session until it breaks.
    pub async fn hold(&mut self, channel: Channel) -> Result<Infallible, Status> {
        let (sender, mut queue) = mpsc::unbounded_channel();
        // If that fails, so does receiving.
        let send = |message| drop(sender.send(message));
        send(Message::Join(self.join()));
        let outgoing = stream::poll_fn(move |cx| {
            let next = queue.poll_recv(cx);
            next.map(|message| message.is_some().then_some(FromNode { message }))
        });
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let ready = grpc.ready().await;
        ready.map_err(|why| Status::from_error(why.into()))?;
        let path = PathAndQuery::from_static("/longspan.control.v1.Nodes/Session");
        let codec = ProstCodec::<FromNode, Received>::default();
        let opened = grpc.streaming(tonic::Request::new(outgoing), path, codec);
        let opened = timeout(self.node.pace().timeout(WELCOME_TIMEOUT), opened).await;
        let opened = opened.map_err(|_| Status::deadline_exceeded("no response in time"))?;
        let mut incoming = opened?.into_inner();
        let late = |_| Status::deadline_exceeded("no welcome message in time");
        let first = timeout(ADMISSION_TIMEOUT, incoming.message()).await;
        let welcome = first.map_err(late)??.and_then(|it| it.welcome);
        let welcome = welcome.ok_or_else(|| Status::aborted("no welcome message"))?;

        self.welcome = welcome.clone();
        self.directory.parts.clear();
        self.backbone.sessions.fetch_add(1, Relaxed);
        let ttl = Duration::from_millis(welcome.ttl_ms.into());
        let (mut heartbeats, mut reports) =
            (ticks(heartbeat_interval(ttl)), ticks(REPORT_INTERVAL));
        send(self.status());
        send(self.links());
        {
            let mut state = self.node.state.lock();
            state.pace = welcome.pace.unwrap_or_default().into();
            state
                .rooms
                .iter()
                .for_each(|(room, held)| send(watch(room, *held)));
            state.connection = Some(Connection {
                client: NodesClient::new(channel),
                sender: sender.clone(),
                welcome,
                welcomed: Instant::now(),
                routed: None,
                rooms_complete: Instant::now(),
            });
        }
        reports.reset();
        loop {
            tokio::select! {
                received = incoming.message() => {
                    let received = received?.ok_or_else(|| Status::aborted("the session was closed"))?;
                    let neighbours = self.neighbours.len();
                    self.receive(received).map_err(Status::data_loss)?.into_iter().for_each(send);
                    // A real node reports new links at once, too.
                    if self.neighbours.len() != neighbours {
                        reports.reset_immediately();
                    }
                }
                _ = heartbeats.tick() => send(Message::Heartbeat(Heartbeat {})),
                _ = reports.tick() => {
                    send(self.links());
                    reports.reset_after(self.node.pace().interval(REPORT_INTERVAL) * self.backbone.stretch);
                }
            }
        }
    }

    fn is_relay(&self) -> bool {
        self.node.number < self.backbone.layout.relays
    }

    fn join(&self) -> Join {
        let routes = self.routes.as_ref();
        Join {
            node: Some(self.node.info.clone()),
            session: self.welcome.session,
            ttl_ms: self.welcome.ttl_ms,
            table: routes.map(|it| encoding::encode_version(it.version)),
            held: routes.map(encoding::encode),
            streams: self.node.state.lock().streams.clone(),
            carries: routes.is_some(),
            disk: u64::from(self.is_relay()) * self.node.info.boot_id,
            groups: self.groups.clone(),
            directory: self.directory.digest,
            directory_entries: self.directory.entries.values().copied().collect(),
            snapshot: self.snapshot_digest,
            ..Join::default()
        }
    }

    /// Returns the answer, if the message has one.
    fn receive(&mut self, received: Received) -> Result<Option<Message>, String> {
        let [directories, tables, others] = &self.backbone.bytes;
        let counter = match &received {
            it if [&it.directory, &it.directory_change, &it.directory_part]
                .iter()
                .any(|it| it.is_some()) =>
            {
                directories
            }
            it if it.table.is_some() => tables,
            _ => others,
        };
        counter.fetch_add(received.encoded_len() as u64, Relaxed);
        if let Some(part) = received.directory_part {
            self.directory.parts.extend_from_slice(&part);
        } else if let Some(last) = received.directory {
            self.directory.take(&last, true)?;
        } else if let Some(last) = received.directory_change {
            self.directory.take(&last, false)?;
        } else if let Some(pace) = received.pace {
            self.node.state.lock().pace = pace.into();
        } else if let Some(snapshot) = received.snapshot.filter(|part| !part.has_more) {
            self.snapshot_digest = snapshot.digest;
        } else if let Some(ticket) = received.ticket {
            self.node
                .state
                .lock()
                .rooms
                .entry(ticket.room)
                .or_default()
                .1 = ticket.expires;
        } else if let Some(room) = received.room {
            self.node.state.lock().room_received(&room);
        } else if let Some(table) = received.table {
            return self.take_table(&table).map(Some);
        } else if let Some(groups) = received.groups {
            self.groups = groups.groups;
            return Ok(Some(self.status()));
        } else if let Some(Query { id, request }) = received.query {
            let reply = Some(match request {
                Some(Request::Group(_)) => Reply::Group(Default::default()),
                Some(Request::Backlog(_)) => Reply::Backlog(Default::default()),
                Some(Request::Jobs(_)) => Reply::Jobs(Default::default()),
                _ => Reply::Done(Done {}),
            });
            return Ok(Some(Message::Answer(Answer { id, reply })));
        }
        Ok(None)
    }

    fn take_table(&mut self, table: &Table) -> Result<Message, String> {
        let held = self.routes.take().unwrap_or_default();
        let routes = encoding::decode(table, &held).map_err(|why| why.to_string())?;
        if routes.neighbours != held.neighbours {
            let numbers = routes.neighbours.iter().filter_map(|it| Layout::number(it));
            let links = numbers.map(|from| self.backbone.layout.link(from, self.node.number));
            self.neighbours = links.collect();
        }
        let is_complete = match self.is_relay() {
            true => routes.paths.len() + 1 >= self.backbone.layout.relays,
            false => {
                (self.attachments.iter()).all(|it| routes.paths.contains_key(it.from.as_str()))
            }
        };
        if let Some(connection) = &mut self.node.state.lock().connection {
            let since = connection.routed.unwrap_or_else(Instant::now);
            connection.routed = is_complete.then_some(since);
        }
        self.routes = Some(routes);
        let version = table.version;
        Ok(Message::TableAck(TableAck { version }))
    }

    fn links(&mut self) -> Message {
        if !self.neighbours.is_empty() && rand::random_bool(self.backbone.change_chance) {
            let at = rand::random_range(..self.neighbours.len());
            let link = &mut self.neighbours[at];
            let usual_us = link.rtt_us / 2;
            let is_usual = link.raw_delay_us == usual_us as i64;
            link.raw_delay_us = (usual_us + u64::from(is_usual) * CHANGE_US) as i64;
        }
        let mut links = [&self.neighbours[..], &self.attachments[..]].concat();
        links.sort_by(|a, b| a.from.cmp(&b.from));
        Message::Links(LinkReports { links })
    }

    /// The first member of each group leads it.
    fn status(&self) -> Message {
        let status = |group: &PlacementGroup| {
            let own = group.members.iter().find(|it| it.node == self.node.info.id);
            Some(GroupStatus {
                id: group.id,
                number: own?.number,
                leader: group.members.first()?.number,
                generation: 1,
                voters: group.members.iter().map(|it| it.number).collect(),
                ..GroupStatus::default()
            })
        };
        Message::Status(NodeStatus {
            groups: self.groups.iter().filter_map(status).collect(),
            load: (!self.is_relay()).then(|| EdgeLoad {
                max_viewers: 10_000,
                ..EdgeLoad::default()
            }),
            ..NodeStatus::default()
        })
    }
}

fn ticks(every: Duration) -> Interval {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
