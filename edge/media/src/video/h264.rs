//! H.264 decoder configs and NAL units (ITU-T H.264, ISO/IEC 14496-15).

mod annex_b;
mod sps;

use bytes::{Bytes, BytesMut};

pub use self::annex_b::{AccessUnit, picture_size, units as annex_b_units};
use self::sps::Sps;
use super::{Invalid, VideoConfig, check_size, nal};
use crate::bits::BitReader;

/// A parsed avcC record (ISO/IEC 14496-15 §5.3.3.1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// `profile_idc`, constraint flags, `level_idc`.
    pub profile: [u8; 3],
    /// The size of the length field before each NAL unit, in bytes.
    pub length_size: usize,
    /// Width in pixels, after cropping.
    pub width: u32,
    /// Height in pixels, after cropping.
    pub height: u32,
    /// Frames may be presented in another order than they are decoded.
    pub b_frames: bool,
    parameter_sets: Bytes,
}

impl Config {
    /// Parses an avcC record.
    pub fn parse(avcc: &[u8]) -> Result<Config, Invalid> {
        let truncated = Invalid::Truncated(avcc.len());
        let [version, p0, p1, p2, lengths, sps_count, sets @ ..] = avcc else {
            return Err(truncated);
        };
        if *version != 1 {
            return Err(Invalid::Version(*version));
        }
        if sps_count & 0x1f == 0 {
            return Err(Invalid::Missing("SPS"));
        }
        let (sps, _) = nal::split_set(sets).ok_or(truncated)?;
        let sps = Sps::parse(sps).ok_or(Invalid::Unreadable("SPS"))?;
        check_size(sps.width, sps.height)?;
        Ok(Config {
            profile: [*p0, *p1, *p2],
            length_size: usize::from(lengths & 3) + 1,
            width: sps.width,
            height: sps.height,
            b_frames: sps.b_frames,
            parameter_sets: parameter_sets(avcc),
        })
    }

    /// The NAL units. Ends with a `None` at a wrong length.
    fn units<'a>(&self, data: &'a [u8]) -> impl Iterator<Item = Option<&'a [u8]>> {
        nal::units(data, self.length_size)
    }
}

impl VideoConfig for Config {
    /// RFC 6381 §3.3: `avc1.PPCCLL`.
    fn codec_string(&self) -> String {
        let [p, c, l] = self.profile;
        format!("avc1.{p:02x}{c:02x}{l:02x}")
    }

    fn size(&self) -> (u32, u32) {
        (self.width, self.height)
    }

    fn b_frames(&self) -> bool {
        self.b_frames
    }

    /// By the `slice_type` of its first slice (§7.3.3, Table 7-6).
    fn is_b_frame(&self, frame: &[u8]) -> bool {
        let slice_type = |unit: &[u8]| {
            let mut bits = BitReader::new(&unit[1..]);
            bits.ue()?; // first macroblock
            bits.ue()
        };
        let first = self.units(frame).flatten().find(|unit| is_slice(unit));
        matches!(first.and_then(slice_type), Some(1 | 6))
    }

    fn parameter_sets(&self) -> &Bytes {
        &self.parameter_sets
    }

    /// All its slices have `nal_ref_idc` 0 (§7.4.1).
    fn is_discardable(&self, frame: &[u8]) -> bool {
        let mut slices = 0;
        for unit in self.units(frame) {
            let Some(unit) = unit else {
                return false;
            };
            if is_slice(unit) {
                if unit[0] >> 5 & 3 != 0 {
                    return false;
                }
                slices += 1;
            }
        }
        slices > 0
    }

    fn has_picture(&self, data: &[u8]) -> bool {
        data.is_empty() || self.units(data).any(|unit| unit.is_none_or(is_slice))
    }

    fn bitstream(&self, is_key: bool, frame: &[u8]) -> Option<Vec<u8>> {
        const DELIMITER: u8 = 9;
        let sets: &[u8] = if is_key { &self.parameter_sets } else { &[] };
        nal::annex_b(sets, frame, self.length_size, |unit| {
            unit[0] & 0x1f == DELIMITER
        })
    }

    /// Behind the access unit delimiter (§7.4.1.2.3).
    fn parameter_sets_offset(&self, key_frame: &[u8]) -> Option<usize> {
        const DELIMITER: u8 = 9;
        match self.units(key_frame).next() {
            Some(Some(unit @ [header, ..])) if header & 0x1f == DELIMITER => {
                Some(self.length_size + unit.len())
            }
            _ => Some(0),
        }
    }
}

/// The parameter sets of an avcC record as length-prefixed NAL units. Empty if it cannot be parsed.
fn parameter_sets(avcc: &[u8]) -> Bytes {
    fn put_sets(avcc: &[u8], out: &mut BytesMut) -> Option<()> {
        let length_size = usize::from(avcc.get(4)? & 3) + 1;
        let mut left = &avcc[5..];
        for mask in [0x1f, 0xff] {
            let count;
            (count, left) = left.split_first()?;
            for _ in 0..count & mask {
                let set;
                (set, left) = nal::split_set(left)?;
                nal::put_unit(out, set, length_size);
            }
        }
        Some(())
    }
    let mut out = BytesMut::with_capacity(avcc.len() + 16);
    if put_sets(avcc, &mut out).is_none() {
        out.clear();
    }
    out.freeze()
}

/// Slices and slice data partitions (§7.4.1, Table 7-1).
fn is_slice(unit: &[u8]) -> bool {
    unit.first()
        .is_some_and(|header| (1..=5).contains(&(header & 0x1f)))
}

#[cfg(test)]
pub(crate) mod tests;
