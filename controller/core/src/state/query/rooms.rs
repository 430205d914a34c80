//! Rooms as operators and the platform see them.

use std::{cell::LazyCell, collections::BTreeSet};

use longspan_api::{self as api, RoomSettings, StreamPath, TenantUsage};
use longspan_proto::{
    control,
    ids::{NodeId, RoomName, Stream, Tenant},
};

use super::{catch_up::reach, groups::view_group, policies::stream_class};
use crate::state::{
    RequestError, State,
    policies::controls::resource,
    rooms::{PublishedStream, Room, prepared::Prepared},
};

/// A class has begun when it has this many members after its start time. One is a teacher who looks at the room.
const MEMBERS_OF_A_CLASS: u32 = 2;

/// A room whose participants must be counted.
#[derive(Debug, Clone)]
pub struct CountedRoom {
    /// The room.
    pub name: RoomName,
    /// The edges that serve it.
    pub edges: Vec<NodeId>,
    /// Its resource, if it was created and has not ended.
    pub control: Option<resource::Control>,
    /// Its tenant has a quota that edges enforce.
    pub has_quota: bool,
    /// It has streams, viewers or members. That includes anonymous users and those at cut-off edges.
    pub has_sessions: bool,
}

/// All rooms, ordered by name, without paths.
pub fn view_rooms(state: &State) -> Vec<api::Room> {
    view_rooms_page(state, None, None, usize::MAX)
}

/// At most `limit` rooms after `after`, of one tenant or of all.
pub fn view_rooms_page(
    state: &State,
    tenant: Option<&Tenant>,
    after: Option<&RoomName>,
    limit: usize,
) -> Vec<api::Room> {
    let names = state.rooms.keys().chain(state.policies.controls().keys());
    let names =
        names.filter(|it| tenant.is_none_or(|tenant| it.tenant == *tenant) && Some(*it) > after);
    let names = names.collect::<BTreeSet<_>>().into_iter();
    names
        .filter(|name| !is_left_over(state, name))
        .filter_map(|name| room_view(state, name, false))
        .take(limit)
        .collect()
}

/// One room, with its placement group and the paths of its streams.
pub fn view_room(state: &State, name: &RoomName) -> Option<api::Room> {
    room_view(state, name, true)
}

fn room_view(state: &State, name: &RoomName, with_details: bool) -> Option<api::Room> {
    // A room that was created or ended exists before anybody joins it.
    let resource = state.policies.control(name);
    let resource = resource.filter(|it| it.is_created() || it.is_closed(state.cx.now.unix_ms));
    let unused = resource.map(|resource| Room {
        created_ms: resource.created_ms,
        ..Default::default()
    });
    let room = state.rooms.get(name).or(unused.as_ref())?;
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
            path: state.nodes.path(
                &state.router,
                stream_class(state, name, &published.resource),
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
        settings: room_settings(state, name),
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
        placement: group.and_then(|group| view_group(state, group)),
        streams: streams.collect(),
        edges: edges.collect(),
    })
}

fn room_settings(state: &State, name: &RoomName) -> RoomSettings {
    let policies = &state.policies;
    let resource = policies.controls().get(name).cloned().unwrap_or_default();
    let closed = resource.is_closed(state.cx.now.unix_ms);
    let shown = Some(&resource).filter(|it| closed || it.is_created());
    RoomSettings {
        closed,
        ended_ms: Some(resource.ended_ms).filter(|ms| *ms > 0),
        closed_until_ms: closed.then_some(resource.closed_until_ms),
        metadata: shown.and_then(|it| it.metadata.clone()),
        max_participants: shown.and_then(|it| it.max_participants),
        end_when_empty_s: shown.and_then(|it| Some(it.end_when_empty_ms? as f64 / 1e3)),
        starts_ms: shown.and_then(|control| {
            let booked = control.schedule.iter().find(|it| !it.id.is_empty());
            booked.map(|it| it.starts_ms).or(control.starts_ms)
        }),
        expected: shown
            .map(|control| control.expected.clone())
            .unwrap_or_default(),
        transcoding: shown.and_then(|control| control.transcoding.clone()),
        p2p: policies.has_p2p(name),
        home: policies.home_of(name).map(ToString::to_string),
    }
}

/// Whether only an earlier tenant of the same name has used a room. Its resource stays for an hour after that.
fn is_left_over(state: &State, name: &RoomName) -> bool {
    let Some(tenant) = state.policies.tenants().get(&name.tenant) else {
        return false;
    };
    let is_controlled = state
        .policies
        .controls()
        .get(name)
        .is_some_and(|control| control.is_created() || control.ended_ms >= tenant.created_ms);
    let is_used = state.rooms.get(name).is_some_and(|room| {
        room.created_ms.max(room.used_since_ms) >= tenant.created_ms || room.has_sessions()
    });
    !is_controlled && !is_used
}

/// A tenant's rooms that edges serve and that have not ended.
pub fn rooms_in_use(state: &State, tenant: &Tenant) -> Vec<RoomName> {
    let rooms = state.rooms.of_tenant(tenant);
    let used = rooms.filter(|(name, room)| {
        !room.edges.is_empty() && !state.policies.is_closed(&state.cx, name)
    });
    used.map(|(name, _)| name.clone()).collect()
}

/// The request with which edges confirm a room's control, and the edges that may serve the room.
pub fn confirmation(state: &State, name: &RoomName) -> (control::Confirm, Vec<NodeId>) {
    let confirm = control::Confirm {
        tenant: name.tenant.to_string(),
        room: name.room.to_string(),
        revision: state.store.wire_revision(),
        control: Some(state.policies.room_control(&state.cx, &state.rooms, name)),
    };
    (confirm, super::witnesses::serving(state, name))
}

/// The revision in the rooms' states that are sent now.
pub fn room_revision(state: &State) -> u64 {
    state.store.wire_revision()
}

/// The edges that serve a room.
pub fn edges_of(state: &State, name: &RoomName) -> Vec<NodeId> {
    let room = state.rooms.get(name);
    room.into_iter()
        .flat_map(|it| it.edges.keys().cloned())
        .collect()
}

/// The created rooms whose use has to be recorded, so that they do not expire.
pub fn rooms_with_use_due(state: &State) -> Vec<RoomName> {
    let due = state.policies.controls().iter().filter(|(name, control)| {
        let room = state.rooms.get(name);
        let room = room.filter(|room| !room.is_dormant(&state.policies, name, state.cx.now.time));
        let is_open = room.is_some_and(|room| room.is_used() || !room.is_prepared);
        control.is_use_due(is_open, state.cx.now.unix_ms)
    });
    due.map(|(name, _)| name.clone()).collect()
}

/// A tenant's rooms and publishers, and the edges that know the rest of its usage.
pub fn tenant_usage(state: &State, tenant: &Tenant) -> (TenantUsage, Vec<NodeId>) {
    let (cx, policies) = (&state.cx, &state.policies);
    let rooms = || state.rooms.of_tenant(tenant).map(|(_, room)| room);
    let usage = TenantUsage {
        rooms: state.rooms.occupied_rooms(cx, policies, tenant).len() as u32,
        publishers: rooms().map(|room| room.streams.len() as u32).sum(),
        ..TenantUsage::default()
    };
    let mut edges: Vec<NodeId> = rooms().flat_map(|it| it.edges.keys().cloned()).collect();
    edges.sort_unstable();
    edges.dedup();
    (usage, edges)
}

/// The rooms with a limit, a quota or a CDN's threshold on their participants, and those that end when they are empty.
pub fn counted_rooms(state: &State) -> Vec<CountedRoom> {
    let policies = &state.policies;
    if policies.controls().is_empty() && policies.tenants().is_empty() && policies.cdns().is_empty()
    {
        return Vec::new();
    }
    // Until edges have named their rooms again, all rooms look empty.
    if state.grace.is_running() {
        return Vec::new();
    }
    let reach = LazyCell::new(|| reach(state));
    let counted = state.rooms.iter().filter_map(|(name, room)| {
        let control = policies.controls().get(name).filter(|it| it.is_created());
        let quotas = policies.quotas(&name.tenant);
        let has_quota = quotas.viewers.is_some() || quotas.mbps.is_some();
        let is_used = !room.edges.is_empty();
        let has_threshold = policies.cdn_of(name).is_some_and(|it| it.above > 0);
        let has_started = control.is_some_and(|control| control.started_ms > 0);
        let is_counted = (is_used && (has_quota || has_threshold))
            || control.is_some_and(|it| {
                (it.max_participants.is_some() && is_used)
                    || (it.end_when_empty_ms.is_some() && (has_started || room.is_used()))
            });
        is_counted.then(|| CountedRoom {
            name: name.clone(),
            edges: room.edges.keys().cloned().collect(),
            control: control.cloned(),
            has_quota,
            has_sessions: room.has_sessions()
                || state.nodes.is_unheard(&state.cx, name)
                || (has_started && reach.may_have_users(name)),
        })
    });
    counted.collect()
}

/// What edges enforce in a room.
pub fn room_control(state: &State, name: &RoomName) -> control::RoomControl {
    state.policies.room_control(&state.cx, &state.rooms, name)
}

/// A room's restrictions that are in effect, ordered by identity.
pub fn restrictions(state: &State, name: &RoomName) -> Vec<control::Restriction> {
    state.policies.restrictions(&state.cx, name).0
}

/// The resource that a room needs for a message, if it is created and its class is still to come.
pub fn preparation(state: &State, name: &RoomName) -> Option<Prepared> {
    let (cx, rooms, policies) = (&state.cx, &state.rooms, &state.policies);
    let control = policies.control(name).filter(|room| room.is_created())?;
    let has_sessions = rooms.get(name).is_some_and(|room| room.has_sessions());
    let created_ms = control.created_ms;
    (!has_sessions || needs_log_later(control, cx.now.unix_ms)).then_some(Prepared { created_ms })
}

/// Whether a room may be empty for longer than its log lasts, before the end of its present or next class.
fn needs_log_later(control: &resource::Control, now_ms: u64) -> bool {
    /// A log outlasts its last use by this time, in ms.
    const KEPT_MS: u64 = 3_600_000;
    control.is_before_start(now_ms) || now_ms + KEPT_MS < control.booked_until_ms()
}

/// The rooms whose users may be writing what a later part of a booked class needs.
pub fn preparations(state: &State) -> Vec<(RoomName, Prepared)> {
    /// Edges have reported that an end has closed their sessions within this time, in ms.
    const REPORTED_MS: u64 = 2_000;
    let used = state.rooms.iter().filter(|(name, room)| {
        room.has_sessions() && super::ended_ms(state, name) + REPORTED_MS < state.cx.now.unix_ms
    });
    let prepared = used.filter_map(|(name, _)| Some((name.clone(), preparation(state, name)?)));
    prepared.collect()
}

/// Whether the class that a room was prepared for has neither begun, ended nor expired.
pub fn awaits_class(state: &State, name: &RoomName, prepared: &Prepared) -> bool {
    let edges = state
        .rooms
        .get(name)
        .into_iter()
        .flat_map(|room| room.edges.values());
    let members = edges.fold(0, |sum: u32, edge| sum.saturating_add(edge.members));
    state.policies.control(name).is_some_and(|control| {
        control.is_created()
            && control.created_ms == prepared.created_ms
            && (members < MEMBERS_OF_A_CLASS || needs_log_later(control, state.cx.now.unix_ms))
    })
}

/// Whether the last generations of a room's streams may be deleted: it has not been used for an hour.
pub fn is_forgotten(state: &State, name: &RoomName) -> bool {
    let is_dormant = |room: &Room| {
        !room.is_used() && room.is_idle(state.cx.now.time) && state.policies.is_homed(name)
    };
    !state.grace.is_running() && state.rooms.get(name).is_none_or(is_dormant)
}

/// Whether a room had users at an edge that is cut off.
pub fn is_unheard(state: &State, room: &RoomName) -> bool {
    state.nodes.is_unheard(&state.cx, room)
}

/// The error for an unknown room, with the most similar name among its tenant's rooms.
pub fn no_room(state: &State, name: &RoomName) -> RequestError {
    state.rooms.no_room(name)
}
