//! The WebSocket of a member of a room, with messages as JSON. For thousands of members `class` has a lighter one.

use futures_util::{SinkExt, StreamExt};
use hyper::header::{HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use longspan_command::{Failure, Outcome};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, connect_async,
    tungstenite::{Message, client::IntoClientRequest},
};

const PROTOCOL: HeaderValue = HeaderValue::from_static("longspan.v1+json");

pub type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

pub async fn connect(url: &str) -> Outcome<Socket> {
    let mut request = url.into_client_request().map_err(Failure::failed)?;
    request
        .headers_mut()
        .insert(SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
    Ok(connect_async(request).await.map_err(Failure::failed)?.0)
}

/// Connects, and waits for the `welcome`.
pub async fn join(url: &str, session: u128) -> Outcome<Socket> {
    let mut socket = connect(url).await?;
    let hello = json!({ "t": "hello", "session": format!("{session:032x}") });
    request(&mut socket, &hello, "welcome").await?;
    Ok(socket)
}

pub async fn send(socket: &mut Socket, message: &Value) -> Outcome {
    let sent = socket.send(Message::text(message.to_string())).await;
    sent.map_err(Failure::failed)
}

/// The next message; null for a frame that is not JSON. Cancel-safe.
pub async fn next(socket: &mut Socket) -> Outcome<Value> {
    let frame = socket.next().await.transpose().map_err(Failure::failed)?;
    let frame = frame.ok_or_else(|| Failure::failed("the edge closed the connection"))?;
    Ok(serde_json::from_slice(&frame.into_data()).unwrap_or_default())
}

/// Sends a message, and waits for one of the `expected` type.
pub async fn request(socket: &mut Socket, message: &Value, expected: &str) -> Outcome {
    send(socket, message).await?;
    loop {
        let response = next(socket).await?;
        if response["t"] == expected {
            return Ok(());
        } else if response["t"] == "err" && !is_delay(&response) {
            return Err(Failure::failed(response));
        }
    }
}

/// The edge reports that the welcome is late.
fn is_delay(error: &Value) -> bool {
    error["error"] == "unavailable" && error["n"].is_null()
}
