//! A [`Sample`] as the payload of a frame:
//!
//! ```text
//! varint   composition offset in µs, zigzag
//! varint   length of the decoder config, 0 except in a group's first frame
//! bytes    decoder config
//! bytes    sample data, to the end
//! ```
//!
//! The varints are QUIC's (RFC 9000 §16). [Repeated](Sample::repeated) samples are in temporal layer 1, since a viewer who has
//! all others does not need them.

use bytes::{BufMut, BytesMut};
use longspan_proto::wire::{
    Flags, Frame, MAX_VARINT, Priority, Writer, peek_varint, unzigzag, zigzag,
};

use super::{Kind, Sample};

/// The longest decoder config, in bytes. Real ones have some tens; an avcC of 31 SPS and 255 PPS
/// may be larger, but no encoder writes one.
pub const MAX_CONFIG: usize = 16 * 1024;

/// The largest sample, in bytes. RTMP and FLV give a tag's length in 24 bits; key frames of 8K
/// encoders have a few MB. A sample larger than a frame is [split](fn@super::split).
pub const MAX_SAMPLE: usize = (16 << 20) - 64;

/// Why a sample cannot be encoded, or a payload cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// The payload would exceed [`MAX_SAMPLE`].
    #[error("{kind} frame has {len} bytes; the limit is {MAX_SAMPLE}")]
    TooLarge {
        /// The track.
        kind: Kind,
        /// The payload's length.
        len: usize,
    },
    /// The decoder config is longer than [`MAX_CONFIG`].
    #[error("{kind} decoder config has {len} bytes; the limit is {MAX_CONFIG}")]
    ConfigTooLarge {
        /// The track.
        kind: Kind,
        /// Its actual or declared length.
        len: u64,
    },
    /// The composition offset does not fit.
    #[error("composition offset {0} µs is out of range")]
    Composition(i64),
    /// Parts of a large sample are missing, or it would exceed [`MAX_SAMPLE`].
    #[error("{kind} frame has inconsistent fragments")]
    Pieces {
        /// The track.
        kind: Kind,
    },
    /// The payload ends inside its header.
    #[error("{kind} payload of {len} bytes ends inside its header")]
    Truncated {
        /// The track.
        kind: Kind,
        /// The payload's length in bytes.
        len: usize,
    },
}

impl Sample {
    /// Encodes the sample as a frame, which may still have to be [split](fn@super::split). Copies the
    /// data.
    pub fn to_frame(&self) -> Result<Frame, PayloadError> {
        let config = self.config.as_deref().unwrap_or_default();
        if config.len() > MAX_CONFIG {
            return Err(PayloadError::ConfigTooLarge {
                kind: self.kind,
                len: config.len() as u64,
            });
        }
        let composition = zigzag(self.composition);
        if composition > MAX_VARINT {
            return Err(PayloadError::Composition(self.composition));
        }
        let mut payload = BytesMut::with_capacity(16 + config.len() + self.data.len());
        payload.varint(composition);
        payload.varint(config.len() as u64);
        payload.put_slice(config);
        payload.put_slice(&self.data);
        if payload.len() > MAX_SAMPLE {
            return Err(PayloadError::TooLarge {
                kind: self.kind,
                len: payload.len(),
            });
        }
        Ok(Frame {
            timestamp: self.timestamp,
            flags: Flags {
                key: self.key,
                discardable: self.discardable,
                replay: false,
                layer: self.repeated.into(),
            },
            priority: match self.kind {
                Kind::Audio => Priority::Realtime,
                Kind::Video if self.key => Priority::VideoKey,
                Kind::Video => Priority::VideoDelta,
            },
            payload: payload.freeze(),
        })
    }

    /// Decodes a frame. Config and data are slices of the frame's payload, not copies.
    pub fn from_frame(kind: Kind, frame: &Frame) -> Result<Sample, PayloadError> {
        let truncated = PayloadError::Truncated {
            kind,
            len: frame.payload.len(),
        };
        let mut at = 0;
        let mut varint = || {
            let (value, len) = peek_varint(&frame.payload[at..]).ok_or(truncated.clone())?;
            at += len;
            Ok(value)
        };
        let composition = unzigzag(varint()?);
        let config_len = varint()?;
        if config_len > MAX_CONFIG as u64 {
            return Err(PayloadError::ConfigTooLarge {
                kind,
                len: config_len,
            });
        }
        let end = at + config_len as usize;
        if end > frame.payload.len() {
            return Err(truncated);
        }
        Ok(Sample {
            kind,
            timestamp: frame.timestamp,
            composition,
            key: frame.flags.key,
            discardable: frame.flags.discardable,
            repeated: frame.flags.layer == 1,
            config: (config_len > 0).then(|| frame.payload.slice(at..end)),
            group_start: None,
            data: frame.payload.slice(end..),
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::testing;

    fn video(composition: i64, config: Option<&'static [u8]>, data: &'static [u8]) -> Sample {
        Sample {
            composition,
            config: config.map(Bytes::from_static),
            data: Bytes::from_static(data),
            ..testing::sample(Kind::Video, 1_000, true)
        }
    }

    #[test]
    fn golden() {
        let frame = video(80_000, Some(&[1, 0x64]), &[0, 0, 0, 1, 0x65])
            .to_frame()
            .unwrap();
        // 80,000 zigzag is 160,000 = 0x27100: a four-byte varint.
        assert_eq!(
            &frame.payload[..],
            [0x80, 0x02, 0x71, 0x00, 2, 1, 0x64, 0, 0, 0, 1, 0x65]
        );
        assert_eq!(frame.priority, Priority::VideoKey);
        let frame = video(-1, None, &[7]).to_frame().unwrap();
        assert_eq!(&frame.payload[..], [1, 0, 7]);
    }

    #[test]
    fn rejects_samples_that_are_too_large() {
        let mut big = video(0, None, &[]);
        big.data = vec![0; MAX_SAMPLE].into();
        assert_eq!(
            big.to_frame(),
            Err(PayloadError::TooLarge {
                kind: Kind::Video,
                len: MAX_SAMPLE + 2
            })
        );
        big.data = big.data.slice(2..);
        assert!(big.to_frame().is_ok());
        assert_eq!(
            video(i64::MAX, None, &[]).to_frame(),
            Err(PayloadError::Composition(i64::MAX))
        );
    }

    #[test]
    fn rejects_a_config_longer_than_the_payload() {
        let frame = |payload: &'static [u8]| Frame {
            payload: Bytes::from_static(payload),
            ..video(0, None, &[]).to_frame().unwrap()
        };
        for payload in [&[][..], &[0], &[0, 3, 1, 2], &[0x80, 0]] {
            assert_eq!(
                Sample::from_frame(Kind::Video, &frame(payload)),
                Err(PayloadError::Truncated {
                    kind: Kind::Video,
                    len: payload.len()
                })
            );
        }
    }

    proptest! {
        #[test]
        fn round_trip(
            timestamp: u64,
            composition in -(1i64 << 60)..(1i64 << 60),
            video: bool,
            key: bool,
            discardable: bool,
            repeated: bool,
            config in proptest::option::of(proptest::collection::vec(any::<u8>(), 1..99)),
            data in proptest::collection::vec(any::<u8>(), 0..999),
        ) {
            let sample = Sample {
                kind: if video { Kind::Video } else { Kind::Audio },
                timestamp, composition, key, discardable, repeated,
                config: config.map(Bytes::from),
                group_start: None,
                data: data.into(),
            };
            let frame = sample.to_frame().unwrap();
            prop_assert_eq!(Sample::from_frame(sample.kind, &frame).unwrap(), sample);
        }

        #[test]
        fn garbage_never_panics(payload in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut frame = video(0, None, &[]).to_frame().unwrap();
            frame.payload = payload.into();
            let _ = Sample::from_frame(Kind::Audio, &frame);
        }
    }
}
