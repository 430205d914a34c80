//! `/rooms/ROOM`, `/rooms/ROOM/events` and `/edges`: what this edge knows, as JSON.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, State, rejection::PathRejection},
    response::sse::{Event, KeepAlive, Sse},
};
use futures_util::{Stream as Events, StreamExt, future::join_all, stream};
use longspan_proto::{
    control::{RoomState, StreamState},
    ids::{Generation, NodeId, RoomName, Stream},
};
use longspan_relay::node::Directory;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ApiError, App, Caller, admit_viewer};
use crate::{
    clock::expired,
    drain::alternatives,
    live::{WatchError, Watched},
    media::{Rendition, TrackInfo},
    rooms::{Room, origin},
    shared::Shared,
};

pub(super) async fn show(
    State(shared): App,
    path: Result<Path<String>, PathRejection>,
    caller: Caller,
) -> Result<Json<Value>, ApiError> {
    let Path(room) = path?;
    let access = admit_viewer(&shared, &caller, &room, None, "http").await?;
    let name = access.room;
    let room = shared.rooms.get(&name)?;
    let known = room.known(shared.limits.room_wait).await;
    let Some(state) = known else {
        let room = name.room.to_string();
        return Err(WatchError::Unavailable { room }.into());
    };
    Ok(Json(room_json(&shared, &room, &state).await))
}

/// `/rooms/ROOM/events`: the same as `/rooms/ROOM` in server-sent events (WHATWG HTML §9.2): one at
/// once, and one after each change. A new path or generation is sent at once, changed counts within
/// a second. With `auth.streams_end` they end with the token.
pub(super) async fn events(
    State(shared): App,
    path: Result<Path<String>, PathRejection>,
    caller: Caller,
) -> Result<Sse<impl Events<Item = Result<Event, Infallible>>>, ApiError> {
    let Path(room) = path?;
    let access = admit_viewer(&shared, &caller, &room, None, "http").await?;
    let subscription = Subscription {
        room: shared.rooms.get(&access.room)?,
        shared,
        last: Value::Null,
    };
    let events = stream::unfold(subscription, async |mut subscription| {
        let room = subscription.next().await?;
        let event = Event::default().event("room").data(room.to_string());
        Some((Ok(event), subscription))
    });
    let events = events.take_until(Box::pin(expired(&access)));
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// How often counts are checked, and the least time between two events.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// A client's subscription to a room's events.
struct Subscription {
    shared: Arc<Shared>,
    room: Arc<Room>,
    /// The last event.
    last: Value,
}

impl Subscription {
    /// The next event; `None` when the edge stops.
    async fn next(&mut self) -> Option<Value> {
        let stop = self.shared.stop.clone();
        stop.run_until_cancelled(self.changed()).await
    }

    async fn changed(&mut self) -> Value {
        let (mut state, mut changes) = (self.room.state(), self.room.changes());
        if !self.last.is_null() {
            sleep(MIN_INTERVAL).await;
        }
        loop {
            let known = state.borrow_and_update().clone();
            changes.mark_unchanged();
            if let Some(known) = known {
                let now = room_json(&self.shared, &self.room, &known).await;
                if now != self.last {
                    self.last.clone_from(&now);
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
}

/// A room as JSON.
async fn room_json(shared: &Arc<Shared>, room: &Room, state: &RoomState) -> Value {
    let name = room.name();
    let streams = state.streams.iter();
    let streams = join_all(streams.map(|stream| stream_json(shared, name, state, stream))).await;
    json!({
        "room": name.room.as_str(),
        "tenant": name.tenant.as_str(),
        "edge": shared.node.id().as_str(),
        "region": shared.region.as_str(),
        "streams": streams.into_iter().flatten().collect::<Vec<_>>(),
        "viewers": room.viewers(),
        "members": room.members(),
    })
}

/// A stream as JSON. If nobody watches it here, its tracks are requested from the publisher's edge.
async fn stream_json(
    shared: &Arc<Shared>,
    room: &RoomName,
    state: &RoomState,
    published: &StreamState,
) -> Option<Value> {
    let stream = Stream::new(&published.stream).ok()?;
    let Watched {
        viewers,
        path,
        catalog,
    } = shared.live.watched(room, &stream);
    let catalog = match catalog {
        Some(catalog) => Some(catalog),
        None => {
            let origin = origin(state, &stream)?;
            shared.live.catalog(room, &stream, &origin).await
        }
    };
    let hls_base = catalog
        .as_ref()
        .map_or(published.hls_base, |catalog| catalog.hls_base);
    let tracks: &[TrackInfo] = catalog.as_ref().map_or(&[], |catalog| &catalog.tracks);
    let renditions: &[Rendition] = catalog.as_ref().map_or(&[], |catalog| &catalog.renditions);
    let path = path.map(|path| path_json(&shared.node.directory().borrow(), &path));
    let name = format!("{}/{stream}", room.room);
    let (http, rtmp) = (&shared.http_url, &shared.rtmp_url);
    Some(json!({
        "stream": stream.as_str(),
        "origin": published.origin,
        "generation": Generation(published.generation).to_string(),
        "hls_base": hls_base,
        "tracks": tracks,
        "renditions": renditions,
        "viewers": viewers,
        "path": path,
        "urls": {
            "flv": format!("{http}/live/{name}.flv"),
            "mp4": format!("{http}/live/{name}.mp4"),
            "hls": format!("{http}/hls/{name}/index.m3u8"),
            "rtmp": format!("{rtmp}/live/{name}"),
        },
    }))
}

/// The nodes of a path with their regions, if the directory knows them.
fn path_json(directory: &Directory, path: &[NodeId]) -> Vec<Value> {
    path.iter()
        .map(|node| {
            let region = directory.get(node).map(|info| info.region.as_str());
            json!({ "node": node.as_str(), "region": region })
        })
        .collect()
}

pub(super) async fn edges(State(shared): App) -> Json<Value> {
    let directory = shared.node.directory().borrow().clone();
    let edges = alternatives::selectable(&directory).into_iter();
    let edges: Vec<Value> = edges
        .map(|node| {
            json!({
                "id": node.id.as_str(),
                "region": node.region.as_str(),
                "country": node.country,
                "city": node.city,
                "lat": node.lat,
                "lon": node.lon,
                "http": node.http_url,
                "rtmp": node.rtmp_url,
            })
        })
        .collect();
    Json(edges.into())
}
