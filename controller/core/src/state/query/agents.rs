//! The rooms in which LiveKit's agents may have jobs.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::ids::{NodeId, RoomName, Tenant};

use crate::state::{State, policies::controls::resource::Control, rooms::of_tenant};

/// Edges that are less than this apart count as equally near, in km.
const NEAR_KM: f64 = 100.0;

/// A room that is in use, or has dispatches.
#[derive(Debug, Clone, Default)]
pub struct AgentRoom {
    /// Its settings, if it is created; otherwise only its last end.
    pub control: Control,
    /// It has users of LiveKit's protocol or of its messages. Agents are none.
    pub has_members: bool,
    /// One of its edges is cut off.
    pub is_unheard: bool,
    /// The identities of its streams.
    pub publishers: BTreeSet<String>,
    /// The workers' edges within its residency, and how far each is from its users.
    pub distances: BTreeMap<NodeId, u32>,
}

/// Those of a tenant whose workers are at these edges. None until edges have named their rooms to a new leader.
pub fn agent_rooms(
    state: &State,
    tenant: &Tenant,
    edges: &BTreeSet<NodeId>,
) -> Option<BTreeMap<RoomName, AgentRoom>> {
    let (nodes, policies) = (&state.nodes, &state.policies);
    let is_unheard = |name: &RoomName| nodes.is_unheard(&state.cx, name);
    let used = state
        .rooms
        .of_tenant(tenant)
        .filter(|(name, room)| room.is_used() || is_unheard(name));
    let requested = of_tenant(policies.controls(), tenant)
        .filter(|(_, it)| it.is_created() && !it.dispatches.is_empty());
    let describe = |name: &RoomName| {
        let room = state.rooms.get(name);
        let attended = room
            .into_iter()
            .flat_map(|room| &room.edges)
            .filter(|(_, it)| it.members > 0);
        let attended = Vec::from_iter(attended.map(|(edge, _)| nodes.get(edge)));
        let countries = Vec::from_iter(
            policies
                .path_policy_of(name)
                .into_iter()
                .flat_map(|it| it.class.residency),
        );
        let allowed = edges.iter().filter_map(|edge| Some(&nodes.get(edge)?.info));
        let allowed =
            allowed.filter(|edge| countries.is_empty() || countries.contains(&edge.country));
        let distances = allowed.map(|edge| {
            let each = attended.iter().flatten().map(|other| {
                u32::from(other.info.region != edge.region)
                    + (other.info.distance_km(edge) / NEAR_KM) as u32
            });
            (edge.id.clone(), each.sum())
        });
        let streams = room.into_iter().flat_map(|room| room.streams.values());
        let described = AgentRoom {
            control: match policies.control(name) {
                Some(control) if control.is_created() => control.clone(),
                ended => Control {
                    ended_ms: ended.map_or(0, |it| it.ended_ms),
                    ..Control::default()
                },
            },
            has_members: !attended.is_empty(),
            is_unheard: is_unheard(name),
            publishers: streams
                .map(|stream| stream.resource.identity.clone())
                .collect(),
            distances: distances.collect(),
        };
        (name.clone(), described)
    };
    let names = used
        .map(|(name, _)| name)
        .chain(requested.map(|(name, _)| name));
    (!state.grace.is_running()).then(|| names.map(describe).collect())
}
