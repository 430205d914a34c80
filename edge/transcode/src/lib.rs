//! Converts audio between AAC, which encoders send, and Opus, which browsers send; and video to its renditions.
//!
//! [`Converter`] does it for one track: decoder, resampler, encoder. [`Groups`] gives the result the groups of the
//! source. [`aac_of_opus`] converts a stored segment. [`video`] has the input and output of ffmpeg. Pure: `longspan-streams` feeds them.

mod converter;
mod decoder;
mod encoder;
mod groups;
mod resampler;
mod stored;
pub mod video;

pub use converter::Converter;
pub use groups::Groups;
pub use stored::aac_of_opus;

use bytes::Bytes;
use longspan_media::{
    OpusTrack,
    converted::{AAC_BITRATE, CHANNELS, RATE},
};

/// The Opus track of a stream whose publisher sends AAC with this config. `None` if it cannot be converted.
pub fn opus_track(config: &Bytes) -> Option<OpusTrack> {
    decoder::aac_decoder(config)?;
    Some(OpusTrack { published: false })
}

fn frames_to_micros(frames: u64, rate: u32) -> u64 {
    frames * 1_000_000 / u64::from(rate)
}
