//! Coded audio to PCM.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use opus::{Channels, Decoder as OpusDecoder};
use rusty_aac::AacDecoder;

use super::{CHANNELS, RATE, frames_to_micros};

/// The samples of the longest Opus packet: 120 ms (RFC 6716 §3.2.5).
const MAX_PACKET_SAMPLES: usize = 5_760;

/// Decoded audio.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Pcm {
    /// In Hz.
    pub(super) rate: u32,
    /// In stereo, interleaved. Full scale is 1, which codecs may exceed a little.
    pub(super) samples: Vec<f32>,
}

impl Pcm {
    /// Samples of one channel.
    pub(super) fn frames(&self) -> usize {
        self.samples.len() / CHANNELS
    }
}

/// Decodes the packets of one track. A packet that it cannot decode is replaced as if it were lost.
pub(super) struct Decoder {
    codec: Codec,
    /// Rate and length of the last packet.
    last: Option<(u32, usize)>,
}

enum Codec {
    Aac {
        /// `None`: this config is not supported.
        decoder: Option<Box<AacDecoder>>,
        config: Bytes,
    },
    Opus {
        decoder: OpusDecoder,
        buffer: Vec<f32>,
    },
}

impl Decoder {
    /// With an AudioSpecificConfig.
    pub(super) fn aac(config: &Bytes) -> Decoder {
        let codec = Codec::Aac {
            decoder: aac_decoder(config).map(Box::new),
            config: config.clone(),
        };
        Decoder { codec, last: None }
    }

    pub(super) fn opus() -> Decoder {
        let decoder =
            OpusDecoder::new(RATE, Channels::Stereo).expect("a rate and channels of Opus");
        let codec = Codec::Opus {
            decoder,
            buffer: vec![0.0; MAX_PACKET_SAMPLES * CHANNELS],
        };
        Decoder { codec, last: None }
    }

    /// How long the last packet was, in µs; 0 before the first one.
    pub(super) fn packet_duration(&self) -> u64 {
        self.last
            .map_or(0, |(rate, frames)| frames_to_micros(frames as u64, rate))
    }

    /// The next packet's audio. Empty before the first packet that can be decoded.
    pub(super) fn decode(&mut self, packet: &[u8]) -> Pcm {
        // An empty packet means a lost one to the Opus decoder.
        let decoded = (!packet.is_empty()).then(|| self.try_decode(packet));
        let Some(pcm) = decoded.flatten().filter(|pcm| pcm.frames() > 0) else {
            return self.conceal();
        };
        self.last = Some((pcm.rate, pcm.frames()));
        pcm
    }

    /// The audio of a lost packet, as long as the last one: what Opus guesses, or silence.
    pub(super) fn conceal(&mut self) -> Pcm {
        let Some((rate, frames)) = self.last else {
            return Pcm::default();
        };
        if let Codec::Opus { decoder, buffer } = &mut self.codec
            && let Ok(frames) = decoder.decode_float(&[], &mut buffer[..frames * CHANNELS], false)
        {
            let samples = buffer[..frames * CHANNELS].to_vec();
            return Pcm { rate, samples };
        }
        Pcm {
            rate,
            samples: vec![0.0; frames * CHANNELS],
        }
    }

    /// Publishers send what they want. Should a decoder panic, it starts anew, and the stream continues.
    fn try_decode(&mut self, packet: &[u8]) -> Option<Pcm> {
        let codec = &mut self.codec;
        if let Ok(decoded) = catch_unwind(AssertUnwindSafe(|| codec.decode(packet))) {
            return decoded;
        }
        tracing::error!("an audio decoder panicked; it is restarted");
        self.codec = match &self.codec {
            Codec::Aac { config, .. } => Decoder::aac(config).codec,
            Codec::Opus { .. } => Decoder::opus().codec,
        };
        None
    }
}

impl Codec {
    fn decode(&mut self, packet: &[u8]) -> Option<Pcm> {
        match self {
            Codec::Aac { decoder, .. } => {
                let audio = decoder.as_mut()?.decode(packet, None).ok()?;
                Some(Pcm {
                    rate: audio.sample_rate,
                    samples: to_stereo(&audio.samples, audio.channels.into()),
                })
            }
            Codec::Opus { decoder, buffer } => {
                let frames = decoder.decode_float(packet, buffer, false).ok()?;
                Some(Pcm {
                    rate: RATE,
                    samples: buffer[..frames * CHANNELS].to_vec(),
                })
            }
        }
    }
}

/// A decoder for this AudioSpecificConfig, if it is supported.
pub(super) fn aac_decoder(config: &[u8]) -> Option<AacDecoder> {
    let decoder = catch_unwind(AssertUnwindSafe(|| AacDecoder::with_config_bytes(config)));
    decoder.ok()?.ok()
}

/// Mixes interleaved channels, which are in the usual order (FL, FR, FC, LFE, BL, BR, SL, SR), to stereo
/// (ITU-R BS.775, without the LFE). The sum is scaled, so that it never clips.
fn to_stereo(samples: &[f32], channels: usize) -> Vec<f32> {
    const SIDE: f32 = std::f32::consts::FRAC_1_SQRT_2;
    // How loud each channel is on the left and on the right.
    const CENTRE: (f32, f32) = (SIDE, SIDE);
    let gains: &[(f32, f32)] = match channels {
        2 => return samples.to_vec(),
        0 => return Vec::new(),
        1 => &[(1.0, 1.0)],
        3 => &[(1.0, 0.0), (0.0, 1.0), CENTRE],
        4 => &[(1.0, 0.0), (0.0, 1.0), CENTRE, CENTRE],
        5 => &[(1.0, 0.0), (0.0, 1.0), CENTRE, (SIDE, 0.0), (0.0, SIDE)],
        _ => &[
            (1.0, 0.0),
            (0.0, 1.0),
            CENTRE,
            (0.0, 0.0),
            (SIDE, 0.0),
            (0.0, SIDE),
            (SIDE, 0.0),
            (0.0, SIDE),
        ],
    };
    let scale = 1.0 / gains.iter().take(channels).map(|(l, _)| l).sum::<f32>();
    let mix = |frame: &[f32]| {
        let parts = frame.iter().zip(gains);
        let (left, right) = parts.fold((0.0, 0.0), |(left, right), (sample, gain)| {
            (left + sample * gain.0, right + sample * gain.1)
        });
        [left * scale, right * scale]
    };
    samples.chunks_exact(channels).flat_map(mix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_layout_becomes_stereo_without_clipping() {
        for channels in 1..=8 {
            let loud = to_stereo(&vec![1.0; channels * 3], channels);
            assert_eq!(loud.len(), 6, "{channels} channels");
            assert!(loud.iter().all(|s| (0.7..=1.001).contains(s)), "{loud:?}");
        }
        // 5.1: the centre on both sides, the back left on the left, the LFE nowhere.
        let frames = [
            [0.0, 0.0, 1.0, 0.0, 0.0, 0.0],
            [0.0, 0.0, 0.0, 0.0, 1.0, 0.0],
            [0.0, 0.0, 0.0, 1.0, 0.0, 0.0],
        ];
        let mixed = to_stereo(frames.as_flattened(), 6);
        assert!(mixed[0] > 0.2 && mixed[0] == mixed[1], "{mixed:?}");
        assert!(
            mixed[2] > 0.2 && mixed[3] == 0.0 && mixed[4..] == [0.0, 0.0],
            "{mixed:?}"
        );
    }

    #[test]
    fn a_broken_packet_is_replaced_by_as_much_sound() {
        let mut decoder = Decoder::aac(&Bytes::from_static(&[0x11, 0x90]));
        assert_eq!(decoder.decode(&[0x21]).frames(), 0);
        let mut encoder = super::super::encoder::Encoder::new(longspan_media::AudioCodec::Opus);
        let packet = encoder.encode(&vec![0.1; 960 * CHANNELS]).remove(0);
        let mut decoder = Decoder::opus();
        assert_eq!(decoder.decode(&packet).frames(), 960);
        assert_eq!(decoder.decode(&[]).frames(), 960);
        assert_eq!(decoder.decode(&[0xff, 0xff, 0xff]).frames(), 960);
    }
}
