//! Sequence headers (§5.5).

use crate::bits::BitReader;

/// The fields used of a sequence header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SequenceHeader {
    /// The largest width of a frame, in pixels.
    pub(super) width: u32,
    /// The largest height of a frame, in pixels.
    pub(super) height: u32,
}

impl SequenceHeader {
    /// Parses the payload of an OBU.
    pub(super) fn parse(payload: &[u8]) -> Option<SequenceHeader> {
        let mut bits = BitReader::new(payload);
        bits.bits(4)?; // profile, still picture
        if bits.flag()? {
            bits.bits(5)?; // the level of a reduced header
        } else {
            skip_operating_points(&mut bits)?;
        }
        let width_bits = bits.bits(4)? + 1;
        let height_bits = bits.bits(4)? + 1;
        Some(SequenceHeader {
            width: bits.bits(width_bits)? + 1,
            height: bits.bits(height_bits)? + 1,
        })
    }
}

/// From the timing to the last operating point.
fn skip_operating_points(bits: &mut BitReader<'_>) -> Option<()> {
    /// From this level on there are two tiers (§5.5.1).
    const FIRST_LEVEL_WITH_TIERS: u32 = 8;
    let mut delay_length = None;
    if bits.flag()? {
        bits.bits(32)?; // timing
        bits.bits(32)?;
        if bits.flag()? {
            bits.ue()?; // uvlc: the same code (§4.10.3)
        }
        if bits.flag()? {
            delay_length = Some(bits.bits(5)? + 1);
            bits.bits(32)?;
            bits.bits(10)?;
        }
    }
    let has_display_delay = bits.flag()?;
    for _ in 0..=bits.bits(5)? {
        bits.bits(12)?;
        if bits.bits(5)? >= FIRST_LEVEL_WITH_TIERS {
            bits.bit()?;
        }
        if let Some(length) = delay_length
            && bits.flag()?
        {
            bits.bits(length)?;
            bits.bits(length)?;
            bits.bit()?;
        }
        if has_display_delay && bits.flag()? {
            bits.bits(4)?;
        }
    }
    Some(())
}
