//! Moves bytes between a [`Client`] and its socket.

use std::{io, net::SocketAddr, time::Duration};

use bytes::Buf;
use longspan_proto::{allow_list::AllowList, destination::Destination};
use longspan_streams::Limits;
use longspan_tls::explain;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split},
    time::{Instant, sleep_until, timeout},
};

use super::dial::{Socket, dial};
use crate::client::{Client, Phase};

/// A server sends only a few short messages.
const READ_SIZE: usize = 4_096;
/// Nothing is read while this many bytes wait to be sent, so that answers to pings cannot pile up.
const MAX_UNSENT: usize = 1 << 20;
/// A connection is live when it has lasted this long. Some servers check the key only after they have accepted it.
pub const LIVE_AFTER: Duration = Duration::from_secs(2);

const CLOSED: &str = "closed the connection";

/// A connection to a destination. Its errors are texts for the tenant.
pub struct Connection {
    pub client: Client,
    pub address: SocketAddr,
    reader: ReadHalf<Box<dyn Socket>>,
    writer: WriteHalf<Box<dyn Socket>>,
    stall: Duration,
    opened: Instant,
    /// While bytes wait, here or in TLS: when the socket last took some.
    waiting_since: Option<Instant>,
}

impl Connection {
    /// Returns when the destination has accepted the stream key.
    pub async fn open(
        destination: &Destination,
        allowed: &AllowList,
        limits: &Limits,
    ) -> Result<Connection, String> {
        let (socket, address) = dial(destination, allowed, limits.stall).await?;
        let (reader, writer) = split(socket);
        let mut connection = Connection {
            client: Client::new(destination.clone(), rand::random()),
            address,
            reader,
            writer,
            stall: limits.stall,
            opened: Instant::now(),
            waiting_since: None,
        };
        let setup = async {
            while connection.client.phase() != Phase::Publishing {
                connection.transfer().await?;
            }
            Ok::<_, String>(())
        };
        match timeout(limits.setup, setup).await {
            Ok(result) => result.map(|()| connection),
            Err(_) => {
                Err(connection.describe(&format!("did not respond within {:?}", limits.setup)))
            }
        }
    }

    /// Whether the system has taken all of the client's output.
    pub fn is_flushed(&mut self) -> bool {
        self.client.output().is_empty() && self.waiting_since.is_none()
    }

    /// Reads or writes once, and returns the number of bytes written. Cancel-safe.
    pub async fn transfer(&mut self) -> Result<usize, String> {
        let (has_work, now) = (!self.is_flushed(), Instant::now());
        let since = if has_work {
            *self.waiting_since.get_or_insert(now)
        } else {
            now
        };
        let (output, mut input) = (self.client.output(), [0; READ_SIZE]);
        let write = async {
            match output.is_empty() {
                true => self.writer.flush().await.map(|()| None),
                false => self.writer.write(output).await.map(Some),
            }
        };
        tokio::select! {
            // A server's reason comes before the reset that a write would report.
            biased;
            read = self.reader.read(&mut input), if output.len() < MAX_UNSENT => {
                match read.map_err(|why| self.failure(&why))? {
                    0 => return Err(self.describe(CLOSED)),
                    len => self.client.receive(&input[..len]).map_err(|why| why.to_string())?,
                }
                Ok(0)
            }
            written = write, if has_work => {
                let written = written.map_err(|why| self.failure(&why))?;
                self.waiting_since = written.map(|_| Instant::now());
                self.client.output().advance(written.unwrap_or(0));
                Ok(written.unwrap_or(0))
            }
            () = sleep_until(since + self.stall), if has_work => Err(self.failure(&io::ErrorKind::TimedOut.into())),
        }
    }

    /// Ends the stream, and waits until the server closes. Closing with unread bytes would discard the last frames.
    pub async fn close(mut self) -> io::Result<()> {
        self.client.unpublish();
        self.writer.write_all(self.client.output()).await?;
        self.writer.shutdown().await?;
        tokio::io::copy(&mut self.reader, &mut tokio::io::sink())
            .await
            .map(drop)
    }

    fn failure(&self, error: &io::Error) -> String {
        use io::ErrorKind::*;
        match error.kind() {
            BrokenPipe | ConnectionReset | UnexpectedEof => self.describe(CLOSED),
            TimedOut => self.describe(&format!("accepted no data for {:?}", self.stall)),
            _ => format!(
                "the connection to the destination failed: {}",
                explain(error)
            ),
        }
    }

    /// Many servers give no reason, so the phase is the only hint.
    fn describe(&self, what: &str) -> String {
        let hint = match self.client.phase() {
            Phase::Handshake => {
                " during the RTMP handshake; check the port, and whether it needs rtmps://"
            }
            Phase::Connect => " after the connect command; check the URL's path",
            Phase::Publishing if self.opened.elapsed() >= LIVE_AFTER => "",
            Phase::Publish | Phase::Publishing => {
                " after the publish command; check the stream key"
            }
        };
        format!("the destination {what}{hint}")
    }
}
