//! Nodes, links and rooms as operators see them.

use longspan_proto::{
    ids::{NodeId, Region, RoomName, Stream},
    time::Time,
};
use longspan_routing::{Explained, LinkView, NodeOverride, Router};
use longspan_topology::routes::Path;
use serde::Serialize;

use super::{
    ClientCounts, GroupView, MoveStage, Node, NodeGroup, NodeStatus, PublishedStream, RequestError,
    State,
    key::{self, Target},
    preview::{PathChange, StreamChanges},
    record::{self, OverrideKind},
    tables::{TableState, format_version},
};

/// A node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct NodeView {
    /// Its record.
    #[serde(flatten)]
    pub info: record::Node,
    /// It has a session.
    pub up: bool,
    /// `up`, `down`, `cordoned`, `draining`; `drained`: nothing is left on it; `revoked`: its certificates are refused.
    pub state: &'static str,
    /// The override in force.
    #[serde(rename = "override")]
    pub set: Option<record::Override>,
    /// Its load, as last reported.
    pub status: Option<NodeStatus>,
    /// The id of its room log file, in hex; none: it keeps no logs.
    pub disk: Option<String>,
    /// The placement groups it is a member of.
    pub groups: Vec<NodeGroup>,
    /// How many of them it leads.
    pub leads: usize,
    /// How many edges have it as their best relay.
    pub edges: usize,
    /// How many rooms it serves.
    pub rooms: usize,
    /// Its clients.
    #[serde(flatten)]
    pub load: ClientCounts,
    /// The version of the route table it was pushed last, `era.election.n`.
    pub table_sent: Option<String>,
    /// The version it accepted last.
    pub table_acked: Option<String>,
    /// The version it refused last, and why.
    pub table_refused: Option<(String, String)>,
    /// When its certificate ends, in words, if that is near.
    pub certificate: Option<String>,
    /// When it was seen last, Unix ms, if it is down; none: it is up, or nobody saw it go.
    pub down_ms: Option<u64>,
    /// Why certificates of this name are refused, but for that of a machine that joined anew.
    pub revoked: Option<record::Revocation>,
}

/// A link with its overrides.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LinkWithOverrides {
    /// The link as it is measured.
    #[serde(flatten)]
    pub link: LinkView,
    /// The cordon, cost and price in force.
    pub overrides: Vec<record::Override>,
    /// When packets began or ceased to arrive, Unix ms, as far as this controller knows.
    pub since_ms: u64,
}

/// What draining a relay would change.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct DrainPlan {
    /// The relay.
    pub node: NodeId,
    /// Its load now.
    pub status: Option<NodeStatus>,
    /// Primary paths that cross it now and would not any more.
    pub paths: Vec<PathChange>,
    /// Primary paths that would still cross it: there is no other.
    pub stay: Vec<PathChange>,
    /// Edges whose best relay it is. They would attach to others.
    pub edges: Vec<NodeId>,
    /// Placement groups in which another relay would replace it.
    pub groups: Vec<NodeGroup>,
    /// Streams that would take another path.
    #[serde(flatten)]
    pub streams: StreamChanges,
}

/// A stream of a room.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StreamView {
    /// Its name.
    pub stream: Stream,
    /// The edge of its publisher.
    pub origin: NodeId,
    /// `era.counter`.
    pub generation: String,
    /// The HLS media sequence number of group 0.
    pub hls_base: u64,
    /// When it was claimed, Unix ms.
    pub claimed_ms: u64,
}

/// The path of one stream to one edge, by the route tables.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StreamPath {
    /// The stream.
    pub stream: Stream,
    /// The nodes from the origin to the edge; empty: there is no path now.
    pub path: Vec<NodeId>,
}

/// An edge that serves a room.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct EdgeView {
    /// Its name.
    pub edge: NodeId,
    /// Since when it serves the room, Unix ms.
    pub since_ms: u64,
    /// As last reported.
    pub viewers: u32,
    /// As last reported.
    pub members: u32,
    /// The path of each stream to it.
    #[serde(rename = "ways")]
    pub paths: Vec<StreamPath>,
}

/// A move that has not ended.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct MoveView {
    /// The move.
    #[serde(flatten)]
    pub pending: record::PendingMove,
    /// How far it is, as last reported.
    pub stage: MoveStage,
}

/// A room.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RoomView {
    /// Its name.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// When it was created, Unix ms.
    pub created_ms: u64,
    /// The placement group that has its log.
    pub group: Option<String>,
    /// The move that brought it there, `era.counter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved: Option<String>,
    /// The move under way.
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub moving: Option<MoveView>,
    /// How the last move ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_move: Option<record::LastMove>,
    /// Its placement group; only in the view of a single room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<GroupView>,
    /// Its published streams.
    pub streams: Vec<StreamView>,
    /// The edges that serve it.
    pub edges: Vec<EdgeView>,
}

/// Numbers for gauges.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Counts {
    /// Relays, edges.
    pub nodes: [usize; 2],
    /// Rooms in memory.
    pub rooms: usize,
    /// Published streams.
    pub streams: usize,
    /// Placement groups: all, reduced, stopped.
    pub groups: [usize; 3],
    /// The store can be reached.
    pub store_up: bool,
}

/// Whether a path crosses a node that is not its end.
fn crosses(path: &Path, node: &NodeId) -> bool {
    let inner = path.hops.split_last().map_or(&[][..], |(_, inner)| inner);
    inner.iter().any(|hop| hop.node == *node)
}

fn path_nodes(path: &Path) -> Vec<NodeId> {
    path.hops.iter().map(|hop| hop.node.clone()).collect()
}

impl State {
    /// All nodes, ordered by name, also those that are gone and were not removed by an operator.
    pub fn view_members(&self) -> Vec<NodeView> {
        let mut nodes = self.view_nodes();
        let gone = self.membership.known();
        let gone = gone.filter(|(id, _)| !self.nodes.contains_key(*id));
        nodes.extend(gone.map(|(_, known)| self.view_gone(known)));
        nodes.sort_by(|a, b| a.info.id.cmp(&b.info.id));
        nodes
    }

    fn view_gone(&self, known: &record::KnownNode) -> NodeView {
        let id = &known.info.id;
        let revoked = self.membership.revocation(id).cloned();
        let is_out = revoked.as_ref().is_some_and(|it| it.accepted_key.is_none());
        NodeView {
            info: known.info.clone(),
            up: false,
            state: if is_out { "revoked" } else { "down" },
            set: self.overrides.node(id).cloned(),
            status: None,
            disk: None,
            groups: Vec::new(),
            leads: 0,
            edges: 0,
            rooms: 0,
            load: ClientCounts::default(),
            table_sent: None,
            table_acked: None,
            table_refused: None,
            certificate: None,
            down_ms: known.down_ms,
            revoked,
        }
    }

    /// All nodes with a session or a lease, ordered by name.
    pub fn view_nodes(&self) -> Vec<NodeView> {
        let mut memberships = self.group_memberships();
        let nodes = self.nodes.values().map(|node| {
            let groups = memberships.remove(&node.info.id).unwrap_or_default();
            let TableState {
                sent,
                acked,
                nacked,
                ..
            } = &node.table;
            NodeView {
                info: node.info.clone(),
                up: node.conn.is_some(),
                state: self.node_state(node),
                set: self.overrides.node(&node.info.id).cloned(),
                status: node.status,
                disk: node
                    .disk
                    .filter(|disk| *disk != 0)
                    .map(|disk| format!("{disk:016x}")),
                leads: groups.iter().filter(|group| group.role == "leader").count(),
                groups,
                edges: self.edges_at(&node.info.id).count(),
                rooms: node.rooms.len(),
                load: self.client_counts(node),
                table_sent: sent.map(format_version),
                table_acked: acked.map(format_version),
                table_refused: nacked
                    .as_ref()
                    .map(|(version, why)| (format_version(*version), why.clone())),
                certificate: self.certificate_end(node),
                down_ms: node.conn.is_none().then(|| self.last_seen_ms(node)),
                revoked: self.membership.revocation(&node.info.id).cloned(),
            }
        });
        nodes.collect()
    }

    fn certificate_end(&self, node: &Node) -> Option<String> {
        let certificate = node.status?.certificate?;
        let now_s = self.now.unix_ms / 1_000;
        if now_s < certificate.late_s {
            return None;
        }
        Some(match certificate.ends_s.saturating_sub(now_s) {
            0 => "has expired".to_owned(),
            left @ ..7_200 => format!("expires in {} min", left / 60),
            left @ ..172_800 => format!("expires in {} h", left / 3_600),
            left => format!("expires in {} days", left / 86_400),
        })
    }

    fn node_state(&self, node: &Node) -> &'static str {
        let set = self.overrides.node(&node.info.id);
        match set.map(|set| &set.kind) {
            _ if node.conn.is_none() => "down",
            None => "up",
            Some(OverrideKind::Drain { .. }) if self.is_drained(node) => "drained",
            Some(OverrideKind::Drain { .. }) => "draining",
            Some(_) => "cordoned",
        }
    }

    /// Whether a node can be stopped without effect.
    fn is_drained(&self, node: &Node) -> bool {
        if !node.is_relay() {
            return self.is_empty_edge(node);
        }
        let is_idle = node.status.is_some_and(|s| s.subscriptions == 0);
        let id = &node.info.id;
        is_idle && !self.is_group_member(id) && self.edges_at(id).next().is_none()
    }

    /// Edges whose best relay this is.
    fn edges_at(&self, relay: &NodeId) -> impl Iterator<Item = &NodeId> {
        let edges = self
            .nodes
            .values()
            .filter(move |node| node.conn.is_some() && node.info.attached.first() == Some(relay));
        edges.map(|node| &node.info.id)
    }

    /// What draining a relay would change.
    pub fn view_drain(&self, relay: &NodeId) -> Result<DrainPlan, RequestError> {
        let node = self.nodes.get(relay).ok_or_else(|| self.no_node(relay))?;
        if !node.is_relay() {
            let why = format!("{relay} is an edge: no path crosses it");
            return Err(RequestError::Refused(why));
        }
        let mut router = self.router.clone();
        let mut overrides = router.overrides().clone();
        overrides
            .nodes
            .insert(relay.clone(), NodeOverride::Draining);
        router.set_overrides(self.now.time, overrides);
        router.recompute(self.now, &self.routing_nodes());
        let mut plan = DrainPlan {
            node: relay.clone(),
            status: node.status,
            paths: Vec::new(),
            stay: Vec::new(),
            edges: self.edges_at(relay).cloned().collect(),
            groups: self.group_memberships().remove(relay).unwrap_or_default(),
            streams: self.stream_changes(&router),
        };
        for (from, table) in self.router.tables() {
            for (to, paths) in &table.paths {
                let Some(before) = paths.first().filter(|path| crosses(path, relay)) else {
                    continue;
                };
                let after = router.table(from).and_then(|table| table.paths.get(to));
                let after = after.and_then(|paths| paths.first());
                let after = after.filter(|after| !crosses(after, relay));
                let list = match after {
                    Some(_) => &mut plan.paths,
                    None => &mut plan.stay,
                };
                list.push(PathChange {
                    from: from.clone(),
                    to: to.clone(),
                    before: path_nodes(before),
                    after: after.map(path_nodes).unwrap_or_default(),
                });
            }
        }
        Ok(plan)
    }

    /// All links with their overrides.
    pub fn view_links(&self) -> Vec<LinkWithOverrides> {
        let links = self.router.links().into_iter();
        let view = |link: LinkView| LinkWithOverrides {
            overrides: self.link_overrides(&link).cloned().collect(),
            since_ms: self.unix_ms_of(link.since),
            link,
        };
        links.map(view).collect()
    }

    /// A past time by the wall clock.
    pub(super) fn unix_ms_of(&self, at: Time) -> u64 {
        let ago = self.now.time.saturating_since(at);
        self.now.unix_ms.saturating_sub(ago.as_millis() as u64)
    }

    fn link_overrides(&self, link: &LinkView) -> impl Iterator<Item = &record::Override> {
        let applies = |to: &key::Link| {
            let net = to.net.as_ref();
            to.from == link.from && to.to == link.to && net.is_none_or(|net| *net == link.net)
        };
        self.overrides
            .iter()
            .filter_map(move |(target, set)| match target {
                Target::Cordon(to) | Target::Cost(to) | Target::Price(to) => {
                    applies(to).then_some(set)
                }
                Target::Node(_) | Target::Pin(..) => None,
            })
    }

    /// The version of the newest route tables, `era.election.n`.
    pub fn view_version(&self) -> String {
        format_version(self.version())
    }

    /// All rooms, ordered by name, without paths.
    pub fn view_rooms(&self) -> Vec<RoomView> {
        let names = self.rooms.keys();
        names.filter_map(|name| self.view(name, false)).collect()
    }

    /// One room, with its placement group and the paths of its streams.
    pub fn view_room(&self, name: &RoomName) -> Option<RoomView> {
        self.view(name, true)
    }

    fn view(&self, name: &RoomName, with_details: bool) -> Option<RoomView> {
        let room = self.rooms.get(name)?;
        let streams = room.streams.iter().map(|(stream, published)| StreamView {
            stream: stream.clone(),
            origin: published.record.origin.clone(),
            generation: published.record.generation.to_string(),
            hls_base: published.record.hls_base,
            claimed_ms: published.record.claimed_ms,
        });
        let edges = room.edges.iter().map(|(edge, serving)| {
            let path = |(stream, published): (&Stream, &PublishedStream)| StreamPath {
                stream: stream.clone(),
                path: self.path(published.record.class(), edge, &published.record.origin),
            };
            EdgeView {
                edge: edge.clone(),
                since_ms: serving.since_ms,
                viewers: serving.viewers,
                members: serving.members,
                paths: match with_details {
                    true => room.streams.iter().map(path).collect(),
                    false => Vec::new(),
                },
            }
        });
        let group = room.group.filter(|_| with_details);
        Some(RoomView {
            room: name.room.to_string(),
            tenant: name.tenant.to_string(),
            created_ms: room.created_ms,
            group: room.group.map(|group| group.to_string()),
            moved: room.moved.map(|transfer| transfer.to_string()),
            moving: room.moving.clone().map(|pending| MoveView {
                pending,
                stage: room.stage,
            }),
            last_move: room.last_move.clone(),
            placement: group.and_then(|group| self.view_group(group)),
            streams: streams.collect(),
            edges: edges.collect(),
        })
    }

    /// The path of a track from its origin to an edge by the tables: the reverse of what the edge's own
    /// [`Routes::ways`](longspan_topology::routes::Routes::ways) gives.
    pub(super) fn path(&self, class: u8, edge: &NodeId, origin: &NodeId) -> Vec<NodeId> {
        self.path_by(&self.router, class, edge, origin)
    }

    /// The same by the tables of another router.
    pub(super) fn path_by(
        &self,
        router: &Router,
        class: u8,
        edge: &NodeId,
        origin: &NodeId,
    ) -> Vec<NodeId> {
        if edge == origin {
            return vec![edge.clone()];
        }
        let Some(nodes) = router.path(class, edge, origin, &self.attached(origin)) else {
            return Vec::new();
        };
        let mut path: Vec<NodeId> = nodes.into_iter().rev().collect();
        path.push(edge.clone());
        path
    }

    /// Why the streams of a room take their paths to `from`. `None`: the room does not exist.
    pub fn view_explained(
        &self,
        name: &RoomName,
        from: &NodeId,
    ) -> Option<Vec<(Stream, Explained)>> {
        let room = self.rooms.get(name)?;
        let explained = room.streams.iter().map(|(stream, published)| {
            let origin = &published.record.origin;
            let class = published.record.class();
            let attached = self.attached(origin);
            let why = self.router.explain_in(class, from, origin, &attached);
            (stream.clone(), why)
        });
        Some(explained.collect())
    }

    /// An edge of a region, with a session if there is one that has.
    pub fn edge_in(&self, region: &Region) -> Option<NodeId> {
        let edges = self.nodes.values();
        let here = edges.filter(|n| !n.is_relay() && n.info.region == *region);
        here.max_by_key(|n| n.conn.is_some())
            .map(|n| n.info.id.clone())
    }

    /// Whether a node is known.
    pub fn knows(&self, node: &NodeId) -> bool {
        self.nodes.contains_key(node)
    }

    /// Numbers for gauges.
    pub fn counts(&self) -> Counts {
        let relays = self.nodes.values().filter(|n| n.is_relay()).count();
        Counts {
            nodes: [relays, self.nodes.len() - relays],
            rooms: self.rooms.len(),
            streams: self.rooms.values().map(|r| r.streams.len()).sum(),
            groups: self.count_groups(),
            store_up: self.store_up,
        }
    }
}
