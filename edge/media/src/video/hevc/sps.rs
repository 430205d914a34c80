//! Sequence parameter sets (ITU-T H.265 §7.3.2.2).

use super::{super::nal::unescape, unit_type};
use crate::bits::BitReader;

/// The fields used of a sequence parameter set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sps {
    /// In pixels, after cropping.
    pub(super) width: u32,
    /// In pixels, after cropping.
    pub(super) height: u32,
    /// Frames may be presented in another order than they are decoded.
    pub(super) reorders: bool,
    /// The highest `TemporalId`.
    pub(super) highest_sub_layer: u8,
}

impl Sps {
    /// Parses a NAL unit.
    pub(super) fn parse(unit: &[u8]) -> Option<Sps> {
        if unit_type(unit) != Some(unit_type::SPS) {
            return None;
        }
        let rbsp = unescape(unit.get(2..)?);
        let mut bits = BitReader::new(&rbsp);
        bits.bits(4)?; // id of the VPS
        let highest_sub_layer = bits.bits(3)?;
        bits.bit()?; // temporal id nesting
        skip_profile_tier_level(&mut bits, highest_sub_layer)?;
        bits.ue()?; // id
        let chroma = bits.ue()?;
        if chroma > 3 {
            return None;
        }
        let separate_planes = chroma == 3 && bits.flag()?;
        let (mut width, mut height) = (bits.ue()?, bits.ue()?);
        if bits.flag()? {
            // Table 6-1, SubWidthC and SubHeightC.
            let unit_x = if matches!(chroma, 1 | 2) { 2 } else { 1 };
            let unit_y = if chroma == 1 && !separate_planes {
                2
            } else {
                1
            };
            let mut crop = |unit: u32| bits.ue()?.checked_add(bits.ue()?)?.checked_mul(unit);
            width = width.checked_sub(crop(unit_x)?)?;
            height = height.checked_sub(crop(unit_y)?)?;
        }
        bits.ue()?; // bit depth of luma
        bits.ue()?; // bit depth of chroma
        bits.ue()?; // size of the picture order count
        let for_each_layer = bits.flag()?;
        let layers = if for_each_layer {
            highest_sub_layer + 1
        } else {
            1
        };
        let mut reorders = false;
        for _ in 0..layers {
            bits.ue()?; // size of the picture buffer
            reorders = bits.ue()? > 0; // sps_max_num_reorder_pics: that of the highest sub-layer counts
            bits.ue()?; // latency
        }
        Some(Sps {
            width,
            height,
            reorders,
            highest_sub_layer: highest_sub_layer as u8,
        })
    }
}

/// `profile_tier_level` (§7.3.3).
fn skip_profile_tier_level(bits: &mut BitReader<'_>, sub_layers: u32) -> Option<()> {
    const PROFILE: u32 = 88;
    const LEVEL: u32 = 8;
    skip(bits, PROFILE + LEVEL)?;
    let mut present = Vec::with_capacity(8);
    for _ in 0..sub_layers {
        present.push((bits.flag()?, bits.flag()?));
    }
    if sub_layers > 0 {
        skip(bits, 2 * (8 - sub_layers))?;
    }
    for (profile, level) in present {
        skip(bits, if profile { PROFILE } else { 0 })?;
        skip(bits, if level { LEVEL } else { 0 })?;
    }
    Some(())
}

fn skip(bits: &mut BitReader<'_>, count: u32) -> Option<()> {
    for _ in 0..count {
        bits.bit()?;
    }
    Some(())
}
