//! Sequence parameter sets (ITU-T H.264 §7.3.2.1.1).

use super::super::nal::unescape;
use crate::bits::BitReader;

/// The fields used of a sequence parameter set.
pub(super) struct Sps {
    /// In pixels, after cropping.
    pub(super) width: u32,
    /// In pixels, after cropping.
    pub(super) height: u32,
    /// Frames may be presented in another order than they are decoded.
    pub(super) b_frames: bool,
}

impl Sps {
    /// Parses a NAL unit.
    pub(super) fn parse(nal: &[u8]) -> Option<Sps> {
        const SPS: u8 = 7;
        let (header, payload) = nal.split_first()?;
        if header & 0x1f != SPS {
            return None;
        }
        let rbsp = unescape(payload);
        let mut bits = BitReader::new(&rbsp);
        let profile = bits.bits(8)?;
        bits.bits(16)?; // constraint flags and level
        bits.ue()?; // id
        let mut chroma = 1;
        // The profiles with a chroma format (§7.3.2.1.1).
        if matches!(
            profile,
            100 | 110 | 122 | 244 | 44 | 83 | 86 | 118 | 128 | 138 | 139 | 134 | 135
        ) {
            chroma = bits.ue()?;
            if chroma > 3 {
                return None;
            }
            if chroma == 3 && bits.flag()? {
                chroma = 0; // separate planes are cropped like monochrome
            }
            bits.ue()?; // bit depth of luma
            bits.ue()?; // bit depth of chroma
            bits.bit()?; // lossless
            if bits.flag()? {
                let lists = if chroma == 3 { 12 } else { 8 };
                for list in 0..lists {
                    if bits.flag()? {
                        skip_scaling_list(&mut bits, if list < 6 { 16 } else { 64 })?;
                    }
                }
            }
        }
        bits.ue()?; // size of the frame number
        let order_type = bits.ue()?;
        match order_type {
            0 => {
                bits.ue()?;
            }
            1 => {
                bits.bit()?;
                bits.se()?;
                bits.se()?;
                for _ in 0..bits.ue()?.min(255) {
                    bits.se()?;
                }
            }
            _ => {}
        }
        bits.ue()?; // reference frames
        bits.bit()?; // gaps allowed
        let width = bits.ue()?.checked_add(1)?.checked_mul(16)?;
        let map_height = bits.ue()?.checked_add(1)?.checked_mul(16)?;
        let frames_only = bits.bit()?;
        if frames_only == 0 {
            bits.bit()?; // adaptive
        }
        let height = map_height.checked_mul(2 - frames_only)?;
        bits.bit()?; // direct 8x8 inference
        let (mut crop_x, mut crop_y) = (0, 0);
        if bits.flag()? {
            // §7.4.2.1.1, CropUnitX and CropUnitY.
            let unit_x: u32 = if matches!(chroma, 1 | 2) { 2 } else { 1 };
            let unit_y = (if chroma == 1 { 2 } else { 1 }) * (2 - frames_only);
            crop_x = bits.ue()?.checked_add(bits.ue()?)?.checked_mul(unit_x)?;
            crop_y = bits.ue()?.checked_add(bits.ue()?)?.checked_mul(unit_y)?;
        }
        // Without `max_num_reorder_frames`: order type 2 has no reordering, baseline no B slices.
        const BASELINE: u32 = 66;
        let may_reorder = order_type != 2 && profile != BASELINE;
        let b_frames = if bits.flag()? {
            match max_reorder_frames(&mut bits) {
                Some(Some(frames)) => frames > 0,
                Some(None) | None => may_reorder,
            }
        } else {
            may_reorder
        };
        Some(Sps {
            width: width.checked_sub(crop_x)?,
            height: height.checked_sub(crop_y)?,
            b_frames,
        })
    }
}

fn skip_scaling_list(bits: &mut BitReader<'_>, size: usize) -> Option<()> {
    let (mut last, mut next) = (8, 8);
    for _ in 0..size {
        if next != 0 {
            next = i32::wrapping_add(last, bits.se()?).rem_euclid(256);
        }
        if next != 0 {
            last = next;
        }
    }
    Some(())
}

/// `max_num_reorder_frames` of the VUI (H.264 §E.1.1). `None` if the VUI is truncated, `Some(None)` if
/// the field is absent.
fn max_reorder_frames(bits: &mut BitReader<'_>) -> Option<Option<u32>> {
    const EXTENDED_SAR: u32 = 255;
    if bits.flag()? && bits.bits(8)? == EXTENDED_SAR {
        bits.bits(32)?;
    }
    if bits.flag()? {
        bits.bit()?; // overscan
    }
    if bits.flag()? {
        bits.bits(4)?; // video format, full range
        if bits.flag()? {
            bits.bits(24)?; // colours
        }
    }
    if bits.flag()? {
        bits.ue()?; // chroma location
        bits.ue()?;
    }
    if bits.flag()? {
        bits.bits(32)?; // timing
        bits.bits(32)?;
        bits.bit()?;
    }
    let nal_hrd = bits.flag()?;
    if nal_hrd {
        skip_hrd(bits)?;
    }
    let vcl_hrd = bits.flag()?;
    if vcl_hrd {
        skip_hrd(bits)?;
    }
    if nal_hrd || vcl_hrd {
        bits.bit()?; // low delay
    }
    bits.bit()?; // pic_struct
    if !bits.flag()? {
        return Some(None);
    }
    bits.bit()?; // motion vectors over picture boundaries
    for _ in 0..4 {
        bits.ue()?; // sizes and motion vector lengths
    }
    Some(Some(bits.ue()?))
}

fn skip_hrd(bits: &mut BitReader<'_>) -> Option<()> {
    let count = bits.ue()?;
    bits.bits(8)?;
    for _ in 0..=count.min(31) {
        bits.ue()?;
        bits.ue()?;
        bits.bit()?;
    }
    bits.bits(20)?;
    Some(())
}
