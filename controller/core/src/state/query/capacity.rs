//! What [`capacity`](crate::capacity) needs to know of nodes and rooms.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
};

use longspan_api::Expected;
use longspan_proto::{
    ids::{NodeId, RoomName},
    wire::Role,
};

use super::nodes::{heard_nodes, view_partition};
use crate::{
    capacity::{
        Edge,
        forecast::{DEFAULT_DURATION_MS, Region, is_awaited},
        redundancy::{self, Backbone, Class, Group, Link},
    },
    state::{State, nodes::Node, policies::controls::resource::Control, resource, rooms::Room},
};

/// The size of a scheduled class that states none.
const DEFAULT_PARTICIPANTS: u32 = 30;
/// A relay is overloaded from this share of its CPU.
const RELAY_PERCENT: u64 = 90;
/// How long an edge behind a partition is taken to be running.
const UNREACHABLE_MS: u64 = 24 * 3_600_000;

/// The regions of all listed nodes.
pub fn known_regions(state: &State) -> BTreeSet<String> {
    listed(state)
        .into_values()
        .map(|node| node.region.to_string())
        .collect()
}

/// The listed edges that joined with an ephemeral token, with their regions.
pub fn ephemeral_edges(state: &State) -> Vec<(NodeId, String)> {
    let edges = listed(state)
        .into_values()
        .filter(|node| state.nodes.membership().is_ephemeral(&node.id));
    edges
        .map(|edge| (edge.id.clone(), edge.region.to_string()))
        .collect()
}

/// The nodes without a session that may be running: they have a lease, others hear them, or their region is cut off.
pub fn unreachable_nodes(state: &State) -> BTreeSet<NodeId> {
    let (heard, partition) = (heard_nodes(state), view_partition(state));
    let cut_off = BTreeSet::from_iter(partition.into_iter().flat_map(|it| it.nodes));
    let nodes = state
        .nodes
        .membership()
        .known()
        .filter(|(id, known)| match state.nodes.get(*id) {
            Some(node) => node.conn.is_none(),
            None => {
                let is_recent = known
                    .down_ms
                    .is_none_or(|ms| state.cx.now.unix_ms < ms + UNREACHABLE_MS);
                is_recent && (heard.contains(id) || cut_off.contains(id.as_str()))
            }
        });
    let in_service = nodes.filter(|(id, _)| state.overrides.node(id).is_none());
    in_service.map(|(id, _)| id.clone()).collect()
}

/// A class that capacity is planned for.
pub struct PlannedClass {
    /// Its room.
    pub room: RoomName,
    /// Its start, Unix ms.
    pub starts_ms: u64,
    /// Its size and length.
    pub expected: Expected,
}

/// The time, and each region with the classes that start within `ahead_ms`. `countries`: by region, those of autoscaling groups,
/// which may be empty now.
pub fn demand(
    state: &State,
    mut countries: BTreeMap<String, String>,
    mut classes: Vec<PlannedClass>,
    ahead_ms: u64,
) -> (u64, BTreeMap<String, Region>) {
    let (now_ms, unreachable) = (state.cx.now.unix_ms, unreachable_nodes(state));
    let mut regions = BTreeMap::from_iter(
        countries
            .keys()
            .map(|name| (name.clone(), Region::default())),
    );
    let mut edges = public_edges(state);
    for info in listed(state)
        .into_values()
        .filter(|it| it.role == Role::Edge && it.tenant_edge.is_none())
    {
        countries.insert(info.region.to_string(), info.country.clone());
        let region = regions.entry(info.region.to_string()).or_default();
        region.edges.extend(edges.remove(&info.id));
        region.unreachable[usize::from(state.nodes.membership().is_ephemeral(&info.id))] +=
            u32::from(unreachable.contains(&info.id));
    }
    for (name, room) in state.rooms.iter() {
        let ends_ms = state.policies.control(name).and_then(planned_end);
        for (edge, count) in participants(state, room).filter(|(edge, _)| !edge.is_tenant_edge()) {
            if let Some(region) = regions.get_mut(edge.info.region.as_str()) {
                region.add_present(now_ms, ends_ms, count);
            }
        }
    }
    let created = state
        .policies
        .controls()
        .iter()
        .filter(|(_, it)| it.is_created());
    classes.extend(created.filter_map(|(name, control)| {
        Some(PlannedClass {
            starts_ms: control.starts_ms?,
            room: name.clone(),
            expected: control.expected.clone(),
        })
    }));
    for class in &classes {
        let (name, time) = (&class.room, planned_time(class.starts_ms, &class.expected));
        let is_near = is_awaited(now_ms, &time) && time.start <= now_ms + ahead_ms;
        let Some(control) = state.policies.control(name).filter(|_| is_near) else {
            continue;
        };
        let expected = expected(state, name, &class.expected, &countries);
        let joined = state
            .rooms
            .get(name)
            .filter(|_| control.start_ms() == time.start)
            .into_iter()
            .flat_map(|room| participants(state, room));
        let total: u64 = expected.values().sum();
        let admitted = total.min(control.max_participants.map_or(u64::MAX, u64::from));
        let missing = admitted.saturating_sub(joined.map(|(_, count)| count).sum());
        let tenant = (
            name.tenant.to_string(),
            state.policies.quotas(&name.tenant).viewers,
        );
        for (region, count) in expected {
            let count = (count * missing).div_ceil(total.max(1));
            regions.entry(region.into()).or_default().add_expected(
                now_ms,
                time.clone(),
                &tenant,
                count,
            );
        }
    }
    (now_ms, regions)
}

/// The nodes, links and classes as of now.
pub fn backbone(state: &State) -> Backbone {
    let (regions, edges) = (Vec::from_iter(known_regions(state)), public_edges(state));
    let nodes = Vec::from_iter(
        state
            .nodes
            .values()
            .filter(|it| it.conn.is_some() && !it.is_tenant_edge()),
    );
    let positions: HashMap<&NodeId, usize> =
        nodes.iter().map(|node| &node.info.id).zip(0..).collect();
    let mut all = Backbone::default();
    let mut nearest = BTreeMap::new();
    for node in &nodes {
        let (info, edge) = (&node.info, edges.get(&node.info.id));
        let nearest = nearest.entry(&info.region).or_insert_with(|| {
            let is_usable = |at: &usize| {
                nodes[*at].is_relay() && !state.overrides.is_draining(&nodes[*at].info.id)
            };
            let mut relays = Vec::from_iter((0..nodes.len()).filter(is_usable));
            relays.sort_by_cached_key(|at| info.distance_km(&nodes[*at].info) as u64);
            relays
        });
        let attached = Vec::from_iter(
            info.attached
                .iter()
                .filter_map(|id| positions.get(id).copied()),
        );
        let cpu_percent = node.status.as_ref().and_then(|status| status.cpu_percent);
        all.nodes.push(redundancy::Node {
            id: info.id.to_string(),
            is_relay: node.is_relay(),
            region: regions.partition_point(|name| name.as_str() < info.region.as_str()),
            zone: info.zone.to_string(),
            country: info.country.clone(),
            load: edge.map_or(cpu_percent.unwrap_or(0).into(), Edge::load),
            capacity: match state.overrides.node(&info.id) {
                None => edge.map_or(RELAY_PERCENT, Edge::capacity),
                Some(_) => 0,
            },
            classes: 0,
            relays: attached
                .iter()
                .chain(nearest.iter().filter(|at| !attached.contains(at)))
                .copied()
                .collect(),
        });
    }
    let relay = |id: &NodeId| {
        positions
            .get(id)
            .copied()
            .filter(|at| nodes[*at].is_relay())
    };
    all.links.extend(
        state
            .router
            .links()
            .into_iter()
            .filter(|link| link.up)
            .filter_map(|link| {
                Some(Link {
                    from: relay(&link.from)?,
                    to: relay(&link.to)?,
                    net: link.net.to_string(),
                    mbps: link.rate_mbps,
                    spare_mbps: (link.effective_mbps() - link.rate_mbps).max(0.0),
                })
            }),
    );
    let mut in_group = BTreeMap::<_, usize>::new();
    for (name, room) in state.rooms.iter().filter(|(_, room)| room.has_sessions()) {
        let paths = state.policies.path_policy_of(name);
        let mut class = Class {
            residency: paths.map(|paths| paths.class.residency).unwrap_or_default(),
            regions: BTreeSet::new(),
            needs_relay: !room.streams.is_empty() && participants(state, room).count() > 1,
        };
        for at in participants(state, room).filter_map(|(edge, _)| positions.get(&edge.info.id)) {
            all.nodes[*at].classes += 1;
            class.regions.insert(all.nodes[*at].region);
        }
        *all.classes.entry(class).or_default() += 1;
        *in_group.entry(room.group).or_default() +=
            usize::from(room.edges.values().any(|edge| edge.members > 0));
    }
    all.groups
        .extend(state.groups.resources().map(|(id, group)| {
            Group {
                members: group
                    .members
                    .iter()
                    .filter_map(|member| relay(&member.node))
                    .collect(),
                quorum: group.members.len() / 2 + 1,
                classes: in_group.get(&Some(*id)).copied().unwrap_or(0),
            }
        }));
    Backbone { regions, ..all }
}

fn listed(state: &State) -> BTreeMap<&NodeId, &resource::Node> {
    let known = state
        .nodes
        .membership()
        .known()
        .map(|(id, known)| (id, &known.info));
    known
        .chain(state.nodes.iter().map(|(id, node)| (id, &node.info)))
        .collect()
}

fn public_edges(state: &State) -> HashMap<&NodeId, Edge> {
    let nodes = state
        .nodes
        .iter()
        .filter(|(_, it)| it.conn.is_some() && !it.is_relay() && !it.is_tenant_edge());
    let mut edges = HashMap::from_iter(nodes.map(|(id, node)| {
        let edge = Edge {
            id: id.to_string(),
            is_ephemeral: state.nodes.membership().is_ephemeral(id),
            is_in_service: state.overrides.node(id).is_none(),
            participants: 0,
            publishers: state.rooms.count_held(id),
            report: node
                .status
                .as_ref()
                .and_then(|status| status.load.clone())
                .unwrap_or_default(),
        };
        (id, edge)
    }));
    for (node, count) in state
        .rooms
        .values()
        .flat_map(|room| participants(state, room))
    {
        edges
            .entry(&node.info.id)
            .and_modify(|edge| edge.participants += count);
    }
    edges
}

/// By edge. One person can be a member, a publisher, and a viewer of every stream.
fn participants<'a>(state: &'a State, room: &'a Room) -> impl Iterator<Item = (&'a Node, u64)> {
    room.edges.iter().filter_map(|(id, edge)| {
        let publishers = room
            .streams
            .values()
            .filter(|it| it.resource.origin == *id)
            .count() as u64;
        let watching = u64::from(edge.viewers).div_ceil(room.streams.len().max(1) as u64);
        let count = watching.max(publishers).max(edge.members.into());
        Some((state.nodes.get(id).filter(|_| count > 0)?, count))
    })
}

fn planned_time(starts_ms: u64, expected: &Expected) -> Range<u64> {
    let duration_ms = expected.expected_duration_s.map(|s| u64::from(s) * 1_000);
    starts_ms..starts_ms + duration_ms.unwrap_or(DEFAULT_DURATION_MS)
}

fn planned_end(control: &Control) -> Option<u64> {
    match (control.start_ms(), control.booked_until_ms()) {
        (0, _) => None,
        (starts_ms, 0) => Some(planned_time(starts_ms, &control.expected).end),
        (_, ends_ms) => Some(ends_ms),
    }
}

/// A class's participants by region. `countries`: those of the regions with edges.
fn expected<'a>(
    state: &State,
    name: &RoomName,
    size: &'a Expected,
    countries: &'a BTreeMap<String, String>,
) -> BTreeMap<&'a str, u64> {
    let placed = size.expected_by_region.iter();
    let mut all =
        BTreeMap::from_iter(placed.map(|(region, count)| (region.as_str(), u64::from(*count))));
    let default = all.is_empty().then_some(DEFAULT_PARTICIPANTS);
    let Some(unplaced) = size.expected_participants.or(default) else {
        return all;
    };
    let home = state
        .policies
        .home_of(name)
        .and_then(|home| countries.get_key_value(home.as_str()));
    let residency = state
        .policies
        .path_policy_of(name)
        .map(|paths| paths.class.residency)
        .unwrap_or_default();
    let is_allowed =
        |(_, country): &(&String, &String)| residency.is_empty() || residency.contains(*country);
    let regions = home.filter(is_allowed).map_or_else(
        || countries.iter().filter(is_allowed).collect(),
        |home| vec![home],
    );
    for (region, _) in &regions {
        *all.entry(region.as_str()).or_default() +=
            u64::from(unplaced).div_ceil(regions.len() as u64);
    }
    all
}
