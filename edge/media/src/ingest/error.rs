//! Why a publisher's media is rejected.

use crate::{MAX_RENDITIONS, VideoConfigError, aac, opus};

/// Why a packet is rejected. The publisher has to be disconnected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IngestError {
    /// The video decoder config cannot be parsed.
    #[error(transparent)]
    Video(#[from] VideoConfigError),
    /// The AAC decoder config cannot be parsed.
    #[error("AAC decoder config: {0}")]
    Audio(#[from] aac::Error),
    /// Opus that cannot be passed on.
    #[error(transparent)]
    Opus(#[from] opus::Error),
    /// Only the first audio track is converted to AAC.
    #[error("only the first audio track may be Opus; publish the others in AAC")]
    SecondOpus,
    /// Viewers would get them in the wrong order.
    #[error(
        "the video has B-frames, which WebRTC cannot carry: set B-frames to 0 in the encoder, or publish over RTMP"
    )]
    BFrames,
    /// More tracks than the catalog may name.
    #[error(
        "the stream has more than {MAX_RENDITIONS} renditions besides its first video and audio tracks"
    )]
    TooManyTracks,
}
