//! An endless file with one fragment per sample.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    TrackFormat,
    boxes::put_full_box,
    fragment::{TrackRun, fragment, put_fragment},
    repeat::LiveRepeats,
    track_id,
};
use crate::{Catalog, GroupStart, Kind, STOPPED_AFTER, Sample, Silence, aac, opus};

/// The duration of the first video frame, in µs, if the catalog has no frame rate.
const DEFAULT_VIDEO_DURATION: u64 = 40_000;
/// The longest gap that is closed, in µs, unless audio plays during it. Players skip a longer one.
const LONGEST_GAP: u64 = 3_000_000;

/// Writes the fragments of an endless file for Media Source Extensions, from a key frame on. The
/// [init segment](super::init) comes before them. All viewers get the same bytes.
///
/// At a gap in either track, Media Source Extensions discard video until the next key frame. So silence fills gaps in the
/// audio. The duration of a video frame is not known when it is written, so it is estimated, and a frame that follows later
/// than that begins early. A screen's frame lasts as long as the next one can take.
#[derive(Debug)]
pub struct LiveMuxer {
    format: TrackFormat,
    sequence: u32,
    /// Of the last video frame, in µs.
    video_duration: u64,
    is_screen: bool,
    last_video: Option<u64>,
    /// Frames have had composition offsets.
    is_reordered: bool,
    repeats: LiveRepeats,
    silence: Option<Silence>,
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
                Some(rate) if rate >= 1.0 => (1_000_000.0 / rate) as u64,
                _ => DEFAULT_VIDEO_DURATION,
            },
            is_screen: catalog.is_screen,
            last_video: None,
            is_reordered: false,
            repeats: LiveRepeats::default(),
            silence: Silence::of(catalog),
            audio_frame: audio.map(|config| config.frame_samples),
            audio_end: 0,
        }
    }

    /// Continues with another catalog. A gap at the change is closed like any other.
    pub fn set_catalog(&mut self, catalog: &Catalog) {
        let next = LiveMuxer::new(catalog);
        let audio_end = self.format.audio_samples_to_micros(self.audio_end);
        *self = LiveMuxer {
            sequence: self.sequence,
            video_duration: self.video_duration,
            last_video: self.last_video,
            is_reordered: self.is_reordered,
            repeats: self.repeats,
            audio_end: next.format.to_audio_samples(audio_end),
            ..next
        };
    }

    /// The fragment of a sample, with a `prft` box before the first video frame of a group.
    pub fn fragment(&mut self, sample: &Sample) -> Bytes {
        if sample.kind == Kind::Audio {
            return self.audio_fragment(std::slice::from_ref(sample));
        }
        let mut out = BytesMut::with_capacity(sample.data.len() + 256);
        if let Some(start) = &sample.group_start {
            put_producer_time(&mut out, start, sample);
        }
        let mut sample = sample.clone();
        let end = self.align_video(&mut sample);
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
        let (mut filled, mut end) = (Vec::with_capacity(samples.len()), 0);
        for sample in samples {
            let from = self.format.audio_samples_to_micros(self.audio_end);
            let silence = self
                .silence
                .as_ref()
                .filter(|_| from > 0 && sample.timestamp <= from + LONGEST_GAP);
            let gap = silence.map(|silence| silence.in_gap(from, sample.timestamp));
            for mut sample in gap.into_iter().flatten().chain([sample.clone()]) {
                end = self.align_audio(&mut sample);
                filled.push(sample);
            }
        }
        self.sequence = self.sequence.wrapping_add(1);
        let run = TrackRun {
            kind: Kind::Audio,
            samples: &filled,
            end,
        };
        fragment(&self.format, self.sequence, &[run])
    }

    /// Moves a video frame that follows a gap to the gap's beginning. Returns its end in µs.
    fn align_video(&mut self, sample: &mut Sample) -> u64 {
        let (timestamp, expected) = (sample.timestamp, self.video_duration);
        let last = self.last_video.replace(timestamp);
        let interval = last.map_or(0, |last| timestamp.saturating_sub(last));
        self.is_reordered |= sample.composition != 0;
        let audio_end = self.format.audio_samples_to_micros(self.audio_end);
        let without_media = interval.min(timestamp.saturating_sub(audio_end));
        let mut planned = timestamp;
        if interval > expected + expected / 2 && without_media <= LONGEST_GAP {
            let gap = interval - expected;
            planned -= gap;
            // Their order of presentation must stay.
            if self.is_reordered {
                sample.composition += gap as i64;
            }
        }
        sample.timestamp = self.repeats.decode_time(sample, planned);
        if self.is_screen {
            self.video_duration = STOPPED_AFTER;
        } else if (1..=STOPPED_AFTER).contains(&interval) {
            self.video_duration = interval.min(2 * expected.max(DEFAULT_VIDEO_DURATION));
        }
        timestamp + self.video_duration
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fmp4::runs, testing};

    #[test]
    fn reordered_frames_keep_their_presentation_times_after_a_gap() {
        let mut muxer = LiveMuxer::new(&testing::catalog());
        let times = [(0, 80), (40, 240), (200, 0)].map(|(ms, composition_ms)| {
            let sample = Sample {
                composition: 1_000 * composition_ms,
                ..testing::sample(Kind::Video, ms, false)
            };
            let run = runs(&muxer.fragment(&sample)).unwrap().remove(0);
            [run.time, run.time + run.samples[0].composition as u64].map(|micros| micros / 1_000)
        });
        assert_eq!(times, [[0, 80], [40, 280], [80, 200]]);
    }
}
