//! `/api/v1/rooms/ROOM/…`: the operator API's routes for one room, for users whose token has `roomAdmin`.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{
        Path, State,
        rejection::{BytesRejection, PathRejection},
    },
    http::{HeaderMap, HeaderName, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use longspan_proto::{control::HttpRequest, ids::Room};
use longspan_relay::node::ClaimError;
use longspan_rooms::{Action, Protocol, controller};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
};
use crate::shared::Shared;

/// As at the controller.
pub(super) const MAX_BODY: usize = 16 << 10;

/// Moderate a room
///
/// With a token that has `video.roomAdmin`, sends a request to the operator API and returns its response. All
/// operations with the role `room_admin` are available, such as `POST participants/IDENTITY/remove` and `POST end`.
#[utoipa::path(post, path = "/api/v1/rooms/{room}/{*operation}", operation_id = "moderate_room", tag = "rooms",
    params(
        ("room" = String, Path, description = "Room name"),
        ("*operation" = String, Path, description = "The rest of the operation's path"),
    ),
    request_body = Option<Object>,
    responses((status = OK, description = "The response of the operator API", body = Object), Errors))]
pub(super) async fn forward(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<Vec<String>>, PathRejection>,
    (method, uri, headers): (Method, Uri, HeaderMap),
    caller: Caller,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ApiError> {
    let room = Room::new(path?.first().map_or("", String::as_str))?;
    let action = Action::Administer(room);
    let permit = caller.authorize(Protocol::http("http"), action).await?;
    let body = body.map_err(|why| ApiError::new(why.status(), "bad_request", why.body_text()))?;
    let accept = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok());
    let request = HttpRequest {
        method: method.to_string(),
        uri: uri
            .path_and_query()
            .map(ToString::to_string)
            .unwrap_or_default(),
        headers: accept
            .map(|it| (header::ACCEPT.to_string(), it.to_owned()))
            .into_iter()
            .collect(),
        body,
    };
    let (room, identity) = (&permit.access.room, &permit.access.identity);
    let reply = controller::control_room(&shared.streams.node, room, identity, &request).await;
    let reply = reply.map_err(|error| {
        let status = match error {
            ClaimError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_GATEWAY,
        };
        ApiError::new(status, "unavailable", error.to_string())
    })?;
    let status = u16::try_from(reply.status)
        .ok()
        .and_then(|it| StatusCode::from_u16(it).ok());
    let headers = reply.headers.iter();
    let headers = headers
        .filter_map(|(name, value)| Some((name.parse::<HeaderName>().ok()?, value.parse().ok()?)));
    let headers: HeaderMap = headers.collect();
    Ok((
        status.unwrap_or(StatusCode::BAD_GATEWAY),
        headers,
        reply.body,
    )
        .into_response())
}
