//! Groups and frames of tracks (WIRE.md, "Groups" and "Frames").

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use super::codec::{Error, Reader, Writer, unzigzag, zigzag};
use crate::time::Time;

/// The largest payload of one frame: 1 MB.
pub const MAX_FRAME: usize = 1 << 20;

/// Send priority. Lower values are sent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Priority {
    /// Audio and messages.
    Realtime = 0,
    /// Room state, catalogs.
    State = 1,
    /// Video frames at a group's start that others depend on.
    VideoKey = 2,
    /// Other video frames.
    VideoDelta = 3,
}

/// Properties of a frame that forwarding nodes use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Flags {
    /// It can be decoded without earlier frames.
    pub key: bool,
    /// No later frame depends on it.
    pub discardable: bool,
    /// Sent from a cache instead of live.
    pub replay: bool,
    /// Temporal layer, 0..=3.
    pub layer: u8,
}

/// A complete frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// Timestamp in µs on the stream's timeline.
    pub timestamp: u64,
    /// Its properties.
    pub flags: Flags,
    /// Its send priority.
    pub priority: Priority,
    /// The payload; at most [`MAX_FRAME`] bytes.
    pub payload: Bytes,
}

/// The header at the beginning of a group's stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupHeader {
    /// The subscription it belongs to, as numbered by the subscriber.
    pub subscription: u64,
    /// The group's number in the track.
    pub group: u64,
    /// The number of the first frame on this stream. It is above 0 if a subscription resumes within
    /// the group.
    pub first_frame: u64,
    /// Timestamp of the group's first frame in µs. The timestamps of frames are encoded relative to
    /// it.
    pub timestamp: u64,
    /// When the group's first frame arrived at the origin edge, by its wall clock: µs since the
    /// Unix epoch.
    pub origin_time: u64,
    /// The group is sent from a cache instead of live.
    pub replay: bool,
}

/// The type of a unidirectional stream that carries a group (WIRE.md, "Streams").
pub const GROUP_STREAM: u64 = 1;
/// In place of a frame: the rest of the group comes in fragments.
pub const CONTINUED: u8 = 0x80;
/// Longest frame header, in bytes.
pub const MAX_FRAME_HEADER: usize = 12;
/// Longest group header with its stream type, in bytes.
pub const MAX_GROUP_HEADER: usize = 8 * 6 + 2;
/// Largest difference between the timestamps of a frame and its group, in µs (about 268 s): a
/// zigzag value in a varint of 4 bytes. An origin begins a new group before that.
pub const MAX_TIMESTAMP_DELTA: u64 = (1 << 29) - 1;

impl GroupHeader {
    /// Appends the stream type and the header.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(GROUP_STREAM);
        out.varint(self.subscription);
        out.varint(self.group);
        out.varint(self.first_frame);
        out.varint(self.timestamp);
        out.varint(self.origin_time);
        out.put_u8(u8::from(self.replay));
    }

    /// Reads the header after the stream type.
    pub fn decode(r: &mut Reader) -> Result<GroupHeader, Error> {
        Ok(GroupHeader {
            subscription: r.varint("subscription")?,
            group: r.varint("group")?,
            first_frame: r.varint("first frame")?,
            timestamp: r.varint("group timestamp")?,
            origin_time: r.varint("origin time")?,
            // Newer senders may set further bits.
            replay: r.u8("group flags")? & 1 == 1,
        })
    }
}

/// The sender's monotonic clock minus the frame's age, in 24 bits of 16 µs each (WIRE.md,
/// "Clocks").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp(u32);

impl Stamp {
    /// One unit in µs.
    pub const UNIT: u64 = 16;
    const BITS: u32 = 24;
    /// Largest age in a stamp, in µs: 2 minutes. Ages above half the range (134 s) wrap around, so
    /// that an old frame looks new; the rest is reserve for queues and clock drift.
    pub const MAX_AGE: u64 = 120_000_000;

    /// The stamp of a frame that is `age_us` old at `now`. The age is limited to
    /// [`Stamp::MAX_AGE`].
    pub fn new(now: Time, age_us: u64) -> Stamp {
        let micros = now.as_micros().wrapping_sub(age_us.min(Self::MAX_AGE));
        Stamp((micros / Self::UNIT) as u32 & ((1 << Self::BITS) - 1))
    }

    pub(super) fn decode(r: &mut Reader) -> Result<Stamp, Error> {
        let [a, b, c] = r.array("stamp")?;
        Ok(Stamp(u32::from_be_bytes([0, a, b, c])))
    }

    /// Receiver's clock minus the stamp in µs. It is only known modulo the stamp's range; the value
    /// nearest to `expected`, the link's usual difference, is returned.
    pub fn raw_difference(self, now: Time, expected: i64) -> i64 {
        let range = (1i64 << Self::BITS) * Self::UNIT as i64;
        let difference =
            (now.as_micros() as i64).wrapping_sub(i64::from(self.0) * Self::UNIT as i64);
        let around = (difference.wrapping_sub(expected)).rem_euclid(range);
        let around = if around > range / 2 {
            around - range
        } else {
            around
        };
        expected.wrapping_add(around)
    }
}

impl Frame {
    /// Appends the frame's header in a group with the timestamp `group_timestamp`. The difference
    /// of the two must be within [`MAX_TIMESTAMP_DELTA`]; otherwise it is clamped.
    pub fn encode_header(&self, group_timestamp: u64, stamp: Stamp, out: &mut BytesMut) {
        let limit = MAX_TIMESTAMP_DELTA as i64;
        let delta = (self.timestamp as i64).wrapping_sub(group_timestamp as i64);
        debug_assert!(
            (-limit..=limit).contains(&delta),
            "{delta} µs from the group's start"
        );
        self.encode_flags(stamp, out);
        out.varint(zigzag(delta.clamp(-limit, limit)));
        out.varint(self.payload.len() as u64);
    }

    /// An empty frame with the flags and priority of this byte.
    pub(super) fn with_flags(flags: u8) -> Frame {
        Frame {
            timestamp: 0,
            flags: Flags {
                key: flags & 1 != 0,
                discardable: flags & 2 != 0,
                replay: flags & 4 != 0,
                layer: flags >> 3 & 3,
            },
            priority: Priority::from_bits(flags >> 5),
            payload: Bytes::new(),
        }
    }

    /// Appends that byte and the stamp.
    pub(super) fn encode_flags(&self, stamp: Stamp, out: &mut BytesMut) {
        let flags = u8::from(self.flags.key)
            | u8::from(self.flags.discardable) << 1
            | u8::from(self.flags.replay) << 2
            | (self.flags.layer & 3) << 3
            | (self.priority as u8) << 5;
        out.put_u8(flags);
        out.put_uint(stamp.0.into(), 3);
    }
}

impl Priority {
    fn from_bits(bits: u8) -> Priority {
        match bits & 3 {
            0 => Priority::Realtime,
            1 => Priority::State,
            2 => Priority::VideoKey,
            _ => Priority::VideoDelta,
        }
    }
}

/// An event of a [`GroupReader`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupEvent {
    /// The group's header; always the first event.
    Header(GroupHeader),
    /// A complete frame and the sender's stamp.
    Frame(Frame, Stamp),
    /// The rest of the group comes in fragments.
    Continued,
}

/// Reads a group's stream after its type. Buffers at most one frame, and releases all chunks once
/// [`poll`](GroupReader::poll) returns `None`: a chunk may be a slice of a much larger receive
/// buffer. For the same reason payloads are copied.
#[derive(Debug, Default)]
pub struct GroupReader {
    /// Unread chunks in order.
    chunks: VecDeque<Bytes>,
    len: usize,
    group_timestamp: Option<u64>,
    /// A frame whose payload is incomplete, and the payload's length.
    pending: Option<(Frame, Stamp, usize)>,
    /// The received part of that payload.
    payload: Vec<u8>,
}

impl GroupReader {
    /// Adds a chunk.
    pub fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.len += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// The number of buffered bytes after [`GroupReader::poll`] returned `None`: an incomplete
    /// header or frame.
    pub fn held(&self) -> usize {
        self.len + self.payload.len()
    }

    /// Whether the stream may end here: there is no incomplete header or frame.
    pub fn is_whole(&self) -> bool {
        self.len == 0 && self.pending.is_none() && self.group_timestamp.is_some()
    }

    /// The next event; `None` if more bytes are needed.
    pub fn poll(&mut self) -> Result<Option<GroupEvent>, Error> {
        let Some(group_timestamp) = self.group_timestamp else {
            let Some(header) = self.header(MAX_GROUP_HEADER, GroupHeader::decode)? else {
                return Ok(None);
            };
            self.group_timestamp = Some(header.timestamp);
            return Ok(Some(GroupEvent::Header(header)));
        };
        if self.pending.is_none() {
            if self.chunks.iter().find_map(|chunk| chunk.first()) == Some(&CONTINUED) {
                self.consume(1, |_| {});
                return Ok(Some(GroupEvent::Continued));
            }
            let read = |r: &mut Reader| {
                let flags = r.u8("frame flags")?;
                let stamp = Stamp::decode(r)?;
                let delta = r.varint_up_to("timestamp", (MAX_TIMESTAMP_DELTA << 1) | 1)?;
                let len = r.varint_up_to("frame length", MAX_FRAME as u64)? as usize;
                let frame = Frame {
                    timestamp: (group_timestamp as i64)
                        .wrapping_add(unzigzag(delta))
                        .max(0) as u64,
                    ..Frame::with_flags(flags)
                };
                Ok((frame, stamp, len))
            };
            self.pending = self.header(MAX_FRAME_HEADER, read)?;
        }
        let Some((mut frame, stamp, len)) = self.pending.take() else {
            return Ok(None);
        };
        self.read_payload(len);
        if self.payload.len() < len {
            self.pending = Some((frame, stamp, len));
            return Ok(None);
        }
        frame.payload = std::mem::take(&mut self.payload).into();
        Ok(Some(GroupEvent::Frame(frame, stamp)))
    }

    /// Reads a header of at most `limit` bytes; `None` if it is incomplete.
    fn header<T>(
        &mut self,
        limit: usize,
        read: impl FnOnce(&mut Reader) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let mut front = BytesMut::with_capacity(limit);
        for chunk in &self.chunks {
            let room = limit - front.len();
            front.put_slice(&chunk[..room.min(chunk.len())]);
        }
        let front = front.freeze();
        let mut reader = Reader::new(front.clone());
        match read(&mut reader) {
            Ok(value) => {
                self.consume(front.len() - reader.remaining(), |_| {});
                Ok(Some(value))
            }
            Err(Error::Short { .. }) if front.len() < limit => {
                // These are all chunks; keep them as one.
                self.chunks.clear();
                self.chunks.push_back(front);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn read_payload(&mut self, len: usize) {
        let mut payload = std::mem::take(&mut self.payload);
        let missing = len - payload.len();
        let here = missing.min(self.len);
        if payload.capacity() - payload.len() < here {
            // Memory grows with the received bytes, not with the announced length, and ends at that
            // length exactly.
            payload.reserve_exact(here.max(payload.len()).min(missing));
        }
        self.consume(here, |part| payload.extend_from_slice(part));
        self.payload = payload;
    }

    /// Removes the next `len` bytes, which must have arrived, and passes them to `give` in parts.
    fn consume(&mut self, mut len: usize, mut give: impl FnMut(&[u8])) {
        self.len -= len;
        while let Some(chunk) = self.chunks.front_mut().filter(|_| len > 0) {
            let part = chunk.split_to(chunk.len().min(len));
            len -= part.len();
            give(&part);
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests;
