//! One end of a call.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    ids::NodeId,
    wire::{
        Writer,
        call::{MAX_CALL_MESSAGE, MessageReader, Open, Reply, Status},
    },
};
use tokio::sync::mpsc;

use crate::{
    engine::Clock,
    peer::Peer,
    quic::{
        allowance::Counted,
        limits::stream,
        protected::{Receiver, Sender},
    },
};

/// The reply comes within a few round trips, whatever the path.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a call was not accepted, or ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No path leads there now.
    #[error("{node} is unreachable: {why}")]
    Unreachable {
        /// The called node.
        node: NodeId,
        /// Why the last path failed.
        why: String,
    },
    /// It was refused.
    #[error("the call to {node} was rejected: {message}")]
    Refused {
        /// The called node. One on the path to it may have refused.
        node: NodeId,
        /// Why.
        status: Status,
        /// The same as text.
        message: String,
    },
    /// No reply came.
    #[error("{node} did not reply within {after:?}")]
    Timeout {
        /// The called node.
        node: NodeId,
        /// The timeout.
        after: Duration,
    },
    /// A message is too long to be sent.
    #[error("a message of {len} bytes; the limit is {MAX_CALL_MESSAGE}")]
    TooLarge {
        /// Its length.
        len: usize,
    },
    /// The other end or a node between failed.
    #[error("the call failed: {0}")]
    Broken(String),
}

/// An open call: messages in both directions, in order, with back-pressure.
pub struct Call {
    sender: CallSender,
    receiver: CallReceiver,
}

impl Call {
    fn new(ends: Ends) -> Call {
        Call {
            sender: CallSender(ends.0),
            receiver: CallReceiver(ends.1),
        }
    }

    /// Waits until the callee accepts.
    pub(crate) async fn accepted(to: &NodeId, ends: Ends) -> Result<Call, CallError> {
        let mut call = Call::new(ends);
        let reply = tokio::time::timeout(REPLY_TIMEOUT, call.recv())
            .await
            .map_err(|_| CallError::Timeout {
                node: to.clone(),
                after: REPLY_TIMEOUT,
            })??
            .ok_or_else(|| CallError::Broken("it was closed before the reply".into()))?;
        match Reply::decode(reply).map_err(|e| CallError::Broken(e.to_string()))? {
            Reply::Accepted => Ok(call),
            Reply::Refused { status, message } => Err(CallError::Refused {
                node: to.clone(),
                status,
                message,
            }),
        }
    }

    /// See [`CallSender::send`].
    pub async fn send(&mut self, message: Bytes) -> Result<(), CallError> {
        self.sender.send(message).await
    }

    /// See [`CallReceiver::recv`].
    pub async fn recv(&mut self) -> Result<Option<Bytes>, CallError> {
        self.receiver.recv().await
    }

    /// See [`CallSender::finish`].
    pub fn finish(&mut self) {
        self.sender.finish();
    }

    /// The two directions, for separate tasks.
    pub fn split(self) -> (CallSender, CallReceiver) {
        (self.sender, self.receiver)
    }
}

/// Sends messages to the other end. Dropping it finishes this direction.
pub struct CallSender(Up);

impl CallSender {
    /// Sends a message of at most 1 MB. Waits while the other end does not read.
    pub async fn send(&mut self, message: Bytes) -> Result<(), CallError> {
        if message.len() > MAX_CALL_MESSAGE {
            return Err(CallError::TooLarge { len: message.len() });
        }
        match &mut self.0 {
            Up::Quic(send, link) => {
                link.set_active();
                let write = send.write(framed(&message));
                tokio::select! {
                    written = write => written.map_err(|e| CallError::Broken(e.to_string())),
                    () = link.down() => {
                        // Part of the message may have been sent.
                        send.reset(stream::UNWANTED);
                        Err(link_down())
                    }
                }
            }
            Up::Local(sender) => sender
                .send(message)
                .await
                .map_err(|_| CallError::Broken("the peer disconnected".into())),
            Up::Finished => Err(CallError::Broken(
                "the sending side is already closed".into(),
            )),
        }
    }

    /// Ends this direction: the other end reads what was sent, then `None`.
    pub fn finish(&mut self) {
        if let Up::Quic(send, _) = &mut self.0 {
            send.finish();
        }
        self.0 = Up::Finished;
    }
}

/// Receives messages from the other end. Dropping it tells the other end to stop.
pub struct CallReceiver(Down);

impl CallReceiver {
    /// The next message; `None` once the other end has finished. Cancel safe.
    pub async fn recv(&mut self) -> Result<Option<Bytes>, CallError> {
        let (recv, reader, link) = match &mut self.0 {
            Down::Local(receiver) => return Ok(receiver.recv().await),
            Down::Quic(recv, reader, link) => (recv, reader, link),
        };
        loop {
            match reader.poll() {
                Ok(Some(message)) => return Ok(Some(message)),
                Ok(None) => {}
                Err(e) => {
                    recv.stop(stream::MALFORMED);
                    return Err(CallError::Broken(e.to_string()));
                }
            }
            let read = tokio::select! {
                biased;
                read = recv.read(usize::MAX) => read,
                () = link.down() => {
                    recv.stop(stream::UNWANTED);
                    return Err(link_down());
                }
            };
            match read {
                Ok(Some(chunk)) => {
                    link.set_active();
                    reader.push(&chunk);
                }
                Ok(None) if reader.is_whole() => return Ok(None),
                Ok(None) => {
                    return Err(CallError::Broken(
                        "it was closed in the middle of a message".into(),
                    ));
                }
                Err(e) => return Err(CallError::Broken(e.to_string())),
            }
        }
    }
}

/// The first link of the call is down. The connection's end would come much later.
fn link_down() -> CallError {
    CallError::Broken("the link to the next hop is down".into())
}

/// The first link that a call crosses. Each message marks it as active: such a link is probed often, so its failure is
/// known in time.
#[derive(Clone)]
pub(crate) struct FirstLink {
    peer: Arc<Peer>,
    clock: Clock,
    _counted: Option<Arc<Counted>>,
}

impl FirstLink {
    pub fn new(peer: &Arc<Peer>, clock: Clock) -> FirstLink {
        FirstLink {
            peer: peer.clone(),
            clock,
            _counted: None,
        }
    }

    /// Keeps the peer's call counted until the stream is dropped.
    pub fn counted(self, counted: Arc<Counted>) -> FirstLink {
        FirstLink {
            _counted: Some(counted),
            ..self
        }
    }

    /// A message crosses it now.
    pub fn set_active(&self) {
        self.peer.set_active(self.clock.now());
    }

    /// Waits until it is down.
    pub async fn down(&self) {
        self.peer.link.down().await;
    }
}

enum Up {
    Quic(Sender, FirstLink),
    Local(mpsc::Sender<Bytes>),
    Finished,
}

enum Down {
    Quic(Receiver, MessageReader, FirstLink),
    Local(mpsc::Receiver<Bytes>),
}

/// The two directions of a call.
pub(crate) struct Ends(Up, Down);

impl Ends {
    pub fn quic(send: Sender, recv: Receiver, link: FirstLink) -> Ends {
        let down = Down::Quic(recv, message_reader(), link.clone());
        Ends(Up::Quic(send, link), down)
    }

    /// After an opening was read; `opening` may hold later messages.
    pub fn resumed(
        send: Sender,
        recv: Receiver,
        mut opening: MessageReader,
        link: FirstLink,
    ) -> Ends {
        let mut reader = message_reader();
        reader.push(&opening.take_rest());
        let up = Up::Quic(send, link.clone());
        Ends(up, Down::Quic(recv, reader, link))
    }

    pub fn local(up: mpsc::Sender<Bytes>, down: mpsc::Receiver<Bytes>) -> Ends {
        Ends(Up::Local(up), Down::Local(down))
    }
}

/// A call to this node that is not accepted yet. When it is dropped the caller sees the call break.
pub struct IncomingCall {
    open: Open,
    call: Call,
}

impl IncomingCall {
    pub(crate) fn new(open: Open, ends: Ends) -> IncomingCall {
        IncomingCall {
            open,
            call: Call::new(ends),
        }
    }

    /// The opening. The first node in `crossed` is the caller.
    pub fn open(&self) -> &Open {
        &self.open
    }

    /// Accepts the call.
    pub async fn accept(mut self) -> Result<Call, CallError> {
        self.reply(Reply::Accepted).await?;
        Ok(self.call)
    }

    /// Refuses the call.
    pub async fn refuse(mut self, status: Status, message: &str) {
        let message = message.to_owned();
        // If this fails, the caller is gone.
        if self.reply(Reply::Refused { status, message }).await.is_ok() {
            self.call.finish();
        }
    }

    async fn reply(&mut self, reply: Reply) -> Result<(), CallError> {
        let mut out = BytesMut::new();
        reply.encode(&mut out);
        self.call.send(out.freeze()).await
    }
}

/// A message with its length in front.
fn framed(message: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(message.len() + 4);
    out.prefixed(message);
    out.freeze()
}

fn message_reader() -> MessageReader {
    MessageReader::new("message on a call", MAX_CALL_MESSAGE)
}
