//! `/p2p/ROOM/STREAM`: the WebSocket of the tracker.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension,
    extract::{
        ConnectInfo, Path, State,
        rejection::PathRejection,
        ws::{
            CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code,
            rejection::WebSocketUpgradeRejection,
        },
    },
    http::{HeaderMap, StatusCode, Uri},
    response::Response,
};
use longspan_proto::{
    control::RoomState,
    ids::{self, Stream},
};
use longspan_rooms::{Action, Permit, Protocol, Room};
use longspan_streams::{Streams, subscribe::WatchError};
use longspan_tracker::{Full, IDLE_TIMEOUT, MAX_MESSAGE, Network, Swarm};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    caller::Caller,
    error::{ApiError, Errors},
};
use crate::{shared::Shared, swarms::Connection};

const P2P: Protocol = Protocol::http("p2p");

/// Most messages fit. The default is 128 KiB for each socket.
const READ_BUFFER: usize = 4 << 10;

/// Find peers with which to share a stream's HLS segments
///
/// Upgrades to a WebSocket with the tracker protocol of WebTorrent. It is closed when the token expires, the viewer is
/// removed, or the room's P2P delivery is disabled.
#[utoipa::path(get, path = "/p2p/{room}/{stream}", operation_id = "join_swarm", tag = "media",
    params(
        ("room" = String, Path, description = "Room name"),
        ("stream" = String, Path, description = "Stream name"),
    ),
    responses((status = SWITCHING_PROTOCOLS, description = "The WebSocket is open"), Errors))]
pub(super) async fn open(
    State(shared): State<Arc<Shared>>,
    path: Result<Path<(String, String)>, PathRejection>,
    Extension(ConnectInfo(peer)): Extension<ConnectInfo<IpAddr>>,
    headers: HeaderMap,
    caller: Caller,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, ApiError> {
    let (Path((room, stream)), streams) = (path?, shared.streams.clone());
    let stream = Stream::new(&stream)?;
    let action = Action::Share(ids::Room::new(&room)?, stream.clone());
    let permit = caller.authorize(P2P, action).await?;
    let upgrade =
        upgrade.map_err(|e| ApiError::new(e.status(), "not_a_websocket", e.body_text()))?;
    streams.rooms.admission.admit(P2P)?;
    let room = streams.rooms.get(&permit.access.room)?;
    let state = room.known(streams.limits.room_wait).await;
    if !state.is_some_and(|it| is_enabled(&it)) {
        let message = "P2P delivery is not enabled in this room".to_owned();
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "p2p_disabled",
            message,
        ));
    }
    // Peers would pass the segments on to anybody.
    let catalog = streams.catalog(&room, &stream).await;
    if catalog.is_some_and(|it| it.audience.is_some()) {
        return Err(WatchError::Private.into());
    }
    let swarm = Swarm {
        room: room.name().clone(),
        stream,
        network: network(&shared, peer, &headers)?,
    };
    let connection = shared.swarms.connect(swarm, &permit.access.identity)?;
    let upgrade = upgrade.read_buffer_size(READ_BUFFER);
    let upgrade = upgrade
        .max_message_size(MAX_MESSAGE)
        .max_frame_size(MAX_MESSAGE);
    Ok(upgrade.on_upgrade(move |socket| {
        let tasks = streams.tasks.clone();
        tasks.track_future(async move { serve(&streams, &permit, &room, connection, socket).await })
    }))
}

/// Whether the room's viewers may share segments.
pub(super) fn is_enabled(state: &RoomState) -> bool {
    state.control.as_ref().is_some_and(|it| it.p2p)
}

fn network(shared: &Shared, peer: IpAddr, headers: &HeaderMap) -> Result<Network, ApiError> {
    let address = shared.rooms.steering.proxies.origin(peer, |header| {
        headers
            .get_all(header.name())
            .iter()
            .map(|it| it.as_bytes())
    });
    let loopback = |address| Network::loopback(address).filter(|_| is_loopback(&shared.http_url));
    let network = address.and_then(|it| Network::public(it).or_else(|| loopback(it)));
    network.ok_or_else(|| {
        let message = "the client's public address is unknown: it connects from a private address, or through a \
                       proxy that is not in proxy.trusted";
        ApiError::new(StatusCode::FORBIDDEN, "address_unknown", message.to_owned())
    })
}

fn is_loopback(url: &str) -> bool {
    let url = url.parse::<Uri>().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

/// The reason for closing is sent as `failure reason`, and its slug in the close frame.
async fn serve(
    streams: &Streams,
    permit: &Permit,
    room: &Room,
    connection: Connection,
    mut socket: WebSocket,
) {
    let mut state = room.state();
    let disabled = async {
        let _ = state
            .wait_for(|it| it.as_ref().is_some_and(|it| !is_enabled(it)))
            .await;
    };
    let ended = tokio::select! {
        ended = exchange(connection, &mut socket) => ended,
        denied = permit.ended() => Some((denied.slug(), denied.to_string())),
        () = disabled => Some(("p2p_disabled", "P2P delivery was disabled".to_owned())),
        () = streams.stop.cancelled() => None,
    };
    let Some((slug, why)) = ended else { return };
    let failure = json!({"action": "announce", "failure reason": why});
    let close = CloseFrame {
        code: close_code::POLICY,
        reason: slug.into(),
    };
    let _ = timeout(streams.limits.setup, async {
        socket.send(Message::text(failure.to_string())).await?;
        socket.send(Message::Close(Some(close))).await
    })
    .await;
}

/// Returns what was wrong with a message; `None` if the client is gone, silent or does not read.
async fn exchange(
    mut connection: Connection,
    socket: &mut WebSocket,
) -> Option<(&'static str, String)> {
    let mut deadline = Instant::now() + IDLE_TIMEOUT;
    loop {
        tokio::select! {
            text = connection.next() => {
                timeout(IDLE_TIMEOUT, socket.send(Message::text(text?))).await.ok()?.ok()?;
            }
            message = socket.recv() => match message?.ok()? {
                Message::Text(text) => match connection.receive(&text) {
                    Ok(()) => deadline = Instant::now() + IDLE_TIMEOUT,
                    Err(error) => return Some(("bad_message", error.to_string())),
                },
                Message::Binary(_) => return Some(("bad_message", "tracker messages are text".to_owned())),
                Message::Ping(_) | Message::Pong(_) | Message::Close(_) => {}
            },
            () = sleep_until(deadline) => return None,
        }
    }
}

impl From<Full> for ApiError {
    fn from(full: Full) -> ApiError {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        ApiError::new(status, "too_many_peers", full.to_string()).with_limit(full.limit)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn loopback_clients_meet_only_at_an_edge_that_is_on_loopback_itself() {
        let urls = [
            "http://127.0.0.1:80",
            "http://[::1]:80",
            "http://localhost",
            "https://edge.example",
            "",
        ];
        assert_eq!(
            urls.map(super::is_loopback),
            [true, true, true, false, false]
        );
    }
}
