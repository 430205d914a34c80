//! `/playback/ROOM/STREAM`: what a player reports about itself, and how it measures its bandwidth.

use std::{
    sync::{Arc, LazyLock},
    time::Instant,
};

use axum::{
    body::Bytes,
    extract::{
        Path, State,
        rejection::{BytesRejection, PathRejection},
    },
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::{Action, Protocol};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
};
use crate::shared::Shared;

/// A report has some 200 bytes.
pub(super) const MAX_BODY: usize = 2 << 10;

/// The largest probe, in bytes: a quarter of a second at 32 Mbit/s.
const MAX_PROBE: usize = 1 << 20;

/// Random, so that no proxy compresses it.
static PADDING: LazyLock<Bytes> =
    LazyLock::new(|| (0..MAX_PROBE).map(|_| rand::random::<u8>()).collect());

/// Measure bandwidth
///
/// Returns padding, whose download a player times before it switches to a higher rendition. It counts as traffic of the room.
#[utoipa::path(get, path = "/playback/{room}/{stream}", operation_id = "probe_bandwidth", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
        ("bytes" = Option<u32>, Query, description = "The size of the response, at most 1048576. Default: 0"),
    ),
    responses((status = OK, description = "Padding", content((Vec<u8> = "application/octet-stream"))), Errors))]
pub(super) async fn probe(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Caller,
) -> Result<Response, ApiError> {
    let Path((room, stream)) = path?;
    let action = Action::Report(Room::new(&room)?, Stream::new(&stream)?);
    let bytes = caller.parameter("bytes").unwrap_or("0".into());
    let size = bytes.parse().ok().filter(|size| *size <= MAX_PROBE);
    let size: usize = size.ok_or_else(|| {
        let message = format!("bytes={bytes:?} is not a number from 0 to {MAX_PROBE}");
        ApiError::new(StatusCode::BAD_REQUEST, "invalid_query", message)
    })?;
    let permit = caller.authorize(Protocol::http("probe"), action).await?;
    if size > 0 {
        let (user, mut budget) = (&permit.access, shared.probe_budget.lock());
        let tenancy = shared.streams.node.pools().tenancy();
        if !budget.take(
            Instant::now(),
            &tenancy,
            &user.room,
            &user.identity,
            size as u64,
        ) {
            let why = "too many bandwidth probes; try again in a minute".to_owned();
            return Err(ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too_many_checks",
                why,
            ));
        }
        drop(budget);
        shared.rooms.meter(&permit)?.sent(size);
    }
    Ok(([(header::CACHE_CONTROL, "no-store")], PADDING.slice(..size)).into_response())
}

/// Report playback quality
///
/// For `longspan room why`; the client library sends it. The body is a JSON object, whatever its content type, with the
/// counts since the last report: `span_ms`, `stalls`, `stalled_ms`, `frames`, `dropped_frames` and `moves` (to another
/// edge), and with `transport` (`webrtc`, `mp4` or `hls`) and `rtt_ms`. The object `view` has the `transport` with which
/// playback began, and once each `start_ms` and `first_stall` (true). All are optional.
#[utoipa::path(post, path = "/playback/{room}/{stream}", operation_id = "report_playback", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
    ),
    request_body = Object,
    responses((status = NO_CONTENT, description = "The report was accepted"), Errors))]
pub(super) async fn report(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Caller,
    body: Result<Bytes, BytesRejection>,
) -> Result<StatusCode, ApiError> {
    let Path((room, stream)) = path?;
    let action = Action::Report(Room::new(&room)?, Stream::new(&stream)?);
    let permit = caller.authorize(Protocol::http("http"), action).await?;
    let body = body.map_err(|why| ApiError::new(why.status(), "bad_request", why.body_text()))?;
    let report = serde_json::from_slice(&body)
        .map_err(|why| ApiError::new(StatusCode::BAD_REQUEST, "bad_request", why.to_string()))?;
    shared.rooms.sessions.add_report(permit, report);
    Ok(StatusCode::NO_CONTENT)
}
