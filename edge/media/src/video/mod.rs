//! The video codecs. What differs between them stands here: their names, their decoder configs, and how their
//! frames are read.

pub mod av1;
mod black_frame;
pub mod h264;
pub mod hevc;
mod nal;
pub mod vp8;

use std::{fmt, sync::Arc};

use bytes::Bytes;

pub use self::black_frame::black_frame;
pub(crate) use self::black_frame::black_track;

/// The largest width and height, in pixels: H.264's level 6.2, HEVC's 6.2 and AV1's 6.3 allow no more.
const MAX_SIDE: u32 = 16_888;

/// A video codec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum VideoCodec {
    /// ITU-T H.264, also called AVC.
    H264,
    /// ITU-T H.265.
    Hevc,
    /// AV1 of the Alliance for Open Media.
    Av1,
    /// VP8 (RFC 6386), from WebRTC.
    Vp8,
}

impl VideoCodec {
    /// All codecs.
    pub const ALL: [VideoCodec; 4] = [
        VideoCodec::H264,
        VideoCodec::Hevc,
        VideoCodec::Av1,
        VideoCodec::Vp8,
    ];

    /// The codecs that live viewers get in FLV and MP4.
    pub const IN_CONTAINERS: [VideoCodec; 3] =
        [VideoCodec::H264, VideoCodec::Hevc, VideoCodec::Av1];

    /// The name for people.
    pub const fn name(self) -> &'static str {
        match self {
            VideoCodec::H264 => "H.264",
            VideoCodec::Hevc => "HEVC",
            VideoCodec::Av1 => "AV1",
            VideoCodec::Vp8 => "VP8",
        }
    }

    /// The FourCC: of the sample entry in MP4, of Enhanced RTMP, and at the beginning of the codec string.
    pub const fn fourcc(self) -> [u8; 4] {
        match self {
            VideoCodec::H264 => *b"avc1",
            VideoCodec::Hevc => *b"hvc1",
            VideoCodec::Av1 => *b"av01",
            VideoCodec::Vp8 => *b"vp08",
        }
    }

    /// The name of the decoder config, which is that of its box in MP4.
    pub const fn config_box(self) -> [u8; 4] {
        match self {
            VideoCodec::H264 => *b"avcC",
            VideoCodec::Hevc => *b"hvcC",
            VideoCodec::Av1 => *b"av1C",
            VideoCodec::Vp8 => *b"vpcC",
        }
    }

    /// Whether frames may be presented in another order than they are decoded. An AV1 temporal unit has exactly one
    /// frame to show.
    pub const fn can_reorder(self) -> bool {
        matches!(self, VideoCodec::H264 | VideoCodec::Hevc)
    }

    /// The codec with this FourCC.
    pub fn from_fourcc(fourcc: [u8; 4]) -> Option<VideoCodec> {
        VideoCodec::ALL
            .into_iter()
            .find(|codec| codec.fourcc() == fourcc)
    }

    /// The codec of a codec string (RFC 6381).
    pub fn from_codec_string(string: &str) -> Option<VideoCodec> {
        VideoCodec::from_fourcc(*string.as_bytes().first_chunk()?)
    }

    /// Parses a decoder config.
    pub fn parse_config(self, config: &[u8]) -> Result<Arc<dyn VideoConfig>, VideoConfigError> {
        let parsed: Result<Arc<dyn VideoConfig>, Invalid> = match self {
            VideoCodec::H264 => h264::Config::parse(config).map(|config| Arc::new(config) as _),
            VideoCodec::Hevc => hevc::Config::parse(config).map(|config| Arc::new(config) as _),
            VideoCodec::Vp8 => vp8::Config::parse(config).map(|config| Arc::new(config) as _),
            VideoCodec::Av1 => av1::Config::parse(config).map(|config| Arc::new(config) as _),
        };
        parsed.map_err(|reason| VideoConfigError {
            codec: self,
            reason,
        })
    }
}

impl fmt::Display for VideoCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A parsed decoder config, and with it what can be read from the codec's frames.
pub trait VideoConfig: fmt::Debug + Send + Sync {
    /// The codec string for MIME types and playlists (RFC 6381).
    fn codec_string(&self) -> String;

    /// Width and height in pixels, after cropping.
    fn size(&self) -> (u32, u32);

    /// Frames may be presented in another order than they are decoded. Many encoders allow that without doing it.
    fn b_frames(&self) -> bool;

    /// Whether it is a B-frame. `false` if that cannot be read.
    fn is_b_frame(&self, _frame: &[u8]) -> bool {
        false
    }

    /// The parameter sets as they stand in a frame. Empty if the config has none.
    fn parameter_sets(&self) -> &Bytes;

    /// The offset at which [`parameter_sets`](Self::parameter_sets) can be inserted into a key frame; `None` if it
    /// needs none.
    fn parameter_sets_offset(&self, key_frame: &[u8]) -> Option<usize>;

    /// Whether no other frame depends on this one. `false` if that cannot be read.
    fn is_discardable(&self, frame: &[u8]) -> bool;

    /// Whether it holds a picture, not only headers that belong to the next one. `true` if it cannot be parsed.
    fn has_picture(&self, data: &[u8]) -> bool;

    /// The frame as a decoder takes it without a container: Annex B for H.264 and HEVC, and a key frame with the parameter
    /// sets. `None` if it cannot be parsed.
    fn bitstream(&self, is_key: bool, frame: &[u8]) -> Option<Vec<u8>>;

    /// A key frame that follows others than it was encoded after.
    fn spliced(&self, key_frame: Bytes) -> Bytes {
        key_frame
    }

    /// The frame without what only streams outside of containers need.
    fn for_container(&self, frame: Bytes) -> Bytes {
        frame
    }
}

/// Why a decoder config is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{codec} decoder config: {reason}")]
pub struct VideoConfigError {
    /// The codec.
    pub codec: VideoCodec,
    /// What is wrong.
    pub reason: Invalid,
}

/// What is wrong with a decoder config.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It is too short.
    #[error("the record of {0} bytes is truncated")]
    Truncated(usize),
    /// Of another version. An encoder that sends Annex B start codes ends here.
    #[error("version {0} of the record is not 1")]
    Version(u8),
    /// It does not describe the pictures.
    #[error("it contains no {0}")]
    Missing(&'static str),
    /// The description of the pictures cannot be read.
    #[error("its {0} cannot be parsed")]
    Unreadable(&'static str),
    /// Width or height is 0, or more than any level allows.
    #[error("resolution {width}x{height} is out of range (1 to {MAX_SIDE} pixels per side)")]
    Size {
        /// In pixels.
        width: u32,
        /// In pixels.
        height: u32,
    },
}

/// Rejects sizes that no decoder takes.
fn check_size(width: u32, height: u32) -> Result<(), Invalid> {
    let sides = 1..=MAX_SIDE;
    if sides.contains(&width) && sides.contains(&height) {
        Ok(())
    } else {
        Err(Invalid::Size { width, height })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codecs_are_found_by_their_names() {
        for codec in VideoCodec::ALL {
            assert_eq!(VideoCodec::from_fourcc(codec.fourcc()), Some(codec));
        }
        assert_eq!(
            VideoCodec::from_codec_string("hvc1.1.6.L93.90"),
            Some(VideoCodec::Hevc)
        );
        assert_eq!(VideoCodec::from_codec_string("vp09.00.10.08"), None);
        assert_eq!(VideoCodec::from_codec_string("av"), None);
    }

    #[test]
    fn an_error_names_the_codec() {
        let error = VideoCodec::Hevc.parse_config(&[1, 2]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "HEVC decoder config: the record of 2 bytes is truncated"
        );
    }
}
