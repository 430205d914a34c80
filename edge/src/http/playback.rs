//! `/playback/ROOM/STREAM`: what a player reports about itself.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{
        Path, State,
        rejection::{BytesRejection, PathRejection},
    },
    http::StatusCode,
};
use longspan_proto::ids::{Room, Stream};
use longspan_streams::Protocol;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
};
use crate::shared::Shared;

/// A report has some 200 bytes.
pub(super) const MAX_BODY: usize = 2 << 10;

/// Report playback quality
///
/// For `longspan room why`; the client library sends it. The body is a JSON object, whatever its content type, with the
/// counts since the last report: `span_ms`, `stalls`, `stalled_ms`, `frames`, `dropped_frames` and `moves` (to another
/// edge), and with `transport` (`webrtc`, `mp4` or `hls`) and `rtt_ms`. All are optional.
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
    let (room, stream) = (Room::new(&room)?, Stream::new(&stream)?);
    let credential = caller.credential(Protocol::http("http"));
    let permit = shared
        .streams
        .authorize_report(credential, room, stream)
        .await?;
    let body = body.map_err(|why| ApiError::new(why.status(), "bad_request", why.body_text()))?;
    let report = serde_json::from_slice(&body)
        .map_err(|why| ApiError::new(StatusCode::BAD_REQUEST, "bad_request", why.to_string()))?;
    shared.streams.report_playback(permit, report);
    Ok(StatusCode::NO_CONTENT)
}
