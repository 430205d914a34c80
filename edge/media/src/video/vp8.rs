//! VP8 (RFC 6386). It has no decoder config of its own, so the start code and the size in a key frame serve as one.

use bytes::Bytes;

use super::{Invalid, VideoConfig, check_size};
use crate::bits::BitReader;

/// After the frame tag of a key frame (§9.1).
const START_CODE: [u8; 3] = [0x9d, 0x01, 0x2a];
const FRAME_TAG: usize = 3;
const RECORD: usize = 7;

/// The content of the `vpcC` box (VP Codec ISO Media File Format Binding): version 1, profile 0, level 1, 8 bits, 4:2:0,
/// limited range, BT.601 (§9.2), and no initialization data.
pub(crate) const VPCC: [u8; 12] = [1, 0, 0, 0, 0, 10, 0x82, 6, 6, 6, 0, 0];

/// A parsed decoder config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    size: (u32, u32),
    parameter_sets: Bytes,
}

/// The decoder config in a key frame; `None` for other frames.
pub fn config_of(frame: &[u8]) -> Option<&[u8]> {
    let record = frame.get(FRAME_TAG..FRAME_TAG + RECORD)?;
    (frame[0] & 1 == 0 && record.starts_with(&START_CODE)).then_some(record)
}

/// Whether an inter frame's header (§19.2) changes no reference frame, segment map or probability.
fn keeps_decoder_state(frame: &[u8]) -> Option<bool> {
    let [tag, _, _, first, rest @ ..] = frame else {
        return None;
    };
    let mut header = Literals {
        bits: BitReader::new(rest),
        range: 255,
        value: (*first).into(),
    };
    let is_key = tag & 1 == 0;
    if is_key || *first == 255 || (header.read(1)? == 1 && header.read(2)? != 0) {
        return Some(false);
    }
    // The loop filter, and its adjustments, which an error-resilient encoder repeats in each frame.
    header.read(10)?;
    if header.read(1)? == 1 && header.read(1)? == 1 {
        header.skip_optional(8, 7)?;
    }
    // The partitions and the quantizer.
    header.read(9)?;
    header.skip_optional(5, 5)?;
    // Two refreshes, two copies, two sign biases, and the refreshes of the probabilities and of the last frame.
    Some(header.read(10)? & !0b1100 == 0)
}

/// The boolean decoder (§7) for bits with even probabilities.
struct Literals<'a> {
    bits: BitReader<'a>,
    range: u32,
    value: u32,
}

impl Literals<'_> {
    fn read(&mut self, count: u32) -> Option<u32> {
        (0..count).try_fold(0, |literal, _| {
            let split = self.range.div_ceil(2);
            let is_set = self.value >= split;
            (self.range, self.value) = if is_set {
                (self.range - split, self.value - split)
            } else {
                (split, self.value)
            };
            while self.range < 128 {
                (self.range, self.value) = (self.range << 1, self.value << 1 | self.bits.bit()?);
            }
            Some(literal << 1 | u32::from(is_set))
        })
    }

    /// Skips fields that follow a flag if it is set.
    fn skip_optional(&mut self, fields: u32, bits: u32) -> Option<()> {
        (0..fields).try_for_each(|_| {
            let is_set = self.read(1)?;
            self.read(is_set * bits).map(drop)
        })
    }
}

impl Config {
    /// Parses what [`config_of`] returns.
    pub fn parse(record: &[u8]) -> Result<Config, Invalid> {
        let Some(&[w0, w1, h0, h1]) = record.strip_prefix(&START_CODE) else {
            return Err(Invalid::Unreadable("key frame header"));
        };
        // The upper two bits ask for upscaling.
        let side = |bytes| u32::from(u16::from_le_bytes(bytes) & 0x3fff);
        let size = (side([w0, w1]), side([h0, h1]));
        check_size(size.0, size.1)?;
        Ok(Config {
            size,
            parameter_sets: Bytes::new(),
        })
    }
}

impl VideoConfig for Config {
    /// Profile 0, level 1, 8 bits: VP8 has no others.
    fn codec_string(&self) -> String {
        "vp08.00.10.08".to_owned()
    }

    fn size(&self) -> (u32, u32) {
        self.size
    }

    fn b_frames(&self) -> bool {
        false
    }

    fn parameter_sets(&self) -> &Bytes {
        &self.parameter_sets
    }

    fn parameter_sets_offset(&self, _: &[u8]) -> Option<usize> {
        None
    }

    fn is_discardable(&self, frame: &[u8]) -> bool {
        keeps_decoder_state(frame) == Some(true)
    }

    fn has_picture(&self, _: &[u8]) -> bool {
        true
    }

    fn bitstream(&self, _: bool, frame: &[u8]) -> Option<Vec<u8>> {
        Some(frame.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first bytes of libvpx's frames with three temporal layers.
    #[test]
    fn only_the_highest_temporal_layer_is_discardable() {
        let frames = [
            b"\x70\x42\x00\x9d\x01\x2a\xa0\x00\x5a\x00\x39\x07\x00\x00\x1c\x24\x0c\x2c\x2c",
            b"\x51\x0d\x00\x0e\x1c\x24\x0c\x2c\x2c\x44\xcc\x24\x41\x5c\x00\x06\xb7\x25\x7c",
            b"\xd1\x10\x00\x0b\x1c\x24\x0c\x2c\x2c\x44\xcc\x24\x41\x5c\x10\x1b\x2f\xa6\x54",
            b"\xd1\x0b\x00\x15\x1c\x24\x0c\x2c\x2c\x44\xcc\x24\x41\x68\x00\x06\xc5\x5a\x59",
            b"\x11\x20\x00\xe3\xd2\xcf\xa8\xc0\x0f\xaf\x10\x4f\x4f\xb1\x0a\x2f\xe0\x5b\x40",
        ];
        let kept = frames.map(|it| keeps_decoder_state(it));
        assert_eq!(kept, [false, true, false, true, false].map(Some));
        assert_eq!(keeps_decoder_state(&frames[1][..9]), None);
    }

    #[test]
    fn only_a_key_frame_has_a_config() {
        let mut frame = [0x50, 0x33, 0, 0x9d, 0x01, 0x2a, 0x80, 0x42, 0x68, 0x01, 7];
        let config = Config::parse(config_of(&frame).unwrap()).unwrap();
        assert_eq!(config.size(), (640, 360));
        assert_eq!(config_of(&frame[..9]), None);
        frame[0] |= 1;
        assert_eq!(config_of(&frame), None);
        assert!(Config::parse(&[0x9d, 0x01, 0x2a, 0, 0, 0, 0]).is_err());
    }
}
