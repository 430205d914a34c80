//! `/rooms/ROOM`, `/rooms/ROOM/events` and `/edges`: what this edge knows, as JSON.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, State, rejection::PathRejection},
    response::{
        IntoResponse,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures_util::{StreamExt, stream};
use longspan_proto::ids;
use longspan_relay::node::NodeInfo;
use longspan_rooms::{Action, Permit, Protocol, Room, drain::alternatives};
use longspan_streams::subscribe::WatchError;
use tokio::time::sleep;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    room_info::{EdgeInfo, RoomInfo},
};
use crate::shared::Shared;

/// How often counts are checked.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two events.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

type RoomPath = Result<Path<String>, PathRejection>;

/// Get a room's streams
#[utoipa::path(get, path = "/rooms/{room}", operation_id = "get_room", tag = "rooms",
    params(("room" = String, Path, description = "Room name")),
    responses((status = OK, description = "The room", body = RoomInfo), Errors))]
pub(super) async fn show(
    State(shared): State<Arc<Shared>>,
    path: RoomPath,
    caller: Caller,
) -> Result<Json<RoomInfo>, ApiError> {
    let (mut permit, room) = open(&shared, path, &caller).await?;
    let Some(state) = room.known(shared.streams.limits.room_wait).await else {
        let room = room.name().room.to_string();
        return Err(WatchError::Unavailable { room }.into());
    };
    shared.rooms.recheck(&mut permit)?;
    Ok(Json(RoomInfo::new(&shared, &room, &state).await))
}

/// Follow a room's streams
///
/// Server-sent events named `room`: one at once, and one after each change. A new path or generation is sent at
/// once, changed counts within a second. With `auth.streams_end` they end when the token expires.
#[utoipa::path(get, path = "/rooms/{room}/events", operation_id = "follow_room", tag = "rooms",
    params(("room" = String, Path, description = "Room name")),
    responses(
        (status = OK, description = "The data of each event is the room", body = RoomInfo, content_type = "text/event-stream"),
        Errors,
    ))]
pub(super) async fn events(
    State(shared): State<Arc<Shared>>,
    path: RoomPath,
    caller: Caller,
) -> Result<impl IntoResponse, ApiError> {
    let (permit, room) = open(&shared, path, &caller).await?;
    let stopped = shared.streams.stop.clone().cancelled_owned();
    let events = stream::unfold((shared, room, None), async |(shared, room, last)| {
        let now = changed(&shared, &room, last).await;
        let event = Event::default().event("room").json_data(&now);
        Some((event, (shared, room, Some(now))))
    });
    let events = events.take_until(permit.ended()).take_until(stopped);
    // Otherwise nginx holds events back until its buffer is full.
    let unbuffered = [("x-accel-buffering", "no")];
    let events = Sse::new(events).keep_alive(KeepAlive::default());
    Ok((unbuffered, events))
}

/// List the edges that admit users
#[utoipa::path(get, path = "/edges", operation_id = "list_edges", tag = "edge", security(()),
    responses((status = OK, description = "The edges", body = Vec<EdgeInfo>)))]
pub(super) async fn edges(State(shared): State<Arc<Shared>>) -> Json<Vec<EdgeInfo>> {
    let directory = shared.streams.node.directory().borrow().clone();
    let me = shared.streams.node.id();
    // A tenant's edge is listed only by itself.
    let own = directory.get(me).zip(directory.tenant_edges.get(me));
    let own = own.map(|(node, own)| NodeInfo {
        http_url: own.http_url.clone(),
        ..node.clone()
    });
    // Pages move their WebRTC sessions away from an edge that no longer lists itself.
    let leaving = shared.rooms.admission.is_leaving().then_some(me);
    let nodes = own
        .iter()
        .chain(alternatives::selectable(&directory, leaving));
    let edges = nodes.map(|node| {
        let mut edge = EdgeInfo::from(node);
        edge.current = node.id == *me;
        edge.local = edge.current && own.is_some();
        edge
    });
    Json(edges.collect())
}

async fn open(
    shared: &Shared,
    path: RoomPath,
    caller: &Caller,
) -> Result<(Permit, Arc<Room>), ApiError> {
    let action = Action::List(ids::Room::new(&path?.0)?);
    let permit = caller.authorize(Protocol::http("http"), action).await?;
    let room = shared.rooms.get(&permit.access.room)?;
    Ok((permit, room))
}

/// Waits until the room differs from `last`.
async fn changed(shared: &Shared, room: &Room, last: Option<RoomInfo>) -> RoomInfo {
    let (mut state, mut changes) = (room.state(), room.changes());
    if last.is_some() {
        sleep(MIN_INTERVAL).await;
    }
    loop {
        let known = state.borrow_and_update().clone();
        changes.mark_unchanged();
        if let Some(known) = known {
            let now = RoomInfo::new(shared, room, &known).await;
            if last.as_ref() != Some(&now) {
                return now;
            }
        }
        tokio::select! {
            Ok(()) = state.changed() => {}
            Ok(()) = changes.changed() => {}
            () = sleep(COUNT_INTERVAL) => {}
        }
    }
}
