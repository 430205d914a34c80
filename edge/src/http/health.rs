//! Tells load balancers and clients whether to use this edge. A failed check is no refusal, and is not counted as one.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::{HeaderValue, StatusCode, Version, header},
    response::{IntoResponse, Response},
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::shared::Shared;

/// An error's code and message.
type Fault = (&'static str, &'static str);

const GOING_AWAY: Fault = ("going_away", "this edge is draining or stopping");
/// The reason can name private addresses.
const NOT_READY: Fault = (
    "not_ready",
    "this edge is not ready; see /readyz on its admin listener",
);

/// The edge that has responded.
#[derive(Serialize, ToSchema)]
struct Pong {
    /// Node ID.
    edge: String,
    /// With status 503: `going_away` or `not_ready`.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
    /// With status 503: an explanation for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'static str>,
}

/// Check whether a load balancer should send users here
///
/// Once this fails for a drain or a stop, the edge still admits users for `proxy.drain_delay_s`.
#[utoipa::path(get, path = "/health", operation_id = "get_health", tag = "edge", security(()),
    responses(
        (status = OK, description = "The edge admits users", body = Pong),
        (status = SERVICE_UNAVAILABLE, description = "It is not ready, draining or stopping", body = Pong),
    ))]
pub(super) async fn check(State(shared): State<Arc<Shared>>) -> Response {
    if shared.streams.node.ready().is_err() || shared.rooms.ready().is_err() {
        return pong(&shared, Some(NOT_READY));
    }
    let stays = shared
        .rooms
        .admission
        .check_health(shared.balancer.drain_delay);
    pong(&shared, (!stays).then_some(GOING_AWAY))
}

/// Check that a URL leads to an edge
#[utoipa::path(get, path = "/go/ping", operation_id = "go_ping", tag = "steering", security(()),
    responses(
        (status = OK, description = "The edge", body = Pong),
        (status = SERVICE_UNAVAILABLE, description = "It is draining or stopping", body = Pong),
    ))]
pub(super) async fn ping(State(shared): State<Arc<Shared>>) -> Response {
    let is_leaving = shared.rooms.admission.is_leaving();
    pong(&shared, is_leaving.then_some(GOING_AWAY))
}

/// Ends HTTP/1.1 connections with their next response while the health check fails, so that the load balancer chooses
/// again, and has no idle connection when the edge exits.
pub(super) async fn close_when_leaving(
    State(shared): State<Arc<Shared>>,
    version: Version,
    mut response: Response,
) -> Response {
    if version == Version::HTTP_11 && shared.rooms.admission.leaves_balancer() {
        // A WebSocket has its own value.
        let connection = response.headers_mut().entry(header::CONNECTION);
        connection.or_insert(HeaderValue::from_static("close"));
    }
    response
}

fn pong(shared: &Shared, fault: Option<Fault>) -> Response {
    let status = fault.map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE);
    let (error, message) = fault.unzip();
    let pong = Pong {
        edge: shared.streams.node.id().to_string(),
        error,
        message,
    };
    (status, [(header::CACHE_CONTROL, "no-store")], Json(pong)).into_response()
}
