//! The format of converted audio. Catalogs announce it before anything is converted.

use crate::{AudioCodec, AudioTrack, aac};

/// The sample rate in Hz: the highest of Opus, and one that all AAC decoders support.
pub const RATE: u32 = 48_000;

/// The number of channels. Browsers offer and accept Opus in stereo (RFC 7587 §7).
pub const CHANNELS: usize = 2;

/// The bitrate of AAC that is converted from Opus, in bit/s.
pub const AAC_BITRATE: u32 = 128_000;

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
