//! Writes samples as FLV tags.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    body::{audio_config_body, put_sample_body, video_config_body},
    tag_type,
};
use crate::{
    Catalog, Kind, Sample, VideoCodec,
    flv::amf0::{self, Value},
};

const HAS_VIDEO: u8 = 1;
const HAS_AUDIO: u8 = 4;

/// The beginning of an endless FLV file: file header, `onMetaData` and the decoder configs.
/// [`sample_tag`]s follow, from a key frame on.
pub fn header(catalog: &Catalog) -> Bytes {
    let metadata = [
        Value::string("onMetaData"),
        Value::EcmaArray(amf0::members_from_json(&metadata(catalog))),
    ];
    let metadata = amf0::encode(&metadata);
    let mut out = BytesMut::with_capacity(metadata.len() + 256);
    let flag = |has, flag| if has { flag } else { 0 };
    out.put_slice(b"FLV\x01");
    out.put_u8(
        flag(catalog.has(Kind::Video), HAS_VIDEO) | flag(catalog.has(Kind::Audio), HAS_AUDIO),
    );
    out.put_u32(9);
    out.put_u32(0);
    put_tag(&mut out, tag_type::SCRIPT, 0, |out| {
        out.put_slice(&metadata)
    });
    for (kind, body) in config_bodies(catalog) {
        put_tag(&mut out, tag_type_of(kind), 0, |out| out.put_slice(&body));
    }
    out.freeze()
}

/// The tag of a sample, without its decoder config. `video` is the codec of the stream's video. Copies the data.
pub fn sample_tag(video: VideoCodec, sample: &Sample) -> Bytes {
    let mut out = BytesMut::with_capacity(32 + sample.data.len());
    put_tag(
        &mut out,
        tag_type_of(sample.kind),
        to_millis(sample.timestamp),
        |out| {
            put_sample_body(video, sample, out);
        },
    );
    out.freeze()
}

/// The tag bodies of a catalog's decoder configs, which an RTMP player needs first.
pub fn config_bodies(catalog: &Catalog) -> Vec<(Kind, Bytes)> {
    let video = catalog.video();
    let video = video.map(|it| (Kind::Video, video_config_body(it.codec(), &it.config)));
    let audio = catalog.audio();
    let audio = audio.map(|it| (Kind::Audio, audio_config_body(&it.config)));
    video.into_iter().chain(audio).collect()
}

/// The `onMetaData` for viewers: the publisher's, without the fields of recorded files, and with the fields
/// that players read.
pub fn metadata(catalog: &Catalog) -> serde_json::Map<String, serde_json::Value> {
    let mut metadata = catalog.metadata.clone();
    for field in ["duration", "filesize", "keyframes", "lasttimestamp"] {
        metadata.remove(field);
    }
    if let Some(video) = catalog.video() {
        metadata.insert("width".into(), video.width.into());
        metadata.insert("height".into(), video.height.into());
        let codec = match video.codec() {
            VideoCodec::H264 => 7,
            // Enhanced RTMP: the FourCC as a number.
            other => u32::from_be_bytes(other.fourcc()),
        };
        metadata.insert("videocodecid".into(), codec.into());
    }
    if let Some(audio) = catalog.audio() {
        metadata.insert("audiosamplerate".into(), audio.sample_rate.into());
        metadata.insert("stereo".into(), (audio.channels > 1).into());
        metadata.insert("audiocodecid".into(), 10.into());
    }
    metadata
}

/// Converts µs to the ms of FLV and RTMP, which wrap at 2^32.
fn to_millis(micros: u64) -> u32 {
    (micros / 1_000) as u32
}

fn tag_type_of(kind: Kind) -> u8 {
    match kind {
        Kind::Video => tag_type::VIDEO,
        Kind::Audio => tag_type::AUDIO,
    }
}

/// Appends a tag and its back pointer (§E.4.1). `body` appends the body.
pub(super) fn put_tag(out: &mut BytesMut, tag_type: u8, ms: u32, body: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_u8(tag_type);
    out.put_uint(0, 3);
    out.put_uint(u64::from(ms & 0xff_ffff), 3);
    out.put_u8((ms >> 24) as u8);
    out.put_uint(0, 3);
    body(out);
    let len = (out.len() - start - 11) as u32;
    out[start + 1..start + 4].copy_from_slice(&len.to_be_bytes()[1..]);
    out.put_u32(len + 11);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{testing, with_both_tracks};

    #[test]
    fn golden_tag_with_an_extended_timestamp() {
        let sample = Sample {
            timestamp: 0x0102_0304 * 1_000,
            config: Some(Bytes::from_static(&[0x12, 0x10])),
            data: Bytes::from_static(&[7]),
            ..testing::sample(Kind::Audio, 0, true)
        };
        let data = [8, 0, 0, 3, 2, 3, 4, 1, 0, 0, 0, 0xaf, 1, 7, 0, 0, 0, 14];
        assert_eq!(sample_tag(VideoCodec::H264, &sample), &data[..]);
    }

    #[test]
    fn golden_header() {
        let file = header(&Catalog::default());
        assert_eq!(&file[..13], b"FLV\x01\x00\0\0\0\x09\0\0\0\0");
        assert_eq!(&file[24..37], b"\x02\x00\x0aonMetaData");
        let both = header(&with_both_tracks(&Catalog::default()));
        assert_eq!(both[4], HAS_VIDEO | HAS_AUDIO);
    }

    #[test]
    fn timestamps_wrap() {
        assert_eq!(to_millis(((1 << 32) + 5) * 1_000), 5);
    }
}
