//! PCM to coded audio.

use bytes::Bytes;
use longspan_media::AudioCodec;
use opus::{Application, Bitrate, Channels, Encoder as OpusEncoder};
use rusty_aac::{AacEncoder, AacEncoderConfig};

use super::{AAC_BITRATE, CHANNELS, RATE};

/// The bounds of the bitrate of Opus, in bit/s.
const OPUS_BITRATES: (u64, u64) = (24_000, 96_000);

/// Samples of an Opus packet: 20 ms, as browsers send it.
const OPUS_FRAME: usize = 960;

/// The longest Opus packet of one frame, in bytes (RFC 6716 §3.2.1).
const MAX_PACKET_BYTES: usize = 1_276;

/// Samples of an AAC frame.
const AAC_FRAME: usize = 1_024;

/// Encodes one track.
pub(super) enum Encoder {
    /// With its delay in samples.
    Opus(OpusEncoder, usize),
    Aac(AacWindow),
}

impl Encoder {
    pub(super) fn new(codec: AudioCodec) -> Encoder {
        match codec {
            AudioCodec::Opus => {
                let opus = || {
                    let mut encoder = OpusEncoder::new(RATE, Channels::Stereo, Application::Audio)?;
                    let delay = encoder.get_lookahead()?;
                    opus::Result::Ok(Encoder::Opus(encoder, delay as usize))
                };
                opus().expect("valid settings of Opus")
            }
            AudioCodec::Aac => Encoder::Aac(AacWindow::default()),
        }
    }

    /// Follows a source of this many bit/s. Opus needs three quarters of the bitrate of AAC for the same quality.
    pub(super) fn follow(&mut self, source_bitrate: u64) {
        if let Encoder::Opus(encoder, _) = self {
            let bitrate = (source_bitrate * 3 / 4).clamp(OPUS_BITRATES.0, OPUS_BITRATES.1);
            // It fails only beyond the bounds of Opus.
            let _ = encoder.set_bitrate(Bitrate::Bits(bitrate as i32));
        }
    }

    /// How many samples of each channel a packet has.
    pub(super) fn frame(&self) -> usize {
        match self {
            Encoder::Opus(..) => OPUS_FRAME,
            Encoder::Aac(_) => AAC_FRAME,
        }
    }

    /// By how many samples the decoded audio is later than what was encoded.
    pub(super) fn delay(&self) -> usize {
        match self {
            Encoder::Opus(_, delay) => *delay,
            Encoder::Aac(_) => AAC_FRAME,
        }
    }

    /// Takes the next [`frame`](Encoder::frame) in interleaved stereo. Returns the packets that are ready, in order.
    pub(super) fn encode(&mut self, frame: &[f32]) -> Vec<Bytes> {
        match self {
            Encoder::Opus(encoder, _) => {
                // It fails only for frames of another length.
                let packet = encoder.encode_vec_float(frame, MAX_PACKET_BYTES);
                vec![packet.unwrap_or_default().into()]
            }
            Encoder::Aac(window) => window.encode(frame),
        }
    }
}

/// Frames that are encoded at once. Each batch costs four more frames of CPU time, and delays the audio by its length.
const BATCH: usize = 8;

/// Frames before them that the encoder needs: the overlap of its transform, and how loud it was before.
const BEFORE: usize = 2;

/// Frames behind them that it needs: the frame before an attack is encoded differently.
const BEHIND: usize = 1;

/// An AAC encoder for streams without an end. `rusty_aac` encodes only a whole recording, but each frame of it by
/// itself: what a frame becomes depends on the audio next to it alone. So it gets some frames at a time, with those
/// next to them, whose packets are dropped.
#[derive(Default)]
pub(super) struct AacWindow {
    /// Interleaved: `BEFORE` frames that are encoded already, then those that are not.
    samples: Vec<f32>,
}

impl AacWindow {
    fn encode(&mut self, frame: &[f32]) -> Vec<Bytes> {
        const LEN: usize = AAC_FRAME * CHANNELS;
        if self.samples.is_empty() {
            self.samples.resize(BEFORE * LEN, 0.0);
        }
        self.samples.extend_from_slice(frame);
        if self.samples.len() < (BEFORE + BATCH + BEHIND) * LEN {
            return Vec::new();
        }
        let mut encoder = AacEncoder::new(AacEncoderConfig {
            bitrate_bps: AAC_BITRATE,
            ..AacEncoderConfig::default()
        });
        // It fails only for other rates and channels.
        let _ = encoder.push_pcm(&self.samples, CHANNELS as u16, RATE);
        encoder.finish();
        self.samples.drain(..BATCH * LEN);
        let packets = std::iter::from_fn(|| encoder.next_packet().ok());
        let packets = packets.skip(BEFORE).take(BATCH);
        packets.map(|packet| packet.data.into()).collect()
    }
}
