//! `/rtc`, `/settings/regions`, `/agent` and `/twirp`: LiveKit's protocol for clients, agents and servers.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{
        Path, State,
        rejection::BytesRejection,
        ws::{WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    },
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_livekit::{Refusal, TwirpError};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    webrtc::check_type,
};
use crate::shared::Shared;

/// A call to the server API: the longest data packet in base64, and its destinations.
pub(super) const MAX_BODY: usize = 256 << 10;

type App = State<Arc<Shared>>;
type Upgrade = Result<WebSocketUpgrade, WebSocketUpgradeRejection>;

/// Join a room with two peer connections
///
/// Upgrades to the WebSocket of LiveKit's signalling. The room is that of the token.
#[utoipa::path(get, path = "/rtc", operation_id = "join_livekit", tag = "LiveKit",
    params(("access_token" = Option<String>, Query, description = "The token, if it is not in a header")),
    responses((status = SWITCHING_PROTOCOLS, description = "The WebSocket is open"), Errors))]
pub(super) async fn connect(
    State(shared): App,
    caller: Caller,
    upgrade: Upgrade,
) -> Result<Response, ApiError> {
    let upgrade =
        upgrade.map_err(|e| ApiError::new(e.status(), "not_a_websocket", e.body_text()))?;
    Ok(shared.livekit.accept(caller.livekit(), upgrade).await?)
}

/// Join a room with one peer connection
#[utoipa::path(get, path = "/rtc/v1", operation_id = "join_livekit_v1", tag = "LiveKit",
    params(
        ("access_token" = Option<String>, Query, description = "The token, if it is not in a header"),
        ("join_request" = String, Query, description = "A `WrappedJoinRequest` in base64"),
    ),
    responses((status = SWITCHING_PROTOCOLS, description = "The WebSocket is open"), Errors))]
pub(super) async fn connect_v1(
    app: App,
    caller: Caller,
    upgrade: Upgrade,
) -> Result<Response, ApiError> {
    connect(app, caller, upgrade).await
}

/// Check whether a client could join
///
/// SDKs ask after their WebSocket was refused. Also at `/rtc/v1/validate`.
#[utoipa::path(get, path = "/rtc/validate", operation_id = "validate_livekit", tag = "LiveKit",
    params(("access_token" = Option<String>, Query, description = "The token, if it is not in a header")),
    responses((status = OK, description = "It could", body = String), Errors))]
pub(super) async fn validate(State(shared): App, caller: Caller) -> Result<&'static str, ApiError> {
    shared.livekit.validate(&caller.livekit()).await?;
    Ok("success")
}

/// List the best edges for a client
#[utoipa::path(get, path = "/settings/regions", operation_id = "list_livekit_regions", tag = "LiveKit",
    responses((status = OK, description = "`RegionSettings`, with one entry for each edge", body = Object), Errors))]
pub(super) async fn regions(State(shared): App, caller: Caller) -> Result<Response, ApiError> {
    Ok(Json(shared.livekit.regions(&caller.livekit()).await?).into_response())
}

/// Register an agent's worker
///
/// Upgrades to the WebSocket on which it gets jobs. The token needs `video.agent`, and a key that may call the server API.
#[utoipa::path(get, path = "/agent", operation_id = "register_livekit_worker", tag = "LiveKit",
    responses((status = SWITCHING_PROTOCOLS, description = "The WebSocket is open"), Errors))]
pub(super) async fn worker(
    State(shared): App,
    caller: Caller,
    upgrade: Upgrade,
) -> Result<Response, ApiError> {
    let upgrade =
        upgrade.map_err(|e| ApiError::new(e.status(), "not_a_websocket", e.body_text()))?;
    Ok(shared
        .livekit
        .accept_worker(caller.livekit(), upgrade)
        .await?)
}

/// Call the server API
///
/// Twirp, in Protocol Buffers or JSON. The token's key must belong to a tenant, and be allowed to call it.
#[utoipa::path(post, path = "/twirp/{service}/{method}", operation_id = "call_livekit", tag = "LiveKit",
    params(
        ("service" = String, Path, description = "`livekit.RoomService`, `livekit.Egress` or `livekit.AgentDispatchService`"),
        ("method" = String, Path, description = "Such as `ListParticipants`"),
    ),
    request_body = Object,
    responses((status = OK, description = "The method's response", body = Object),
        (status = "default", description = "A Twirp error, with `code` and `msg`", body = Object)))]
pub(super) async fn twirp(
    State(shared): App,
    Path((service, method)): Path<(String, String)>,
    (caller, headers): (Caller, HeaderMap),
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, TwirpError> {
    let is_json = check_type(&headers, "application/json").is_ok();
    let body = body.map_err(|why| TwirpError::malformed(why.body_text()))?;
    let call = longspan_livekit::Call {
        service: &service,
        method: &method,
        token: caller.token(),
        is_json,
        body: &body,
    };
    let content_type = if is_json {
        "application/json"
    } else {
        "application/protobuf"
    };
    Ok((
        [(header::CONTENT_TYPE, content_type)],
        shared.livekit.call(call).await?,
    )
        .into_response())
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> ApiError {
        let unavailable = |slug, why| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, slug, why);
        match refusal {
            Refusal::Denied(denied) => denied.into(),
            Refusal::GoingAway(away) => away.into(),
            Refusal::TooManyRooms(error) => error.into(),
            Refusal::WebRtc(error) => error.into(),
            Refusal::Invalid(why) => ApiError::new(StatusCode::BAD_REQUEST, "invalid_join", why),
            Refusal::Full(limit) => {
                unavailable("too_many_participants", refusal.to_string()).with_limit(limit)
            }
            Refusal::Unavailable(why) => unavailable("unavailable", why),
        }
    }
}
