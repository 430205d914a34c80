//! An endless file with one fragment per sample.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    TrackFormat,
    boxes::put_full_box,
    fragment::{TrackRun, fragment, put_fragment},
    track_id,
};
use crate::{Catalog, GroupStart, Kind, STOPPED_AFTER, Sample, aac, opus};

/// The duration of the first video frame, in µs, if the catalog has no frame rate.
const DEFAULT_VIDEO_DURATION: u64 = 40_000;

/// Writes the fragments of an endless file for Media Source Extensions, from a key frame on. The
/// [init segment](super::init) comes before them. All viewers get the same bytes.
///
/// The duration of a video frame is not known when it is written, so it has that of the frame before. A screen's
/// frame lasts as long as the next one can take: at a longer gap, Media Source Extensions wait for a key frame.
/// Decode times are exact.
#[derive(Debug)]
pub struct LiveMuxer {
    format: TrackFormat,
    sequence: u32,
    /// Of the last video frame, in µs.
    video_duration: u64,
    is_screen: bool,
    last_video: Option<u64>,
    /// Audio samples per audio frame. `None` for Opus, where each packet has its own length.
    audio_frame: Option<u32>,
    /// Where the last audio frame ended, in audio samples.
    audio_end: u64,
}

impl LiveMuxer {
    /// For a stream.
    pub fn new(catalog: &Catalog) -> LiveMuxer {
        let frame_rate = catalog.video().and_then(|video| video.framerate);
        let audio = catalog
            .audio()
            .and_then(|audio| aac::Config::parse(&audio.config).ok());
        LiveMuxer {
            format: TrackFormat::new(catalog),
            sequence: 0,
            video_duration: match frame_rate {
                _ if catalog.is_screen => STOPPED_AFTER,
                Some(rate) if rate >= 1.0 => (1_000_000.0 / rate) as u64,
                _ => DEFAULT_VIDEO_DURATION,
            },
            is_screen: catalog.is_screen,
            last_video: None,
            audio_frame: audio.map(|config| config.frame_samples),
            audio_end: 0,
        }
    }

    /// The fragment of a sample, with a `prft` box before the first video frame of a group.
    pub fn fragment(&mut self, sample: &Sample) -> Bytes {
        let mut sample = sample.clone();
        let mut out = BytesMut::with_capacity(sample.data.len() + 256);
        let end = match sample.kind {
            Kind::Video => {
                let last = self.last_video.replace(sample.timestamp);
                let interval = last.map_or(0, |last| sample.timestamp.saturating_sub(last));
                if !self.is_screen && (1..=STOPPED_AFTER).contains(&interval) {
                    self.video_duration = interval;
                }
                if let Some(start) = &sample.group_start {
                    put_producer_time(&mut out, start, &sample);
                }
                sample.timestamp + self.video_duration
            }
            Kind::Audio => self.align_audio(&mut sample),
        };
        self.sequence = self.sequence.wrapping_add(1);
        let run = TrackRun {
            kind: sample.kind,
            samples: std::slice::from_ref(&sample),
            end,
        };
        put_fragment(&mut out, &self.format, self.sequence, &[run]);
        out.freeze()
    }

    /// One fragment of consecutive audio samples, which saves some 100 bytes for each.
    pub fn audio_fragment(&mut self, samples: &[Sample]) -> Bytes {
        let (mut samples, mut end) = (samples.to_vec(), 0);
        for sample in &mut samples {
            end = self.align_audio(sample);
        }
        self.sequence = self.sequence.wrapping_add(1);
        let run = TrackRun {
            kind: Kind::Audio,
            samples: &samples,
            end,
        };
        fragment(&self.format, self.sequence, &[run])
    }

    /// Moves an audio frame to a whole audio sample, as a timeline offset may leave it between two. Returns its end in µs.
    fn align_audio(&mut self, sample: &mut Sample) -> u64 {
        let begin = self.format.to_audio_samples(sample.timestamp);
        let follows = begin.abs_diff(self.audio_end) <= 1;
        let begin = if follows { self.audio_end } else { begin };
        let length = self.audio_frame.or_else(|| opus::samples(&sample.data));
        self.audio_end = begin + u64::from(length.unwrap_or(opus::FRAME_SAMPLES));
        sample.timestamp = self.format.audio_samples_to_micros(begin);
        self.format.audio_samples_to_micros(self.audio_end)
    }
}

/// `prft` (§8.16.5): the wall clock when the group's first sample reached the publisher's edge, and that
/// sample's media time.
fn put_producer_time(out: &mut BytesMut, start: &GroupStart, sample: &Sample) {
    /// The time is that of the encoder's output, which is the closest defined meaning.
    const ENCODER_OUTPUT: u32 = 1;
    /// Seconds from 1900 (NTP, RFC 5905 §6) to 1970.
    const NTP_TO_UNIX: u64 = 2_208_988_800;
    let seconds = start.origin_time / 1_000_000 + NTP_TO_UNIX;
    let fraction = ((start.origin_time % 1_000_000) << 32) / 1_000_000;
    let media_time = if sample.timestamp == start.timestamp {
        sample.presentation()
    } else {
        start.timestamp
    };
    put_full_box(out, b"prft", 1, ENCODER_OUTPUT, |out| {
        out.put_u32(track_id(sample.kind));
        // The 32-bit seconds wrap in 2036, like the NTP era.
        out.put_u64(seconds << 32 | fraction);
        out.put_u64(media_time);
    });
}
