//! Opus streams (RFC 7845). Their packets need no decoder config.

use bytes::Bytes;

use crate::{AudioCodec, AudioTrack, Catalog, TrackInfo, converted::RATE};

/// The decoder config of Opus in MP4, as a `dOps` box has it (Encapsulation of Opus in ISO BMFF §4.3.2): version 0,
/// two channels, no pre-skip, 48 kHz, no gain, mapping family 0. A stereo decoder also plays mono packets.
pub const CONFIG: Bytes = Bytes::from_static(&[0, 2, 0, 0, 0, 0, 0xbb, 0x80, 0, 0, 0]);

/// A silent packet of 20 ms: one fullband CELT frame with the silence flag (RFC 6716 §4.3).
pub(crate) const SILENCE: Bytes = Bytes::from_static(&[0xf8, 0xff, 0xfe]);

/// The samples of [`SILENCE`], and of the packets that browsers send.
pub(crate) const FRAME_SAMPLES: u32 = 960;

/// The same in µs.
pub(crate) const FRAME_MICROS: u64 = 20_000;

/// Whether a packet has no content. With DTX it begins or continues a pause (RFC 7587 §3.1.3).
pub fn is_pause(packet: &[u8]) -> bool {
    packet.len() <= 2
}

/// The catalog with the publisher's Opus in place of the AAC that is transcoded from it, if there is any.
pub fn without_transcoding(catalog: &Catalog) -> Catalog {
    let mut own = catalog.clone();
    for track in &mut own.tracks {
        if let (TrackInfo::Audio(audio), AudioCodec::Opus) = (track, catalog.source_audio()) {
            *audio = AudioTrack {
                name: AudioCodec::Opus.track(),
                codec: "opus".to_owned(),
                config: CONFIG,
                sample_rate: RATE,
                channels: 2,
                bitrate: None,
            };
        }
    }
    own
}

/// The length of a packet in samples at 48 kHz (RFC 6716 §3.1). `None` if it is invalid.
pub fn samples(packet: &[u8]) -> Option<u32> {
    const MAX: u32 = 5_760;
    let toc = packet.first()?;
    let config = usize::from(toc >> 3);
    let frame = match config {
        0..12 => [480, 960, 1_920, 2_880][config % 4],
        12..16 => [480, 960][config % 2],
        _ => [120, 240, 480, 960][config % 4],
    };
    let frames = match toc & 3 {
        0 => 1,
        1 | 2 => 2,
        _ => u32::from(packet.get(1)? & 0x3f),
    };
    Some(frame * frames).filter(|samples| (1..=MAX).contains(samples))
}

/// Why a stream is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The ID header is of another version, or too short.
    #[error("invalid Opus ID header")]
    Header,
    /// WebRTC has no more than two channels.
    #[error("Opus with {0} channels is not supported; publish mono or stereo")]
    Channels(u8),
}

/// Checks an ID header (RFC 7845 §5.1), with which encoders begin.
pub fn check_id_header(header: &[u8]) -> Result<(), Error> {
    const MIN: usize = 19;
    /// Versions up to this one are compatible.
    const MAX_VERSION: u8 = 15;
    let fields = header.strip_prefix(b"OpusHead").ok_or(Error::Header)?;
    match fields {
        [..=MAX_VERSION, channels, ..] if header.len() >= MIN => match channels {
            1 | 2 => Ok(()),
            other => Err(Error::Channels(*other)),
        },
        _ => Err(Error::Header),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_mono_and_stereo() {
        // ffmpeg's libopus, mono.
        let mut header = *b"OpusHead\x01\x01\x38\x01\x80\xbb\0\0\0\0\0";
        assert_eq!(check_id_header(&header), Ok(()));
        header[9] = 6;
        assert_eq!(check_id_header(&header), Err(Error::Channels(6)));
        header[8] = 16;
        assert_eq!(check_id_header(&header), Err(Error::Header));
        assert_eq!(check_id_header(&header[..18]), Err(Error::Header));
        assert_eq!(check_id_header(b""), Err(Error::Header));
    }

    #[test]
    fn a_packet_tells_its_length() {
        assert_eq!(samples(&SILENCE), Some(FRAME_SAMPLES));
        // SILK of 60 ms, two hybrid frames of 10 ms, three CELT frames of 20 ms.
        assert_eq!(samples(&[3 << 3]), Some(2_880));
        assert_eq!(samples(&[12 << 3 | 1]), Some(960));
        assert_eq!(samples(&[31 << 3 | 3, 3]), Some(2_880));
        for invalid in [&[][..], &[0xfb], &[0xfb, 0], &[0xfb, 7]] {
            assert_eq!(samples(invalid), None);
        }
        assert!(crate::aac::Config::parse(&CONFIG).is_err());
    }
}
