//! `/check/ROOM/…` and `/ports`: what the page for the check before class tests, and the ports that it lists.
//!
//! A test needs a token for the room and counts towards a budget. Its user does not become a participant.

use std::{
    convert::Infallible,
    net::IpAddr,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::{Body, HttpBody},
    extract::{
        Path, State,
        rejection::PathRejection,
        ws::{WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    },
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::{Action, Permit, Protocol};
use serde::Serialize;
use tokio::time::{sleep, timeout};
use utoipa::ToSchema;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    webrtc,
};
use crate::shared::Shared;

const CHECK: Protocol = Protocol::http("check");

/// How long a test may hold a connection or a session.
const TIME_LIMIT: Duration = Duration::from_secs(15);

/// A download has `FIRST_BYTES`, a pause, and `BLOCKS` blocks: 4 MB. The page knows the first number.
const FIRST_BYTES: usize = 1_024;
const PAUSE: Duration = Duration::from_secs(1);
const BLOCKS: usize = 64;

/// Random, and longer than the window of gzip, so that no proxy compresses a download.
static BLOCK: LazyLock<Bytes> = LazyLock::new(|| rand::random_iter::<u8>().take(62_500).collect());

/// The most bytes of an upload, and of a WebSocket's message.
const MAX_UPLOAD: u64 = 2_000_000;
const MAX_MESSAGE: usize = 1_024;

/// The stream that test sessions wait for. Nobody can guess its name, so nobody publishes it.
static UNPUBLISHED: LazyLock<String> =
    LazyLock::new(|| format!("check-{:032x}", rand::random::<u128>()));

type App = State<Arc<Shared>>;
type RoomPath = Result<Path<String>, PathRejection>;

/// What a firewall should allow for this edge, beside its HTTP port.
#[derive(Serialize, ToSchema)]
pub(super) struct Ports {
    /// The UDP port of WebRTC; null if WebRTC is off.
    udp: Option<u16>,
    /// The IP addresses that WebRTC clients connect to, except private ones.
    addresses: Vec<String>,
    /// Whether the HTTPS port also serves TURN.
    turn: bool,
    /// The URLs of the operator's own STUN and TURN servers.
    ice_servers: Vec<String>,
}

/// List the ports that WebRTC uses
#[utoipa::path(get, path = "/ports", operation_id = "list_ports", tag = "check", security(()),
    responses((status = OK, description = "The ports", body = Ports)))]
pub(super) async fn ports(State(shared): App) -> Json<Ports> {
    let server = shared.webrtc.as_deref();
    let addresses = server.map(|server| server.public_addresses());
    Json(Ports {
        udp: server.map(|server| server.address().port()),
        addresses: addresses.iter().flatten().map(IpAddr::to_string).collect(),
        turn: shared.ice.turn.is_some(),
        ice_servers: shared.ice.external.urls.clone(),
    })
}

/// Test a download
///
/// Sends 1,024 bytes, and after a second 4 MB. A proxy that holds live media back delivers them together.
#[utoipa::path(get, path = "/check/{room}/download", operation_id = "check_download", tag = "check",
    params(("room" = String, Path, description = "Room name")),
    responses((status = OK, description = "Random bytes", content_type = "video/mp4"), Errors))]
pub(super) async fn download(
    State(shared): App,
    room: RoomPath,
    caller: Caller,
) -> Result<Response, ApiError> {
    let permit = admit(&shared, room, &caller, (BLOCKS * BLOCK.len()) as u64).await?;
    let meter = shared.rooms.meter(&permit)?;
    let blocks =
        stream::once(sleep(PAUSE)).flat_map(|()| stream::repeat(BLOCK.clone()).take(BLOCKS));
    let body = stream::iter([BLOCK.slice(..FIRST_BYTES)])
        .chain(blocks)
        .take_until(sleep(TIME_LIMIT))
        .inspect(move |block| meter.sent(block.len()))
        .map(Ok::<_, Infallible>);
    // As for live MP4, so that proxies treat both alike.
    let headers = [
        (header::CONTENT_TYPE, "video/mp4"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let unbuffered = [("x-accel-buffering", "no")];
    Ok((headers, unbuffered, Body::from_stream(body)).into_response())
}

/// Test an upload
#[utoipa::path(post, path = "/check/{room}/upload", operation_id = "check_upload", tag = "check",
    params(("room" = String, Path, description = "Room name")),
    request_body(description = "At most 2 MB, which are discarded", content = String, content_type = "application/octet-stream"),
    responses((status = NO_CONTENT, description = "All bytes have arrived"), Errors))]
pub(super) async fn upload(
    State(shared): App,
    room: RoomPath,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let allowed = body
        .size_hint()
        .upper()
        .unwrap_or(MAX_UPLOAD)
        .min(MAX_UPLOAD);
    let permit = admit(&shared, room, &caller, allowed).await?;
    webrtc::check_type(&headers, "application/octet-stream")?;
    let meter = shared.rooms.meter(&permit)?;
    let mut body = body.into_data_stream();
    let is_complete = async {
        let mut received = 0;
        while let Some(chunk) = body.next().await {
            let Ok(chunk) = chunk else { return false };
            meter.received(chunk.len());
            received += chunk.len() as u64;
            if received > allowed {
                return false;
            }
        }
        true
    };
    if timeout(TIME_LIMIT, is_complete).await == Ok(true) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let why = format!("an upload may have {MAX_UPLOAD} bytes, and must end within {TIME_LIMIT:?}");
    Err(ApiError::new(StatusCode::BAD_REQUEST, "bad_request", why))
}

/// Test a WebSocket
///
/// Returns the first message, and closes.
#[utoipa::path(get, path = "/check/{room}/socket", operation_id = "check_socket", tag = "check",
    params(("room" = String, Path, description = "Room name")),
    responses((status = SWITCHING_PROTOCOLS, description = "The WebSocket is open"), Errors))]
pub(super) async fn socket(
    State(shared): App,
    room: RoomPath,
    caller: Caller,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    admit(&shared, room, &caller, 0).await?;
    let upgrade = upgrade
        .map_err(|error| ApiError::new(error.status(), "not_a_websocket", error.body_text()))?;
    let upgrade = upgrade
        .max_frame_size(MAX_MESSAGE)
        .max_message_size(MAX_MESSAGE);
    Ok(upgrade.on_upgrade(async |mut socket| {
        let echo = async {
            let message = socket.recv().await?.ok()?;
            socket.send(message).await.ok()
        };
        let _ = timeout(TIME_LIMIT, echo).await;
    }))
}

/// Test a WebRTC connection
///
/// As WHEP, but the session has no media and ends after 15 s.
#[utoipa::path(post, path = "/check/{room}/webrtc", operation_id = "check_webrtc", tag = "check",
    params(("room" = String, Path, description = "Room name")),
    request_body(description = "The SDP offer", content = String, content_type = "application/sdp"),
    responses((status = CREATED, description = "The SDP answer", body = String, content_type = "application/sdp"), Errors))]
pub(super) async fn session(
    State(shared): App,
    room: RoomPath,
    caller: Caller,
    headers: HeaderMap,
    offer: String,
) -> Result<Response, ApiError> {
    let user = admit(&shared, room, &caller, 0).await?.access;
    webrtc::check_type(&headers, webrtc::SDP)?;
    let (room, stream) = (&user.room.room, Stream::new(&UNPUBLISHED)?);
    let streams = &shared.streams;
    let permit = caller.authorize(CHECK, Action::Report(room.clone(), stream));
    let opened = webrtc::server(&shared)?.play(permit.await?, offer).await?;
    let (server, name) = (shared.webrtc.clone(), opened.name.clone());
    let close = async move {
        sleep(TIME_LIMIT).await;
        Some(server?.close(&name).await)
    };
    streams
        .tasks
        .spawn(streams.stop.clone().run_until_cancelled_owned(close));
    Ok(webrtc::created(
        &shared,
        &format!("/whep/{room}/check"),
        &user,
        opened,
    ))
}

/// Authorizes a test of this many bytes.
async fn admit(
    shared: &Shared,
    room: RoomPath,
    caller: &Caller,
    bytes: u64,
) -> Result<Permit, ApiError> {
    let action = Action::List(Room::new(&room?.0)?);
    let permit = caller.authorize(CHECK, action).await?;
    shared.streams.admit_unless_saturated(&permit)?;
    let (user, mut budget) = (&permit.access, shared.check_budget.lock());
    let tenancy = shared.streams.node.pools().tenancy();
    if !budget.take(Instant::now(), &tenancy, &user.room, &user.identity, bytes) {
        let why = "too many checks; try again in a minute".to_owned();
        return Err(ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too_many_checks",
            why,
        ));
    }
    Ok(permit)
}
