//! The audio of a segment: from its start to its end without a gap, with one decoder config.

use bytes::Bytes;

use crate::{
    AUDIO_MISSING_AFTER, Catalog, Kind, MAX_AUDIO_GAP, Sample, Silence, aac, is_same_audio_config,
};

/// A longer gap at the end of a part is filled, in µs. Less than [`MAX_AUDIO_GAP`], or a part without audio would
/// leave its silence to the next one.
const MAX_GAP_AT_END: u64 = 200_000;

/// Sets the audio config of a segment's catalog: that of the audio in its first part, or else that of the
/// `previous` segment. Audio that begins later with another config is left to the next segment.
pub(super) fn set_config(
    catalog: &mut Catalog,
    previous: Option<&Catalog>,
    samples: &[Sample],
    start: u64,
) {
    let at_start = samples
        .first()
        .filter(|first| first.timestamp <= start + MAX_AUDIO_GAP);
    let config = match at_start {
        Some(first) => first.config.as_ref(),
        None => previous.and_then(Catalog::audio).map(|audio| &audio.config),
    };
    if let Some(config) = config {
        catalog.set_config(Kind::Audio, config);
    }
}

/// The audio of one part.
#[derive(Debug, Default)]
pub(super) struct PartAudio {
    pub(super) samples: Vec<Sample>,
    /// The end of the last sample, in µs: where the next part's audio begins, not where the video ends.
    pub(super) end: u64,
}

/// The audio of a segment, part by part. It follows from the segment's samples, and from where the previous
/// segment's audio ends if that is known.
#[derive(Debug)]
pub(super) struct SegmentAudio {
    /// The segment's decoder config.
    config: Bytes,
    frame_duration: u64,
    /// `None` for kinds of AAC that [`Silence`] cannot write.
    silence: Option<Silence>,
    /// The samples that come have the segment's decoder config.
    decodable: bool,
    /// Where the last sample ends, in µs.
    filled_until: u64,
    /// The last sample is silence.
    silent: bool,
    /// The publisher's audio has begun. What seems to be missing before may be in the previous segment.
    has_begun: bool,
    /// It is known where the previous segment's audio ends.
    follows: bool,
}

impl SegmentAudio {
    /// For a segment that begins at `start`, in µs.
    pub(super) fn new(catalog: &Catalog, start: u64) -> SegmentAudio {
        let config = catalog.audio().map(|audio| audio.config.clone());
        let config = config.unwrap_or_default();
        let parsed = aac::Config::parse(&config).ok();
        SegmentAudio {
            frame_duration: parsed.as_ref().map_or(0, aac::Config::frame_duration),
            silence: parsed.as_ref().and_then(Silence::new),
            config,
            decodable: true,
            filled_until: start,
            silent: false,
            has_begun: false,
            follows: false,
        }
    }

    /// Continues the audio of the previous segment, which may end before this one begins, or after.
    pub(super) fn follow(&mut self, previous: &SegmentAudio) {
        // A jump of the timeline is not filled: it may be hours long.
        if self.filled_until.saturating_sub(previous.filled_until) > AUDIO_MISSING_AFTER {
            return;
        }
        (self.filled_until, self.silent, self.follows) =
            (previous.filled_until, previous.silent, true);
    }

    /// The audio of the next part, which ends at `end`, in µs. Silence replaces gaps, and samples with another
    /// config than the segment's.
    pub(super) fn fill_gaps(&mut self, samples: Vec<Sample>, end: u64) -> PartAudio {
        let mut filled = Vec::with_capacity(samples.len());
        for sample in samples {
            if let Some(config) = &sample.config {
                self.decodable = is_same_audio_config(config, &self.config);
            }
            // It came after silence had taken its place.
            let late = self.silent && sample.timestamp + self.frame_duration < self.filled_until;
            if self.decodable && !late {
                match &self.silence {
                    // At a gap, Media Source Extensions discard video until the next key frame.
                    Some(silence) if self.has_begun && !self.silent => {
                        filled.extend(silence.in_gap(self.filled_until, sample.timestamp))
                    }
                    // A gap of one frame does no harm, and an edge that begins with this segment would not fill it.
                    _ if self.follows => {
                        self.fill_until(sample.timestamp, self.frame_duration, &mut filled)
                    }
                    _ => self.fill_until(sample.timestamp, MAX_AUDIO_GAP, &mut filled),
                }
                self.has_begun = true;
                self.filled_until = sample.timestamp + self.frame_duration;
                self.silent = false;
                filled.push(sample);
            }
        }
        self.fill_until(end, MAX_GAP_AT_END, &mut filled);
        PartAudio {
            end: filled
                .last()
                .map_or(end, |last| last.timestamp + self.frame_duration),
            samples: filled,
        }
    }

    /// Adds silence if more than `allowed` is missing, in µs. Silence that has begun leaves no gap.
    fn fill_until(&mut self, time: u64, allowed: u64, filled: &mut Vec<Sample>) {
        let missing = time.saturating_sub(self.filled_until);
        let Some(silence) = &self.silence else { return };
        if missing <= allowed && !self.silent {
            return;
        }
        let before = filled.len();
        filled.extend(silence.between(self.filled_until, time));
        if let Some(last) = filled[before..].last() {
            self.filled_until = last.timestamp + self.frame_duration;
            self.silent = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{testing, with_both_tracks};

    const STEREO_48: &[u8] = &[0x11, 0x90];
    const MONO_44: &[u8] = &[0x12, 0x08];

    fn frames(from: u64, to: u64, config: &'static [u8]) -> Vec<Sample> {
        let sample = |timestamp| Sample {
            timestamp,
            config: (timestamp == from).then(|| Bytes::from_static(config)),
            data: Bytes::from_static(b"audio"),
            ..testing::sample(Kind::Audio, 0, true)
        };
        (from..to).step_by(21_333).map(sample).collect()
    }

    /// The number of published and of silent frames in a segment of 2 s, and the longest interval.
    fn segment_audio(previous: Option<&Catalog>, samples: Vec<Sample>) -> (usize, usize, u64) {
        let mut catalog = with_both_tracks(&Catalog::default());
        set_config(&mut catalog, previous, &samples, 4_000_000);
        let filled = SegmentAudio::new(&catalog, 4_000_000)
            .fill_gaps(samples, 6_000_000)
            .samples;
        let (published, silent): (Vec<_>, Vec<_>) =
            filled.iter().partition(|it| it.data == "audio");
        let intervals = filled
            .windows(2)
            .map(|pair| pair[1].timestamp - pair[0].timestamp);
        (published.len(), silent.len(), intervals.max().unwrap_or(0))
    }

    #[test]
    fn audio_lasts_from_the_start_to_the_end() {
        let frames = |from, to| frames(from, to, STEREO_48);
        assert_eq!(segment_audio(None, frames(4_000_000, 6_000_000)).1, 0);
        assert_eq!(segment_audio(None, vec![]), (0, 94, 21_334));
        for samples in [frames(4_000_000, 5_000_000), frames(5_000_000, 6_000_000)] {
            let (published, silent, interval) = segment_audio(None, samples);
            assert_eq!(published, 47);
            assert!(
                (46..=48).contains(&silent) && interval < 2 * 21_334,
                "{silent} {interval}"
            );
        }
    }

    #[test]
    fn audio_that_begins_later_with_another_config_waits_for_the_next_segment() {
        let previous = with_both_tracks(&Catalog::default());
        let joins = frames(5_000_000, 6_000_000, MONO_44);
        assert_eq!(segment_audio(Some(&previous), joins).0, 0);
        assert_eq!(
            segment_audio(Some(&previous), frames(4_010_000, 6_000_000, MONO_44)).1,
            0
        );
        let mut changes = frames(4_000_000, 5_000_000, STEREO_48);
        changes.extend(frames(5_000_000, 6_000_000, MONO_44));
        assert_eq!(segment_audio(Some(&previous), changes).0, 47);
    }
}
