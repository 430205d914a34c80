//! Converts audio between AAC, which encoders send, and Opus, which browsers send.
//!
//! [`Converter`] does it for one track: decoder, resampler, encoder. [`Groups`] gives the result the groups of the
//! source. Pure: `publish` feeds them.

mod converter;
mod decoder;
mod encoder;
mod groups;
mod resampler;

pub use converter::Converter;
pub use groups::Groups;

use bytes::Bytes;

use crate::media::{AudioCodec, AudioTrack, OpusTrack, aac};

/// The sample rate of converted audio, in Hz. Opus has none that is better, and all decoders of AAC have it.
pub const RATE: u32 = 48_000;

/// The channels of converted audio. Browsers offer and take Opus in stereo (RFC 7587 §7).
pub const CHANNELS: usize = 2;

/// The bitrate of AAC that is made of Opus, in bit/s.
const AAC_BITRATE: u32 = 128_000;

/// The bitrate of Opus that is made of AAC, in bit/s.
const OPUS_BITRATE: i32 = 96_000;

/// The AAC track of a stream whose publisher sends Opus.
pub fn aac_track() -> AudioTrack {
    let config = aac::encode_lc_config(RATE, CHANNELS as u8).expect("a rate of the table");
    AudioTrack {
        name: AudioCodec::Aac.track(),
        codec: "mp4a.40.2".to_owned(),
        config,
        sample_rate: RATE,
        channels: CHANNELS as u8,
        bitrate: Some(AAC_BITRATE.into()),
    }
}

/// The Opus track of a stream whose publisher sends AAC with this config. `None` if it cannot be converted.
pub fn opus_track(config: &Bytes) -> Option<OpusTrack> {
    decoder::aac_decoder(config)?;
    Some(OpusTrack { published: false })
}

fn frames_to_micros(frames: u64, rate: u32) -> u64 {
    frames * 1_000_000 / u64::from(rate)
}
