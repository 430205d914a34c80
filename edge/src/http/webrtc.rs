//! `/whip/…` and `/whep/…`: browsers publish (RFC 9725) and watch (draft-ietf-wish-whep) over WebRTC.

use std::sync::Arc;

use axum::{
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, IntoResponseParts, Response},
};
use longspan_access::auth::Access;
use longspan_media::VideoSource;
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::Action;
use longspan_webrtc::{
    ChangeError, Credentials, MAX_FRAGMENT, OfferError, OpenError, Opened, Server, WHEP, WHIP,
    fragment_of,
};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    ice,
};
use crate::shared::Shared;

pub(super) const SDP: &str = "application/sdp";
const FRAGMENT: &str = "application/trickle-ice-sdpfrag";
const ACCEPT_PATCH: HeaderName = HeaderName::from_static("accept-patch");

type App = State<Arc<Shared>>;
type Names = Result<Path<(String, String)>, PathRejection>;
type SessionPath = Path<(String, String, String)>;

/// Publish a stream by WHIP
///
/// Accepts a stream key in place of a token.
#[utoipa::path(post, path = "/whip/{room}/{stream}", operation_id = "publish_whip", tag = "WebRTC",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
        ("content" = Option<String>, Query, description = "`screen`: viewers keep the last image when video stops. \
            Default: `camera`, where they get black"),
    ),
    request_body(description = "The SDP offer", content = String, content_type = "application/sdp"),
    responses(
        (status = CREATED, description = "The SDP answer", body = String, content_type = "application/sdp",
            headers(("Location" = String, description = "The session's URL"), ("ETag" = String, description = "Its version"),
                ("Link" = String, description = "A STUN or TURN server with its credentials; one header for each"))),
        Errors,
    ))]
pub(super) async fn publish(
    State(shared): App,
    path: Names,
    caller: Caller,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    let Path((room, stream)) = path?;
    let action = Action::Publish(Some((Room::new(&room)?, Stream::new(&stream)?)));
    let permit = caller.authorize(WHIP, action).await?;
    check_type(&headers, SDP)?;
    shared.rooms.admission.admit(WHIP)?;
    let source = caller
        .parameter("content")
        .map(|content| content.parse::<VideoSource>())
        .transpose();
    let source = source.map_err(|error| {
        ApiError::new(StatusCode::BAD_REQUEST, "invalid_query", error.to_string())
    })?;
    let user = permit.access.clone();
    let agent = headers
        .get(header::USER_AGENT)
        .and_then(|it| it.to_str().ok());
    let opened = server(&shared)?
        .publish(
            permit,
            body,
            source.unwrap_or_default(),
            agent.unwrap_or_default(),
        )
        .await?;
    Ok(created(
        &shared,
        &format!("/whip/{room}/{stream}"),
        &user,
        opened,
    ))
}

/// Play a stream by WHEP
///
/// The stream need not be published yet.
#[utoipa::path(post, path = "/whep/{room}/{stream}", operation_id = "play_whep", tag = "WebRTC",
    params(("room" = String, Path, description = "Room name"), ("stream" = String, Path, description = "Stream name")),
    request_body(description = "The SDP offer", content = String, content_type = "application/sdp"),
    responses(
        (status = CREATED, description = "The SDP answer", body = String, content_type = "application/sdp",
            headers(("Location" = String, description = "The session's URL"), ("ETag" = String, description = "Its version"),
                ("Link" = String, description = "A STUN or TURN server with its credentials; one header for each"))),
        Errors,
    ))]
pub(super) async fn play(
    State(shared): App,
    path: Names,
    caller: Caller,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    let Path((room, stream)) = path?;
    let action = Action::Watch(Room::new(&room)?, Stream::new(&stream)?);
    let permit = caller.authorize(WHEP, action).await?;
    check_type(&headers, SDP)?;
    let user = permit.access.clone();
    let opened = server(&shared)?.play(permit, body).await?;
    Ok(created(
        &shared,
        &format!("/whep/{room}/{stream}"),
        &user,
        opened,
    ))
}

/// Declares the operations that are the same for WHIP and WHEP. A session's URL is its credential.
macro_rules! session_operations {
    ($endpoint:literal, $check:ident, $path:literal, $show:ident, $change:ident, $end:ident) => {
        /// Check the endpoint
        #[utoipa::path(get, path = $endpoint, tag = "WebRTC", security(()),
            params(
                ("room" = String, Path, description = "Room name"),
                ("stream" = String, Path, description = "Stream name"),
            ),
            responses((status = NO_CONTENT, description = "It accepts offers"), Errors))]
        pub(super) async fn $check(app: App, path: Names) -> Result<Response, ApiError> {
            check(app, path)
        }

        /// Check a session
        #[utoipa::path(get, path = $path, tag = "WebRTC", security(()),
            params(
                ("room" = String, Path, description = "Room name"),
                ("stream" = String, Path, description = "Stream name"),
                ("session" = String, Path, description = "From the `Location` header"),
            ),
            responses((status = NO_CONTENT, description = "The session exists"), Errors))]
        pub(super) async fn $show(app: App, path: SessionPath) -> Result<Response, ApiError> {
            show(&app, &path.2)
        }

        /// Restart ICE, or trickle candidates
        #[utoipa::path(patch, path = $path, tag = "WebRTC", security(()),
            params(
                ("room" = String, Path, description = "Room name"),
                ("stream" = String, Path, description = "Stream name"),
                ("session" = String, Path, description = "From the `Location` header"),
                ("If-Match" = String, Header, description = "The session's ETag, or `*` to restart ICE"),
            ),
            request_body(description = "An SDP fragment", content = String, content_type = "application/trickle-ice-sdpfrag"),
            responses(
                (status = OK, description = "ICE is restarted", body = String, content_type = "application/trickle-ice-sdpfrag"),
                (status = NO_CONTENT, description = "The candidates are accepted"),
                Errors,
            ))]
        pub(super) async fn $change(app: App, path: SessionPath, headers: HeaderMap, body: String) -> Result<Response, ApiError> {
            change(&app, &path.2, headers, body).await
        }

        /// End a session
        #[utoipa::path(delete, path = $path, tag = "WebRTC", security(()),
            params(
                ("room" = String, Path, description = "Room name"),
                ("stream" = String, Path, description = "Stream name"),
                ("session" = String, Path, description = "From the `Location` header"),
            ),
            responses((status = OK, description = "The session has ended"), Errors))]
        pub(super) async fn $end(app: App, path: SessionPath) -> Result<StatusCode, ApiError> {
            end(&app, &path.2).await
        }
    };
}

session_operations!(
    "/whip/{room}/{stream}",
    check_whip,
    "/whip/{room}/{stream}/{session}",
    show_whip,
    change_whip,
    end_whip
);
session_operations!(
    "/whep/{room}/{stream}",
    check_whep,
    "/whep/{room}/{stream}/{session}",
    show_whep,
    change_whep,
    end_whep
);

/// An endpoint has no representation, but answers `GET` with success (RFC 9725 §4.1). Players recognize WHEP by the
/// content type.
fn check(State(shared): App, path: Names) -> Result<Response, ApiError> {
    let Path((room, stream)) = path?;
    Room::new(&room)?;
    Stream::new(&stream)?;
    server(&shared)?;
    Ok((StatusCode::NO_CONTENT, [(header::CONTENT_TYPE, SDP)]).into_response())
}

pub(super) fn show(shared: &Shared, session: &str) -> Result<Response, ApiError> {
    let version = server(shared)?
        .version(session)
        .ok_or(ChangeError::Unknown)?;
    let headers = [
        (header::ETAG, etag(&version)),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((StatusCode::NO_CONTENT, headers).into_response())
}

/// Trickles candidates, which an edge does not need, or restarts ICE.
pub(super) async fn change(
    shared: &Shared,
    session: &str,
    headers: HeaderMap,
    body: String,
) -> Result<Response, ApiError> {
    check_type(&headers, FRAGMENT)?;
    if body.len() > MAX_FRAGMENT {
        return Err(OfferError::TooLarge.into());
    }
    let server = server(shared)?;
    let version = server.version(session).ok_or(ChangeError::Unknown)?;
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
    let restarted = server.restart(session, |offer| credentials.replace_in(offer));
    let (answer, version) = restarted.await?;
    let headers = [
        (header::CONTENT_TYPE, FRAGMENT.to_owned()),
        (header::ETAG, etag(&version)),
    ];
    Ok((headers, fragment_of(&answer)).into_response())
}

pub(super) async fn end(shared: &Shared, session: &str) -> Result<StatusCode, ApiError> {
    match server(shared)?.close(session).await {
        true => Ok(StatusCode::OK),
        false => Err(ChangeError::Unknown.into()),
    }
}

pub(super) fn created(shared: &Shared, path: &str, user: &Access, opened: Opened) -> Response {
    let headers = session_headers(shared, path, user, &opened);
    let content_type = [(header::CONTENT_TYPE, SDP)];
    (StatusCode::CREATED, headers, content_type, opened.answer).into_response()
}

/// The headers that describe a new session.
pub(super) fn session_headers(
    shared: &Shared,
    path: &str,
    user: &Access,
    opened: &Opened,
) -> impl IntoResponseParts + use<> {
    // Where several edges have one name, only the absolute URL leads back here.
    let edge = shared.session_url.as_deref().unwrap_or_default();
    let headers = [
        (header::LOCATION, format!("{edge}{path}/{}", opened.name)),
        (header::ETAG, etag(&opened.version)),
        (ACCEPT_PATCH, FRAGMENT.to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (headers, ice::links(shared, user, opened))
}

fn etag(version: &str) -> String {
    format!("\"{version}\"")
}

pub(super) fn check_type(headers: &HeaderMap, wanted: &str) -> Result<(), ApiError> {
    let given = headers.get(header::CONTENT_TYPE);
    let given = given.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let essence = given.split(';').next().unwrap_or_default().trim();
    if essence.eq_ignore_ascii_case(wanted) {
        return Ok(());
    }
    let why = format!("the Content-Type is {given:?}; it must be {wanted}");
    Err(ApiError::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "unsupported_type",
        why,
    ))
}

pub(super) fn server(shared: &Shared) -> Result<&Server, ApiError> {
    let unavailable =
        |error, why: &str| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error, why.to_owned());
    let server = shared.webrtc.as_deref();
    server.ok_or_else(|| {
        unavailable(
            "webrtc_off",
            "this edge has no UDP port for WebRTC: see webrtc.listen",
        )
    })
}

impl From<OpenError> for ApiError {
    fn from(error: OpenError) -> ApiError {
        match error {
            OpenError::Denied(error) => error.into(),
            OpenError::Streams(why) => {
                ApiError::new(StatusCode::BAD_REQUEST, "invalid_streams", why)
            }
            OpenError::Offer(error) => error.into(),
            OpenError::Publish(error) => error.into(),
            OpenError::Watch(error) => error.into(),
            OpenError::Unplayable(why) => {
                ApiError::new(StatusCode::NOT_ACCEPTABLE, "unsupported_by_webrtc", why)
            }
        }
    }
}

impl From<OfferError> for ApiError {
    fn from(error: OfferError) -> ApiError {
        let status = match &error {
            OfferError::Invalid(_) => StatusCode::BAD_REQUEST,
            OfferError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            OfferError::Codecs(_) | OfferError::VideoCodec(_) | OfferError::StreamCodec(_) => {
                StatusCode::NOT_ACCEPTABLE
            }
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
            ChangeError::Streams(why) => OpenError::Streams(why).into(),
            ChangeError::TooOften(limit) => {
                ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_changes", message)
                    .with_limit(limit)
            }
            ChangeError::Offer(error) => error.into(),
        }
    }
}

/// The header that names what `POST` takes (RFC 9725 §4.2), for `OPTIONS`.
pub(super) fn accept_post(path: &str) -> Option<HeaderValue> {
    let path = path.strip_prefix("/go").unwrap_or(path);
    let is_endpoint = path.starts_with("/whip/") || path.starts_with("/whep/");
    is_endpoint.then(|| HeaderValue::from_static(SDP))
}
