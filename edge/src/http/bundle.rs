//! `/webrtc/ROOM`: one WebRTC session that watches and publishes many streams.

use std::sync::Arc;

use axum::{
    Json,
    extract::{
        Path, State,
        rejection::{JsonRejection, PathRejection},
    },
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use longspan_media::VideoSource;
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::metrics::rejected;
use longspan_webrtc::{Refusals, Role, View, Wanted};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    webrtc::{self, server},
};
use crate::shared::Shared;

type App = State<Arc<Shared>>;
type SessionPath = Result<Path<(String, String)>, PathRejection>;

/// All streams that a WebRTC session is to have.
#[derive(Deserialize, ToSchema)]
pub(super) struct SessionRequest {
    /// An SDP offer. A new session needs one, and so do new media sections.
    sdp: Option<String>,
    /// At most 32. Streams that are no longer listed end.
    streams: Vec<SessionStream>,
}

/// A stream of a WebRTC session.
#[derive(Deserialize, ToSchema)]
struct SessionStream {
    /// Chosen by the client. A new ID adds the stream. Of a known one only `video_off`, and `height`, `screen` and `speaker`
    /// of a watched stream, can change.
    id: u32,
    /// The stream's name.
    stream: String,
    /// Whether the client publishes it. Default: the client watches it.
    #[serde(default)]
    publish: bool,
    /// The `a=mid` of its audio section.
    audio: Option<String>,
    /// The `a=mid` of its video section, which should be next to the audio section.
    video: Option<String>,
    /// Whether the video is a shared screen.
    #[serde(default)]
    screen: bool,
    /// Whether the publisher's video is off. The edge then drops its frames, and viewers get black.
    #[serde(default)]
    video_off: bool,
    /// Whether the video shows the active speaker.
    #[serde(default)]
    speaker: bool,
    /// The displayed height in device pixels; 0 for audio only. Default: the highest resolution.
    height: Option<u32>,
}

/// The result of a request about a WebRTC session.
#[derive(Serialize, ToSchema)]
pub(super) struct SessionResponse {
    /// The answer, if the request had an offer.
    #[serde(skip_serializing_if = "Option::is_none")]
    sdp: Option<String>,
    /// The new streams that were not added.
    refused: Vec<RefusedStream>,
}

/// A stream that was not added to a WebRTC session.
#[derive(Serialize, ToSchema)]
struct RefusedStream {
    /// The ID from the request.
    id: u32,
    /// The error that WHIP or WHEP would return.
    reason: ApiError,
}

/// Open a session for many streams
///
/// The streams share one connection and one bandwidth budget. If all are refused, the response is the first one's error.
#[utoipa::path(post, path = "/webrtc/{room}", operation_id = "open_webrtc", tag = "WebRTC",
    params(("room" = String, Path, description = "Room name")),
    request_body = SessionRequest,
    responses(
        (status = CREATED, description = "The session is open", body = SessionResponse,
            headers(("Location" = String, description = "The session's URL"), ("ETag" = String, description = "Its version"),
                ("Link" = String, description = "A STUN or TURN server with its credentials; one header for each"))),
        Errors,
    ))]
pub(super) async fn open(
    State(shared): App,
    room: Result<Path<String>, PathRejection>,
    caller: Caller,
    body: Result<Json<SessionRequest>, JsonRejection>,
) -> Result<Response, ApiError> {
    let room = Room::new(&room?.0)?;
    let (offer, wanted) = parse(body)?;
    let opening =
        server(&shared)?.open_bundle(caller.webrtc(&room), offer.unwrap_or_default(), &wanted);
    let (opened, user, refusals) = opening.await?;
    let headers = webrtc::session_headers(&shared, &format!("/webrtc/{room}"), &user, &opened);
    Ok((
        StatusCode::CREATED,
        headers,
        response(Some(opened.answer), refusals),
    )
        .into_response())
}

/// Change a session's streams
///
/// Only new streams need a token. A session accepts 50 changes in 10 s, and ends after 15 s without a stream.
#[utoipa::path(put, path = "/webrtc/{room}/{session}", operation_id = "update_webrtc", tag = "WebRTC",
    params(
        ("room" = String, Path, description = "Room name"),
        ("session" = String, Path, description = "From the `Location` header"),
    ),
    request_body = SessionRequest,
    responses((status = OK, description = "The session is changed", body = SessionResponse), Errors))]
pub(super) async fn update(
    State(shared): App,
    path: SessionPath,
    caller: Caller,
    body: Result<Json<SessionRequest>, JsonRejection>,
) -> Result<Json<SessionResponse>, ApiError> {
    let Path((room, session)) = path?;
    let room = Room::new(&room)?;
    let (offer, wanted) = parse(body)?;
    let changing = server(&shared)?.change_bundle(&session, caller.webrtc(&room), offer, &wanted);
    let (answer, refusals) = changing.await?;
    Ok(response(answer, refusals))
}

/// Check a session
#[utoipa::path(get, path = "/webrtc/{room}/{session}", operation_id = "show_webrtc", tag = "WebRTC", security(()),
    params(
        ("room" = String, Path, description = "Room name"),
        ("session" = String, Path, description = "From the `Location` header"),
    ),
    responses((status = NO_CONTENT, description = "The session exists"), Errors))]
pub(super) async fn show(app: App, path: SessionPath) -> Result<Response, ApiError> {
    webrtc::show(&app, &path?.1)
}

/// Restart ICE, or trickle candidates
#[utoipa::path(patch, path = "/webrtc/{room}/{session}", operation_id = "change_webrtc", tag = "WebRTC", security(()),
    params(
        ("room" = String, Path, description = "Room name"),
        ("session" = String, Path, description = "From the `Location` header"),
        ("If-Match" = String, Header, description = "The session's ETag, or `*` to restart ICE"),
    ),
    request_body(description = "An SDP fragment", content = String, content_type = "application/trickle-ice-sdpfrag"),
    responses(
        (status = OK, description = "ICE is restarted", body = String, content_type = "application/trickle-ice-sdpfrag"),
        (status = NO_CONTENT, description = "The candidates are accepted"),
        Errors,
    ))]
pub(super) async fn restart(
    app: App,
    path: SessionPath,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    webrtc::change(&app, &path?.1, headers, body).await
}

/// End a session
#[utoipa::path(delete, path = "/webrtc/{room}/{session}", operation_id = "end_webrtc", tag = "WebRTC", security(()),
    params(
        ("room" = String, Path, description = "Room name"),
        ("session" = String, Path, description = "From the `Location` header"),
    ),
    responses((status = OK, description = "The session has ended"), Errors))]
pub(super) async fn end(app: App, path: SessionPath) -> Result<StatusCode, ApiError> {
    webrtc::end(&app, &path?.1).await
}

fn parse(
    body: Result<Json<SessionRequest>, JsonRejection>,
) -> Result<(Option<String>, Vec<Wanted>), ApiError> {
    let Json(request) =
        body.map_err(|error| ApiError::new(error.status(), "invalid_body", error.body_text()))?;
    let wanted = request.streams.into_iter().map(|stream| {
        let role = match (stream.publish, stream.screen) {
            (true, is_screen) => Role::Publish {
                source: match is_screen {
                    true => VideoSource::Screen,
                    false => VideoSource::Camera,
                },
                is_video_off: stream.video_off,
            },
            (false, is_screen) => Role::Watch(View {
                height: stream.height,
                is_screen,
                is_speaker: stream.speaker,
            }),
        };
        Ok(Wanted {
            id: stream.id,
            stream: Stream::new(&stream.stream)?,
            role,
            audio: stream.audio,
            video: stream.video,
        })
    });
    Ok((request.sdp, wanted.collect::<Result<_, ApiError>>()?))
}

fn response(sdp: Option<String>, refusals: Refusals) -> Json<SessionResponse> {
    let refused = refusals.into_iter().map(|(id, error)| {
        let reason = ApiError::from(error);
        rejected(reason.slug());
        RefusedStream { id, reason }
    });
    let refused = refused.collect();
    Json(SessionResponse { sdp, refused })
}
