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
use longspan_proto::{control::HttpRequest, ids::Room, user_token::Role};
use longspan_relay::node::ClaimError;
use longspan_rooms::{Action, Protocol, controller};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
    room_actions::Request,
};
use crate::shared::Shared;

/// As at the controller.
pub(super) const MAX_BODY: usize = 16 << 10;

/// Moderate a room
///
/// With a token that has `video.roomAdmin`, all operations of the operator API with the role `room_admin` are
/// available, such as `POST participants/IDENTITY/remove` and `POST end`.
/// The edge enforces a moderation at once. While no controller answers, it also serves the other operations that a
/// class needs, and the rest get 503.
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
    let path = path?;
    let room = Room::new(path.first().map_or("", String::as_str))?;
    let action = Action::Administer(room);
    let permit = caller.authorize(Protocol::http("http"), action).await?;
    let operation = path.get(1).map_or("", String::as_str);
    if permit.access.role == Some(Role::Assistant)
        && method == Method::POST
        && matches!(
            operation.split('/').next(),
            Some("end" | "recordings" | "state" | "messages")
        )
    {
        let why =
            "an assistant cannot end the class, start or stop a recording, or write as the backend";
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            why.into(),
        ));
    }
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
    let (node, room) = (&shared.rooms.node, shared.rooms.get(&permit.access.room)?);
    let local = Request {
        shared: &shared,
        room: &room,
        actor: &permit.access.identity,
        method: &method,
        operation,
        uri: &uri,
        body: &request.body,
    };
    if let Some(((target, restricts), rank)) = local.target().zip(permit.access.rank()) {
        (shared
            .rooms
            .check_rank(&room, (local.actor, rank), target, restricts))
        .await?;
    }
    if (local.is_moderation() || controller::acts_at_once(node))
        && let Some(response) = local.serve().await?
    {
        return Ok(response);
    }
    let reply = controller::administer(node, &room, local.actor, &request).await;
    if controller::is_left_to_edge(node, &reply)
        && let Some(response) = local.serve().await?
    {
        return Ok(response);
    }
    let reply = reply.map_err(|error| {
        let (status, why) = match error {
            ClaimError::Unavailable(_) => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("this operation needs a controller: {error}"),
            ),
            _ => (StatusCode::BAD_GATEWAY, error.to_string()),
        };
        ApiError::new(status, "unavailable", why)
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
