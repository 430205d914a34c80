//! Fragmented MP4 (ISO/IEC 14496-12), for HLS and Media Source Extensions.
//!
//! * [`init`]: the init segment of a stream.
//! * [`segment`] and [`fragment()`]: the parts of an HLS segment.
//! * [`LiveMuxer`]: an endless file with one fragment per sample.
//! * [`Movie`]: an ordinary MP4 file of segments, whose [`runs`] it reads.
//!
//! Decode times are the stream's own. Key frames carry the parameter sets, too, because players built on
//! ffmpeg read only the first init segment.

mod boxes;
mod fragment;
mod init;
mod live_muxer;
mod movie;
mod read;
mod repeat;
mod track_format;

pub use fragment::{TrackRun, fragment, segment};
pub use init::init;
pub use live_muxer::LiveMuxer;
pub use movie::Movie;
pub use read::{InvalidSegment, StoredRun, StoredSample, header_len, runs, samples, start_time};
pub use track_format::TrackFormat;

use crate::Kind;

/// The track's number in all files.
const fn track_id(kind: Kind) -> u32 {
    match kind {
        Kind::Video => 1,
        Kind::Audio => 2,
    }
}

#[cfg(test)]
mod tests;
