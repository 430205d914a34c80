//! Rooms, their placement groups and their policies.

use std::{collections::BTreeSet, time::Duration};

use axum::Json;
use longspan_api::{
    self as api, Group, MoveStarted, PageQuery, PolicySettings, Retention, Room, RoomPath,
    RoomPolicy, RoomTrace, RoomsQuery, TenantFilter, TenantQuery,
};
use longspan_proto::{ids::RoomName, wire::ticket::MAX_COUNTRIES};
use longspan_topology::{
    graph::{self, Country},
    policy::Mode,
};

use super::{
    Failure, Reply,
    auth::{Call, forbidden},
    input::{Body, NamedRoom, Query, parsed, seconds, within},
    page::Paging,
};
use crate::driver::Message;
use longspan_core::state::{
    MoveRequest, MoveTarget, PathPolicyChange, PolicyRequest, key::parse_generation, query,
    resource::Scope,
};

/// The highest retention that can be requested: any number that is exact in JSON, and ten years. The limits of
/// groups are far lower.
const MAX_RETENTION: u64 = (1 << 53) - 1;
const MAX_AGE: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// List rooms
#[utoipa::path(get, path = "/rooms", params(TenantFilter, RoomsQuery), responses((status = OK, body = Vec<Room>)))]
pub async fn list_rooms(
    app: Call,
    Query(only): Query<TenantFilter>,
    paging: Paging,
) -> Reply<Vec<Room>> {
    let tenant = app.tenant_filter(only.tenant.as_deref())?;
    let limit = paging.size.unwrap_or(usize::MAX);
    let after = paging.after.map(|after| match after.split_once('/') {
        Some((tenant, room)) => app.room(room, Some(tenant)),
        None => app.room(&after, tenant.as_deref()),
    });
    let after = after.transpose()?;
    let rooms = app.inspect(move |state| {
        query::view_rooms_page(state, tenant.as_ref(), after.as_ref(), limit)
    });
    rooms.await.map(Json)
}

/// Get a room with its placement group and the paths of its streams
#[utoipa::path(get, path = "/rooms/{room}", params(RoomPath, TenantQuery),
    responses((status = OK, body = Room)))]
pub async fn get_room(app: Call, NamedRoom(name): NamedRoom) -> Reply<Room> {
    view_room(&app, name).await.map(Json)
}

pub(super) async fn view_room(app: &Call, name: RoomName) -> Result<Room, Failure> {
    let room = app.inspect(move |state| {
        query::view_room(state, &name).ok_or_else(|| query::no_room(state, &name))
    });
    Ok(room.await??)
}

/// Compare the paths that a room's edges report with the route tables
#[utoipa::path(get, path = "/rooms/{room}/trace", params(RoomPath, TenantQuery),
    responses((status = OK, body = RoomTrace)))]
pub async fn trace_room(app: Call, NamedRoom(name): NamedRoom) -> Reply<RoomTrace> {
    let room = name.clone();
    match app.request(|reply| Message::Trace(room, reply)).await? {
        Some(trace) => Ok(Json(trace)),
        None => Err(app
            .inspect(move |state| query::no_room(state, &name))
            .await?
            .into()),
    }
}

/// List placement groups
///
/// The key for `after` is `group`.
#[utoipa::path(get, path = "/groups", params(PageQuery), responses((status = OK, body = Vec<Group>)))]
pub async fn list_groups(app: Call, paging: Paging) -> Reply<Vec<Group>> {
    let groups = app.inspect(query::view_groups).await?;
    Ok(Json(paging.cut(groups, |group| group.group.clone())))
}

/// Move a room's message log to another placement group
///
/// Members stay connected. The room shows the progress in `move` and the result in `last_move`.
#[utoipa::path(post, path = "/rooms/{room}/move", params(RoomPath, TenantQuery),
    request_body = api::MoveRequest, responses((status = OK, body = MoveStarted)))]
pub async fn move_room(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(body): Body<api::MoveRequest>,
) -> Reply<MoveStarted> {
    let to = match (body.region, body.group) {
        (None, None) => MoveTarget::Any,
        (Some(region), None) => MoveTarget::Region(parsed(&region)?),
        (None, Some(group)) => MoveTarget::Group(parse_generation(&group).ok_or_else(|| {
            Failure::bad(format!(
                "invalid group {group:?}: expected an ID such as 1.7"
            ))
        })?),
        _ => return Err(Failure::bad("region and group are mutually exclusive")),
    };
    let (reason, owner) = app.reason_and_owner(&body.reason, body.owner.as_deref())?;
    let request = MoveRequest {
        room,
        to,
        reason,
        owner,
    };
    let started = app.request(|reply| Message::MoveRoom(request, reply));
    Ok(Json(started.await??))
}

/// List the policies of all rooms that have one
///
/// The key for `after` is `TENANT/ROOM`.
#[utoipa::path(get, path = "/policies", params(TenantFilter, PageQuery),
    responses((status = OK, body = Vec<RoomPolicy>)))]
pub async fn list_policies(
    app: Call,
    paging: Paging,
    Query(only): Query<TenantFilter>,
) -> Reply<Vec<RoomPolicy>> {
    let tenant = app.tenant_filter(only.tenant.as_deref())?;
    let policies = app.inspect(move |state| query::view_policies(state, tenant.as_ref()));
    Ok(Json(paging.cut(policies.await?, |policy| {
        format!("{}/{}", policy.tenant, policy.room)
    })))
}

/// Get a room's message retention and routing policy
#[utoipa::path(get, path = "/rooms/{room}/policy", params(RoomPath, TenantQuery),
    responses((status = OK, body = RoomPolicy)))]
pub async fn get_policy(app: Call, NamedRoom(name): NamedRoom) -> Reply<RoomPolicy> {
    let policy = app.inspect(move |state| query::view_policy(state, &name));
    Ok(Json(policy.await??))
}

/// Set a room's message retention and routing policy
///
/// The room does not have to exist yet. Retention is capped at the limits of its placement group. `mode` and
/// `residency` also apply to running streams, once all nodes support that.
#[utoipa::path(post, path = "/rooms/{room}/policy", params(RoomPath, TenantQuery),
    request_body = api::PolicyRequest, responses((status = OK, body = RoomPolicy)))]
pub async fn set_policy(
    app: Call,
    NamedRoom(room): NamedRoom,
    Body(body): Body<api::PolicyRequest>,
) -> Reply<RoomPolicy> {
    let (retention, paths) = policy_change(PolicySettings {
        messages: body.messages,
        bytes: body.bytes,
        age_s: body.age_s,
        mode: body.mode,
        residency: body.residency,
        residency_scope: body.residency_scope,
        lock_residency: body.lock_residency,
        force: body.force,
    })?;
    let is_empty = retention == Retention::default() && paths == PathPolicyChange::default();
    if body.reset != is_empty {
        return Err(Failure::bad(match body.reset {
            true => "reset cannot be combined with other settings",
            false => {
                "nothing to change: set messages, bytes, age_s, mode, residency, residency_scope, lock_residency or reset"
            }
        }));
    }
    let (reason, owner) = app.reason_and_owner(&body.reason, body.owner.as_deref())?;
    let request = PolicyRequest {
        is_from_app: is_from_app(&app, &paths)?,
        room,
        retention: (!body.reset).then_some(retention),
        paths,
        force: body.force,
        reason,
        owner,
        is_with_room: false,
    };
    let planned = request.clone();
    let impact = app
        .inspect(move |state| query::policy_impact(state, &planned))
        .await??;
    let room = request.room.clone();
    if !body.dry_run {
        query::check_impact(impact.as_ref(), request.force)?;
        app.services()?.routing.set_policy(request).await?;
    }
    let policy = app.inspect(move |state| query::view_policy(state, &room));
    let policy = policy.await??;
    Ok(Json(RoomPolicy { impact, ..policy }))
}

/// Whether a request has an `app` token. Refuses one that locks or unlocks a residency.
pub(super) fn is_from_app(app: &Call, paths: &PathPolicyChange) -> Result<bool, Failure> {
    match (app.own_tenant(), paths.lock) {
        (Some(_), Some(_)) => Err(forbidden("only an operator can lock or unlock a residency")),
        (tenant, _) => Ok(tenant.is_some()),
    }
}

pub(super) fn policy_change(
    body: PolicySettings,
) -> Result<(Retention, PathPolicyChange), Failure> {
    let limit = |name, value: Option<u64>| value.map(|it| within(name, it, 0..=MAX_RETENTION));
    let age = body
        .age_s
        .map(|s| seconds("age_s", s, Duration::ZERO, MAX_AGE));
    let retention = Retention {
        messages: limit("messages", body.messages).transpose()?,
        bytes: limit("bytes", body.bytes).transpose()?,
        age_ms: age.transpose()?.map(|age| age.as_millis() as u64),
    };
    let paths = PathPolicyChange {
        mode: body.mode.map(mode).transpose()?,
        residency: body.residency.as_deref().map(residency).transpose()?,
        scope: body.residency_scope.map(scope).transpose()?,
        lock: body.lock_residency,
    };
    Ok((retention, paths))
}

fn mode(mode: api::Mode) -> Result<Mode, Failure> {
    match mode {
        api::Mode::Interactive => Ok(Mode::Interactive),
        api::Mode::Lecture => Ok(Mode::Lecture),
        api::Mode::Broadcast => Ok(Mode::Broadcast),
        api::Mode::Other(other) => Err(Failure::bad(format!(
            "invalid mode {other:?}: expected interactive, lecture or broadcast"
        ))),
    }
}

fn scope(scope: api::ResidencyScope) -> Result<Scope, Failure> {
    match scope {
        api::ResidencyScope::Media => Ok(Scope::Media),
        api::ResidencyScope::All => Ok(Scope::All),
        api::ResidencyScope::Other(other) => Err(Failure::bad(format!(
            "invalid residency_scope {other:?}: expected media or all"
        ))),
    }
}

fn residency(countries: &[String]) -> Result<BTreeSet<Country>, Failure> {
    within(
        "the length of residency",
        countries.len(),
        0..=MAX_COUNTRIES,
    )?;
    countries.iter().map(|text| country(text)).collect()
}

pub(super) fn country(text: &str) -> Result<Country, Failure> {
    let expected = "expected two capital letters (ISO 3166-1), such as CN";
    graph::country(text)
        .ok_or_else(|| Failure::bad(format!("invalid country {text:?}: {expected}")))
}
