//! `/recordings/ROOM` exchanges a token for links, `/shares/SHARE` does so for a share, and `/replay/LINK/…` serves their files.

#![expect(
    unused_qualifications,
    reason = "utoipa qualifies the types in `params`"
)]

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::TryStreamExt;
use longspan_proto::{
    control::{FindRecordingsRequest, FoundRecording},
    ids::Room,
};
use longspan_recording::{Content, ReplayError};
use longspan_relay::node::ClaimError;
use longspan_rooms::{Action, Protocol, controller};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    range::part,
};
use crate::shared::Shared;

const REPLAY: Protocol = Protocol::http("replay");

/// A room's newest 100 recordings.
#[derive(Serialize, ToSchema)]
pub(super) struct Recordings {
    /// The newest first.
    recordings: Vec<Recording>,
}

/// What a share leads to.
#[derive(Serialize, ToSchema)]
pub(super) struct SharedRecordings {
    /// The title of its class.
    #[schema(required)]
    title: Option<String>,
    /// Its links serve the MP4 files.
    download: bool,
    /// They serve the chat.
    chat: bool,
    /// Those that have ended, the newest first.
    recordings: Vec<Recording>,
}

/// A recording, and a link to it.
#[derive(Serialize, ToSchema)]
pub(super) struct Recording {
    /// Its ID.
    id: String,
    /// `recording`, `finishing`, `ready` or `failed`.
    state: String,
    /// Its beginning, Unix ms.
    started_ms: u64,
    /// Its end; null while it is in progress.
    #[schema(required)]
    ended_ms: Option<u64>,
    /// The folder with its `manifest.json`: absolute, or relative to this edge's URL. It needs no token.
    url: String,
    /// The URL is that of the tenant's CDN.
    cdn: bool,
    /// When the URL expires, Unix ms.
    expires_ms: u64,
    /// Its export. Omitted if none was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<Export>,
}

/// A recording as one MP4 file: `lesson.mp4` below its `url`.
#[derive(Serialize, ToSchema)]
struct Export {
    /// `waiting`, `running`, `ready` or `failed`.
    state: String,
    /// From 0 to 100.
    percent: u32,
    /// The file's size once it is ready.
    bytes: u64,
    /// Why it waits or has failed, or what a ready file lacks.
    #[schema(required)]
    problem: Option<String>,
}

impl From<FoundRecording> for Recording {
    fn from(found: FoundRecording) -> Recording {
        let stored = found.recording.unwrap_or_default();
        Recording {
            id: stored.id,
            state: found.state,
            started_ms: stored.started_ms,
            ended_ms: Some(stored.ended_ms).filter(|ms| *ms > 0),
            url: found.url,
            cdn: found.is_cdn,
            expires_ms: found.expires_ms,
            export: found.export.map(|export| Export {
                state: export.state,
                percent: export.percent,
                bytes: export.bytes,
                problem: Some(export.problem).filter(|why| !why.is_empty()),
            }),
        }
    }
}

/// Selects the segments of `download.mp4`.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Clip {
    /// For `download.mp4`: only segments that begin at this time or later, Unix ms
    from: Option<u64>,
    /// And before this time
    to: Option<u64>,
}

/// List a room's recordings
#[utoipa::path(get, path = "/recordings/{room}", operation_id = "list_recordings", tag = "recordings",
    params(
        ("room" = String, Path, description = "Room name"),
        ("id" = Option<String>, Query, description = "List only this recording"),
        ("cdn" = Option<String>, Query, description = "`0`: links to edges, not to the tenant's CDN"),
    ),
    responses((status = OK, description = "The recordings", body = Recordings), Errors))]
pub(super) async fn list(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<String>, PathRejection>,
    caller: Caller,
) -> Result<impl IntoResponse, ApiError> {
    let (streams, action) = (&shared.streams, Action::Replay(Room::new(&path?.0)?));
    let permit = caller.authorize(REPLAY, action).await?;
    let request = FindRecordingsRequest {
        tenant: permit.access.room.tenant.to_string(),
        room: permit.access.room.room.to_string(),
        id: caller.parameter("id").unwrap_or_default().into(),
        avoids_cdn: caller.parameter("cdn").as_deref() == Some("0"),
        attendee: (!permit.access.replays.all).then(|| permit.access.identity.clone()),
        only_ended: !permit.access.replays.live,
        class: permit.access.class.clone().unwrap_or_default(),
        ..FindRecordingsRequest::default()
    };
    let found = controller::find_recordings(&streams.node, request).await;
    let found = found.map_err(ReplayError::from)?.recordings.into_iter();
    let recordings = found.map(Recording::from).collect();
    let caching = [(header::CACHE_CONTROL, "private, no-store")];
    Ok((caching, Json(Recordings { recordings })))
}

/// List the recordings of a share
///
/// The share's token is the only credential. Its links stop working within seconds when it is revoked.
#[utoipa::path(get, path = "/shares/{share}", operation_id = "open_share", tag = "recordings", security(()),
    params(
        ("share" = String, Path, description = "The share's token"),
        ("id" = Option<String>, Query, description = "List only this recording"),
        ("cdn" = Option<String>, Query, description = "`0`: links to edges, not to the tenant's CDN"),
    ),
    responses((status = OK, description = "The recordings", body = SharedRecordings), Errors))]
pub(super) async fn share(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<String>, PathRejection>,
    caller: Caller,
) -> Result<impl IntoResponse, ApiError> {
    shared.rooms.admission.admit(REPLAY)?;
    let request = FindRecordingsRequest {
        share: path?.0,
        id: caller.parameter("id").unwrap_or_default().into(),
        avoids_cdn: caller.parameter("cdn").as_deref() == Some("0"),
        ..FindRecordingsRequest::default()
    };
    let found = shared.replays.shared(request).await?;
    let terms = found.share.unwrap_or_default();
    let listed = SharedRecordings {
        title: Some(terms.title).filter(|title| !title.is_empty()),
        download: terms.download,
        chat: terms.chat,
        recordings: found.recordings.into_iter().map(Recording::from).collect(),
    };
    Ok(([(header::CACHE_CONTROL, "private, no-store")], Json(listed)))
}

/// Export a recording as one MP4 file
///
/// The token needs `video.roomAdmin`. The list of recordings shows the progress.
#[utoipa::path(post, path = "/recordings/{room}/{id}/export", operation_id = "export_recording", tag = "recordings",
    params(("room" = String, Path, description = "Room name"), ("id" = String, Path, description = "The recording's ID")),
    responses((status = OK, description = "The recording", body = Recording), Errors))]
pub(super) async fn export(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    caller: Caller,
) -> Result<Json<Recording>, ApiError> {
    let (Path((room, id)), streams) = (path?, &shared.streams);
    let action = Action::Export(Room::new(&room)?);
    let access = caller.authorize(REPLAY, action).await?.access;
    let request = FindRecordingsRequest {
        tenant: access.room.tenant.to_string(),
        room,
        id,
        exporter: Some(access.identity),
        ..FindRecordingsRequest::default()
    };
    match controller::find_recordings(&streams.node, request)
        .await
        .map(|mut found| found.recordings.pop())
    {
        Ok(Some(found)) => Ok(Json(found.into())),
        Ok(None) => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "unknown_recording",
            "the room has no such recording".into(),
        )),
        Err(ClaimError::Refused { message }) => Err(ApiError::new(
            StatusCode::CONFLICT,
            "export_refused",
            message,
        )),
        Err(error) => Err(ReplayError::from(error).into()),
    }
}

/// Get a file of a recording
///
/// `manifest.json`, `streams/STREAM/index.m3u8` and its segments, `streams/STREAM/download.mp4` (with `Range`),
/// `messages/N.jsonl`, `chat.txt`, `outline.json`, `slides/DECK/PAGE`, `captions/LANGUAGE.vtt` or `lesson.mp4` (with `Range`).
/// All users get the same link, so shared caches may keep the responses.
#[utoipa::path(get, path = "/replay/{link}/{*file}", operation_id = "get_replay", tag = "recordings", security(()),
    params(
        ("link" = String, Path, description = "The signed part of a recording's `url`"),
        ("*file" = String, Path, description = "The file's path"),
        Clip,
    ),
    responses(
        (status = OK, description = "The file", body = Vec<u8>, content_type = "application/octet-stream"),
        (status = PARTIAL_CONTENT, description = "A range of `download.mp4`", body = Vec<u8>, content_type = "video/mp4"),
        Errors,
    ))]
pub(super) async fn file(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    clip: Result<Query<Clip>, QueryRejection>,
    request: HeaderMap,
) -> Result<Response, ApiError> {
    let Path((link, file)) = path?;
    let clip = clip.map_err(|why| ApiError::new(why.status(), "bad_request", why.body_text()))?;
    let time = clip.from.unwrap_or(0)..clip.to.unwrap_or(u64::MAX);
    shared.rooms.admission.admit(REPLAY)?;
    let replay = shared.replays.get(&link, &file, time).await?;
    let room = replay.room.clone();
    let count =
        move |bytes: &bytes::Bytes| shared.rooms.count_stored(&room, REPLAY.bytes, bytes.len());
    let headers = [
        (header::CONTENT_TYPE, replay.content_type.to_owned()),
        (
            header::CACHE_CONTROL,
            format!("public, max-age={}", replay.lifetime_s),
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
    ];
    // Names have only characters that need no escaping.
    let name = file
        .split('/')
        .nth(1)
        .or(file.split('.').next())
        .unwrap_or_default();
    let saved_as = |extension: &str| {
        let value = format!(
            "attachment; filename=\"{}-{name}.{extension}\"",
            replay.room.room
        );
        [(header::CONTENT_DISPOSITION, value)]
    };
    let download = match replay.content {
        Content::Whole(bytes) => {
            count(&bytes);
            return Ok((headers, bytes).into_response());
        }
        Content::Text(text) => {
            let body = Body::from_stream(text.inspect_ok(count));
            return Ok((headers, saved_as("txt"), body).into_response());
        }
        Content::Download(download) => download,
    };
    let (size, etag) = (download.size(), download.etag.clone());
    let is_same = request.get(header::IF_RANGE).is_none_or(|it| *it == *etag);
    let (status, content_range, range) =
        match part(request.get(header::RANGE).filter(|_| is_same), size) {
            Ok(part) => part,
            Err(refusal) => return Ok(refusal.into_response()),
        };
    let more = [
        (
            header::CONTENT_LENGTH,
            (range.end - range.start).to_string(),
        ),
        (header::ACCEPT_RANGES, "bytes".into()),
        (header::ETAG, etag),
    ];
    let body = Body::from_stream(download.read(range).inspect_ok(count));
    Ok((status, headers, more, content_range, saved_as("mp4"), body).into_response())
}

impl From<ReplayError> for ApiError {
    fn from(error: ReplayError) -> ApiError {
        let (status, slug) = match error {
            ReplayError::Refused(_) => (StatusCode::FORBIDDEN, "link_invalid"),
            ReplayError::Expired => (StatusCode::FORBIDDEN, "link_expired"),
            ReplayError::NotShared(_) => (StatusCode::FORBIDDEN, "not_shared"),
            ReplayError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            ReplayError::UnknownFile => (StatusCode::NOT_FOUND, "unknown_file"),
            ReplayError::Damaged => (StatusCode::NOT_FOUND, "segment_damaged"),
            ReplayError::Missing => (StatusCode::NOT_FOUND, "recording_missing"),
            ReplayError::NotExported => (StatusCode::NOT_FOUND, "not_exported"),
            ReplayError::Converting(_) => (StatusCode::SERVICE_UNAVAILABLE, "converting"),
            ReplayError::NotConvertible(_) => (StatusCode::NOT_FOUND, "not_convertible"),
            ReplayError::SeveralCodecs => (StatusCode::CONFLICT, "several_codecs"),
        };
        ApiError::new(status, slug, error.to_string())
    }
}
