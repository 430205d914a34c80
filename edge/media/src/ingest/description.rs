//! What the catalog says of a publisher's tracks: from their decoder configs and from the metadata.

use bytes::Bytes;
use longspan_proto::ids::Track;
use serde_json::{Map, Value as Json};

use crate::{AudioTrack, VideoConfig, VideoTrack, aac};

pub(super) fn video_track(
    name: Track,
    config: Bytes,
    parsed: &dyn VideoConfig,
    metadata: &Map<String, Json>,
) -> VideoTrack {
    let (width, height) = parsed.size();
    VideoTrack {
        name,
        codec: parsed.codec_string(),
        config,
        width,
        height,
        framerate: number(metadata, &["framerate", "videoframerate"]),
        bitrate: bitrate(metadata, "videodatarate"),
        b_frames: parsed.b_frames(),
    }
}

pub(super) fn aac_track(
    name: Track,
    config: Bytes,
    parsed: &aac::Config,
    metadata: &Map<String, Json>,
) -> AudioTrack {
    AudioTrack {
        name,
        codec: parsed.codec(),
        config,
        sample_rate: parsed.sample_rate,
        channels: parsed.channels,
        bitrate: bitrate(metadata, "audiodatarate"),
    }
}

/// From kbit/s.
fn bitrate(metadata: &Map<String, Json>, name: &str) -> Option<u64> {
    number(metadata, &[name]).map(|kbits| (kbits * 1_000.0) as u64)
}

fn number(metadata: &Map<String, Json>, names: &[&str]) -> Option<f64> {
    let found = names.iter().find_map(|name| metadata.get(*name));
    found.and_then(Json::as_f64).filter(|number| *number > 0.0)
}
