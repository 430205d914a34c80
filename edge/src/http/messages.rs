//! `/rooms/ROOM/messages`: the WebSocket of a room's messages.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{
        Path, State,
        rejection::PathRejection,
        ws::{WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    },
    http::StatusCode,
    response::Response,
};
use longspan_messages::{JoinRefused, WEBSOCKET, shared_socket::SharedSocket};
use longspan_proto::ids::Room;
use longspan_rooms::Action;

use super::{
    caller::Caller,
    error::{ApiError, Errors},
};
use crate::shared::Shared;

/// Send and receive a room's messages
///
/// Upgrades to a WebSocket. The subprotocol selects JSON or CBOR.
#[utoipa::path(get, path = "/rooms/{room}/messages", operation_id = "join_messages", tag = "rooms",
    params(
        ("room" = String, Path, description = "Room name"),
        ("skips" = Option<u8>, Query, description = "`1`: state that was overwritten since may be left out"),
        ("history" = Option<u8>, Query, description = "`1`: the welcome has the newest retained `log` messages"),
    ),
    responses((status = SWITCHING_PROTOCOLS, description = "The WebSocket is open"), Errors))]
pub(super) async fn open(
    State(shared): State<Arc<Shared>>,
    room: Result<Path<String>, PathRejection>,
    caller: Caller,
    socket: Option<Extension<Arc<SharedSocket>>>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    let action = Action::Join(Room::new(&room?.0)?);
    let permit = caller.authorize(WEBSOCKET, action).await?;
    shared.streams.admit_unless_saturated(&permit)?;
    let upgrade =
        upgrade.map_err(|e| ApiError::new(e.status(), "not_a_websocket", e.body_text()))?;
    let socket = socket.map(|Extension(socket)| socket);
    Ok(shared
        .messages
        .accept(permit, upgrade, socket, caller.skips(), caller.history())?)
}

impl From<JoinRefused> for ApiError {
    fn from(refused: JoinRefused) -> ApiError {
        let message = refused.to_string();
        let error = |status, slug| ApiError::new(status, slug, message);
        match refused {
            JoinRefused::TooManyRooms(error) => error.into(),
            JoinRefused::GoingAway(error) => error.into(),
            JoinRefused::TooManyMembers { limit } => {
                error(StatusCode::SERVICE_UNAVAILABLE, "too_many_members").with_limit(limit)
            }
            JoinRefused::UnknownSubprotocol(_) => {
                error(StatusCode::BAD_REQUEST, "unknown_subprotocol")
            }
        }
    }
}
