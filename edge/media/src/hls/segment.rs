//! Segments and their parts.

use bytes::Bytes;
use longspan_proto::ids::Generation;

/// A segment: the video and the audio group with the same number, or a piece of them if they are too long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The stream's generation.
    pub generation: Generation,
    /// The media sequence number: the catalog's `hls_base` plus the group's number and the
    /// [extra segments](super::extra_segments) before it.
    pub sequence: u64,
    /// In µs.
    pub duration: u64,
    /// The target duration of a playlist that begins with it, in seconds. Set once it is complete.
    pub target: u64,
    /// Wall clock at the publisher's edge when the first sample arrived there, in µs since the Unix epoch.
    pub origin_time: u64,
    /// The init segment it needs.
    pub init: Bytes,
    /// The discontinuity sequence number (RFC 8216 §6.2.1). Rises with each change of a decoder config.
    pub discontinuity: u32,
    /// Its parts, one after another.
    pub data: Bytes,
}

/// A part of a segment. All its parts one after another are the segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The segment up to the end of this part, without its data.
    pub segment: Segment,
    /// The part's index in the segment.
    pub index: usize,
    /// In µs.
    pub duration: u64,
    /// It has a key frame.
    pub independent: bool,
    /// `moof` and `mdat`; `styp` before them in the first part.
    pub data: Bytes,
}

/// What a [`Segmenter`](super::Segmenter) makes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SegmenterOutput {
    /// The next part of a segment.
    Part(Part),
    /// A segment, after its last part.
    Segment(Segment),
}
