//! A WebSocket client. It reads, and so answers pings, only while a test waits for a message.

use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream, connect_async,
    tungstenite::{Error, Message, client::IntoClientRequest},
};

use crate::{http::Answer, within};

/// The header that requests a subprotocol.
pub const PROTOCOL: &str = "sec-websocket-protocol";

/// The code and the reason of a close frame; `None` if the connection ended without them.
pub type Closed = Option<(u16, String)>;

/// An open connection.
#[derive(Debug)]
pub struct WebSocket {
    /// For frames other than JSON.
    pub stream: WebSocketStream<MaybeTlsStream<TcpStream>>,
    /// The subprotocol that the server chose.
    pub protocol: Option<String>,
}

impl WebSocket {
    /// Connects to a `ws://` or `http://` URL.
    pub async fn connect(url: &str, headers: &[(&'static str, &str)]) -> Result<WebSocket, Error> {
        let mut request = url.replacen("http://", "ws://", 1).into_client_request()?;
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse()?);
        }
        let (stream, response) = within(url, connect_async(request)).await?;
        let protocol = response.headers().get(PROTOCOL);
        let protocol = protocol.map(|value| value.to_str().expect("text").to_owned());
        Ok(WebSocket { stream, protocol })
    }

    /// Sends JSON in a text frame.
    pub async fn send(&mut self, message: &Value) {
        let sent = self.stream.send(Message::text(message.to_string())).await;
        sent.expect("the server listens");
    }

    /// The next message, which must be JSON in a text frame.
    pub async fn receive(&mut self) -> Result<Value, Closed> {
        match self.receive_frame().await? {
            Message::Text(text) => Ok(serde_json::from_str(&text).expect("JSON")),
            other => panic!("not a text frame: {other:?}"),
        }
    }

    /// The next text or binary frame.
    pub async fn receive_frame(&mut self) -> Result<Message, Closed> {
        let next = async {
            while let Some(Ok(message)) = self.stream.next().await {
                match message {
                    Message::Ping(_) | Message::Pong(_) => {}
                    Message::Close(close) => {
                        return Err(
                            close.map(|close| (close.code.into(), close.reason.to_string()))
                        );
                    }
                    message => return Ok(message),
                }
            }
            Err(None)
        };
        within("a WebSocket message", next).await
    }
}

/// The response with which a server refused the upgrade. Panics for any other error.
pub fn refusal(error: Error) -> Answer {
    let Error::Http(response) = error else {
        panic!("{error}")
    };
    Answer {
        status: response.status().as_u16(),
        body: response.into_body().unwrap_or_default().into(),
    }
}
