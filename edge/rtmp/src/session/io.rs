//! Inputs, outputs and errors of a session.

use bytes::Bytes;
use longspan_media::{Kind, flv::amf0};

use crate::{Target, chunk};

/// An input of a session.
#[derive(Debug, Clone)]
pub enum Input {
    /// Received bytes.
    Bytes(Bytes),
    /// Accepts the last [`Event::Publish`] or [`Event::Play`].
    Accept,
    /// Rejects it, or ends it later. Tells the client, and closes the session.
    Reject {
        /// A status code of NetStream, such as `NetStream.Publish.BadName`.
        code: &'static str,
        /// The reason, for the client's log.
        description: String,
    },
    /// Asks a client that can do so ([`Session::can_reconnect`](super::Session::can_reconnect)) to continue at another
    /// server.
    Reconnect {
        /// `rtmp://HOST:PORT`.
        server: String,
    },
    /// For a player: the stream's `onMetaData`.
    Metadata(serde_json::Map<String, serde_json::Value>),
    /// For a player: audio or video.
    Media {
        /// Video or audio.
        kind: Kind,
        /// Decode time in ms. Wraps at 2^32.
        timestamp: u32,
        /// The tag body (`flv::sample_body`).
        body: Bytes,
    },
    /// For a player: the stream has ended.
    End,
}

/// An output of a session.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Send these bytes, in order.
    Send(Bytes),
    /// An event for the driver.
    Event(Event),
}

/// An event of the client.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// It wants to publish. Answer with [`Input::Accept`] or [`Input::Reject`] before the next event, which may
    /// be media that the client sent without waiting.
    Publish(Target),
    /// It wants to play. Answer with [`Input::Accept`] or [`Input::Reject`].
    Play(Target),
    /// The publisher's `onMetaData`.
    Metadata(serde_json::Map<String, serde_json::Value>),
    /// The publisher's audio or video.
    Media {
        /// Video or audio.
        kind: Kind,
        /// Decode time in ms. Wraps at 2^32.
        timestamp: u32,
        /// The tag body.
        body: Bytes,
    },
    /// A message was ignored: invalid data, or an unsupported type.
    Ignored(Error),
    /// The client has finished or was rejected, or its stream has ended. Send the remaining bytes and close
    /// the connection.
    Closed,
}

/// A violation of the protocol or a limit. It ends the session, except in [`Event::Ignored`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The first byte is not 3, RTMP's version.
    #[error("handshake begins with {0:#04x}, not RTMP version 3")]
    Version(u8),
    /// An invalid chunk stream.
    #[error(transparent)]
    Chunk(#[from] chunk::Error),
    /// Invalid AMF0 in a command or in metadata.
    #[error(transparent)]
    Amf(#[from] amf0::Error),
    /// A message that is too short for its type.
    #[error("message of type {kind} has {len} bytes, which is too short")]
    Short {
        /// The message type.
        kind: u8,
        /// Its length.
        len: usize,
    },
    /// An unsupported message type.
    #[error("message type {0} is not supported")]
    MessageType(u8),
    /// A command that does not begin with a name and a transaction number.
    #[error("command does not begin with a name and a number")]
    Command,
    /// A command that is not allowed now.
    #[error("command {name:?} {why}")]
    Order {
        /// The command.
        name: String,
        /// The reason.
        why: &'static str,
    },
}
