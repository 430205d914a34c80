//! The chunk stream: messages divided into chunks (§5.3).

use std::collections::HashMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The longest message before a client sends `publish`, in bytes.
pub const MAX_MESSAGE_BEFORE_PUBLISH: usize = 4 << 20;

/// The longest message of a publisher, in bytes: the most a header can declare. Key frames of 8K encoders
/// have several MB.
pub const MAX_MESSAGE: usize = (1 << 24) - 1;

/// The most chunk streams of a peer. Real clients use five.
pub const MAX_CHUNK_STREAMS: usize = 64;

/// The most bytes of unfinished messages over all chunk streams, in longest messages.
const MAX_PARTIAL_MESSAGES: usize = 2;

/// The initial chunk size of both sides (§5.4.1).
pub const DEFAULT_CHUNK_SIZE: usize = 128;

/// This value of the timestamp field means that a 32-bit timestamp follows (§5.3.1.3).
const EXTENDED: u32 = 0xff_ffff;

/// A message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The chunk stream it is received or sent on.
    pub chunk_stream: u32,
    /// In ms; wraps at 2^32.
    pub timestamp: u32,
    /// The message type id.
    pub kind: u8,
    /// The message stream id; 0 is the connection.
    pub stream: u32,
    /// The message's content.
    pub payload: Bytes,
}

/// A violation of the protocol or a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A message that is too long.
    #[error("message of type {kind} has {len} bytes; the limit is {limit}")]
    MessageSize {
        /// The message type id.
        kind: u8,
        /// The declared length.
        len: usize,
        /// The longest allowed length.
        limit: usize,
    },
    /// Too many bytes of unfinished messages.
    #[error("more than {0} bytes of incomplete messages")]
    Partial(usize),
    /// More than [`MAX_CHUNK_STREAMS`] chunk streams.
    #[error("chunk stream {0} exceeds the limit of {MAX_CHUNK_STREAMS} chunk streams")]
    ChunkStreams(u32),
    /// The first chunk of a chunk stream has no message header.
    #[error("chunk stream {0} begins with a chunk of type 3, which has no header")]
    NoHeader(u32),
    /// A chunk size of 0, or with the highest bit set.
    #[error("chunk size {0:#x} is not between 1 and 0x7fffffff")]
    ChunkSize(u32),
}

/// Reads messages from received bytes.
#[derive(Debug)]
pub struct Reader {
    buffer: BytesMut,
    chunk_size: usize,
    streams: HashMap<u32, Incoming>,
    /// Bytes of unfinished messages.
    partial: usize,
    max_message: usize,
}

/// The state of a chunk stream: its last header, and the unfinished message.
#[derive(Debug, Default)]
struct Incoming {
    timestamp: u32,
    delta: u32,
    len: usize,
    kind: u8,
    stream: u32,
    extended: bool,
    payload: BytesMut,
    /// A message is unfinished.
    open: bool,
}

/// A parsed chunk header, not applied yet.
struct Header {
    fmt: u8,
    chunk_stream: u32,
    /// From the three-byte field or the extended one. A delta unless `fmt` is 0.
    time: u32,
    extended: bool,
    len: usize,
    kind: u8,
    stream: u32,
    /// The chunk belongs to the unfinished message.
    continues: bool,
    /// The header's length in bytes.
    size: usize,
}

impl Default for Reader {
    fn default() -> Reader {
        Reader {
            buffer: BytesMut::new(),
            chunk_size: DEFAULT_CHUNK_SIZE,
            streams: HashMap::new(),
            partial: 0,
            max_message: MAX_MESSAGE_BEFORE_PUBLISH,
        }
    }
}

impl Reader {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Allows messages of up to [`MAX_MESSAGE`].
    pub fn allow_long_messages(&mut self) {
        self.max_message = MAX_MESSAGE;
    }

    /// Sets the peer's chunk size (§5.4.1).
    pub fn set_chunk_size(&mut self, size: u32) -> Result<(), Error> {
        if size == 0 || size > 0x7fff_ffff {
            return Err(Error::ChunkSize(size));
        }
        self.chunk_size = size as usize;
        Ok(())
    }

    /// Drops the unfinished message of a chunk stream (§5.4.2).
    pub fn abort(&mut self, chunk_stream: u32) {
        if let Some(incoming) = self.streams.get_mut(&chunk_stream) {
            self.partial -= incoming.payload.len();
            incoming.payload = BytesMut::new();
            incoming.open = false;
        }
    }

    /// The next message; `None` until more bytes come. Call it until `None` after each push. Apply control
    /// messages (chunk size, abort) before the next call.
    pub fn next_message(&mut self) -> Result<Option<Message>, Error> {
        loop {
            let Some(header) = self.parse_header()? else {
                return Ok(None);
            };
            let received = self
                .streams
                .get(&header.chunk_stream)
                .filter(|_| header.continues)
                .map_or(0, |s| s.payload.len());
            let take = (header.len - received).min(self.chunk_size);
            if self.buffer.len() < header.size + take {
                return Ok(None);
            }
            self.buffer.advance(header.size);
            let chunk = self.buffer.split_to(take);
            if let Some(message) = self.apply_chunk(header, chunk)? {
                return Ok(Some(message));
            }
        }
    }

    /// Parses the next chunk's header without consuming it.
    fn parse_header(&self) -> Result<Option<Header>, Error> {
        let mut input = &self.buffer[..];
        let Some((fmt, chunk_stream)) = basic_header(&mut input) else {
            return Ok(None);
        };
        let last = self.streams.get(&chunk_stream);
        if last.is_none() {
            // librtmp's pings and some cameras begin a chunk stream with type 1 or 2. Missing fields are
            // 0 then.
            if fmt == 3 {
                return Err(Error::NoHeader(chunk_stream));
            }
            if self.streams.len() == MAX_CHUNK_STREAMS {
                return Err(Error::ChunkStreams(chunk_stream));
            }
        }
        if input.len() < [11, 7, 3, 0][usize::from(fmt)] {
            return Ok(None);
        }
        let mut header = Header {
            fmt,
            chunk_stream,
            time: last.map_or(0, |s| s.delta),
            extended: last.is_some_and(|s| s.extended),
            len: last.map_or(0, |s| s.len),
            kind: last.map_or(0, |s| s.kind),
            stream: last.map_or(0, |s| s.stream),
            continues: false,
            size: 0,
        };
        if fmt <= 2 {
            header.time = input.get_uint(3) as u32;
            header.extended = header.time == EXTENDED;
        }
        if fmt <= 1 {
            header.len = input.get_uint(3) as usize;
            header.kind = input.get_u8();
        }
        if fmt == 0 {
            header.stream = input.get_u32_le();
        }
        if header.len > self.max_message {
            return Err(Error::MessageSize {
                kind: header.kind,
                len: header.len,
                limit: self.max_message,
            });
        }
        if header.extended {
            // Chunks of type 3 repeat the field (§5.3.1.3), but some encoders omit it. Then the next bytes
            // differ from it, and are payload.
            let last = last.filter(|_| fmt == 3).map(|s| s.delta.to_be_bytes());
            if last.is_none_or(|last| input.iter().zip(last).all(|(a, b)| *a == b)) {
                let Some(field) = input.first_chunk::<4>() else {
                    return Ok(None);
                };
                header.time = u32::from_be_bytes(*field);
                input.advance(4);
            }
        }
        // Within a message only chunks of type 3 should follow (§5.3.1.2.4). But some encoders repeat the
        // message's header, and nginx-rtmp, SRS and ffmpeg accept that. OBS sometimes leaves a message
        // unfinished and begins the next one. So an equal header continues the message, and a different one
        // drops it and begins another.
        header.continues = last.is_some_and(|s| {
            let same_time = fmt != 0 || header.time == s.timestamp;
            s.open && same_time && (s.len, s.kind) == (header.len, header.kind)
        });
        header.size = self.buffer.len() - input.len();
        Ok(Some(header))
    }

    /// Applies a complete chunk. Returns the message if it is complete.
    fn apply_chunk(&mut self, header: Header, chunk: BytesMut) -> Result<Option<Message>, Error> {
        if !header.continues {
            self.abort(header.chunk_stream);
        }
        let incoming = self.streams.entry(header.chunk_stream).or_default();
        if !header.continues {
            incoming.open = true;
            incoming.timestamp = match header.fmt {
                0 => header.time,
                _ => incoming.timestamp.wrapping_add(header.time),
            };
            // A message that begins with type 3 after type 0 adds that timestamp (§5.3.1.2.4).
            incoming.delta = header.time;
            incoming.extended = header.extended;
            incoming.len = header.len;
            incoming.kind = header.kind;
            incoming.stream = header.stream;
        }
        let payload = if incoming.payload.is_empty() && chunk.len() == incoming.len {
            chunk.freeze()
        } else {
            self.partial += chunk.len();
            let limit = MAX_PARTIAL_MESSAGES * self.max_message;
            if self.partial > limit {
                return Err(Error::Partial(limit));
            }
            // The further chunks have usually arrived, too. The declared length alone takes no memory.
            let missing = incoming.len - incoming.payload.len();
            incoming
                .payload
                .reserve(missing.min(chunk.len() + self.buffer.len()));
            incoming.payload.extend_from_slice(&chunk);
            if incoming.payload.len() < incoming.len {
                return Ok(None);
            }
            self.partial -= incoming.payload.len();
            std::mem::take(&mut incoming.payload).freeze()
        };
        incoming.open = false;
        Ok(Some(Message {
            chunk_stream: header.chunk_stream,
            timestamp: incoming.timestamp,
            kind: incoming.kind,
            stream: incoming.stream,
            payload,
        }))
    }
}

/// Parses the chunk type and the chunk stream id (§5.3.1.1).
fn basic_header(input: &mut &[u8]) -> Option<(u8, u32)> {
    let first = *input.first()?;
    let (id, size) = match first & 0x3f {
        0 => (64 + u32::from(*input.get(1)?), 2),
        1 => (
            64 + u32::from(*input.get(1)?) + 256 * u32::from(*input.get(2)?),
            3,
        ),
        id => (u32::from(id), 1),
    };
    input.advance(size);
    Some((first >> 6, id))
}

/// Writes a message as chunks of `chunk_size`. Passes headers and slices of the payload to `out`, without
/// copying the payload.
///
/// Every message begins with a full header (type 0) and an absolute timestamp, so it does not depend on the
/// messages before it.
///
/// # Panics
///
/// If the chunk stream is not between 2 and 63.
pub fn write(message: &Message, chunk_size: usize, mut out: impl FnMut(Bytes)) {
    let id = u8::try_from(message.chunk_stream).expect("a chunk stream below 64");
    assert!((2..64).contains(&id), "chunk stream {id}");
    let extended = message.timestamp >= EXTENDED;
    let mut header = BytesMut::with_capacity(16);
    header.put_u8(id);
    header.put_uint(u64::from(message.timestamp.min(EXTENDED)), 3);
    header.put_uint(message.payload.len() as u64, 3);
    header.put_u8(message.kind);
    header.put_u32_le(message.stream);
    let mut left = message.payload.clone();
    loop {
        if extended {
            header.put_u32(message.timestamp);
        }
        out(header.freeze());
        if left.is_empty() {
            return;
        }
        out(left.split_to(left.len().min(chunk_size)));
        if left.is_empty() {
            return;
        }
        header = BytesMut::with_capacity(5);
        header.put_u8(0xc0 | id);
    }
}

#[cfg(test)]
mod tests;
