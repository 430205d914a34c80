//! How a stream's times and samples are written.

use std::sync::Arc;

use crate::{Catalog, Kind, Sample, VideoConfig, aac};

/// Units per second of a video track: µs, as in [`Sample`], so every timestamp is exact.
const VIDEO_TIMESCALE: u32 = 1_000_000;

/// Units per second of an audio track: a multiple of the usual sample rates (8 to 96 kHz), so that each
/// frame begins exactly where the one before it ends. The same for all rates, because players built on ffmpeg
/// keep the first timescale they see, also when a microphone with another rate follows.
const AUDIO_TIMESCALE: u32 = 28_224_000;

/// Units per second of a track.
pub(super) const fn timescale(kind: Kind) -> u32 {
    match kind {
        Kind::Video => VIDEO_TIMESCALE,
        Kind::Audio => AUDIO_TIMESCALE,
    }
}

/// What fragments depend on, from a catalog.
#[derive(Debug, Clone)]
pub struct TrackFormat {
    /// The sample rate of the audio's core codec, in Hz.
    audio_rate: u64,
    video: Option<Arc<dyn VideoConfig>>,
}

impl TrackFormat {
    /// For a stream.
    pub fn new(catalog: &Catalog) -> TrackFormat {
        let audio = catalog
            .audio()
            .and_then(|audio| aac::Config::parse(&audio.config).ok());
        let video = catalog
            .video()
            .and_then(|video| video.codec().parse_config(&video.config).ok());
        TrackFormat {
            audio_rate: audio.map_or(48_000, |config| config.core_rate.into()),
            video,
        }
    }

    /// Converts µs to the track's units. Audio is rounded to a whole audio sample.
    pub(super) fn to_units(&self, kind: Kind, micros: u64) -> u64 {
        match kind {
            Kind::Video => micros,
            Kind::Audio => rescale(
                self.to_audio_samples(micros),
                self.audio_rate,
                AUDIO_TIMESCALE.into(),
            ),
        }
    }

    /// Converts µs to audio samples.
    pub(super) fn to_audio_samples(&self, micros: u64) -> u64 {
        rescale(micros, 1_000_000, self.audio_rate)
    }

    /// Converts audio samples to µs.
    pub(super) fn audio_samples_to_micros(&self, samples: u64) -> u64 {
        rescale(samples, self.audio_rate, 1_000_000)
    }

    /// A sample's data with the parameter sets inserted into key frames, in three parts.
    pub(super) fn data<'a>(&'a self, sample: &'a Sample) -> [&'a [u8]; 3] {
        let offset = self.video.as_ref().filter(|_| sample.is_video_key());
        let offset = offset.and_then(|video| {
            let offset = video.parameter_sets_offset(&sample.data)?;
            Some((offset, video.parameter_sets()))
        });
        match offset {
            Some((offset, parameter_sets)) => {
                let (before, after) = sample.data.split_at(offset);
                [before, parameter_sets, after]
            }
            None => [&sample.data, &[], &[]],
        }
    }

    /// The length of [`data`](TrackFormat::data).
    pub(super) fn data_len(&self, sample: &Sample) -> usize {
        self.data(sample).iter().map(|part| part.len()).sum()
    }
}

/// Rounds to the nearest.
fn rescale(value: u64, from: u64, to: u64) -> u64 {
    let product = u128::from(value) * u128::from(to) + u128::from(from) / 2;
    (product / u128::from(from)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audio_frames_follow_each_other_without_a_gap() {
        for rate in [
            8_000u64, 11_025, 16_000, 22_050, 24_000, 32_000, 44_100, 48_000, 64_000, 96_000,
        ] {
            let format = TrackFormat {
                audio_rate: rate,
                video: None,
            };
            let micros = |frame: u64| ((frame * 1_024 + 7) * 1_000_000 + rate / 2) / rate;
            let begin = |frame| format.to_units(Kind::Audio, micros(frame));
            let length = 1_024 * u64::from(AUDIO_TIMESCALE) / rate;
            assert_eq!(length * rate, 1_024 * u64::from(AUDIO_TIMESCALE));
            for frame in (0..100_000).step_by(97) {
                assert_eq!(begin(frame + 1) - begin(frame), length, "{rate} Hz");
            }
        }
    }
}
