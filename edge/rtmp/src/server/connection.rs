//! One RTMP connection: its socket, its session, and its first request.

use std::{fmt::Display, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use longspan_access::auth::Denied;
use longspan_proto::ids::{Room, Stream};
use longspan_rooms::{Action, Credential, Permit, Protocol, metrics::rejected, pools::Slot};
use longspan_streams::Streams;
use longspan_task::silence::timeout;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::closed::Closed;
use crate::{Error, Event, Input, Output, Session, Target, TargetError};

pub(super) const RTMP: Protocol = Protocol {
    name: "rtmp",
    sessions: "rtmp",
    bytes: "rtmp",
    url: |edge| &edge.rtmp_url,
};

/// The most bytes read at a time, of a publisher and of other clients, which send only commands.
const READ_SIZE: usize = 64 * 1024;
const COMMAND_READ_SIZE: usize = 2 * 1024;

/// TCP, with TLS or without.
pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(super) enum Request {
    Publish(Target),
    Play(Target),
}

pub(super) struct Connection {
    pub(super) streams: Arc<Streams>,
    pub(super) session: Session,
    pub(super) peer: SocketAddr,
    slot: Slot,
    socket: Box<dyn Socket>,
    input: BytesMut,
    read_size: usize,
    output: BytesMut,
    /// An ignored message was logged.
    logged_ignored: bool,
    /// Counts a client that can continue at another edge.
    _movable: Option<TaskTrackerToken>,
}

impl Connection {
    pub(super) fn new(
        streams: Arc<Streams>,
        socket: Box<dyn Socket>,
        peer: SocketAddr,
        slot: Slot,
    ) -> Connection {
        Connection {
            streams,
            session: Session::new(rand::random()),
            peer,
            slot,
            socket,
            input: BytesMut::new(),
            read_size: COMMAND_READ_SIZE,
            output: BytesMut::new(),
            logged_ignored: false,
            _movable: None,
        }
    }

    /// Waits for the client's `publish` or `play`; `None` if it leaves before.
    pub(super) async fn request(&mut self) -> Result<Option<Request>, Closed> {
        loop {
            while let Some(event) = self.next_event() {
                match event {
                    Event::Publish(target) => {
                        self.read_size = READ_SIZE;
                        return Ok(Some(Request::Publish(target)));
                    }
                    Event::Play(target) => return Ok(Some(Request::Play(target))),
                    Event::Closed => return Ok(None),
                    Event::Metadata(_) | Event::Media { .. } | Event::Ignored(_) => {}
                }
            }
            self.flush().await?;
            if self.read().await? == 0 {
                return Ok(None);
            }
        }
    }

    /// The room and the stream that the client names. Rejects it with `code` if it names none.
    pub(super) fn names(
        &mut self,
        target: &Target,
        code: &'static str,
    ) -> Result<(Room, Stream), Closed> {
        target.names().map_err(|error| {
            let slug = match &error {
                TargetError::Name(_) => "invalid_name",
                TargetError::App(_) | TargetError::Shape(_) => "invalid_target",
            };
            self.reject(code, slug, error)
        })
    }

    pub(super) async fn authorize(
        &mut self,
        secret: Option<String>,
        protocol: Protocol,
        action: Action,
    ) -> Result<Permit, Denied> {
        let credential = Credential {
            secret: secret.as_deref(),
            address: self.peer.ip().to_canonical(),
            protocol,
            connection: Some(&self.slot),
        };
        self.streams.rooms.authorize(credential, action).await
    }

    /// Sends the client the reason for which it is disconnected.
    pub(super) fn reject(
        &mut self,
        code: &'static str,
        slug: &'static str,
        why: impl Display,
    ) -> Closed {
        let message = why.to_string();
        let description = message.clone();
        // Only received bytes can be invalid.
        let _ = self.session.handle(Input::Reject { code, description });
        Closed::Rejected { slug, message }
    }

    /// Waits until the client should continue at another edge. Returns that one's URL, and never if the client cannot
    /// do that.
    pub(super) fn elsewhere(&mut self) -> impl Future<Output = String> + use<> {
        let (streams, can_reconnect) = (self.streams.clone(), self.session.can_reconnect());
        self._movable = can_reconnect.then(|| streams.rooms.movable.token());
        async move {
            match can_reconnect {
                true => streams.rooms.admission.wait_for_alternative(RTMP).await,
                false => std::future::pending().await,
            }
        }
    }

    /// Asks the client to continue at another edge. It leaves by itself.
    pub(super) fn redirect(&mut self, server: String) {
        // Only received bytes can be invalid.
        let _ = self.session.handle(Input::Reconnect { server });
    }

    /// The session's next event. Its bytes are queued for [`flush`](Connection::flush).
    pub(super) fn next_event(&mut self) -> Option<Event> {
        loop {
            match self.session.poll_output()? {
                Output::Send(bytes) => self.output.extend_from_slice(&bytes),
                Output::Event(Event::Ignored(why)) => self.count_ignored(&why),
                Output::Event(event) => return Some(event),
            }
        }
    }

    /// Counts an ignored message. Only the first one is logged.
    fn count_ignored(&mut self, why: &Error) {
        rejected("rtmp_ignored");
        if !std::mem::replace(&mut self.logged_ignored, true) {
            tracing::info!(peer = %self.peer, %why, "RTMP message ignored");
        }
    }

    /// Reads some bytes and passes them to the session. Returns how many; 0 at the end. Cancel-safe.
    pub(super) async fn read(&mut self) -> Result<usize, Closed> {
        self.input.reserve(self.read_size);
        let read = self.socket.read_buf(&mut self.input).await?;
        self.session
            .handle(Input::Bytes(self.input.split().freeze()))?;
        Ok(read)
    }

    /// The number of queued bytes.
    pub(super) fn queued(&self) -> usize {
        self.output.len()
    }

    /// Sends the queued bytes, and frees their buffer: a player needs it only to catch up.
    pub(super) async fn flush(&mut self) -> Result<(), Closed> {
        write(
            &mut self.socket,
            &mut self.output,
            self.streams.limits.stall,
        )
        .await?;
        self.output = BytesMut::new();
        Ok(())
    }

    /// Sends whole chunks, while none are queued.
    pub(super) async fn write(&mut self, mut chunks: &[u8]) -> Result<(), Closed> {
        write(&mut self.socket, &mut chunks, self.streams.limits.stall).await
    }

    /// Sends the queued bytes, and waits until the client has closed the connection. Ignores what it sends.
    pub(super) async fn close(&mut self) -> Result<(), Closed> {
        while self.next_event().is_some() {}
        self.flush().await?;
        self.socket.shutdown().await?;
        self.input.reserve(READ_SIZE);
        while self.socket.read_buf(&mut self.input).await? > 0 {
            self.input.clear();
        }
        Ok(())
    }
}

/// Writes all bytes. Fails if the client accepts none for `stall`.
async fn write(
    socket: &mut Box<dyn Socket>,
    bytes: &mut impl Buf,
    stall: Duration,
) -> Result<(), Closed> {
    while bytes.has_remaining() {
        if unless_stalled(stall, socket.write_buf(bytes)).await? == 0 {
            return Err(Closed::Io(io::ErrorKind::WriteZero.into()));
        }
    }
    // TLS holds back what the socket did not take.
    unless_stalled(stall, socket.flush()).await
}

/// Nearly every write completes at once, and needs no timer.
async fn unless_stalled<T>(
    stall: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, Closed> {
    let mut work = pin!(work);
    match work.as_mut().now_or_never() {
        Some(done) => Ok(done?),
        None => Ok(timeout(stall, work)
            .await
            .map_err(|_| Closed::Stalled(stall))??),
    }
}
