//! Converts a publisher's tag bodies to packets.

use bytes::Bytes;

use super::body::{self, BodyError};
use crate::{Content, Kind, Packet};

/// Parses one publisher's tag bodies, and extends their timestamps beyond 32 bits.
#[derive(Debug, Default)]
pub struct Demuxer {
    /// Of the last frame, in ms.
    last: Option<i64>,
}

impl Demuxer {
    /// The packets in a tag body. `timestamp` is in ms and wraps at 2^32.
    pub fn demux(
        &mut self,
        kind: Kind,
        timestamp: u32,
        body: Bytes,
    ) -> Result<Vec<Packet>, BodyError> {
        // Of all times with these 32 bits, the one nearest to the last frame.
        let ms = self.last.map_or(timestamp.into(), |last| {
            last.wrapping_add((timestamp.wrapping_sub(last as u32) as i32).into())
        });
        let mut packets = body::parse(kind, body)?;
        for packet in &mut packets {
            packet.timestamp = ms.wrapping_mul(1_000);
            // Decoder configs have arbitrary timestamps.
            if let Content::Media { .. } = packet.content {
                self.last = Some(ms);
            }
        }
        Ok(packets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extended<const N: usize>(timestamps: [u32; N]) -> [i64; N] {
        let mut demuxer = Demuxer::default();
        let frame = || Bytes::from_static(&[0xaf, 1, 7]);
        timestamps.map(|ms| demuxer.demux(Kind::Audio, ms, frame()).unwrap()[0].timestamp / 1_000)
    }

    #[test]
    fn timestamps_continue_where_32_bits_wrap() {
        let end = i64::from(u32::MAX);
        assert_eq!(
            extended([u32::MAX - 10, 5, u32::MAX, 40]),
            [end - 10, end + 6, end, end + 41]
        );
        assert_eq!(extended([100, 90, u32::MAX, 130]), [100, 90, -1, 130]);
    }
}
