//! A mock node that only has a session with a controller.

use std::collections::BTreeMap;

use longspan_proto::control::{
    self, ClaimRequest, FromNode, LinkReport, ToNode, from_node::Message as FromNodeMessage,
    nodes_client::NodesClient, to_node::Message as ToNodeMessage,
};
use longspan_proto::{directory, version};
use longspan_tests::within;
use longspan_topology::{encoding, routes::Routes};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};

/// A node's session.
pub struct Node {
    pub info: control::Node,
    pub client: NodesClient<Channel>,
    outgoing: mpsc::Sender<FromNode>,
    incoming: Streaming<ToNode>,
    patches: longspan_proto::patch::Patches,
    pub session: i64,
    connection: u64,
    held: control::Directory,
    /// The names in the directory that it holds.
    pub directory: Vec<String>,
    pub draining: Vec<String>,
    pub table: Option<Routes>,
    /// Its answer to traces.
    pub traced: Vec<control::TracedTrack>,
    pub rooms: BTreeMap<String, control::RoomState>,
    /// The placement groups that it was last sent, by id.
    pub groups: BTreeMap<u64, control::PlacementGroup>,
    /// The keys of all snapshot entries that it was sent.
    pub snapshot: Vec<String>,
    pub is_asked_to_confirm: bool,
}

pub fn info(id: &str, role: control::Role, boot: u64) -> control::Node {
    control::Node {
        id: id.into(),
        role: role.into(),
        boot_id: boot,
        region: id.split('-').next().unwrap().into(),
        zone: "a".into(),
        quic_addresses: vec!["127.0.0.1:7443".into()],
        version: version::RELEASE.into(),
        ..Default::default()
    }
}

pub async fn client(url: &str) -> NodesClient<Channel> {
    within("a connection", NodesClient::connect(url.to_owned()))
        .await
        .unwrap()
}

impl Node {
    pub async fn relay(url: &str, id: &str) -> Node {
        Node::join(url, info(id, control::Role::Relay, 1), 0)
            .await
            .unwrap()
    }

    pub async fn edge(url: &str, id: &str) -> Node {
        Node::join(url, info(id, control::Role::Edge, 1), 0)
            .await
            .unwrap()
    }

    pub async fn join(url: &str, info: control::Node, session: i64) -> Result<Node, Status> {
        let client = client(url).await;
        Node::join_by(client, info, session, 0, None).await
    }

    pub async fn join_by(
        client: NodesClient<Channel>,
        info: control::Node,
        session: i64,
        highest_generation: u64,
        table: Option<control::TableVersion>,
    ) -> Result<Node, Status> {
        Node::join_as(
            client,
            control::Join {
                node: Some(info),
                session,
                highest_generation,
                table,
                ..Default::default()
            },
        )
        .await
    }

    pub async fn join_as(
        mut client: NodesClient<Channel>,
        join: control::Join,
    ) -> Result<Node, Status> {
        let (outgoing, messages) = mpsc::channel(16);
        let info = join.node.clone().expect("a node");
        let held = join.held.as_ref();
        let held = held.map(|held| encoding::decode(held, &Routes::default()).expect("a table"));
        outgoing
            .send(FromNode {
                message: Some(FromNodeMessage::Join(join)),
            })
            .await
            .unwrap();
        let response = within("a session", client.session(ReceiverStream::new(messages))).await?;
        let mut node = Node {
            info,
            client,
            outgoing,
            incoming: response.into_inner(),
            patches: Default::default(),
            session: 0,
            connection: 0,
            held: Default::default(),
            directory: Vec::new(),
            draining: Vec::new(),
            table: held,
            traced: Vec::new(),
            rooms: BTreeMap::new(),
            groups: BTreeMap::new(),
            snapshot: Vec::new(),
            is_asked_to_confirm: false,
        };
        node.until(|node| node.session != 0).await?;
        Ok(node)
    }

    /// Ends the session from the node's side.
    pub async fn leave(self) -> i64 {
        self.session
    }

    pub async fn send(&self, message: FromNodeMessage) {
        assert!(self.try_send(message).await, "the session has ended");
    }

    /// Whether the session still accepts messages.
    pub async fn try_send(&self, message: FromNodeMessage) -> bool {
        let message = Some(message);
        within("it is sent", self.outgoing.send(FromNode { message }))
            .await
            .is_ok()
    }

    pub async fn heartbeat(&self) {
        self.send(FromNodeMessage::Heartbeat(control::Heartbeat {}))
            .await;
    }

    /// Reports links that end at this node: (from, one-way ms).
    pub async fn links(&self, links: &[(&str, u64)]) {
        let links = links.iter().map(|(from, ms)| LinkReport {
            from: (*from).into(),
            net: "internet".into(),
            up: true,
            raw_delay_us: (*ms * 1_000) as i64,
            rtt_us: *ms * 2_000,
            ..Default::default()
        });
        let links = links.collect();
        self.send(FromNodeMessage::Links(control::LinkReports { links }))
            .await;
    }

    pub async fn watch(&self, room: &str) {
        self.send(FromNodeMessage::WatchRoom(control::WatchRoom {
            digest: 0,
            tickets_expire: 0,
            tenant: "default".into(),
            room: room.into(),
            viewers: 1,
            members: 2,
        }))
        .await;
    }

    pub async fn claim(
        &self,
        room: &str,
        stream: &str,
        identity: &str,
    ) -> Result<control::ClaimReply, Status> {
        let request = ClaimRequest {
            proposal: None,
            session: self.session,
            connection: self.connection,
            edge: self.info.id.clone(),
            tenant: "default".into(),
            room: room.into(),
            stream: stream.into(),
            identity: identity.into(),
        };
        let mut client = self.client.clone();
        let reply = within("a claim", client.claim(request)).await?;
        Ok(reply.into_inner())
    }

    /// Receives one message.
    pub async fn next(&mut self) -> Result<(), Status> {
        let message = within("a message", self.incoming.message()).await?;
        let message = message.ok_or_else(|| Status::ok("the session ended"))?;
        let message = match message.message.expect("a message") {
            ToNodeMessage::Patch(patch) => {
                let whole = self.patches.apply(&patch, 1 << 24).unwrap();
                <ToNode as prost::Message>::decode(whole).unwrap().message
            }
            whole => Some(whole),
        };
        match message.expect("a message") {
            ToNodeMessage::Patch(_) => panic!("a patch in a patch"),
            ToNodeMessage::Store(_) | ToNodeMessage::Pace(_) => {}
            ToNodeMessage::Welcome(welcome) => {
                self.session = welcome.session;
                self.connection = welcome.connection;
            }
            ToNodeMessage::Directory(whole) => self.hold(whole),
            ToNodeMessage::EncodedDirectory(whole) => self.hold(directory::decode(whole).unwrap()),
            ToNodeMessage::DirectoryChange(change) => {
                let change = directory::decode_change(change).unwrap();
                self.hold(directory::apply(self.held.clone(), change).unwrap());
            }
            ToNodeMessage::DirectoryPart(_) => panic!("no test has so large a directory"),
            ToNodeMessage::Table(table) => {
                let last = self.table.take().unwrap_or_default();
                let table =
                    encoding::decode(&table, &last).expect("a difference to the last table");
                self.table = Some(table);
            }
            ToNodeMessage::Query(control::Query { id, request }) => {
                use control::{answer::Reply, query::Request};
                self.is_asked_to_confirm |= matches!(request, Some(Request::Confirm(_)));
                // An answer without a reply fails its query at once.
                let is_jobs = matches!(request, Some(Request::Jobs(_)));
                let reply = is_jobs.then(|| Reply::Jobs(Default::default()));
                self.try_send(FromNodeMessage::Answer(control::Answer { id, reply }))
                    .await;
            }
            ToNodeMessage::Snapshot(snapshot) => self
                .snapshot
                .extend(snapshot.entries.into_iter().map(|entry| entry.key)),
            ToNodeMessage::Moves(_)
            | ToNodeMessage::Policies(_)
            | ToNodeMessage::Sealed(_)
            | ToNodeMessage::Tenancy(_)
            | ToNodeMessage::Ticket(_)
            | ToNodeMessage::Keyring(_)
            | ToNodeMessage::UserKeys(_) => {}
            ToNodeMessage::Trace(trace) => {
                let tracks = self.traced.clone();
                let id = trace.id;
                self.send(FromNodeMessage::Traced(control::Traced { id, tracks }))
                    .await;
            }
            ToNodeMessage::Groups(list) => {
                for group in &list.groups {
                    let before = self.groups.get(&group.id);
                    let age = |g: &control::PlacementGroup| (g.era, g.revision);
                    assert!(before.is_none_or(|before| age(before) <= age(group)));
                }
                self.groups = list.groups.into_iter().map(|g| (g.id, g)).collect();
            }
            ToNodeMessage::Room(room) => {
                let before = self.rooms.insert(room.room.clone(), room.clone());
                if let Some(before) = before {
                    assert!(before.revision <= room.revision, "revisions never decrease");
                }
            }
        }
        Ok(())
    }

    fn hold(&mut self, directory: control::Directory) {
        let draining = directory.nodes.iter().filter(|n| n.draining);
        self.draining = draining.map(|n| n.id.clone()).collect();
        self.directory = directory.nodes.iter().map(|n| n.id.clone()).collect();
        self.held = directory;
    }

    /// Receives messages until the condition holds.
    pub async fn until(&mut self, holds: impl Fn(&Node) -> bool) -> Result<(), Status> {
        while !holds(self) {
            self.next().await?;
        }
        Ok(())
    }

    /// The nodes of the first path to a relay.
    pub fn path(&self, to: &str) -> Vec<&str> {
        let paths = self.table.iter().filter_map(|table| table.paths.get(to));
        let best = paths.filter_map(|paths| paths.first());
        best.flat_map(|path| path.hops.iter().map(|h| h.node.as_str()))
            .collect()
    }

    pub fn version(&self) -> (u32, u64, u64) {
        let version = self.table.as_ref().map(|table| table.version);
        version.map_or((0, 0, 0), |v| (v.era, v.election, v.n))
    }
}
