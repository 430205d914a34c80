//! The protocol between members and the edge (docs/developer/messages.md): the same messages in JSON (text
//! frames) and in CBOR (RFC 8949, binary frames).

mod body;
mod incoming;
mod outgoing;
#[cfg(test)]
mod tests;

use bytes::Bytes;

pub use body::Body;
pub use incoming::{Incoming, Invalid, Publish, Resume, decode};
pub(super) use outgoing::websocket_frame;
pub use outgoing::{
    Event, HistoryEntry, Limits, Outgoing, StateEntry, StatePart, encode_batch, entries,
};

/// How deep a body may be nested. The decoders of both encodings stop here.
pub const MAX_DEPTH: usize = 100;

/// Of a larger message only `n` is read, to answer it. Enough for a body of 16 KB whose every byte
/// is escaped to six in JSON (`\u0000`), and the rest of the message.
pub const MAX_MESSAGE: usize = 100 << 10;

/// Larger integers are not exact in JavaScript: 2^53 − 1.
pub const MAX_NUMBER: u64 = (1 << 53) - 1;

/// The encoding of a connection's messages, chosen by the WebSocket subprotocol (RFC 6455 §1.9).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// `longspan.v1+json`, and the default without a subprotocol.
    Json,
    /// `longspan.v1+cbor`.
    Cbor,
}

impl Encoding {
    /// All subprotocols; the first is preferred.
    pub const PROTOCOLS: [&str; 2] = ["longspan.v1+json", "longspan.v1+cbor"];

    /// The encoding of a subprotocol.
    pub fn of(protocol: &str) -> Option<Encoding> {
        match protocol {
            "longspan.v1+json" => Some(Encoding::Json),
            "longspan.v1+cbor" => Some(Encoding::Cbor),
            _ => None,
        }
    }

    /// What kind of value a message is.
    fn message_type(self) -> &'static str {
        match self {
            Encoding::Json => "an object in JSON",
            Encoding::Cbor => "a map in CBOR",
        }
    }

    fn encode(self, value: &impl serde::Serialize) -> Bytes {
        let mut out = Vec::new();
        let result = match self {
            Encoding::Json => serde_json::to_writer(&mut out, value).map_err(|e| e.to_string()),
            Encoding::Cbor => ciborium::into_writer(value, &mut out).map_err(|e| e.to_string()),
        };
        if let Err(error) = result {
            // Messages consist of text, numbers and bodies that were checked on arrival.
            tracing::error!(%error, "could not encode a message");
        }
        out.into()
    }
}
