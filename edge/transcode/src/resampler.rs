//! Brings decoded audio to the sample rate of the encoders, a little faster or slower where its clock is wrong.

use rubato::{
    Adjustable, Async, FixedAsync, Resampler as _, SincInterpolationParameters,
    SincInterpolationType, WindowFunction, audioadapter_buffers::direct::InterleavedSlice,
};

use super::{CHANNELS, RATE, decoder::Pcm, frames_to_micros};

/// Samples of the filter.
const FILTER: usize = 64;

/// How many frames are resampled at once. Packets of AAC and of Opus have a multiple of it.
const CHUNK: usize = 64;

/// How much faster or slower audio may be played to catch up with its timestamps. That changes its pitch by a
/// hundredth of an octave, which nobody hears.
const MAX_STRETCH: f64 = 0.005;

/// The time constant with which it catches up, in µs.
const CATCH_UP: f64 = 2_000_000.0;

/// A difference up to this is left as it is, in µs: publishers round their timestamps to ms.
const TOLERANCE: i64 = 1_000;

/// Resamples audio without gaps.
pub(super) struct Resampler {
    resampler: Async<f32>,
    /// Of the input, in Hz.
    rate: u32,
    /// Input that is shorter than a chunk.
    pending: Vec<f32>,
    chunk: Vec<f32>,
}

impl Resampler {
    /// `None` for a rate that no codec has.
    pub(super) fn new(rate: u32) -> Option<Resampler> {
        let rate = (7_350..=192_000).contains(&rate).then_some(rate)?;
        let parameters = SincInterpolationParameters::new(FILTER, WindowFunction::Blackman2)
            .interpolation(SincInterpolationType::Linear);
        let resampler = Async::new_sinc(
            f64::from(RATE) / f64::from(rate),
            1.0 + 2.0 * MAX_STRETCH,
            &parameters,
            CHUNK,
            CHANNELS,
            FixedAsync::Input,
        );
        let resampler = resampler.ok()?;
        Some(Resampler {
            chunk: vec![0.0; resampler.output_frames_max() * CHANNELS],
            resampler,
            rate,
            pending: Vec::new(),
        })
    }

    /// Of the input, in Hz.
    pub(super) fn rate(&self) -> u32 {
        self.rate
    }

    /// By how many frames the output is later than the input.
    pub(super) fn delay(&self) -> usize {
        self.resampler.output_delay()
    }

    /// How long the input is that waits for more, in µs.
    pub(super) fn pending(&self) -> u64 {
        frames_to_micros((self.pending.len() / CHANNELS) as u64, self.rate)
    }

    /// Appends audio to `output`. It should be played `late` µs later than it would be after what came before.
    pub(super) fn push(&mut self, pcm: &Pcm, late: i64, output: &mut Vec<f32>) {
        let stretch = match late.abs() <= TOLERANCE {
            true => 0.0,
            false => (late as f64 / CATCH_UP).clamp(-MAX_STRETCH, MAX_STRETCH),
        };
        let ratio = self
            .resampler
            .set_resample_ratio_relative(1.0 + stretch, true);
        debug_assert!(ratio.is_ok(), "{ratio:?}");
        self.pending.extend_from_slice(&pcm.samples);
        let whole = self.pending.len() / (CHUNK * CHANNELS) * CHUNK * CHANNELS;
        for chunk in self.pending[..whole].as_chunks::<{ CHUNK * CHANNELS }>().0 {
            let capacity = self.chunk.len() / CHANNELS;
            let input = InterleavedSlice::new(chunk, CHANNELS, CHUNK);
            let room = InterleavedSlice::new_mut(&mut self.chunk, CHANNELS, capacity);
            let (Ok(input), Ok(mut room)) = (input, room) else {
                unreachable!("both have the length of their frames");
            };
            let result = self.resampler.process_into_buffer(&input, &mut room, None);
            debug_assert!(result.is_ok(), "{result:?}");
            let (_, frames) = result.unwrap_or_default();
            output.extend_from_slice(&self.chunk[..frames * CHANNELS]);
        }
        self.pending.drain(..whole);
    }
}
