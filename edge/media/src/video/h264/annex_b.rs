//! Annex B byte streams (ITU-T H.264), as WebRTC has them, and length-prefixed NAL units, as samples have them.

use bytes::{BufMut, Bytes, BytesMut};

use super::sps::Sps;

/// The size of the length field before each NAL unit that [`AccessUnit::parse`] writes, in bytes.
const LENGTH_SIZE: usize = 4;

const SPS: u8 = 7;
const PPS: u8 = 8;
const DELIMITER: u8 = 9;

/// A frame taken from an Annex B stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessUnit {
    /// The decoder config (avcC) of the parameter sets that came with the frame.
    pub config: Option<Bytes>,
    /// The other NAL units, each after its length in four bytes.
    pub data: Bytes,
}

impl AccessUnit {
    /// Takes the parameter sets out of a frame: a sample's decoder config has them.
    pub fn parse(annex_b: &[u8]) -> AccessUnit {
        let mut data = BytesMut::with_capacity(annex_b.len() + 16);
        let (mut sps, mut pps) = (Vec::new(), Vec::new());
        for unit in units(annex_b) {
            match unit.first().map(|header| header & 0x1f) {
                // Some encoders repeat them within a frame, and not always as often.
                Some(SPS) if sps.contains(&unit) => {}
                Some(PPS) if pps.contains(&unit) => {}
                Some(SPS) => sps.push(unit),
                Some(PPS) => pps.push(unit),
                Some(DELIMITER) | None => {}
                Some(_) => {
                    data.put_u32(unit.len() as u32);
                    data.put_slice(unit);
                }
            }
        }
        AccessUnit {
            config: record(&sps, &pps),
            data: data.freeze(),
        }
    }
}

/// Width and height of a key frame in an Annex B stream, in pixels. `None` without a readable SPS.
pub fn picture_size(annex_b: &[u8]) -> Option<(u32, u32)> {
    let sps = units(annex_b).find(|unit| unit.first().is_some_and(|it| it & 0x1f == SPS))?;
    let sps = Sps::parse(sps)?;
    Some((sps.width, sps.height))
}

/// The NAL units between start codes, which have two or more zeros.
pub fn units(mut left: &[u8]) -> impl Iterator<Item = &[u8]> {
    left = next_start(left).map_or(&[], |(_, unit)| unit);
    std::iter::from_fn(move || {
        if left.is_empty() {
            return None;
        }
        let (unit, rest) = next_start(left).unwrap_or((left, &[]));
        left = rest;
        // Zeros before a start code belong to it, and no NAL unit ends in one (§7.4.1).
        let end = unit.iter().rposition(|byte| *byte != 0);
        Some(&unit[..end.map_or(0, |end| end + 1)])
    })
}

/// What stands before the next start code, and what after it.
fn next_start(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = memchr::memmem::find(data, &[0, 0, 1])?;
    Some((&data[..at], &data[at + 3..]))
}

/// An avcC record (ISO/IEC 14496-15 §5.3.3.1). `None` without both kinds of parameter sets.
fn record(sps: &[&[u8]], pps: &[&[u8]]) -> Option<Bytes> {
    // Three bytes of profile and level follow the header.
    let [_, profile, constraints, level, ..] = **sps.first()? else {
        return None;
    };
    if pps.is_empty() || sps.len() > 31 || pps.len() > 255 {
        return None;
    }
    let mut out = BytesMut::with_capacity(64);
    out.put_slice(&[1, profile, constraints, level]);
    out.put_u8(0xfc | (LENGTH_SIZE as u8 - 1));
    for (count, sets) in [(0xe0 | sps.len() as u8, sps), (pps.len() as u8, pps)] {
        out.put_u8(count);
        for set in sets {
            out.put_u16(u16::try_from(set.len()).ok()?);
            out.put_slice(set);
        }
    }
    if matches!(profile, 100 | 110 | 122 | 144) {
        // 4:2:0 with 8 bits, which is all that browsers send; no extensions of the SPS.
        out.put_slice(&[0xfd, 0xf8, 0xf8, 0]);
    }
    Some(out.freeze())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{VideoConfig, h264::Config, testing};

    /// Of 640x360, High profile.
    fn config() -> Config {
        let catalog = testing::catalog();
        Config::parse(&catalog.video().unwrap().config).unwrap()
    }

    #[test]
    fn a_key_frame_there_and_back() {
        let config = config();
        let data = [&[0, 0, 0, 2, 9, 0x10][..], &[0, 0, 0, 3, 0x65, 1, 2]].concat();
        let stream = config.bitstream(true, &data).unwrap();
        assert_eq!(stream[..5], [0, 0, 0, 1, 0x67]);
        assert_eq!(stream[stream.len() - 7..], [0, 0, 0, 1, 0x65, 1, 2]);
        let unit = AccessUnit::parse(&stream);
        assert_eq!(unit.data, &data[6..]);
        let parsed = Config::parse(&unit.config.unwrap()).unwrap();
        assert_eq!(parsed, config);
        assert_eq!(config.bitstream(false, &[0, 0, 0, 9, 1]), None);
    }

    #[test]
    fn repeated_parameter_sets_count_once() {
        let config = config();
        let stream = config.bitstream(true, &[0, 0, 0, 3, 0x65, 1, 2]).unwrap();
        let sets = config.bitstream(true, &[]).unwrap();
        let repeated = AccessUnit::parse(&[sets, stream.clone()].concat());
        assert_eq!(repeated, AccessUnit::parse(&stream));
    }

    #[test]
    fn start_codes_of_any_length() {
        let stream = [0, 0, 1, 0x41, 5, 0, 0, 0, 0, 1, 0x41, 6, 0];
        let unit = AccessUnit::parse(&stream);
        assert_eq!(unit.config, None);
        assert_eq!(unit.data[..], [0, 0, 0, 2, 0x41, 5, 0, 0, 0, 2, 0x41, 6]);
        assert_eq!(AccessUnit::parse(b"no start code"), AccessUnit::default());
    }

    proptest! {
        #[test]
        fn any_bytes_are_taken(bytes: Vec<u8>) {
            let unit = AccessUnit::parse(&bytes);
            prop_assert!(unit.data.len() <= 2 * bytes.len() + 4);
        }
    }
}
