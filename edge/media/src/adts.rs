//! AAC frames with ADTS headers (ISO/IEC 14496-3 §1.A.3.2). Some encoders write them into FLV tags,
//! which should hold the frame without a header.

use bytes::{Buf, Bytes};

use super::bits::BitReader;

/// The content of ADTS frames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adts {
    /// The AudioSpecificConfig that the headers imply.
    pub config: Bytes,
    /// The frames without their headers; at least one.
    pub frames: Vec<Bytes>,
}

impl Adts {
    /// Removes the headers. `None` unless `data` consists of complete ADTS frames with the same config.
    /// A frame without a header never begins with the syncword: its first three bits would end the frame.
    pub fn parse(mut data: Bytes) -> Option<Adts> {
        let first = Header::parse(&data)?;
        let mut frames = Vec::new();
        while !data.is_empty() {
            let header = Header::parse(&data)?;
            if header.config != first.config || header.frame_len > data.len() {
                return None;
            }
            let mut frame = data.split_to(header.frame_len);
            frame.advance(header.len);
            frames.push(frame);
        }
        Some(Adts {
            config: Bytes::copy_from_slice(&first.config),
            frames,
        })
    }
}

struct Header {
    len: usize,
    /// Including the header.
    frame_len: usize,
    config: [u8; 2],
}

impl Header {
    fn parse(data: &[u8]) -> Option<Header> {
        let mut bits = BitReader::new(data);
        let syncword = bits.bits(12)?;
        bits.bit()?; // MPEG-4 or MPEG-2
        let layer = bits.bits(2)?;
        let len = if bits.flag()? { 7 } else { 9 }; // 9 with a checksum
        let profile = bits.bits(2)?;
        let rate = bits.bits(4)?;
        bits.bit()?; // private
        let channels = bits.bits(3)?;
        bits.bits(4)?; // original, home, copyright
        let frame_len = bits.bits(13)? as usize;
        bits.bits(11)?; // buffer fullness
        let more_blocks = bits.bits(2)?;
        // Rates from 13 on are reserved. With channel configuration 0 the frame itself holds the
        // channels, and several blocks in one frame cannot be separated.
        let supported = rate < 13 && channels > 0 && more_blocks == 0;
        // The object type is the profile + 1; a GASpecificConfig of zeros follows (§4.4.1).
        let config = (profile + 1) << 11 | rate << 7 | channels << 3;
        (syncword == 0xfff && layer == 0 && supported && frame_len > len).then_some(Header {
            len,
            frame_len,
            config: (config as u16).to_be_bytes(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::aac;

    /// `ffmpeg -f lavfi -i anullsrc=r=44100:cl=stereo -c:a aac -b:a 32k -f adts`: two frames.
    const STEREO: &[u8] = b"\xff\xf1\x50\x80\x03\xdf\xfc\xde\x02\x00Lavc59.37.100\x00\x42\x20\x08\
        \xc1\x18\x38\xff\xf1\x50\x80\x01\xbf\xfc\x21\x10\x04\x60\x8c\x1c";
    const SECOND: usize = 30;

    fn parse(data: &[u8]) -> Option<Adts> {
        Adts::parse(Bytes::copy_from_slice(data))
    }

    #[test]
    fn golden() {
        let both = parse(STEREO).unwrap();
        assert_eq!(both.frames, [&STEREO[7..SECOND], &STEREO[SECOND + 7..]]);
        assert_eq!(parse(&STEREO[SECOND..]).unwrap().frames, both.frames[1..]);
        // The config ffmpeg writes into FLV: AAC-LC, 44,100 Hz, 2 channels.
        assert_eq!(both.config, [0x12, 0x10][..]);
        let config = aac::Config::parse(&both.config).unwrap();
        assert_eq!((config.core_rate, config.channels), (44_100, 2));
        // 8,000 Hz, mono.
        let mut mono = STEREO[SECOND..].to_vec();
        mono[2..4].copy_from_slice(&[0x6c, 0x40]);
        let config = aac::Config::parse(&parse(&mono).unwrap().config).unwrap();
        assert_eq!((config.core_rate, config.channels), (8_000, 1));
    }

    #[test]
    fn a_checksum_belongs_to_the_header() {
        let mut frame = STEREO[SECOND..].to_vec();
        frame[1] &= 0xfe;
        frame[5] += 2 << 5;
        frame.splice(7..7, [1, 2]);
        assert_eq!(parse(&frame).unwrap().frames, [&STEREO[SECOND + 7..]]);
    }

    #[test]
    fn rejects_everything_else() {
        // A frame without a header, a truncated one, one with a trailing byte.
        assert_eq!(parse(&STEREO[SECOND + 7..]), None);
        assert_eq!(parse(&STEREO[..SECOND - 1]), None);
        assert_eq!(parse(&STEREO[..SECOND + 1]), None);
        assert_eq!(parse(&[]), None);
        // Byte and value: another syncword, layer 1, rate 13, no channels, a length of 7, two
        // blocks.
        for (at, value) in [
            (1, 0xe1),
            (1, 0xf3),
            (2, 0x74),
            (3, 0x00),
            (4, 0x00),
            (6, 0xfd),
        ] {
            let mut frame = STEREO[SECOND..].to_vec();
            frame[at] = value;
            if at == 4 {
                frame[5] = 7 << 5;
            }
            assert_eq!(parse(&frame), None, "{at} {value:#x}");
        }
        // Frames with different configs.
        let mut frames = STEREO.to_vec();
        frames[SECOND + 2] = 0x4c;
        assert_eq!(parse(&frames), None);
    }

    proptest! {
        #[test]
        fn garbage_never_panics(
            data in proptest::collection::vec(any::<u8>(), 0..40),
            begins: bool,
        ) {
            let data = if begins { [&STEREO[..4], &data].concat() } else { data };
            if let Some(adts) = parse(&data) {
                prop_assert!(aac::Config::parse(&adts.config).is_ok());
                prop_assert!(adts.frames.iter().all(|frame| !frame.is_empty()));
            }
        }
    }
}
