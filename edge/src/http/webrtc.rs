//! `/whip/…` and `/whep/…`: browsers publish (RFC 9725) and watch (draft-ietf-wish-whep) over WebRTC.

use std::sync::Arc;

use axum::{
    Router,
    extract::{DefaultBodyLimit, Path, State, rejection::PathRejection},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{patch, post},
};

use super::{ApiError, App, Caller, admit, stream_name};
use crate::{
    auth::Verb,
    media::Catalog,
    rooms::origin,
    shared::Shared,
    webrtc::{self, ChangeError, Credentials, MAX_FRAGMENT, MAX_OFFER, OfferError, Opened, Server},
    webrtc_server,
};

const SDP: &str = "application/sdp";
const FRAGMENT: &str = "application/trickle-ice-sdpfrag";
const ACCEPT_PATCH: HeaderName = HeaderName::from_static("accept-patch");

pub(super) fn router() -> Router<Arc<Shared>> {
    let session = || patch(change).delete(end);
    Router::new()
        .route("/whip/{room}/{stream}", post(publish))
        .route("/whep/{room}/{stream}", post(play))
        .route("/whip/{room}/{stream}/{session}", session())
        .route("/whep/{room}/{stream}/{session}", session())
        // The handlers refuse less, and say why.
        .layer(DefaultBodyLimit::max(2 * MAX_OFFER))
}

type Names = Result<Path<(String, String)>, PathRejection>;

async fn publish(
    State(shared): App,
    path: Names,
    caller: Caller,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    let Path((room, stream)) = path?;
    let stream = stream_name(&stream)?;
    let access = admit(
        &shared,
        &caller,
        &room,
        Verb::Publish,
        Some(&stream),
        "whip",
    )
    .await?;
    check_type(&headers, SDP)?;
    shared.admission.admit_http()?;
    let server = server(&shared)?;
    let path = format!("/whip/{}/{stream}", access.room.room);
    let name = (access.room.clone(), stream.clone());
    let (opened, incoming) = server.publish(body, name).await?;
    // Dropping `incoming` ends the session.
    let publication = shared.claim(&access, stream, "whip").await?;
    let publishing = webrtc_server::publish(shared.clone(), publication, incoming, access);
    shared.tasks.spawn(publishing);
    Ok(created(&shared, &path, opened))
}

async fn play(
    State(shared): App,
    path: Names,
    caller: Caller,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    let Path((room, stream)) = path?;
    let stream = stream_name(&stream)?;
    let access = admit(&shared, &caller, &room, Verb::Watch, Some(&stream), "whep").await?;
    check_type(&headers, SDP)?;
    let server = server(&shared)?;
    let viewer = shared.live.watch_rtc(&access.room, &stream)?;
    // Who is early learns later whether the stream suits.
    let room = shared
        .rooms
        .get(&access.room)
        .map_err(crate::live::WatchError::from)?;
    if let Some(state) = room.known(shared.limits.room_wait).await
        && let Some(origin) = origin(&state, &stream)
        && let Some(catalog) = shared.live.catalog(&access.room, &stream, &origin).await
    {
        check_playable(&catalog)?;
    }
    let opened = server.play(body, viewer).await?;
    Ok(created(
        &shared,
        &format!("/whep/{}/{stream}", access.room.room),
        opened,
    ))
}

/// Refuses what WebRTC players cannot show.
fn check_playable(catalog: &Catalog) -> Result<(), ApiError> {
    let why = match catalog.video() {
        Some(video) if !video.codec.starts_with("avc1") => format!(
            "the stream's video is {}, and WebRTC has H.264 here; watch it by HLS or MP4",
            video.codec
        ),
        Some(video) if video.b_frames => {
            "the stream has B-frames, which WebRTC cannot show: set B-frames \
             (bframes, bf) to 0 in the encoder, or its tune to zerolatency, or watch by HLS or MP4"
                .to_owned()
        }
        _ => return Ok(()),
    };
    let status = StatusCode::NOT_ACCEPTABLE;
    Err(ApiError::new(status, "unsupported_by_webrtc", why))
}

/// Trickles candidates, which an edge does not need, or restarts ICE.
async fn change(
    State(shared): App,
    Path((_, _, session)): Path<(String, String, String)>,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    check_type(&headers, FRAGMENT)?;
    if body.len() > MAX_FRAGMENT {
        return Err(OfferError::TooLarge.into());
    }
    let server = server(&shared)?;
    let version = server.version(&session).ok_or(ChangeError::Unknown)?;
    let expected = headers
        .get(header::IF_MATCH)
        .and_then(|it| it.to_str().ok());
    let expected = expected.ok_or_else(|| {
        ApiError::new(
            StatusCode::PRECONDITION_REQUIRED,
            "etag_missing",
            "If-Match is missing: the session's ETag, or * to restart ICE".to_owned(),
        )
    })?;
    let restarts = matches!(expected, "*" | "\"*\"");
    if !restarts && expected != etag(&version) {
        return Err(ChangeError::Version(version).into());
    }
    let Some(credentials) = Credentials::parse(&body).filter(|_| restarts) else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let restarted = server.restart(&session, |offer| credentials.replace_in(offer));
    let (answer, version) = restarted.await?;
    let headers = [
        (header::CONTENT_TYPE, FRAGMENT.to_owned()),
        (header::ETAG, etag(&version)),
    ];
    Ok((headers, webrtc::fragment_of(&answer)).into_response())
}

async fn end(
    State(shared): App,
    Path((_, _, session)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    match server(&shared)?.close(&session).await {
        true => Ok(StatusCode::OK),
        false => Err(ChangeError::Unknown.into()),
    }
}

fn created(shared: &Shared, path: &str, opened: Opened) -> Response {
    // Where several edges have one name, only the absolute URL leads back here.
    let edge = shared.session_url.as_deref().unwrap_or_default();
    let headers = [
        (header::CONTENT_TYPE, SDP.to_owned()),
        (header::LOCATION, format!("{edge}{path}/{}", opened.name)),
        (header::ETAG, etag(&opened.version)),
        (ACCEPT_PATCH, FRAGMENT.to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (StatusCode::CREATED, headers, opened.answer).into_response()
}

fn etag(version: &str) -> String {
    format!("\"{version}\"")
}

fn check_type(headers: &HeaderMap, wanted: &str) -> Result<(), ApiError> {
    let given = headers.get(header::CONTENT_TYPE);
    let given = given.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let essence = given.split(';').next().unwrap_or_default().trim();
    if essence.eq_ignore_ascii_case(wanted) {
        return Ok(());
    }
    let why = format!("the request has the type {given:?}; it must be {wanted}");
    Err(ApiError::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported_type",
        why,
    ))
}

fn server(shared: &Shared) -> Result<&Server, ApiError> {
    let unavailable =
        |error, why: &str| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error, why.to_owned());
    let server = shared.webrtc.as_ref();
    server.ok_or_else(|| {
        unavailable(
            "webrtc_off",
            "this edge has no UDP port for WebRTC: see webrtc.listen",
        )
    })
}

impl From<OfferError> for ApiError {
    fn from(error: OfferError) -> ApiError {
        let status = match &error {
            OfferError::Invalid(_) => StatusCode::BAD_REQUEST,
            OfferError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            OfferError::Codecs(_) | OfferError::VideoCodec(_) => StatusCode::NOT_ACCEPTABLE,
            OfferError::Busy(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError::new(status, error.slug(), error.to_string())
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> ApiError {
        let message = error.to_string();
        match error {
            ChangeError::Unknown => {
                ApiError::new(StatusCode::NOT_FOUND, "unknown_session", message)
            }
            ChangeError::Version(_) => {
                ApiError::new(StatusCode::PRECONDITION_FAILED, "etag_differs", message)
            }
            ChangeError::Offer(error) => error.into(),
        }
    }
}

/// The header that names what `POST` takes (RFC 9725 §4.2), for `OPTIONS`.
pub(super) fn accept_post(path: &str) -> Option<HeaderValue> {
    let is_endpoint = path.starts_with("/whip/") || path.starts_with("/whep/");
    is_endpoint.then(|| HeaderValue::from_static(SDP))
}
