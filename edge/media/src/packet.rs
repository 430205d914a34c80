//! What a publisher sends, independent of its protocol.

use bytes::Bytes;

use crate::{AudioCodec, Kind, VideoCodec};

/// A frame or a decoder config of one track.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    /// The track's number in a multitrack stream; 0 for the first track, and everywhere else.
    pub track: u8,
    /// The track's codec.
    pub codec: Codec,
    /// Decode time in µs on the publisher's clock, which starts anywhere and may jump. Ignored for configs.
    pub timestamp: i64,
    /// What it holds.
    pub content: Content,
}

/// A codec of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    /// Of video.
    Video(VideoCodec),
    /// Of audio.
    Audio(AudioCodec),
}

impl Codec {
    /// Video or audio.
    pub fn kind(self) -> Kind {
        match self {
            Codec::Video(_) => Kind::Video,
            Codec::Audio(_) => Kind::Audio,
        }
    }
}

/// What a [`Packet`] holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A decoder config; an ID header (RFC 7845 §5.1) for Opus.
    Config(Bytes),
    /// A video or audio frame.
    Media {
        /// Decodable without earlier frames.
        key: bool,
        /// Presentation time minus decode time, in µs.
        composition: i64,
        /// The coded bytes.
        data: Bytes,
    },
}
