//! Nodes, links and rooms as operators see them.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{
    self as api, ClientCounts, Explained, LinkMetrics, MemberRole, NodeState, RelayDrainPlan,
    StreamPath,
};
use longspan_proto::{
    ids::{NodeId, Region, RoomName, Stream, Tenant},
    time::Time,
};
use longspan_routing::{NodeOverride, Router};
use longspan_topology::routes::Path;

use super::{
    Node, PublishedStream, RequestError, State,
    key::Target,
    preview::path_change,
    resource::{self, OverrideKind},
    table_state::TableState,
    tables::format_version,
};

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

impl State {
    /// All nodes, ordered by name, also those that are gone and were not removed by an operator.
    pub fn view_members(&self) -> Vec<api::Node> {
        let mut nodes = self.view_nodes();
        let gone = self.membership.known();
        let gone = gone.filter(|(id, _)| !self.nodes.contains_key(*id));
        let heard = self.heard_nodes();
        nodes.extend(gone.map(|(id, known)| self.view_gone(known, heard.contains(id))));
        nodes.sort_by(|a, b| a.info.id.cmp(&b.info.id));
        nodes
    }

    fn view_gone(&self, known: &resource::KnownNode, links_up: bool) -> api::Node {
        let id = &known.info.id;
        let revoked = self.membership.revocation(id).cloned();
        let is_out = revoked.as_ref().is_some_and(|it| it.accepted_key.is_none());
        api::Node {
            info: (&known.info).into(),
            up: false,
            session_ip: None,
            links_up,
            state: if is_out {
                NodeState::Revoked
            } else {
                NodeState::Down
            },
            set: self.overrides.node(id).map(Into::into),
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
    pub fn view_nodes(&self) -> Vec<api::Node> {
        let mut memberships = self.group_memberships();
        let (heard, mut clients) = (self.heard_nodes(), self.all_client_counts());
        let mut edges = BTreeMap::<&NodeId, usize>::new();
        let connected = self.nodes.values().filter(|it| it.conn.is_some());
        for relay in connected.filter_map(|it| it.info.attached.first()) {
            *edges.entry(relay).or_default() += 1;
        }
        let nodes = self.nodes.values().map(|node| {
            let groups = memberships.remove(&node.info.id).unwrap_or_default();
            let TableState {
                sent,
                acked,
                nacked,
                ..
            } = &node.table;
            api::Node {
                info: (&node.info).into(),
                up: node.conn.is_some(),
                session_ip: node.conn.map(|_| node.caller.address.clone()),
                links_up: heard.contains(&node.info.id),
                state: self.node_state(node),
                set: self.overrides.node(&node.info.id).map(Into::into),
                status: node.status.clone(),
                disk: node
                    .disk
                    .filter(|disk| *disk != 0)
                    .map(|disk| format!("{disk:016x}")),
                leads: groups
                    .iter()
                    .filter(|group| group.role == MemberRole::Leader)
                    .count(),
                groups,
                edges: edges.get(&node.info.id).copied().unwrap_or(0),
                rooms: node.rooms.len(),
                load: clients.remove(&node.info.id).unwrap_or_default(),
                table_sent: sent.map(format_version),
                table_acked: acked.map(format_version),
                table_refused: nacked
                    .as_ref()
                    .map(|(version, why)| (format_version(*version), why.clone())),
                certificate: self.certificate_end(node),
                down_ms: node.conn.is_none().then(|| self.unix_ms_of(node.last_seen)),
                revoked: self.membership.revocation(&node.info.id).cloned(),
            }
        });
        nodes.collect()
    }

    /// The nodes from which a node with a session has a link that is up.
    fn heard_nodes(&self) -> BTreeSet<&NodeId> {
        let connected = self.nodes.values().filter(|it| it.conn.is_some());
        connected.flat_map(|it| &it.hears).collect()
    }

    fn certificate_end(&self, node: &Node) -> Option<String> {
        let certificate = node.status.as_ref()?.certificate?;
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

    fn node_state(&self, node: &Node) -> NodeState {
        let set = self.overrides.node(&node.info.id);
        match set.map(|set| &set.kind) {
            _ if node.conn.is_none() => NodeState::Down,
            None => NodeState::Up,
            Some(OverrideKind::Drain { .. }) if self.is_drained(node) => NodeState::Drained,
            Some(OverrideKind::Drain { .. }) => NodeState::Draining,
            Some(_) => NodeState::Cordoned,
        }
    }

    /// Whether a node can be stopped without effect.
    fn is_drained(&self, node: &Node) -> bool {
        if !node.is_relay() {
            return self.is_empty_edge(node);
        }
        let is_idle = node.status.as_ref().is_some_and(|s| s.subscriptions == 0);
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
    pub fn view_drain(&self, relay: &NodeId) -> Result<RelayDrainPlan, RequestError> {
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
        let mut plan = RelayDrainPlan {
            impact: self.drain_impact(&Target::Node(relay.clone())),
            node: relay.to_string(),
            status: node.status.clone(),
            paths: Vec::new(),
            stay: Vec::new(),
            edges: self.edges_at(relay).cloned().collect(),
            groups: self.group_memberships().remove(relay).unwrap_or_default(),
            warnings: self.drain_warnings(relay),
            streams: self.stream_changes(&router),
        };
        for (from, table) in self.router.tables() {
            for (to, paths) in &table.paths {
                let Some(before) = paths.first().filter(|path| crosses(path, relay)) else {
                    continue;
                };
                let then = router.table_to(from, std::slice::from_ref(to));
                let after = then.as_ref().and_then(|it| it.paths.get(to)?.first());
                let after = after.filter(|after| !crosses(after, relay));
                let list = match after {
                    Some(_) => &mut plan.paths,
                    None => &mut plan.stay,
                };
                list.push(path_change(from, to, before, after));
            }
        }
        Ok(plan)
    }

    /// The paths of each node in the default policy class. Of derived ones, those that the edge was sent.
    pub fn view_paths(&self) -> impl Iterator<Item = (&NodeId, &BTreeMap<NodeId, Vec<Path>>)> {
        let derived = self.nodes.iter().filter(|(_, it)| self.gets_subsets(it));
        let derived = derived.filter_map(|(id, it)| Some((id, &it.table.routes.as_ref()?.paths)));
        derived.chain(self.router.tables().map(|(id, table)| (id, &table.paths)))
    }

    /// All links with their overrides.
    pub fn view_links(&self) -> Vec<api::Link> {
        let links = self.router.links().into_iter();
        let view = |link: LinkMetrics| api::Link {
            overrides: self.link_overrides(&link).map(Into::into).collect(),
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

    fn link_overrides(&self, link: &LinkMetrics) -> impl Iterator<Item = &resource::Override> {
        self.overrides
            .iter()
            .filter_map(move |(target, set)| match target {
                Target::Cordon(to) | Target::Cost(to) | Target::Price(to) => {
                    self.covers(to, link).then_some(set)
                }
                Target::Node(_) | Target::Region(_) | Target::Pin(..) => None,
            })
    }

    /// The version of the newest route tables, `era.election.n`.
    pub fn view_version(&self) -> String {
        format_version(self.version())
    }

    /// All rooms, ordered by name, without paths.
    pub fn view_rooms(&self) -> Vec<api::Room> {
        self.view_rooms_page(None, None, usize::MAX)
    }

    /// At most `limit` rooms after `after`, of one tenant or of all.
    pub fn view_rooms_page(
        &self,
        tenant: Option<&Tenant>,
        after: Option<&RoomName>,
        limit: usize,
    ) -> Vec<api::Room> {
        let names = self.rooms.keys().chain(self.controls.rooms.keys());
        let names = names
            .filter(|it| tenant.is_none_or(|tenant| it.tenant == *tenant) && Some(*it) > after);
        let names = names.collect::<BTreeSet<_>>().into_iter();
        names
            .filter(|name| !self.is_left_over(name))
            .filter_map(|name| self.view(name, false))
            .take(limit)
            .collect()
    }

    /// One room, with its placement group and the paths of its streams.
    pub fn view_room(&self, name: &RoomName) -> Option<api::Room> {
        self.view(name, true)
    }

    fn view(&self, name: &RoomName, with_details: bool) -> Option<api::Room> {
        // A room that was created or ended exists before anybody joins it.
        let resource = self.room_resource(name);
        let resource = resource.filter(|it| it.is_created() || it.is_closed(self.now.unix_ms));
        let unused = resource.map(|resource| super::Room {
            created_ms: resource.created_ms,
            ..Default::default()
        });
        let room = self.rooms.get(name).or(unused.as_ref())?;
        let streams = room
            .streams
            .iter()
            .map(|(stream, published)| api::RoomStream {
                stream: stream.clone(),
                origin: published.resource.origin.clone(),
                generation: published.resource.generation.to_string(),
                hls_base: published.resource.hls_base,
                identity: published.resource.identity.clone(),
                claimed_ms: published.resource.claimed_ms,
            });
        let edges = room.edges.iter().map(|(edge, serving)| {
            let path = |(stream, published): (&Stream, &PublishedStream)| StreamPath {
                stream: stream.clone(),
                path: self.path(
                    self.stream_class(name, &published.resource),
                    edge,
                    &published.resource.origin,
                ),
            };
            api::RoomEdge {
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
        Some(api::Room {
            room: name.room.to_string(),
            tenant: name.tenant.to_string(),
            settings: self.room_settings(name),
            unreached: Vec::new(),
            created_ms: room.created_ms,
            group: room.group.map(|group| group.to_string()),
            moved: room.moved.map(|transfer| transfer.to_string()),
            moving: room.moving.as_ref().map(|pending| api::RoomMove {
                transfer_id: pending.transfer_id.to_string(),
                to: pending.to.to_string(),
                reason: pending.reason.clone(),
                owner: pending.owner.clone(),
                since_ms: pending.since_ms,
                stage: room.stage.clone(),
            }),
            last_move: room.last_move.as_deref().map(Into::into),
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
            let origin = &published.resource.origin;
            let class = self.stream_class(name, &published.resource);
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

    /// Whether a node has a session.
    pub fn is_connected(&self, node: &NodeId) -> bool {
        self.nodes.get(node).is_some_and(|node| node.conn.is_some())
    }

    /// Whether a new leader still waits for nodes to find it.
    pub fn awaits_nodes(&self) -> bool {
        self.grace.until().is_some()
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
