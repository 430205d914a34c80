//! `/go/…`: sends a user to the best edge.

use std::sync::Arc;

use axum::{
    Json,
    extract::{
        Path, State,
        rejection::{BytesRejection, PathRejection},
    },
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use longspan_proto::ids::Room;
use longspan_rooms::{Action, steering::Choice};
use utoipa::IntoResponses;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    room_info::EdgeInfo,
    target::{Target, url},
    webrtc,
};
use crate::shared::Shared;

/// The edges that a client races.
const CANDIDATES: usize = 3;
const NO_STORE: [(header::HeaderName, &str); 1] = [(header::CACHE_CONTROL, "no-store")];

type App = State<Arc<Shared>>;
type RoomPath = Result<Path<String>, PathRejection>;
type Names = Result<Path<(String, String)>, PathRejection>;
/// It is read, because a client that is still sending may miss the response.
type Offer = Result<Bytes, BytesRejection>;

#[derive(IntoResponses)]
#[expect(dead_code, reason = "only describes responses")]
enum Redirect {
    /// To the same path without `/go` at the best edge
    #[response(status = 307, headers(("Location" = String, description = "The URL, with a credential if one is needed")))]
    Temporary,
}

/// Play HTTP-FLV or fragmented MP4 at the best edge
#[utoipa::path(get, path = "/go/live/{room}/{file}", operation_id = "go_live", tag = "steering",
    params(
        ("room" = String, Path, description = "Room name"),
        ("file" = String, Path, description = "`STREAM.flv` or `STREAM.mp4`"),
    ),
    responses(Redirect, Errors))]
pub(super) async fn live(
    State(shared): App,
    target: Target,
    caller: Caller,
) -> Result<Response, ApiError> {
    media(&shared, &target, &caller).await
}

/// Play HLS at the best edge
#[utoipa::path(get, path = "/go/hls/{room}/{stream}/{file}", operation_id = "go_hls", tag = "steering",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
        ("file" = String, Path, description = "`master.m3u8` or `index.m3u8`"),
    ),
    responses(Redirect, Errors))]
pub(super) async fn hls(
    State(shared): App,
    target: Target,
    caller: Caller,
) -> Result<Response, ApiError> {
    media(&shared, &target, &caller).await
}

/// Declares the operations that are the same for WHIP and WHEP.
macro_rules! endpoint {
    ($path:literal, $id:literal, $offer:ident, $check:ident) => {
        /// Send an offer to the best edge
        #[utoipa::path(post, path = $path, operation_id = $id, tag = "steering",
            params(
                ("room" = String, Path, description = "Room name"),
                ("stream" = String, Path, description = "Stream name"),
            ),
            request_body(description = "The SDP offer", content = String, content_type = "application/sdp"),
            responses(Redirect, Errors))]
        pub(super) async fn $offer(State(shared): App, target: Target, caller: Caller, _: Offer) -> Result<Response, ApiError> {
            media(&shared, &target, &caller).await
        }

        /// Check the endpoint
        #[utoipa::path(get, path = $path, tag = "steering", security(()),
            params(
                ("room" = String, Path, description = "Room name"),
                ("stream" = String, Path, description = "Stream name"),
            ),
            responses((status = NO_CONTENT, description = "It accepts offers"), Errors))]
        pub(super) async fn $check(app: App, path: Names) -> Result<Response, ApiError> {
            webrtc::check_whep(app, path).await
        }
    };
}

endpoint!("/go/whip/{room}/{stream}", "go_whip", whip, check_go_whip);
endpoint!("/go/whep/{room}/{stream}", "go_whep", whep, check_go_whep);

/// Open the classroom page at the best edge
///
/// The page needs the token itself, so the query is passed on unchanged.
#[utoipa::path(get, path = "/go/classroom/{room}", operation_id = "go_classroom", tag = "steering", security(()),
    params(("room" = String, Path, description = "Room name")),
    responses(Redirect, Errors))]
pub(super) async fn classroom(
    State(shared): App,
    room: RoomPath,
    uri: Uri,
    caller: Caller,
) -> Result<Response, ApiError> {
    let path = uri.path().strip_prefix("/go").unwrap_or_default();
    let location = match member(&shared, room?, &caller).await {
        // A user who has reached a tenant's edge stays. Others find it from the page, which can fall back.
        Ok(choice)
            if choice
                .local()
                .iter()
                .any(|it| it.id == *shared.streams.node.id()) =>
        {
            here(path, &caller)
        }
        Ok(choice) => match choice.best(1).first() {
            Some(edge) => url(&edge.http_url, path, caller.query()),
            None => stay(&choice).map(|()| here(path, &caller))?,
        },
        // The page explains a refusal, and the token may be in the fragment.
        Err(_) => here(path, &caller),
    };
    Ok(redirect(location))
}

/// List the best edges for a room
///
/// At most three, the best first. A client requests `/go/ping` from each, and uses the first that responds; a
/// `local` one if that responds at all.
#[utoipa::path(get, path = "/go/edges/{room}", operation_id = "go_edges", tag = "steering",
    params(("room" = String, Path, description = "Room name")),
    responses((status = OK, description = "The edges; none: use this one", body = Vec<EdgeInfo>), Errors))]
pub(super) async fn edges(
    State(shared): App,
    room: RoomPath,
    caller: Caller,
) -> Result<Response, ApiError> {
    let choice = member(&shared, room?, &caller).await?;
    let mut best = choice.local();
    // One is left to fall back to.
    best.truncate(CANDIDATES - 1);
    let local = best.len();
    best.extend(choice.best(CANDIDATES - local));
    if best.is_empty() {
        stay(&choice)?;
    }
    let edges = best.iter().enumerate().map(|(place, node)| {
        let mut edge = EdgeInfo::from(node);
        edge.local = place < local;
        edge.current = node.id == *shared.streams.node.id();
        edge
    });
    Ok((NO_STORE, Json(edges.collect::<Vec<_>>())).into_response())
}

async fn media(shared: &Shared, target: &Target, caller: &Caller) -> Result<Response, ApiError> {
    let choice = caller.steer(target.action.clone()).await?;
    shared.rooms.steering.wait_for_loads().await;
    Ok(redirect(match choice.send(false, target.is_hls) {
        Some(destination) => target.at(destination, caller, None),
        None => stay(&choice).map(|()| here(&target.path, caller))?,
    }))
}

async fn member<'a>(
    shared: &Shared,
    Path(room): Path<String>,
    caller: &'a Caller,
) -> Result<Choice<'a>, ApiError> {
    let choice = caller.steer(Action::Join(Room::new(&room)?)).await?;
    shared.rooms.steering.wait_for_loads().await;
    Ok(choice)
}

/// Where no edge is known to be usable, this one serves the user, unless the room's residency forbids that.
fn stay(choice: &Choice<'_>) -> Result<(), ApiError> {
    choice.may_stay().then_some(()).ok_or_else(|| {
        let why = "no edge is available in the countries of the room's residency";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_edge", why.to_owned())
    })
}

/// A reference to `path` at this edge, relative to the same below `/go`: it holds behind any proxy, and clients keep
/// their `Authorization`.
fn here(path: &str, caller: &Caller) -> String {
    url(
        &"../".repeat(path.matches('/').count()),
        path,
        caller.query(),
    )
}

fn redirect(location: String) -> Response {
    (
        StatusCode::TEMPORARY_REDIRECT,
        NO_STORE,
        [(header::LOCATION, location)],
    )
        .into_response()
}
