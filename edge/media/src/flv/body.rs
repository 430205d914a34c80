//! Tag bodies (§E.4.2, §E.4.3), the same in FLV files and RTMP messages.

mod codec_names;
mod enhanced;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Adts, AudioCodec, Codec, Content, Kind, Packet, Sample, VideoCodec};

/// Why a tag body is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// Shorter than its header.
    #[error("{kind} tag of {len} bytes ends inside its header")]
    Short {
        /// Video or audio.
        kind: Kind,
        /// The body's length.
        len: usize,
    },
    /// An unsupported codec.
    #[error(
        "{kind} codec {codec} is not supported; publish H.264, HEVC or AV1 video and AAC or Opus audio"
    )]
    Codec {
        /// Video or audio.
        kind: Kind,
        /// The codec's name.
        codec: String,
    },
}

const AVC: u8 = 7;
/// Not in the specification. Widely used in China before Enhanced RTMP, with the header of AVC.
const HEVC: u8 = 12;
const AAC: u8 = 10;
/// AAC, 44 kHz, 16 bit, stereo. AAC tags always have these values; the config has the real ones (§E.4.2.1).
const AAC_HEADER: u8 = 0xaf;
const KEY_FRAME: u8 = 1;
const INTER_FRAME: u8 = 2;
const COMMAND_FRAME: u8 = 5;

const SEQUENCE_HEADER: u8 = 0;
const CODED: u8 = 1;

/// Parses a tag body, which has no timestamp. Empty where there is nothing to decode, such as the end of a sequence or a seek marker.
pub(super) fn parse(kind: Kind, body: Bytes) -> Result<Vec<Packet>, BodyError> {
    let short = BodyError::Short {
        kind,
        len: body.len(),
    };
    // Some encoders send empty audio tags for silence.
    let Some(first) = body.first().copied() else {
        return Ok(Vec::new());
    };
    if enhanced::is_enhanced(kind, first) {
        return enhanced::parse(kind, body, short);
    }
    let packet = match kind {
        Kind::Video => parse_video(body, short)?,
        Kind::Audio => parse_audio(body, short)?,
    };
    Ok(packet.into_iter().collect())
}

fn parse_video(mut body: Bytes, short: BodyError) -> Result<Option<Packet>, BodyError> {
    let first = body.get_u8();
    let frame_type = first >> 4;
    if frame_type == COMMAND_FRAME {
        return Ok(None);
    }
    let codec = match first & 0x0f {
        AVC => VideoCodec::H264,
        HEVC => VideoCodec::Hevc,
        other => return Err(unsupported(Kind::Video, codec_names::video(other))),
    };
    if body.is_empty() {
        return Err(short);
    }
    let packet = body.get_u8();
    let composition = take_composition(&mut body).ok_or(short)?;
    let content = match packet {
        SEQUENCE_HEADER => Content::Config(body),
        CODED => Content::Media {
            key: frame_type == KEY_FRAME,
            composition,
            data: body,
        },
        _ => return Ok(None),
    };
    Ok(Some(Packet {
        track: 0,
        timestamp: 0,
        codec: Codec::Video(codec),
        content,
    }))
}

fn parse_audio(mut body: Bytes, short: BodyError) -> Result<Option<Packet>, BodyError> {
    let format = body.get_u8() >> 4;
    if format != AAC {
        return Err(unsupported(Kind::Audio, codec_names::audio(format)));
    }
    if body.is_empty() {
        return Err(short);
    }
    let content = match body.get_u8() {
        SEQUENCE_HEADER => Content::Config(body),
        CODED => Content::Media {
            key: true,
            composition: 0,
            data: body,
        },
        _ => return Ok(None),
    };
    Ok(Some(Packet {
        track: 0,
        timestamp: 0,
        codec: Codec::Audio(AudioCodec::Aac),
        content,
    }))
}

/// The composition time offset, in µs.
fn take_composition(body: &mut Bytes) -> Option<i64> {
    (body.len() >= 3).then(|| body.get_int(3) * 1_000)
}

fn unsupported(kind: Kind, codec: String) -> BodyError {
    BodyError::Codec { kind, codec }
}

/// Whether the first track has what a decoder needs: a config, ADTS headers that imply one, or a codec without
/// configs. `None` if the tag body has nothing of it.
pub fn carries_config(kind: Kind, body: &Bytes) -> Option<bool> {
    let packets = parse(kind, body.clone()).ok()?;
    let first = packets.into_iter().find(|packet| packet.track == 0)?;
    match (first.content, first.codec) {
        (_, Codec::Audio(AudioCodec::Opus)) => Some(true),
        (Content::Config(config), _) => (!config.is_empty()).then_some(true),
        (Content::Media { data, .. }, Codec::Audio(_)) => Some(Adts::parse(data).is_some()),
        (Content::Media { .. }, Codec::Video(_)) => Some(false),
    }
}

/// Whether a tag body that an edge has written is a decoder config.
pub fn is_config(kind: Kind, body: &[u8]) -> bool {
    match (kind, body) {
        (Kind::Video, [first, packet, ..]) => match enhanced::is_enhanced(kind, *first) {
            true => enhanced::is_config(*first),
            false => *packet == SEQUENCE_HEADER,
        },
        (Kind::Audio, [first, packet, ..]) => first >> 4 == AAC && *packet == SEQUENCE_HEADER,
        _ => false,
    }
}

/// Whether a video tag body is a key frame.
pub fn is_key(body: &[u8]) -> bool {
    body.first()
        .is_some_and(|first| first >> 4 & 7 == KEY_FRAME)
}

/// The tag body of a video decoder config.
pub(super) fn video_config_body(codec: VideoCodec, config: &[u8]) -> Bytes {
    let mut body = BytesMut::with_capacity(5 + config.len());
    match codec {
        VideoCodec::H264 => body.put_slice(&[KEY_FRAME << 4 | AVC, SEQUENCE_HEADER, 0, 0, 0]),
        other => enhanced::put_config_header(other, &mut body),
    }
    body.put_slice(config);
    body.freeze()
}

/// The tag body of an AudioSpecificConfig.
pub(super) fn audio_config_body(config: &[u8]) -> Bytes {
    [&[AAC_HEADER, SEQUENCE_HEADER], config].concat().into()
}

/// The tag body of a sample, without its decoder config. `video` is the codec of the stream's video.
pub fn sample_body(video: VideoCodec, sample: &Sample) -> Bytes {
    let mut body = BytesMut::with_capacity(8 + sample.data.len());
    put_sample_body(video, sample, &mut body);
    body.freeze()
}

pub(super) fn put_sample_body(video: VideoCodec, sample: &Sample, body: &mut BytesMut) {
    match sample.kind {
        Kind::Video => {
            let frame_type = if sample.key { KEY_FRAME } else { INTER_FRAME };
            // The difference of two whole ms, so that presentation times are rounded only once.
            let ms = sample.presentation() as i64 / 1_000 - sample.timestamp as i64 / 1_000;
            let composition = ms.clamp(-0x80_0000, 0x7f_ffff);
            match video {
                VideoCodec::H264 => {
                    body.put_slice(&[frame_type << 4 | AVC, CODED]);
                    body.put_int(composition, 3);
                }
                other => enhanced::put_frame_header(other, frame_type, composition, body),
            }
        }
        Kind::Audio => body.put_slice(&[AAC_HEADER, CODED]),
    }
    body.put_slice(&sample.data);
}

#[cfg(test)]
mod tests;
