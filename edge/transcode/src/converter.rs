//! Converts the samples of an audio track to another codec.

use std::collections::VecDeque;

use bytes::Bytes;
use longspan_media::{AudioCodec, Sample};

use super::{
    CHANNELS, RATE,
    decoder::{Decoder, Pcm},
    encoder::Encoder,
    frames_to_micros,
    resampler::Resampler,
};

/// The longest gap that is filled, in µs. After a longer one the audio begins anew, at its timestamp.
const MAX_GAP: i64 = 500_000;

/// How far timestamps may be behind the audio that came before, in µs. Beyond it the audio begins anew.
const MAX_OVERLAP: i64 = 100_000;

/// Over about so many packets the source's bitrate is averaged: 10 s. That of speech doubles within a sentence.
const RATE_PACKETS: u64 = 512;

/// Converts one track. The result has the timestamps of the source: it never drifts from it, and its packets are
/// exactly as far apart as they are long.
pub struct Converter {
    to: AudioCodec,
    decoder: Option<Decoder>,
    /// The decoder's config, if it has one.
    config: Option<Bytes>,
    section: Option<Section>,
    /// The source's average bit/s, and the highest so far: silence must not lower the quality of the next word.
    bitrate: u64,
    peak_bitrate: u64,
    /// The packets in the average.
    averaged: u64,
    converted: VecDeque<Sample>,
}

impl Converter {
    /// To this codec, from the other one.
    pub fn new(to: AudioCodec) -> Converter {
        Converter {
            to,
            decoder: (to == AudioCodec::Aac).then(Decoder::opus),
            config: None,
            section: None,
            bitrate: 0,
            peak_bitrate: 0,
            averaged: 0,
            converted: VecDeque::new(),
        }
    }

    /// What it makes.
    pub fn to(&self) -> AudioCodec {
        self.to
    }

    /// Takes the next sample. AAC before the first decoder config is ignored.
    pub fn push(&mut self, sample: &Sample) {
        if self.to == AudioCodec::Opus
            && let Some(config) = &sample.config
            && self.config.as_ref() != Some(config)
        {
            self.decoder = Some(Decoder::aac(config));
            self.config = Some(config.clone());
        }
        let Some(decoder) = &mut self.decoder else {
            return;
        };
        // What is missing is replaced before the decoder continues.
        while let Some(section) = &mut self.section {
            let late = section.late(sample.timestamp);
            if !(-MAX_OVERLAP..=MAX_GAP).contains(&late) {
                finish(&mut self.section, &mut self.converted);
                break;
            }
            let lost = decoder.packet_duration();
            if lost == 0 || late < lost as i64 / 2 {
                break;
            }
            section.push(&decoder.conceal(), 0);
            self.converted.append(&mut section.converted);
        }
        let pcm = decoder.decode(&sample.data);
        if pcm.frames() == 0 {
            return;
        }
        let bitrate = sample.data.len() as u64 * 8 * u64::from(pcm.rate) / pcm.frames() as u64;
        self.averaged = RATE_PACKETS.min(self.averaged + 1);
        self.bitrate = (self.bitrate * (self.averaged - 1) + bitrate) / self.averaged;
        if self.averaged < RATE_PACKETS || self.bitrate > self.peak_bitrate {
            self.peak_bitrate = self.bitrate;
        }
        if self.section.is_none() {
            self.section = Section::new(sample.timestamp, pcm.rate, self.to);
        }
        if let Some(section) = &mut self.section {
            let late = section.late(sample.timestamp);
            section.encoder.follow(self.peak_bitrate);
            section.push(&pcm, late);
            self.converted.append(&mut section.converted);
        }
    }

    /// The source has ended. Converts what is left.
    pub fn finish(&mut self) {
        finish(&mut self.section, &mut self.converted);
    }

    /// The next sample, without decoder config.
    pub fn poll(&mut self) -> Option<Sample> {
        self.converted.pop_front()
    }
}

fn finish(section: &mut Option<Section>, converted: &mut VecDeque<Sample>) {
    if let Some(mut section) = section.take() {
        section.finish();
        converted.append(&mut section.converted);
    }
}

/// Audio without gaps.
struct Section {
    /// The timestamp of its begin, in µs.
    start: u64,
    resampler: Resampler,
    encoder: Encoder,
    /// What is shorter than a packet, interleaved.
    pending: Vec<f32>,
    /// Frames that the encoder took, and those of its packets.
    encoded: u64,
    returned: u64,
    converted: VecDeque<Sample>,
}

impl Section {
    fn new(start: u64, rate: u32, to: AudioCodec) -> Option<Section> {
        Some(Section {
            start,
            resampler: Resampler::new(rate)?,
            encoder: Encoder::new(to),
            pending: Vec::new(),
            encoded: 0,
            returned: 0,
            converted: VecDeque::new(),
        })
    }

    /// Where its audio ends, in µs.
    fn end(&self) -> u64 {
        let resampled = self.encoded + (self.pending.len() / CHANNELS) as u64;
        self.start + frames_to_micros(resampled, RATE) + self.resampler.pending()
    }

    /// How much later than its end a timestamp is, in µs.
    fn late(&self, timestamp: u64) -> i64 {
        timestamp.wrapping_sub(self.end()) as i64
    }

    /// Adds audio that should begin `late` µs after the end.
    fn push(&mut self, pcm: &Pcm, late: i64) {
        if pcm.rate != self.resampler.rate() {
            let Some(resampler) = Resampler::new(pcm.rate) else {
                return;
            };
            self.resampler = resampler;
        }
        self.resampler.push(pcm, late, &mut self.pending);
        let length = self.encoder.frame() * CHANNELS;
        let whole = self.pending.len() / length * length;
        let pending = self.pending.split_off(whole);
        for frame in std::mem::replace(&mut self.pending, pending).chunks_exact(length) {
            self.encoded += self.encoder.frame() as u64;
            for packet in self.encoder.encode(frame) {
                self.take(packet);
            }
        }
    }

    /// Takes the encoder's next packet, unless it is from before the audio began.
    fn take(&mut self, data: Bytes) {
        let timestamp = self.next_timestamp();
        self.returned += self.encoder.frame() as u64;
        if self.next_timestamp() > self.start {
            self.converted.push_back(Sample::audio(timestamp, data));
        }
    }

    /// The timestamp of what a decoder returns for the encoder's next packet, in µs.
    fn next_timestamp(&self) -> u64 {
        let delay = (self.encoder.delay() + self.resampler.delay()) as u64;
        let played = self.start + frames_to_micros(self.returned, RATE);
        played.saturating_sub(frames_to_micros(delay, RATE))
    }

    /// Encodes what is left, with silence to fill the last packet.
    fn finish(&mut self) {
        let end = self.end();
        let silence = Pcm {
            rate: self.resampler.rate(),
            samples: vec![0.0; self.encoder.frame() * CHANNELS],
        };
        while self.next_timestamp() < end {
            self.push(&silence, 0);
        }
        self.converted.retain(|sample| sample.timestamp < end);
    }
}

#[cfg(test)]
mod tests;
