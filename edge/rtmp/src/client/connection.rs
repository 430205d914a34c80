//! Drives a [`Client`] for tests and benchmarks. It has no time limits and hides no secrets, so restreams, whose
//! servers are not trusted, do not use it.

use std::{collections::VecDeque, io};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use longspan_proto::destination::Destination;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{Client, Error, Received, Status};

const READ_SIZE: usize = 16 << 10;

/// A client on a socket. It makes progress only while one of its methods runs.
pub struct Connection<S> {
    socket: S,
    client: Client,
    input: BytesMut,
    received: VecDeque<Received>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Publishes `key`, which need not be valid, at `rtmp://HOST/APP`.
    pub fn publisher(socket: S, url: &str, key: &str) -> io::Result<Self> {
        let client = Client::new(destination(url, key)?, rand::random());
        Ok(Connection::new(socket, client))
    }

    /// Plays `key` at `rtmp://HOST/APP`.
    pub fn player(socket: S, url: &str, key: &str) -> io::Result<Self> {
        let client = Client::player(destination(url, key)?, rand::random());
        Ok(Connection::new(socket, client))
    }

    fn new(socket: S, client: Client) -> Self {
        Connection {
            socket,
            client,
            input: BytesMut::with_capacity(READ_SIZE),
            received: VecDeque::new(),
        }
    }

    /// Waits for the first status, and fails if it is a refusal.
    pub async fn accepted(mut self) -> io::Result<Self> {
        match self.status().await? {
            status if status.is_refusal => Err(io::Error::other(status)),
            _ => Ok(self),
        }
    }

    /// The next status. Skips media.
    pub async fn status(&mut self) -> io::Result<Status> {
        loop {
            if let Received::Status(status) = self.next().await? {
                return Ok(status);
            }
        }
    }

    /// The next status or frame. Fails when the server has closed the connection.
    pub async fn next(&mut self) -> io::Result<Received> {
        loop {
            if let Some(received) = self.received.pop_front() {
                return Ok(received);
            }
            self.flush().await?;
            self.read().await?;
        }
    }

    /// Sends any bytes as the body of an FLV tag. `timestamp` is in ms.
    pub async fn send(&mut self, tag_type: u8, timestamp: u32, body: Bytes) -> io::Result<()> {
        // Unread acknowledgements would fill the connection.
        self.read().now_or_never().transpose()?;
        self.client.send_tag(tag_type, timestamp, body);
        self.flush().await
    }

    /// For a caller that reads the socket itself from now on. Drops what [`Connection::next`] has not returned yet.
    pub fn into_parts(self) -> (S, Client) {
        (self.socket, self.client)
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all_buf(self.client.output()).await?;
        self.socket.flush().await
    }

    async fn read(&mut self) -> io::Result<()> {
        self.input.clear();
        if self.socket.read_buf(&mut self.input).await? == 0 {
            return Err(io::Error::other("the server closed the RTMP connection"));
        }
        let mut queue = |received| self.received.push_back(received);
        match self.client.receive_with(&self.input, &mut queue) {
            // A refusal is in the queue, as a status.
            Ok(()) | Err(Error::Refused(_)) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

/// Validates only the URL.
fn destination(url: &str, key: &str) -> io::Result<Destination> {
    let mut destination = Destination::parse(url, Some("key")).map_err(io::Error::other)?;
    destination.key = key.to_owned();
    Ok(destination)
}
