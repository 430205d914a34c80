//! What a decoder needs for a segment.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Catalog, Kind, OpusTrack, TrackInfo, VideoCodec, VideoTrack, catalog::base64_bytes, converted,
    is_same_audio_config, opus, video::black_track, with_both_tracks,
};

/// The decoder configs of a segment's tracks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Format {
    /// `avc1`, `hvc1`, `av01` or `vp08`.
    codec: String,
    #[serde(with = "base64_bytes")]
    video: Bytes,
    #[serde(with = "base64_bytes")]
    audio: Bytes,
}

impl Format {
    /// The configs that came with the samples, and the catalog's where there are none. Without a video config it is
    /// that of a black frame.
    pub(super) fn new(catalog: &Catalog, video: Option<&Bytes>, audio: Option<&Bytes>) -> Format {
        // The catalog comes on another track, and may be ahead of a change of codec.
        let announced = catalog.video_codec();
        let parses = |codec: &VideoCodec| video.is_some_and(|it| codec.parse_config(it).is_ok());
        let mut codecs = [announced].into_iter().chain(VideoCodec::ALL);
        let codec = codecs.find(parses).unwrap_or(announced);
        let both = with_both_tracks(&opus::without_transcoding(catalog));
        let audio = audio.or(both.audio().map(|it| &it.config));
        Format {
            codec: String::from_utf8_lossy(&codec.fourcc()).into(),
            video: video.map_or_else(|| black_track(codec).config, copy),
            audio: audio.map(copy).unwrap_or_default(),
        }
    }

    /// The video's codec.
    pub fn codec(&self) -> VideoCodec {
        let fourcc = self.codec.as_bytes().try_into().ok();
        (fourcc.and_then(VideoCodec::from_fourcc)).unwrap_or(VideoCodec::H264)
    }

    /// The two tracks, with nothing that the configs do not say.
    pub fn catalog(&self) -> Catalog {
        let mut catalog = with_both_tracks(&Catalog {
            tracks: vec![TrackInfo::Video(black_track(self.codec()))],
            opus: (self.audio == opus::CONFIG).then_some(OpusTrack { published: true }),
            ..Catalog::default()
        });
        catalog.set_config(Kind::Video, &self.video);
        match catalog.opus {
            Some(_) => catalog = opus::without_transcoding(&catalog),
            None => catalog.set_config(Kind::Audio, &self.audio),
        }
        catalog
    }

    /// Its video with the audio of `other`.
    pub fn with_audio_of(&self, other: &Format) -> Format {
        Format {
            audio: other.audio.clone(),
            ..self.clone()
        }
    }

    /// Its audio with H.264 of this config.
    pub fn with_h264(&self, config: &Bytes) -> Format {
        Format {
            codec: String::from_utf8_lossy(&VideoCodec::H264.fourcc()).into(),
            video: copy(config),
            audio: self.audio.clone(),
        }
    }

    /// Its video with the AAC that Opus is converted to.
    pub fn with_converted_audio(&self) -> Format {
        Format {
            audio: converted::aac_track().config,
            ..self.clone()
        }
    }

    /// Whether every player decodes this track: it is H.264 in a usual profile, or AAC.
    pub fn is_compatible(&self, kind: Kind) -> bool {
        match kind {
            Kind::Video => self.catalog().video().is_some_and(VideoTrack::is_usual),
            Kind::Audio => self.audio != opus::CONFIG,
        }
    }

    /// Whether its video can only be black frames. A camera in VP8 may have their config.
    pub fn is_black(&self) -> bool {
        self.codec() != VideoCodec::Vp8 && self.video == black_track(self.codec()).config
    }

    /// Whether one pair of decoders plays both: at most the video's parameters differ.
    pub fn continues(&self, other: &Format) -> bool {
        self.codec == other.codec && is_same_audio_config(&self.audio, &other.audio)
    }
}

/// A config is a slice of a key frame, which it must not keep in memory.
fn copy(config: &Bytes) -> Bytes {
    Bytes::copy_from_slice(config)
}
