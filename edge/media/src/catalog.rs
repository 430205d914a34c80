//! The description of a stream's tracks, as JSON. Each group of the `catalog` track has one frame, which
//! holds it.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use longspan_proto::ids::Track;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::ToSchema;

use super::{Kind, MAX_CONFIG, VideoCodec, VideoConfig, aac};

/// The largest catalog, in bytes of JSON.
pub const MAX_CATALOG: usize = 64 * 1024;

/// The most tracks a catalog may name: one video and one audio in this version.
const MAX_TRACKS: usize = 8;

/// The most renditions beside the first tracks. OBS has six audio tracks.
pub const MAX_RENDITIONS: usize = 8;

/// How many changes of decoder configs a catalog lists: more than an HLS playlist can hold.
pub const MAX_BREAKS: usize = 16;

/// The version of the format.
const VERSION: u32 = 1;

/// Why a catalog cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// Longer than [`MAX_CATALOG`].
    #[error("catalog has {0} bytes; the limit is {MAX_CATALOG}")]
    TooLarge(usize),
    /// Not JSON, or with wrong fields.
    #[error("catalog: {0}")]
    Json(#[from] serde_json::Error),
    /// Of another version.
    #[error("catalog version {0} is not supported; this node supports {VERSION}")]
    Version(u32),
    /// Too many renditions.
    #[error("catalog names {0} renditions; the limit is {MAX_RENDITIONS}")]
    Renditions(usize),
    /// Video in a codec that this node does not know.
    #[error("video codec {0:?} is unknown to this node")]
    Codec(String),
    /// Too many tracks.
    #[error("catalog names {0} tracks; the limit is {MAX_TRACKS}")]
    Tracks(usize),
}

/// The first discontinuity sequence number of a generation that does not continue a known one. The base
/// is a Unix time in seconds, so the number rises until 2038 and then restarts. Players read it as a
/// signed 32-bit number.
fn discontinuity_from_base(hls_base: u64) -> u32 {
    (hls_base & 0x3fff_ffff) as u32
}

/// The description of a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    /// The version of the format; 1.
    pub version: u32,
    /// The tracks, video first.
    pub tracks: Vec<TrackInfo>,
    /// The publisher's `onMetaData`, as JSON.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    pub metadata: serde_json::Map<String, serde_json::Value>,
    /// The HLS media sequence number of group 0.
    #[serde(default)]
    pub hls_base: u64,
    /// The HLS discontinuity sequence number before the first of `hls_breaks`. Absent: it follows from
    /// `hls_base`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hls_discontinuity: Option<u32>,
    /// The groups at which a decoder config changed: the newest [`MAX_BREAKS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hls_breaks: Vec<u64>,
    /// The HLS target duration in seconds, once the first group is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hls_target: Option<u64>,
    /// The newest groups that follow a group of several HLS segments, each with the number of additional segments
    /// before it in the generation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hls_splits: Vec<(u64, u64)>,
    /// The wall clock at timestamp 0, in µs since the Unix epoch, once the first group has begun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i64>,
    /// The transcoding limit of the publisher's edge, while it keeps this stream from being transcoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transcoding_limit: Option<usize>,
    /// Why a video rendition that suits the stream is not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transcoding_error: Option<String>,
    /// The video is a screen share, whose frames may be a second apart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_screen: bool,
    /// Its frames are end-to-end encrypted, so only LiveKit's clients can play them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_encrypted: bool,
    /// The only identities that may watch it. Absent: everybody may. A generation has one from its start, or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<Vec<String>>,
    /// The publisher's program, from its metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoder: Option<String>,
    /// The audio in Opus, for WebRTC. Outside `tracks`, which has what all other players take, so that these
    /// never see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opus: Option<OpusTrack>,
    /// There is a track with that Opus in the order of its arrival, while it is [among the loudest](crate::voices) of its room.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_voice: bool,
    /// Nothing has been withheld from that track so far.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_voice_complete: bool,
    /// What else the publisher sends: other languages, cameras, qualities. A viewer may choose one in place of the
    /// track of its kind. Outside `tracks`, which has what everybody plays who chooses nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renditions: Vec<Rendition>,
}

/// A track to choose. Its groups have the numbers of the first track's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rendition {
    /// The track. Its name is what viewers choose.
    #[serde(flatten)]
    pub track: TrackInfo,
    /// The language (BCP 47), if the publisher reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub language: Option<String>,
    /// Display name, if the publisher reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The first video track's video at a lower resolution (simulcast), for viewers with less bandwidth.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub layer: bool,
    /// It is transcoded from the first video track while somebody watches it. Its `config` is empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub transcoded: bool,
}

/// One track of a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum TrackInfo {
    /// H.264, HEVC, AV1 or VP8.
    Video(VideoTrack),
    /// AAC.
    Audio(AudioTrack),
}

/// A video track.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VideoTrack {
    /// The track's name.
    #[schema(value_type = String)]
    pub name: Track,
    /// The codec string (RFC 6381): `avc1.PPCCLL`, `hvc1.…`, `av01.…` or `vp08.…`.
    pub codec: String,
    /// The avcC, hvcC or av1C record; for VP8 the start code and size of a key frame.
    #[serde(with = "base64_bytes")]
    #[schema(value_type = String, content_encoding = "base64")]
    pub config: Bytes,
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// Frames per second, from the publisher's metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub framerate: Option<f64>,
    /// Bits per second, if the publisher reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bitrate: Option<u64>,
    /// Frames are presented in another order than they are decoded.
    #[serde(default)]
    pub b_frames: bool,
}

/// An audio track.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AudioTrack {
    /// The track's name.
    #[schema(value_type = String)]
    pub name: Track,
    /// The codec string (RFC 6381): `mp4a.40.N`.
    pub codec: String,
    /// The AudioSpecificConfig (ISO/IEC 14496-3 §1.6.2.1).
    #[serde(with = "base64_bytes")]
    #[schema(value_type = String, content_encoding = "base64")]
    pub config: Bytes,
    /// Sample rate of the decoded audio, in Hz.
    pub sample_rate: u32,
    /// Decoded channels.
    pub channels: u8,
    /// Bits per second, if the publisher reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bitrate: Option<u64>,
}

/// The codecs of a stream's audio. Each has a track of its own; the publisher sends one of them, and its edge makes
/// the other one while somebody needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AudioCodec {
    /// For RTMP, FLV, MP4 and HLS: AAC raw data blocks.
    Aac,
    /// For WebRTC: Opus packets (RFC 6716).
    Opus,
}

impl AudioCodec {
    /// The name of the track.
    pub fn track(self) -> Track {
        let name = match self {
            AudioCodec::Aac => "audio",
            AudioCodec::Opus => "opus",
        };
        Track::new(name).expect("a constant of letters")
    }
}

/// The track `opus`. Its packets say everything else that a decoder needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpusTrack {
    /// The publisher sends Opus, and the AAC in `tracks` is made of it. Otherwise it is the other way round.
    #[serde(default)]
    pub published: bool,
}

impl VideoTrack {
    /// The codec. [`Catalog::decode`] takes no others.
    pub fn codec(&self) -> VideoCodec {
        VideoCodec::from_codec_string(&self.codec).unwrap_or(VideoCodec::H264)
    }

    /// Sets the decoder config, and the fields derived from it.
    pub fn set_config(&mut self, config: Bytes, parsed: &dyn VideoConfig) {
        (self.width, self.height) = parsed.size();
        self.codec = parsed.codec_string();
        self.b_frames = parsed.b_frames();
        self.config = config;
    }
}

impl TrackInfo {
    /// What the track carries.
    pub fn kind(&self) -> Kind {
        match self {
            TrackInfo::Video(_) => Kind::Video,
            TrackInfo::Audio(_) => Kind::Audio,
        }
    }

    /// The track's name.
    pub fn name(&self) -> &Track {
        match self {
            TrackInfo::Video(video) => &video.name,
            TrackInfo::Audio(audio) => &audio.name,
        }
    }

    /// The decoder config.
    pub fn config(&self) -> &Bytes {
        match self {
            TrackInfo::Video(video) => &video.config,
            TrackInfo::Audio(audio) => &audio.config,
        }
    }
}

impl Default for Catalog {
    fn default() -> Catalog {
        Catalog {
            version: VERSION,
            tracks: Vec::new(),
            metadata: serde_json::Map::new(),
            hls_base: 0,
            hls_discontinuity: None,
            hls_breaks: Vec::new(),
            hls_target: None,
            hls_splits: Vec::new(),
            epoch: None,
            transcoding_limit: None,
            transcoding_error: None,
            is_screen: false,
            is_encrypted: false,
            audience: None,
            encoder: None,
            opus: None,
            has_voice: false,
            is_voice_complete: false,
            renditions: Vec::new(),
        }
    }
}

impl Catalog {
    /// Decodes the payload of a catalog frame.
    pub fn decode(json: &[u8]) -> Result<Catalog, CatalogError> {
        if json.len() > MAX_CATALOG {
            return Err(CatalogError::TooLarge(json.len()));
        }
        let catalog: Catalog = serde_json::from_slice(json)?;
        if catalog.version != VERSION {
            return Err(CatalogError::Version(catalog.version));
        }
        if catalog.tracks.len() > MAX_TRACKS {
            return Err(CatalogError::Tracks(catalog.tracks.len()));
        }
        if catalog.renditions.len() > MAX_RENDITIONS {
            return Err(CatalogError::Renditions(catalog.renditions.len()));
        }
        let renditions = catalog.renditions.iter().map(|it| &it.track);
        for track in catalog.tracks.iter().chain(renditions) {
            if let TrackInfo::Video(video) = track
                && VideoCodec::from_codec_string(&video.codec).is_none()
            {
                return Err(CatalogError::Codec(video.codec.clone()));
            }
        }
        Ok(catalog)
    }

    /// Encodes the payload of a catalog frame. Omits the metadata if it would be too large otherwise: no
    /// viewer needs it to decode.
    pub fn encode(&self) -> Result<Bytes, CatalogError> {
        let json = serde_json::to_vec(self)?;
        if json.len() <= MAX_CATALOG {
            return Ok(json.into());
        }
        let json = serde_json::to_vec(&Catalog {
            metadata: serde_json::Map::new(),
            ..self.clone()
        })?;
        if json.len() > MAX_CATALOG {
            return Err(CatalogError::TooLarge(json.len()));
        }
        Ok(json.into())
    }

    /// The video track, if there is one.
    pub fn video(&self) -> Option<&VideoTrack> {
        self.tracks.iter().find_map(|t| match t {
            TrackInfo::Video(v) => Some(v),
            TrackInfo::Audio(_) => None,
        })
    }

    /// The audio track, if there is one.
    pub fn audio(&self) -> Option<&AudioTrack> {
        self.tracks.iter().find_map(|t| match t {
            TrackInfo::Audio(a) => Some(a),
            TrackInfo::Video(_) => None,
        })
    }

    /// The codec of the video; H.264 if there is none, which every player takes.
    pub fn video_codec(&self) -> VideoCodec {
        self.video().map_or(VideoCodec::H264, VideoTrack::codec)
    }

    /// The codec of the audio that the publisher sends.
    pub fn published_audio(&self) -> AudioCodec {
        match self.opus {
            Some(OpusTrack { published: true }) => AudioCodec::Opus,
            _ => AudioCodec::Aac,
        }
    }

    /// The same for the audio track in `tracks`, which may be a [chosen](Catalog::choose) rendition.
    pub fn source_audio(&self) -> AudioCodec {
        match self.audio() {
            Some(audio) if audio.name == AudioCodec::Aac.track() => self.published_audio(),
            _ => AudioCodec::Aac,
        }
    }

    /// Whether there is a track of this kind.
    pub fn has(&self, kind: Kind) -> bool {
        self.tracks.iter().any(|t| t.kind() == kind)
    }

    /// The track of this kind.
    pub fn track(&self, kind: Kind) -> Option<&TrackInfo> {
        self.tracks.iter().find(|track| track.kind() == kind)
    }

    /// The catalog for a viewer who has chosen a rendition. `None` if there is none with this name.
    pub fn choose(&self, name: &Track) -> Option<Catalog> {
        let chosen = self.renditions.iter().find(|it| it.track.name() == name)?;
        let mut catalog = self.clone();
        let kind = chosen.track.kind();
        match catalog.tracks.iter_mut().find(|it| it.kind() == kind) {
            Some(track) => track.clone_from(&chosen.track),
            None => catalog.tracks.push(chosen.track.clone()),
        }
        Some(catalog)
    }

    /// Records that a decoder config changed at this group.
    pub fn add_break(&mut self, group: u64) {
        if self.hls_breaks.len() == MAX_BREAKS {
            self.hls_breaks.remove(0);
            self.hls_discontinuity = Some(self.first_discontinuity() + 1);
        }
        self.hls_breaks.push(group);
    }

    /// The HLS discontinuity sequence number of a group. The same on every edge.
    pub fn discontinuity(&self, group: u64) -> u32 {
        let before = self.hls_breaks.iter().filter(|at| **at <= group).count();
        self.first_discontinuity() + before as u32
    }

    fn first_discontinuity(&self) -> u32 {
        let number = self.hls_discontinuity;
        number.unwrap_or_else(|| discontinuity_from_base(self.hls_base))
    }

    /// Replaces the decoder config of this kind's track, and the fields derived from it. Ignored if the
    /// config cannot be parsed or there is no such track.
    pub fn set_config(&mut self, kind: Kind, config: &Bytes) {
        let track = self.tracks.iter_mut().find(|t| t.kind() == kind);
        match track {
            Some(TrackInfo::Video(video)) if video.config != *config => {
                if let Ok(parsed) = video.codec().parse_config(config) {
                    video.set_config(config.clone(), &*parsed);
                }
            }
            Some(TrackInfo::Audio(audio)) if audio.config != *config => {
                let Ok(parsed) = aac::Config::parse(config) else {
                    return;
                };
                audio.codec = parsed.codec();
                audio.sample_rate = parsed.sample_rate;
                audio.channels = parsed.channels;
                audio.config = config.clone();
            }
            _ => {}
        }
    }

    /// The `codecs` parameter of a MIME type (RFC 6381): `avc1.64001f,mp4a.40.2`.
    pub fn codecs(&self) -> String {
        let codecs: Vec<&str> = self
            .tracks
            .iter()
            .map(|t| match t {
                TrackInfo::Video(v) => v.codec.as_str(),
                TrackInfo::Audio(a) => a.codec.as_str(),
            })
            .collect();
        codecs.join(",")
    }
}

pub(crate) mod base64_bytes {
    use super::*;

    pub fn serialize<S: Serializer>(bytes: &Bytes, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(d)?;
        let bytes = BASE64_STANDARD.decode(text).map_err(de::Error::custom)?;
        if bytes.len() > MAX_CONFIG {
            return Err(de::Error::custom(format_args!(
                "config has {} bytes; the limit is {MAX_CONFIG}",
                bytes.len()
            )));
        }
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn example() -> Catalog {
        let mut metadata = serde_json::Map::new();
        metadata.insert("encoder".into(), "Lavf59".into());
        Catalog {
            metadata,
            hls_base: 700,
            encoder: Some("Lavf59".into()),
            ..testing::catalog()
        }
    }

    #[test]
    fn golden() {
        let json = r#"{"version":1,"tracks":[{"kind":"video","name":"video","codec":"avc1.64001e","config":"AWQAHv/hABpnZAAerNlAoC/5cBEAAAMAAQAAAwAyDxYtlgEABmjr48siwP34+AA=","width":640,"height":360,"framerate":25.0,"b_frames":true},{"kind":"audio","name":"audio","codec":"mp4a.40.2","config":"EhA=","sample_rate":44100,"channels":2}],"metadata":{"encoder":"Lavf59"},"hls_base":700,"encoder":"Lavf59"}"#;
        assert_eq!(example().encode().unwrap(), json.as_bytes());
        assert_eq!(Catalog::decode(json.as_bytes()).unwrap(), example());
        assert_eq!(example().codecs(), "avc1.64001e,mp4a.40.2");
    }

    #[test]
    fn a_rendition_takes_the_place_of_the_track_of_its_kind() {
        let mut catalog = example();
        let audio = catalog.audio().unwrap().clone();
        catalog.renditions.push(Rendition {
            track: TrackInfo::Audio(AudioTrack {
                name: Track::new("audio-1").unwrap(),
                ..audio
            }),
            language: Some("zh".into()),
            label: None,
            layer: false,
            transcoded: false,
        });
        let json = catalog.encode().unwrap();
        let own = r#","renditions":[{"kind":"audio","name":"audio-1","codec":"mp4a.40.2","config":"EhA=","sample_rate":44100,"channels":2,"language":"zh"}]}"#;
        assert!(json.ends_with(own.as_bytes()), "{json:?}");
        assert_eq!(Catalog::decode(&json).unwrap(), catalog);
        let chosen = catalog.choose(&Track::new("audio-1").unwrap()).unwrap();
        let names = chosen.tracks.iter().map(|track| track.name().as_str());
        assert_eq!(names.collect::<Vec<_>>(), ["video", "audio-1"]);
        assert_eq!(catalog.choose(&Track::new("video-1").unwrap()), None);
    }

    #[test]
    fn the_discontinuity_number_of_a_group_does_not_change() {
        let mut catalog = Catalog {
            hls_discontinuity: Some(40),
            ..example()
        };
        let groups = 0..3 * MAX_BREAKS as u64;
        for group in groups.clone().skip(1) {
            catalog.add_break(group * 10);
            assert_eq!(catalog.discontinuity(group * 10), 40 + group as u32);
            assert_eq!(catalog.discontinuity(group * 10 - 1), 39 + group as u32);
        }
        assert_eq!(catalog.hls_breaks.len(), MAX_BREAKS);
        let back = Catalog::decode(&catalog.encode().unwrap()).unwrap();
        assert_eq!(back, catalog);
        // Without the field. Android reads 31 bits.
        let first = Catalog {
            hls_base: 1_798_000_000,
            ..example()
        };
        assert!(i32::try_from(first.discontinuity(7)).is_ok());
    }

    #[test]
    fn omits_metadata_that_is_too_large() {
        let mut catalog = example();
        catalog
            .metadata
            .insert("junk".into(), "x".repeat(MAX_CATALOG).into());
        let back = Catalog::decode(&catalog.encode().unwrap()).unwrap();
        assert!(back.metadata.is_empty());
        assert_eq!(back.tracks, catalog.tracks);
    }

    #[test]
    fn rejects_with_the_reason() {
        let error = |json: &[u8]| Catalog::decode(json).unwrap_err().to_string();
        assert_eq!(
            error(br#"{"version":2,"tracks":[]}"#),
            "catalog version 2 is not supported; this node supports 1"
        );
        assert!(error(b"[").starts_with("catalog: EOF"));
        assert!(
            error(br#"{"version":1,"tracks":[{"kind":"smell"}]}"#)
                .contains("unknown variant `smell`")
        );
        let video = r#"{"kind":"video","name":"video","codec":"vp09.00.10.08","config":"","width":2,"height":2}"#;
        assert_eq!(
            error(format!(r#"{{"version":1,"tracks":[{video}]}}"#).as_bytes()),
            r#"video codec "vp09.00.10.08" is unknown to this node"#
        );
        assert_eq!(
            error(&vec![b' '; MAX_CATALOG + 1]),
            "catalog has 65537 bytes; the limit is 65536"
        );
    }
}
