//! Nodes as operators and the platform see them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_api::{self as api, ClientCounts, EdgeLoad, MemberRole, NodeState, Partition};
use longspan_proto::{
    control::{self, Keyring},
    directory::Snapshot,
    ids::{NodeId, Region, RoomName},
    wire::Role,
};
use longspan_store::LeaseId;

use super::{
    edge_drain::{all_client_counts, is_empty_edge},
    groups::{count_groups, group_memberships},
};
use crate::problems::partition::{Presence, behind_partition};
use crate::state::{
    Conn, RequestError, State,
    delivery::{table_state::TableState, tables::format_version},
    nodes::{Node, node_to_control},
    resource::{self, OverrideKind},
};

/// The rooms that a partition names.
const MAX_NAMED: usize = 100;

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

/// An edge that has a session and reports its load.
#[derive(Debug, Clone)]
pub struct LoadedEdge {
    /// Its name.
    pub id: NodeId,
    /// Its session's connection.
    pub conn: Conn,
    /// Its last report.
    pub load: EdgeLoad,
    /// The nodes that it knows; none: all.
    pub subset: Option<Arc<Snapshot>>,
}

/// All nodes, ordered by name, also those that are gone and were not removed by an operator.
pub fn view_members(state: &State) -> Vec<api::Node> {
    let mut nodes = view_nodes(state);
    let gone = state.nodes.membership().known();
    let gone = gone.filter(|(id, _)| !state.nodes.contains_key(*id));
    let heard = heard_nodes(state);
    nodes.extend(gone.map(|(id, known)| view_gone(state, known, heard.contains(id))));
    nodes.sort_by(|a, b| a.info.id.cmp(&b.info.id));
    nodes
}

fn view_gone(state: &State, known: &resource::KnownNode, links_up: bool) -> api::Node {
    let id = &known.info.id;
    let revoked = state.nodes.membership().revocation(id).cloned();
    api::Node {
        info: (&known.info).into(),
        up: false,
        session_ip: None,
        links_up,
        ephemeral: state.nodes.membership().is_ephemeral(id),
        state: if state.nodes.membership().is_revoked(id) {
            NodeState::Revoked
        } else {
            NodeState::Down
        },
        set: state.overrides.node(id).map(Into::into),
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
pub fn view_nodes(state: &State) -> Vec<api::Node> {
    let cx = &state.cx;
    let mut memberships = group_memberships(state);
    let (heard, mut clients) = (heard_nodes(state), all_client_counts(state));
    let mut edges = BTreeMap::<&NodeId, usize>::new();
    let connected = state.nodes.values().filter(|it| it.conn.is_some());
    for relay in connected.filter_map(|it| it.info.attached.first()) {
        *edges.entry(relay).or_default() += 1;
    }
    let nodes = state.nodes.iter().map(|(id, node)| {
        let groups = memberships.remove(id).unwrap_or_default();
        let TableState {
            sent,
            acked,
            nacked,
            ..
        } = &state.delivery.recipients()[id].table;
        api::Node {
            info: (&node.info).into(),
            up: node.conn.is_some(),
            session_ip: node.conn.map(|_| node.caller.address.clone()),
            links_up: heard.contains(id),
            ephemeral: state.nodes.membership().is_ephemeral(id),
            state: node_state(state, node),
            set: state.overrides.node(id).map(Into::into),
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
            edges: edges.get(id).copied().unwrap_or(0),
            rooms: node.rooms.len(),
            load: clients.remove(id).unwrap_or_default(),
            table_sent: sent.map(format_version),
            table_acked: acked.map(format_version),
            table_refused: nacked
                .as_ref()
                .map(|(version, why)| (format_version(*version), why.clone())),
            certificate: certificate_end(state, node),
            down_ms: node.conn.is_none().then(|| cx.unix_ms_of(node.last_seen)),
            revoked: state.nodes.membership().revocation(id).cloned(),
        }
    });
    nodes.collect()
}

/// The nodes from which a node with a session has a link that is up.
pub(super) fn heard_nodes(state: &State) -> BTreeSet<&NodeId> {
    let connected = state.nodes.values().filter(|it| it.conn.is_some());
    connected.flat_map(|it| &it.hears).collect()
}

fn certificate_end(state: &State, node: &Node) -> Option<String> {
    let certificate = node.status.as_ref()?.certificate?;
    let now_s = state.cx.now.unix_ms / 1_000;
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

fn node_state(state: &State, node: &Node) -> NodeState {
    let set = state.overrides.node(&node.info.id);
    match set.map(|set| &set.kind) {
        _ if node.conn.is_none() => NodeState::Down,
        None => NodeState::Up,
        Some(OverrideKind::Drain { .. }) if is_drained(state, node) => NodeState::Drained,
        Some(OverrideKind::Drain { .. }) => NodeState::Draining,
        Some(_) => NodeState::Cordoned,
    }
}

/// Whether a node can be stopped without effect.
fn is_drained(state: &State, node: &Node) -> bool {
    if !node.is_relay() {
        return is_empty_edge(state, node);
    }
    let is_idle = node.status.as_ref().is_some_and(|s| s.subscriptions == 0);
    let id = &node.info.id;
    is_idle && !state.groups.is_group_member(id) && edges_at(state, id).next().is_none()
}

/// Edges whose best relay this is.
pub(super) fn edges_at<'a>(state: &'a State, relay: &NodeId) -> impl Iterator<Item = &'a NodeId> {
    let edges = state
        .nodes
        .values()
        .filter(move |node| node.conn.is_some() && node.info.attached.first() == Some(relay));
    edges.map(|node| &node.info.id)
}

/// An edge of a region, with a session if there is one that has.
pub fn edge_in(state: &State, region: &Region) -> Option<NodeId> {
    let edges = state.nodes.values();
    let here = edges.filter(|n| !n.is_relay() && n.info.region == *region);
    here.max_by_key(|n| n.conn.is_some())
        .map(|n| n.info.id.clone())
}

/// Whether a new leader still waits for nodes to find it.
pub fn awaits_nodes(state: &State) -> bool {
    state.grace.is_running()
}

/// Numbers for gauges.
pub fn counts(state: &State) -> Counts {
    let relays = state.nodes.relays().count();
    Counts {
        nodes: [relays, state.nodes.len() - relays],
        rooms: state.rooms.open(),
        streams: state.rooms.values().map(|r| r.streams.len()).sum(),
        groups: count_groups(state),
        store_up: state.store.is_up(),
    }
}

/// The directory of this digest, if it is a recent one.
pub fn recent_directory(state: &State, digest: u64) -> Option<Arc<Snapshot>> {
    state.delivery.recent_directory(digest)
}

/// All relays as they are sent to nodes, without overrides.
pub fn relays_for_nodes(state: &State) -> Vec<control::Node> {
    let relays = state.nodes.relays();
    relays
        .map(|relay| node_to_control(&relay.info, &[]))
        .collect()
}

/// The edges that have a session and report their load.
pub fn edge_loads(state: &State) -> Vec<LoadedEdge> {
    let edges = state.nodes.values();
    let edges = edges.filter(|node| !node.is_relay());
    let loads = edges.filter_map(|edge| {
        Some(LoadedEdge {
            id: edge.info.id.clone(),
            conn: edge.conn?,
            load: edge.status.as_ref()?.load.clone()?,
            subset: state.delivery.subset_of(&edge.info.id).cloned(),
        })
    });
    loads.collect()
}

/// The node that has this connection.
pub fn node_of(state: &State, conn: Conn) -> Option<&NodeId> {
    state.nodes.conns().get(&conn)
}

/// The connection over which a node can be queried, or why there is none.
pub fn conn_for_queries(state: &State, id: &NodeId) -> Result<Conn, &'static str> {
    let conn = state.nodes.conn_of(id);
    conn.ok_or("it has no session with the controller")
}

fn edge_in_session<'a>(state: &'a State, id: &NodeId, session: LeaseId) -> Option<&'a Node> {
    let node = state.nodes.get(id);
    node.filter(|node| !node.is_relay() && node.conn.is_some() && node.lease == session)
}

/// Whether the edge that has this session serves a room.
pub fn serves(state: &State, edge: &NodeId, session: LeaseId, room: &RoomName) -> bool {
    let edge = edge_in_session(state, edge, session);
    edge.is_some_and(|edge| edge.rooms.contains(room))
}

/// The loss that no operator has accepted yet.
pub fn view_store_loss(state: &State) -> Option<longspan_api::StoreLoss> {
    state.store.view_store_loss()
}

/// The regions that are cut off, judged by the nodes without a lease.
pub fn view_partition(state: &State) -> Option<Partition> {
    let membership = state.nodes.membership();
    let gone = || {
        membership
            .known()
            .filter(|(id, _)| !state.nodes.contains_key(*id))
    };
    let all = (state.nodes.values().map(|node| (&node.info, true)))
        .chain(gone().map(|(_, known)| (&known.info, false)));
    let behind = behind_partition(&Vec::from_iter(all.map(|(info, is_heard)| Presence {
        id: &info.id,
        region: &info.region,
        is_relay: info.role == Role::Relay,
        is_heard,
        is_excused: membership.is_revoked(&info.id) || state.overrides.node(&info.id).is_some(),
    })));
    let lost = BTreeMap::from_iter(gone().filter(|(id, _)| behind.contains(id)));
    let rooms = state
        .nodes
        .rooms_unheard_at(&state.cx, |edge| lost.contains_key(edge));
    let regions = BTreeSet::from_iter(lost.values().map(|known| known.info.region.to_string()));
    (!lost.is_empty()).then(|| Partition {
        regions: regions.into_iter().collect(),
        nodes: lost.keys().map(ToString::to_string).collect(),
        since_ms: lost
            .values()
            .filter_map(|known| Some((known.info.role == Role::Relay, known.down_ms?)))
            .max()
            .map_or(state.cx.now.unix_ms, |(_, down_ms)| down_ms),
        classes: rooms.len(),
        rooms: rooms.into_iter().take(MAX_NAMED).collect(),
    })
}

/// The keyring of the edge that has this session.
pub fn keyring_of(state: &State, edge: &NodeId, session: LeaseId) -> Option<Keyring> {
    let edge = edge_in_session(state, edge, session)?;
    (state.delivery).keyring(&state.store, edge, super::backbone_version(state))
}

/// All edges with a session or a lease.
pub fn edges(state: &State) -> Vec<NodeId> {
    state.nodes.edges()
}

/// Whether a node is known.
pub fn knows(state: &State, node: &NodeId) -> bool {
    state.nodes.knows(node)
}

/// The error for an unknown node, with the most similar known name.
pub fn no_node(state: &State, id: &str) -> RequestError {
    state.nodes.no_node(id)
}

/// Whether a node has a session.
pub fn is_connected(state: &State, node: &NodeId) -> bool {
    state.nodes.is_connected(node)
}

/// How often the settings in snapshots have changed during this term.
pub fn snapshot_changes(state: &State) -> u64 {
    state.delivery.snapshots.changes()
}

/// How many [`snapshot_changes`] were sent, and to which relays. None: fewer than `changes`, and the rest is about to be sent.
pub fn snapshot_holders(state: &State, changes: u64) -> Option<(u64, Vec<NodeId>)> {
    state.delivery.snapshots.holders(changes)
}
