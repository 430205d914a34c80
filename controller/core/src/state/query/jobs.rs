//! What `platform::jobs` and its users need to know of edges and rooms.

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::Transcoding;
use longspan_proto::{
    ids::{BootId, Generation, NodeId, Region, RoomName, Stream},
    wire::Role,
};

use crate::state::{Conn, State, nodes::Node, policies::cdns::Cdn};

/// An edge that can run jobs.
#[derive(Debug, Clone, PartialEq)]
pub struct JobEdge {
    /// Its name.
    pub id: NodeId,
    /// Distinguishes its restarts.
    pub boot: BootId,
    /// Its region.
    pub region: Region,
    /// Its country; may be empty.
    pub country: String,
    /// Its URL for users; may be empty.
    pub http: String,
    /// Its session's connection, while it has one.
    pub conn: Option<Conn>,
    /// It is attached to a relay, and neither cordoned nor draining.
    pub is_free: bool,
    /// It joined with an ephemeral token, so its disk may not outlast its process.
    pub is_ephemeral: bool,
}

/// The publisher of a stream.
#[derive(Debug, Clone, PartialEq)]
pub struct StreamClaim {
    /// Its generation.
    pub generation: Generation,
    /// Its edge.
    pub origin: NodeId,
    /// When it claimed the stream, Unix ms.
    pub claimed_ms: u64,
}

/// A room as of now.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RoomActivity {
    /// The controller knows the room, from its use or its creation.
    pub exists: bool,
    /// Its tenant.
    pub tenant: String,
    /// The backbone has other tenants, with which that one shares the edges.
    pub has_other_tenants: bool,
    /// When it was last ended, Unix ms; 0: never.
    pub ended_ms: u64,
    /// Its class starts at this time, Unix ms; 0: it has no start time.
    pub starts_ms: u64,
    /// It refuses participants.
    pub is_closed: bool,
    /// The controller has just been elected, and may not know of its users yet.
    pub is_uncertain: bool,
    /// Its class may be running at an edge that is cut off.
    pub is_unheard: bool,
    /// When its oldest stream was claimed, Unix ms.
    pub published_ms: Option<u64>,
    /// It has streams, viewers or members.
    pub has_sessions: bool,
    /// The countries that its data may be in; empty: all.
    pub countries: BTreeSet<String>,
    /// Whether these come from a policy that is deleted after the class; none: the room has no policy of its own.
    pub policy_expires: Option<bool>,
    /// The streams that have a publisher.
    pub streams: BTreeMap<Stream, StreamClaim>,
    /// The edges of its publishers.
    pub origins: BTreeSet<NodeId>,
    /// The edges that serve it.
    pub edges: BTreeSet<NodeId>,
    /// The operator's edges that have its users, or had some when they were cut off.
    pub occupied: BTreeSet<NodeId>,
    /// The recording that users are told of.
    pub announced: Option<String>,
    /// Its CDN.
    pub cdn: Option<Cdn>,
    /// When its video is transcoded; none: on demand.
    pub transcoding: Option<Transcoding>,
    /// All nodes are of this release.
    pub is_upgraded: bool,
    /// Its tenant's quota of transcodes.
    pub transcode_quota: Option<u32>,
}

impl RoomActivity {
    /// Whether its data may be in a country.
    pub fn allows(&self, country: &str) -> bool {
        self.countries.is_empty() || self.countries.contains(country)
    }
}

/// All edges but those of tenants.
pub fn job_edges(state: &State) -> Vec<JobEdge> {
    let nodes = &state.nodes;
    let edges = job_nodes(state).map(|edge| JobEdge {
        id: edge.info.id.clone(),
        region: edge.info.region.clone(),
        country: edge.info.country.clone(),
        http: edge.info.http.clone(),
        conn: edge.conn,
        boot: edge.info.boot,
        is_ephemeral: nodes.membership().is_ephemeral(&edge.info.id),
        is_free: state.overrides.node(&edge.info.id).is_none()
            && !nodes.attached(&state.router, &edge.info.id).is_empty(),
    });
    edges.collect()
}

/// The edges that have no lease, and are neither removed nor revoked. They may be running behind a closed border.
pub fn down_edges(state: &State) -> BTreeSet<NodeId> {
    let down = state.nodes.membership().known().filter(|(id, known)| {
        known.info.role == Role::Edge
            && !state.nodes.contains_key(*id)
            && !state.nodes.membership().is_revoked(id)
    });
    down.map(|(id, _)| id.clone()).collect()
}

/// The edges that have been down since before this time, Unix ms.
pub fn edges_down_before(state: &State, at_ms: u64) -> BTreeSet<NodeId> {
    let known = state.nodes.membership().known();
    let down = known.filter(|(_, known)| known.down_ms.is_some_and(|ms| ms < at_ms));
    down.map(|(id, _)| id.clone()).collect()
}

/// The [`job_edges`] that an operator has drained.
pub fn drained_edges(state: &State) -> BTreeSet<NodeId> {
    let is_drained = |id: &&NodeId| {
        let set = state.overrides.node(id);
        set.is_some_and(|it| matches!(it.kind, crate::state::resource::OverrideKind::Drain { .. }))
    };
    let edges = job_nodes(state).map(|edge| &edge.info.id);
    edges.filter(is_drained).cloned().collect()
}

/// The processes of the [`job_edges`].
pub fn job_processes(state: &State) -> impl Iterator<Item = (&NodeId, BootId)> {
    job_nodes(state).map(|edge| (&edge.info.id, edge.info.boot))
}

fn job_nodes(state: &State) -> impl Iterator<Item = &Node> {
    let edges = state.nodes.values().filter(|node| !node.is_tenant_edge());
    edges.filter(|node| !node.is_relay())
}

/// The rooms that have a stream.
pub fn published_rooms(state: &State) -> impl Iterator<Item = &RoomName> {
    let rooms = state.rooms.iter().filter(|it| !it.1.streams.is_empty());
    rooms.map(|(name, _)| name)
}

/// Whether a stream has a publisher.
pub fn is_published(state: &State, room: &RoomName, stream: &Stream) -> bool {
    state
        .rooms
        .get(room)
        .is_some_and(|it| it.streams.contains_key(stream))
}

/// The edges that have a room's users, or had some when they were cut off. Some may come twice.
pub fn occupied_edges<'a>(
    state: &'a State,
    name: &RoomName,
) -> impl Iterator<Item = &'a NodeId> + use<'a> {
    let room = state.rooms.get(name).into_iter();
    let origins = room
        .clone()
        .flat_map(|it| it.streams.values())
        .map(|it| &it.resource.origin);
    let edges = room
        .flat_map(|it| &it.edges)
        .filter(|(_, it)| it.viewers > 0 || it.members > 0);
    origins
        .chain(edges.map(|(id, _)| id))
        .chain(state.nodes.unheard_edges(&state.cx, name))
}

/// The activity in a room.
pub fn room_activity(state: &State, name: &RoomName) -> RoomActivity {
    let (room, control) = (state.rooms.get(name), state.policies.control(name));
    let streams = || room.into_iter().flat_map(|it| it.streams.values());
    let edges = || room.into_iter().flat_map(|it| &it.edges);
    let paths = state.policies.path_policy_of(name).into_iter();
    RoomActivity {
        exists: room.is_some() || control.is_some_and(|it| it.is_created()),
        tenant: name.tenant.to_string(),
        has_other_tenants: state.policies.has_other_tenants(&name.tenant),
        ended_ms: control.map_or(0, |it| it.ended_ms),
        starts_ms: control.map_or(0, |it| it.start_ms()),
        is_upgraded: super::backbone_version(state) >= longspan_proto::version::CURRENT,
        is_closed: control.is_some_and(|it| it.is_closed(state.cx.now.unix_ms)),
        is_uncertain: state.grace.is_running(),
        is_unheard: state.nodes.is_unheard(&state.cx, name),
        published_ms: streams().map(|it| it.resource.claimed_ms).min(),
        has_sessions: room.is_some_and(|room| room.has_sessions()),
        countries: paths.flat_map(|it| it.class.residency).collect(),
        policy_expires: (state.policies.by_room().get(name)).map(|own| own.expiry.is_some()),
        streams: room
            .into_iter()
            .flat_map(|room| &room.streams)
            .map(|(name, stream)| {
                let claim = StreamClaim {
                    generation: stream.resource.generation,
                    origin: stream.resource.origin.clone(),
                    claimed_ms: stream.resource.claimed_ms,
                };
                (name.clone(), claim)
            })
            .collect(),
        origins: streams().map(|it| it.resource.origin.clone()).collect(),
        edges: edges().map(|(id, _)| id.clone()).collect(),
        occupied: occupied_edges(state, name)
            .filter(|id| !state.nodes.is_tenant_edge(id))
            .cloned()
            .collect(),
        announced: control.and_then(|it| it.recording.clone()),
        cdn: state.policies.cdn_setting_of(name).cloned(),
        transcoding: control
            .filter(|it| it.is_created())
            .and_then(|it| it.transcoding.clone()),
        transcode_quota: state.policies.quotas(&name.tenant).transcodes,
    }
}
