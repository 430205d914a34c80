//! A minimal WebSocket client (RFC 6455), cheap enough for ten thousand of them beside the edges.

use std::{
    io::{self, Write},
    net::TcpStream,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use super::{
    frames::{self, FrameError},
    receive_time,
};

/// Time limit for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_HEAD: usize = 8 << 10;
/// Time limit for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Opcodes of text and pong frames (RFC 6455 §5.2).
const TEXT: u8 = 1;
const PONG: u8 = 10;

/// Why a connection failed or ended.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    FrameError(#[from] FrameError),
    #[error("connection timed out after {CONNECT_TIMEOUT:?}")]
    Slow,
    #[error("the edge responded with {0:?}")]
    Refused(String),
    #[error("the edge closed the connection")]
    Closed,
}

/// Read by one thread and written by several.
pub struct Connection {
    stream: TcpStream,
    /// Held while a frame is written.
    write_lock: Mutex<()>,
}

impl Connection {
    /// Connects to an edge (`HOST:PORT`). Also returns the bytes that arrived after the response.
    pub async fn connect(edge: &str, room: &str) -> Result<(Connection, Vec<u8>), ConnectionError> {
        timeout(CONNECT_TIMEOUT, Connection::upgrade(edge, room))
            .await
            .map_err(|_| ConnectionError::Slow)?
    }

    async fn upgrade(edge: &str, room: &str) -> Result<(Connection, Vec<u8>), ConnectionError> {
        let mut stream = tokio::net::TcpStream::connect(edge).await?;
        stream.set_nodelay(true)?;
        receive_time::enable_timestamps(&stream)?;
        // The example key of RFC 6455 §1.3. We do not check the response to it.
        let request = format!(
            "GET /rooms/{room}/messages HTTP/1.1\r\nHost: {edge}\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: longspan.v1+json\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        loop {
            if let Some(end) = answer.windows(4).position(|part| part == b"\r\n\r\n") {
                let rest = answer.split_off(end + 4);
                if !answer.starts_with(b"HTTP/1.1 101 ") {
                    let text = String::from_utf8_lossy(&answer);
                    let line = text.lines().next().unwrap_or_default();
                    return Err(ConnectionError::Refused(line.to_owned()));
                }
                let (stream, write_lock) = (stream.into_std()?, Mutex::new(()));
                // Only reads must not block, and they pass MSG_DONTWAIT.
                stream.set_nonblocking(false)?;
                stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
                return Ok((Connection { stream, write_lock }, rest));
            }
            if answer.len() > MAX_RESPONSE_HEAD || stream.read_buf(&mut answer).await? == 0 {
                return Err(ConnectionError::Closed);
            }
        }
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Sends the `hello` with a session id.
    pub fn hello(&self, session: u128) -> io::Result<()> {
        self.send(&format!(r#"{{"t":"hello","session":"{session:032x}"}}"#))
    }

    /// Sends a message. Blocks while the socket is full.
    pub fn send(&self, text: &str) -> io::Result<()> {
        self.write(&frames::client_frame(TEXT, text.as_bytes()))
    }

    pub fn pong(&self, payload: &[u8]) -> io::Result<()> {
        self.write(&frames::client_frame(PONG, payload))
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let _lock = self.write_lock.lock();
        (&self.stream).write_all(bytes)
    }
}
