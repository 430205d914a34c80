//! One coded video frame or audio frame.

use std::fmt;

use bytes::Bytes;
use longspan_proto::ids::Track;

/// What a track carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Frames as MP4 stores them: length-prefixed NAL units of H.264 or HEVC (ISO/IEC 14496-15), OBUs of AV1.
    Video,
    /// AAC raw data blocks, without ADTS headers.
    Audio,
}

impl Kind {
    /// Both kinds, video first.
    pub const ALL: [Kind; 2] = [Kind::Video, Kind::Audio];

    /// The name of a stream's track of this kind.
    pub fn track(self) -> Track {
        Track::new(self.name()).expect("a constant of letters")
    }

    /// `video` or `audio`.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Video => "video",
            Kind::Audio => "audio",
        }
    }

    /// Audio for video, video for audio.
    pub const fn other(self) -> Kind {
        match self {
            Kind::Video => Kind::Audio,
            Kind::Audio => Kind::Video,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One coded video frame or audio frame. Times are in µs on the stream's timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    /// Video or audio.
    pub kind: Kind,
    /// Decode time.
    pub timestamp: u64,
    /// Presentation time minus decode time. Not 0 where there are B-frames; may be negative.
    pub composition: i64,
    /// Decodable without earlier samples. Always true for audio.
    pub key: bool,
    /// No other sample depends on it.
    pub discardable: bool,
    /// It belongs to a copy of the frames since the previous key frame, which restores a still screen's image.
    pub repeated: bool,
    /// The decoder config: an avcC, hvcC or av1C record, or an AudioSpecificConfig (AAC). Present in the
    /// first sample of each group, and in the first audio sample with another config.
    pub config: Option<Bytes>,
    /// At a viewer's edge, on the first sample received of a group: the group's header.
    pub group_start: Option<GroupStart>,
    /// The coded bytes as published.
    pub data: Bytes,
}

impl Sample {
    /// An audio frame without a decoder config.
    pub fn audio(timestamp: u64, data: Bytes) -> Sample {
        Sample {
            kind: Kind::Audio,
            timestamp,
            composition: 0,
            key: true,
            discardable: false,
            repeated: false,
            config: None,
            group_start: None,
            data,
        }
    }
}

/// A group's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupStart {
    /// The group's number.
    pub group: u64,
    /// The index of the first sample that follows; above 0 after a resumed subscription.
    pub first_index: u64,
    /// Decode time of the group's first sample, in µs.
    pub timestamp: u64,
    /// Wall clock at the publisher's edge when the group's first sample arrived there, in µs since
    /// the Unix epoch.
    pub origin_time: u64,
}

impl Sample {
    /// Presentation time in µs; at least 0.
    pub fn presentation(&self) -> u64 {
        self.timestamp.saturating_add_signed(self.composition)
    }

    /// Whether a viewer can start at this sample.
    pub fn is_video_key(&self) -> bool {
        self.kind == Kind::Video && self.key
    }
}
