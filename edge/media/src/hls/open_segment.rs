//! The segment whose parts are being made.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    Part, Segment,
    audio::SegmentAudio,
    part::{Cut, MAX_PARTS},
};
use crate::{
    Catalog, Kind, Sample,
    fmp4::{self, TrackFormat, TrackRun},
};

/// What segments with the same catalog share.
#[derive(Debug)]
pub(super) struct SegmentFormat {
    pub(super) catalog: Catalog,
    tracks: TrackFormat,
    pub(super) init: Bytes,
}

impl SegmentFormat {
    pub(super) fn new(catalog: Catalog) -> SegmentFormat {
        SegmentFormat {
            tracks: TrackFormat::new(&catalog),
            init: fmp4::init(&catalog),
            catalog,
        }
    }
}

/// A segment that has its first parts.
#[derive(Debug)]
pub(super) struct OpenSegment {
    /// Its group number.
    pub(super) number: u64,
    /// The track whose samples divide it into parts: audio only where there is no video.
    pub(super) leading: Kind,
    parts: Vec<Bytes>,
    /// Bytes of published samples in the parts.
    pub(super) sample_bytes: usize,
    /// Up to the last part, without data.
    segment: Segment,
    /// In µs of the stream's timeline.
    pub(super) start: u64,
    format: Arc<SegmentFormat>,
    pub(super) audio: SegmentAudio,
}

impl OpenSegment {
    /// Begins with its first part. `segment` has neither a duration nor data.
    pub(super) fn new(
        number: u64,
        first: Cut,
        segment: Segment,
        format: Arc<SegmentFormat>,
    ) -> OpenSegment {
        OpenSegment {
            number,
            leading: first.leading,
            parts: Vec::new(),
            sample_bytes: 0,
            segment,
            start: first.start,
            audio: SegmentAudio::new(&format.catalog, first.start),
            format,
        }
    }

    /// Where the last part ends, in µs of the stream's timeline.
    pub(super) fn end(&self) -> u64 {
        self.start + self.segment.duration
    }

    /// Makes the next part of these samples. Silence ends at `next_audio`, where the next group's audio begins.
    pub(super) fn add_part(
        &mut self,
        cut: Cut,
        video: &[Sample],
        audio: Vec<Sample>,
        next_audio: Option<u64>,
    ) -> Part {
        let audio = self
            .audio
            .fill_gaps(audio, cut.end.min(next_audio.unwrap_or(u64::MAX)));
        let runs = [
            TrackRun {
                kind: Kind::Video,
                samples: video,
                end: match self.leading {
                    Kind::Video => cut.next_sample,
                    Kind::Audio => cut.end,
                },
            },
            TrackRun {
                kind: Kind::Audio,
                samples: &audio.samples,
                end: audio.end,
            },
        ];
        let index = self.parts.len();
        // Rises from one fragment to the next. It has 32 bits and may wrap.
        let before = self.segment.sequence.wrapping_mul(MAX_PARTS as u64);
        let fragment = before.wrapping_add(index as u64);
        let data = match index {
            0 => fmp4::segment(&self.format.tracks, fragment as u32, &runs),
            _ => fmp4::fragment(&self.format.tracks, fragment as u32, &runs),
        };
        self.parts.push(data.clone());
        let end = cut.end.max(self.end());
        self.segment.duration = end - self.start;
        Part {
            segment: self.segment.clone(),
            index,
            duration: cut.end - cut.start,
            independent: self.leading == Kind::Audio || video.iter().any(|sample| sample.key),
            data,
        }
    }

    /// Returns the complete segment. Further parts belong to the next one.
    pub(super) fn finish(&mut self, target: u64) -> Segment {
        let finished = Segment {
            target,
            data: match &self.parts[..] {
                [only] => only.clone(),
                parts => parts.concat().into(),
            },
            ..self.segment.clone()
        };
        self.start = self.end();
        self.parts.clear();
        self.segment.sequence = finished.sequence.saturating_add(1);
        self.segment.origin_time = finished.origin_time.saturating_add(finished.duration);
        self.segment.duration = 0;
        finished
    }
}
