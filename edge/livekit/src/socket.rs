//! A client's signalling as two queues, whether it comes from a WebSocket or from an edge that forwards it.

use std::time::Duration;

use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use longspan_proto::wire::call::MAX_CALL_MESSAGE;
use longspan_relay::node::Call;
use longspan_rooms::metrics::rejected;
use tokio::{sync::mpsc, time::timeout};

/// Messages that wait for a client.
// limit: signalling messages waiting for a LiveKit client | connection | The WebSocket is closed, and the client resumes
const MAX_WAITING: usize = 512;

/// The read buffer of each WebSocket, in bytes.
const READ_BUFFER: usize = 4 << 10;

/// How long a client has to take one message.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long it has to close its side. A connection that is closed with unread data is reset, and the client may never
/// see the last message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// One end of the queues. Dropping it closes both, after what was sent.
pub(crate) struct Socket {
    pub sender: mpsc::Sender<Bytes>,
    pub receiver: mpsc::Receiver<Bytes>,
}

/// The session's end, and the client's.
pub(crate) fn pair() -> (Socket, Socket) {
    let ((to_client, from_session), (to_session, from_client)) =
        (mpsc::channel(MAX_WAITING), mpsc::channel(1));
    (
        Socket {
            sender: to_client,
            receiver: from_client,
        },
        Socket {
            sender: to_session,
            receiver: from_session,
        },
    )
}

/// A longer message closes the WebSocket.
pub(crate) fn with_limits(upgrade: WebSocketUpgrade) -> WebSocketUpgrade {
    upgrade
        .max_message_size(MAX_CALL_MESSAGE)
        .max_frame_size(MAX_CALL_MESSAGE)
        .read_buffer_size(READ_BUFFER)
}

impl Socket {
    /// Connects the client's end to its WebSocket, until either closes.
    pub async fn serve_websocket(self, socket: WebSocket) {
        let Socket {
            sender,
            mut receiver,
        } = self;
        let (mut output, mut input) = socket.split();
        let read = async {
            while let Some(Ok(message)) = input.next().await {
                match message {
                    Message::Binary(bytes) => drop(sender.send(bytes).await),
                    Message::Text(_) => rejected("livekit_invalid_message"),
                    _ => {}
                }
            }
        };
        let write = async {
            while let Some(bytes) = receiver.recv().await {
                timeout(WRITE_TIMEOUT, output.send(Message::Binary(bytes)))
                    .await
                    .ok()?
                    .ok()?;
            }
            timeout(CLOSE_TIMEOUT, output.close()).await.ok()?.ok()
        };
        tokio::pin!(read);
        tokio::select! {
            () = &mut read => {}
            _ = write => drop(timeout(CLOSE_TIMEOUT, read).await),
        }
    }

    /// Connects this end to a call, until either closes.
    pub async fn serve_call(self, call: Call) {
        let Socket {
            sender,
            mut receiver,
        } = self;
        let (mut output, mut input) = call.split();
        let read = async {
            while let Ok(Some(bytes)) = input.recv().await {
                let _ = sender.send(bytes).await;
            }
        };
        let write = async {
            while let Some(bytes) = receiver.recv().await {
                timeout(WRITE_TIMEOUT, output.send(bytes))
                    .await
                    .ok()?
                    .ok()?;
            }
            Some(())
        };
        tokio::select! {
            () = read => {}
            _ = write => {}
        }
    }
}
