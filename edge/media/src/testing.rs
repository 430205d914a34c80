//! A catalog and samples for tests.

use bytes::Bytes;

use super::{AudioTrack, Catalog, Kind, Sample, TrackInfo, VideoTrack, video::h264};

/// H.264 at 640x360 with B-frames, and AAC at 44.1 kHz in stereo.
pub(crate) fn catalog() -> Catalog {
    Catalog {
        tracks: vec![
            TrackInfo::Video(VideoTrack {
                name: Kind::Video.track(),
                codec: "avc1.64001e".into(),
                config: Bytes::from_static(h264::tests::HIGH_640X360),
                width: 640,
                height: 360,
                framerate: Some(25.0),
                bitrate: None,
                b_frames: true,
            }),
            TrackInfo::Audio(AudioTrack {
                name: Kind::Audio.track(),
                codec: "mp4a.40.2".into(),
                config: Bytes::from_static(&[0x12, 0x10]),
                sample_rate: 44_100,
                channels: 2,
                bitrate: None,
            }),
        ],
        ..Catalog::default()
    }
}

/// A sample without data.
pub(crate) fn sample(kind: Kind, ms: u64, key: bool) -> Sample {
    Sample {
        kind,
        timestamp: ms * 1_000,
        composition: 0,
        key,
        discardable: false,
        repeated: false,
        config: None,
        group_start: None,
        data: Bytes::new(),
    }
}
