//! Which running classes an operator's change stops, its refusal without force, and the command that undoes it.

use std::collections::BTreeSet;

use longspan_api::Impact;
use longspan_proto::{
    ids::{NodeId, RoomName},
    wire::Role,
};

use super::{
    path_changes::Forecast,
    policies::{new_policy, plan_default_policy, stream_class},
};
use crate::state::{
    DefaultPolicyRequest, MembershipAction, MembershipRequest, OverrideRequest, PolicyRequest,
    RequestError, State,
    groups::pool::is_allowed,
    key::{GroupId, Target},
    nodes::Node,
    policies::defaults::combine,
    resource::{PathPolicy, Policy, Scope},
    rooms::Room,
};

/// The rooms that an impact lists, and that its warning names.
const LISTED: usize = 100;
const NAMED: usize = 3;
const EXCLUDED: &str = "the residency excludes nodes that users depend on";

/// Refuses a change that has an impact, unless it is forced.
pub fn check_impact(impact: Option<&Impact>, force: bool) -> Result<(), RequestError> {
    match impact.filter(|_| !force) {
        Some(Impact { warning, .. }) => Err(RequestError::Refused(format!(
            "{warning}; nothing was changed (use force to do it anyway)"
        ))),
        None => Ok(()),
    }
}

/// Fails if a request for a policy would be refused now, or stops running classes without force.
pub fn check_policy_request(state: &State, request: &PolicyRequest) -> Result<(), RequestError> {
    check_impact(policy_impact(state, request)?.as_ref(), request.force)
}

/// The impact of a room's policy. Fails as the request itself would.
pub fn policy_impact(
    state: &State,
    request: &PolicyRequest,
) -> Result<Option<Impact>, RequestError> {
    let policies = &state.policies;
    let (name, own) = (&request.room, new_policy(state, request)?);
    let after = combine(Some(&own), policies.default_policy(&name.tenant));
    let options = match policies.by_room().get(name).is_none_or(Policy::is_reset) {
        true => "--reset".into(),
        false => residency_options(policies.path_policy_of(name).as_ref()),
    };
    let undo = format!(
        "room policy {} --tenant {} {options}",
        name.room, name.tenant
    );
    Ok(residency_impact(
        state,
        state.rooms.get(name).map(|room| (name, room, after)),
        undo,
    ))
}

/// The same for a tenant's default policy.
pub fn default_policy_impact(
    state: &State,
    request: &DefaultPolicyRequest,
) -> Result<Option<Impact>, RequestError> {
    let (tenant, (default, _)) = (&request.tenant, plan_default_policy(state, request)?);
    let after = |name| combine(state.policies.by_room().get(name), Some(&default));
    let rooms = state
        .rooms
        .of_tenant(tenant)
        .map(|(name, room)| (name, room, after(name)));
    let before = state
        .policies
        .default_policy(tenant)
        .and_then(|policy| policy.paths.as_ref());
    let undo = format!("tenant set {tenant} {}", residency_options(before));
    Ok(residency_impact(state, rooms, undo))
}

/// The same for a revocation or a removal.
pub fn membership_impact(
    state: &State,
    request: &MembershipRequest,
) -> Result<Option<Impact>, RequestError> {
    let nodes = &state.nodes;
    check_membership_request(state, request)?;
    if matches!(request.action, MembershipAction::Unrevoke) {
        return Ok(None);
    }
    let id = &request.node;
    // Which relays a cut-off edge uses now is unknown.
    let region = nodes
        .membership()
        .known()
        .find(|(other, known)| {
            *other == id && known.info.role == Role::Relay && !nodes.contains_key(id)
        })
        .map(|(_, known)| &known.info.region);
    let beside = nodes
        .membership()
        .known()
        .filter(|(_, known)| Some(&known.info.region) == region);
    let beside = BTreeSet::from_iter(beside.map(|(edge, _)| edge));
    let mut rooms = nodes.rooms_unheard_at(&state.cx, |edge| edge == id || beside.contains(edge));
    let stopped = state.rooms.iter().filter(|(name, room)| {
        let loses_log = room.has_sessions()
            && room
                .group
                .is_some_and(|group| is_needed_for_quorum(state, group, id));
        loses_log || is_stopped_without(state, name, room, &|node| node.info.id == *id)
    });
    rooms.extend(stopped.map(|(name, _)| name.to_string()));
    Ok(impact(
        rooms,
        &format!("users or their messages depend on {id}"),
        None,
    ))
}

/// Users of a drained edge continue at another one, if there is one that their room permits.
pub(crate) fn drain_impact(state: &State, target: &Target) -> Option<Impact> {
    let drains = |node: &Node| match target {
        Target::Region(region) => node.info.region == *region,
        other => matches!(other, Target::Node(id) if node.info.id == *id),
    };
    // A relay that is drained already is about to stop, so it cannot take over from another one.
    let drains_relay = state.nodes.relays().any(drains);
    let is_gone = |node: &Node| {
        drains(node)
            || (drains_relay && node.is_relay() && state.overrides.is_draining(&node.info.id))
    };
    let stopped = state.rooms.iter().filter(|(name, room)| {
        let can_take = |edge: &Node| {
            !drains(edge)
                && can_serve(
                    state,
                    edge,
                    state.policies.path_policy_of(name).as_ref(),
                    true,
                    &is_gone,
                )
        };
        is_stopped_without(state, name, room, &|node| {
            is_gone(node)
                && (node.is_relay() || !state.overrides.takers(&state.nodes, node).any(can_take))
        })
    });
    let why = format!("nothing can take over from {target}");
    impact(
        stopped.map(|(name, _)| name),
        &why,
        Some(opposite(target, "undrain")),
    )
}

/// The classes with a stream that would have no path.
pub(super) fn routing_impact(
    state: &State,
    request: &OverrideRequest,
    forecast: &Forecast,
) -> Option<Impact> {
    let nodes = &state.nodes;
    let stopped = state.rooms.iter().filter(|(name, room)| {
        room.streams.values().any(|stream| {
            let (class, origin) = (
                stream_class(state, name, &stream.resource),
                &stream.resource.origin,
            );
            room.edges.keys().any(|edge| {
                forecast.path(state, class, edge, origin).is_empty()
                    && !nodes.path(&state.router, class, edge, origin).is_empty()
            })
        })
    });
    let undo = opposite(&request.target, "uncordon") + if request.both { " --both" } else { "" };
    let impact = impact(
        stopped.map(|(name, _)| name),
        "no route is left, only paths of last resort",
        Some(undo),
    )?;
    Some(Impact {
        warning: impact.warning.replacen("stops", "may stop", 1),
        ..impact
    })
}

/// Of rooms that get these policies. Only the platform knows where a recording is stored, so any narrower residency may end it.
fn residency_impact<'a>(
    state: &State,
    rooms: impl IntoIterator<Item = (&'a RoomName, &'a Room, Option<Policy>)>,
    undo: String,
) -> Option<Impact> {
    let (mut stopped, mut recordings) = (Vec::new(), 0);
    for (name, room, policy) in rooms {
        let paths = policy.and_then(|policy| policy.paths);
        let [old, new] = [state.policies.path_policy_of(name), paths.clone()]
            .map(|paths| paths.map(|it| it.class.residency).unwrap_or_default());
        let is_narrower = !new.is_empty() && (old.is_empty() || !old.is_subset(&new));
        recordings += usize::from(
            is_narrower
                && state
                    .policies
                    .control(name)
                    .is_some_and(|it| it.recording.is_some()),
        );
        stopped.extend(loses_users(state, name, room, paths, &|_| false).then_some(name));
    }
    let stops = impact(stopped, EXCLUDED, Some(undo.clone()));
    if recordings == 0 {
        return stops;
    }
    let warning = format!(
        "running recordings ({recordings}) end if their store is outside the residency, and start again if that is undone during the class"
    );
    Some(match stops {
        Some(stops) => Impact {
            warning: format!("{}; {warning}", stops.warning),
            ..stops
        },
        None => Impact {
            classes: 0,
            rooms: Vec::new(),
            warning,
            undo: Some(command(undo)),
        },
    })
}

fn is_stopped_without(
    state: &State,
    name: &RoomName,
    room: &Room,
    is_gone: &dyn Fn(&Node) -> bool,
) -> bool {
    let policies = &state.policies;
    loses_users(state, name, room, policies.path_policy_of(name), is_gone)
}

/// Whether an edge that serves users of a room could not do so with these paths, and without these nodes.
fn loses_users(
    state: &State,
    name: &RoomName,
    room: &Room,
    paths: Option<PathPolicy>,
    is_gone: &dyn Fn(&Node) -> bool,
) -> bool {
    let nodes = &state.nodes;
    let used = room
        .edges
        .iter()
        .filter(|(_, edge)| edge.viewers > 0 || edge.members > 0)
        .map(|(id, _)| id);
    let edges: BTreeSet<&NodeId> = used
        .chain(room.streams.values().map(|stream| &stream.resource.origin))
        .collect();
    let needs_relay = edges.len() > 1 && !room.streams.is_empty();
    edges.iter().filter_map(|id| nodes.get(*id)).any(|edge| {
        !can_serve(state, edge, paths.as_ref(), needs_relay, is_gone)
            && can_serve(
                state,
                edge,
                state.policies.path_policy_of(name).as_ref(),
                needs_relay,
                &|_| false,
            )
    })
}

/// An edge that loses a relay attaches to the nearest other one, whatever its country.
fn can_serve(
    state: &State,
    edge: &Node,
    paths: Option<&PathPolicy>,
    needs_relay: bool,
    is_gone: &dyn Fn(&Node) -> bool,
) -> bool {
    let nodes = &state.nodes;
    let is_permitted =
        |node: &Node| paths.is_none_or(|paths| is_allowed(&paths.class.residency, &node.info));
    if is_gone(edge)
        || (paths.is_some_and(|paths| paths.scope == Scope::All) && !is_permitted(edge))
    {
        return false;
    }
    let attached = edge.info.attached.iter().filter_map(|id| nodes.get(id));
    let (lost, kept): (Vec<&Node>, Vec<&Node>) = attached.partition(|relay| is_gone(relay));
    if !needs_relay || kept.into_iter().any(is_permitted) {
        return true;
    }
    let relays = nodes
        .relays_by_region()
        .values()
        .flatten()
        .filter(|id| !edge.info.attached.contains(id) && !state.overrides.is_draining(id));
    let mut others = Vec::from_iter(
        relays
            .filter_map(|id| nodes.get(id))
            .filter(|relay| !is_gone(relay)),
    );
    others.sort_by_cached_key(|relay| edge.info.distance_km(&relay.info) as u64);
    others.into_iter().take(lost.len()).any(is_permitted)
}

fn is_needed_for_quorum(state: &State, group: GroupId, relay: &NodeId) -> bool {
    state.groups.resource(group).is_some_and(|group| {
        let present = Vec::from_iter(
            group
                .members
                .iter()
                .map(|member| &member.node)
                .filter(|node| state.nodes.contains_key(*node)),
        );
        present.contains(&relay) && present.len() == group.members.len() / 2 + 1
    })
}

fn impact(
    rooms: impl IntoIterator<Item = impl ToString>,
    why: &str,
    undo: Option<String>,
) -> Option<Impact> {
    let mut rooms = Vec::from_iter(rooms.into_iter().map(|room| room.to_string()));
    let classes = rooms.len();
    rooms.truncate(LISTED);
    let (named, more) = (
        rooms[..classes.min(NAMED)].join(", "),
        if classes > NAMED { ", …" } else { "" },
    );
    let noun = if classes == 1 { "class" } else { "classes" };
    (classes > 0).then(|| Impact {
        classes,
        rooms,
        warning: format!("this stops {classes} running {noun} ({named}{more}): {why}"),
        undo: undo.map(command),
    })
}

fn command(undo: String) -> String {
    format!("longspan {undo} --reason undo")
}

fn residency_options(paths: Option<&PathPolicy>) -> String {
    let Some(paths) = paths.filter(|paths| !paths.class.residency.is_empty()) else {
        return "--residency any".into();
    };
    let scope = if paths.scope == Scope::All {
        "all"
    } else {
        "media"
    };
    format!(
        "--residency {} --residency-scope {scope} --force",
        Vec::from_iter(paths.class.residency.iter().cloned()).join(",")
    )
}

fn opposite(target: &Target, verb: &str) -> String {
    match target {
        Target::Node(id) => format!("node {verb} {id}"),
        Target::Region(region) => format!("node {verb} --region {region}"),
        Target::Pin(from, to) => format!("route unpin {from} {to}"),
        Target::Cordon(link) | Target::Cost(link) | Target::Price(link) => {
            let net = link.net.as_ref().map(|net| format!(" --net {net}"));
            format!(
                "link {verb} {} {}{}",
                link.from,
                link.to,
                net.unwrap_or_default()
            )
        }
    }
}

/// Fails if a request would be refused now.
pub fn check_membership_request(
    state: &State,
    asked: &MembershipRequest,
) -> Result<(), RequestError> {
    let (cx, store) = (&state.cx, &state.store);
    state.nodes.membership_change(cx, store, asked).map(drop)
}
