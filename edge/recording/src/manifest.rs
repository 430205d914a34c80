//! `manifest.json`: what a recording has, and where it is on the timeline. Times are Unix ms.

use std::collections::BTreeMap;

use longspan_media::VideoCodec;
use longspan_proto::{control::StoredRecording, ids::Stream};
use serde::{Deserialize, Serialize};

use crate::{
    gaps::{Gap, LOST, gaps},
    index::{Index, Segment, folder, published_as},
    lesson::Outline,
    pages::has_large_state,
    timeline::{parts, placed},
};

/// Its path.
pub const MANIFEST: &str = "manifest.json";
/// The version of the manifest, and of the files that an edge serves with it.
pub const VERSION: u32 = 1;
/// The time that one page of messages covers.
pub const PAGE_MS: u64 = 60_000;
/// No recording is longer: the controller stops one after a day.
const MAX_LENGTH_MS: u64 = 25 * 3_600_000;
/// A new span begins where media time and wall clock have drifted apart by this much, in µs.
const MAX_DRIFT: u64 = 50_000;

/// See the [module](self).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`VERSION`].
    pub version: u32,
    /// How its objects are laid out in the store: 1, 2 or 3.
    #[serde(default = "first_format")]
    pub format: u32,
    /// The recording.
    pub id: String,
    /// Its room's tenant.
    pub tenant: String,
    /// Its room.
    pub room: String,
    /// Its beginning.
    pub started_ms: u64,
    /// Its end, or how far it is stored.
    pub ended_ms: u64,
    /// Whether it has ended, and all that its recorders have is stored.
    #[serde(default)]
    pub has_ended: bool,
    /// Whether it has ended, has no gaps, and all that was published is known.
    pub is_complete: bool,
    /// How its messages are divided.
    pub messages: Pages,
    /// Ordered by name.
    pub streams: Vec<RecordedStream>,
    /// What was published and is not in it.
    pub gaps: Vec<Gap>,
}

/// The files `messages/0.jsonl` and so on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pages {
    /// The time that each covers.
    pub page_ms: u64,
    /// Their number.
    pub pages: u64,
}

/// A stream, across all its publishers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecordedStream {
    /// Its name.
    pub stream: Stream,
    /// Its HLS playlist.
    pub playlist: String,
    /// The playlist's duration.
    pub duration_ms: u64,
    /// The size of its segments.
    pub bytes: u64,
    /// Whether any video was published.
    pub has_video: bool,
    /// Whether any audio was.
    pub has_audio: bool,
    /// When it was published.
    pub spans: Vec<Span>,
    /// A new part begins where a codec changes.
    pub parts: Vec<Part>,
    /// Its further audio tracks, by name. Each is stored like a stream with black video.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub audio_tracks: BTreeMap<String, RecordedStream>,
    /// At an edge, unless all of it is H.264 and AAC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatible: Option<Conversion>,
}

/// A stream in H.264 and AAC, at the same positions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conversion {
    /// Its HLS playlist.
    pub playlist: String,
    /// Why this edge cannot convert its video, which is black then.
    pub problem: Option<String>,
}

/// A stretch of a playlist without a break.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Its beginning on the timeline.
    pub start_ms: u64,
    /// Its end.
    pub end_ms: u64,
    /// Its beginning in the playlist.
    pub position_ms: u64,
}

/// Segments that fit into one MP4 file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Its beginning on the timeline.
    pub start_ms: u64,
    /// Its end.
    pub end_ms: u64,
    /// The codecs of its first segment (RFC 6381).
    pub codecs: String,
    /// A playlist of this part alone.
    pub playlist: String,
    /// The MP4 file, at an edge.
    pub download: String,
}

fn first_format() -> u32 {
    1
}

/// The lowest format that has all of it.
fn format(recording: &StoredRecording, index: &Index) -> u32 {
    let has_vp8 = index.formats().any(|it| it.codec() == VideoCodec::Vp8);
    let has_tracks = index.streams.keys().any(Stream::is_reserved);
    match recording.is_packed {
        false => first_format(),
        true if has_vp8 || has_tracks || has_large_state(index) => 3,
        true => 2,
    }
}

impl Manifest {
    /// Describes what the index has.
    pub fn new(recording: &StoredRecording, index: &Index) -> Manifest {
        let names = index.streams.keys().filter(|name| !name.is_reserved());
        let streams: Vec<_> = names.filter_map(|it| describe(index, it)).collect();
        let started_ms = recording.started_ms;
        let media = streams
            .iter()
            .filter_map(|it| Some(it.spans.last()?.end_ms));
        let stored = media
            .chain(index.messages.values().map(|it| it.to_ms))
            .max();
        let ended_ms = Some(recording.ended_ms).filter(|it| *it > 0).or(stored);
        let ended_ms = (ended_ms.unwrap_or(0)).clamp(started_ms, started_ms + MAX_LENGTH_MS);
        let has_ended = recording.finished > 0;
        let gaps = gaps(
            index,
            &(started_ms..ended_ms),
            has_ended && recording.is_packed,
        );
        Manifest {
            version: VERSION,
            format: format(recording, index),
            id: recording.id.clone(),
            tenant: recording.tenant.clone(),
            room: recording.room.clone(),
            started_ms,
            ended_ms,
            has_ended,
            is_complete: has_ended && gaps.is_empty() && !recording.is_in_doubt,
            messages: Pages {
                page_ms: PAGE_MS,
                pages: (ended_ms - started_ms) / PAGE_MS + 1,
            },
            streams,
            gaps,
        }
    }

    /// Adds the times of the slides that were lost to its gaps.
    pub fn with_lost_slides(mut self, outline: &Outline) -> Manifest {
        let lost = outline
            .slides
            .iter()
            .filter(|shown| outline.lost.contains(&shown.slide));
        self.gaps.extend(lost.map(|shown| Gap {
            stream: None,
            start_ms: shown.start_ms,
            end_ms: shown.end_ms,
            reason: LOST.into(),
            slide: Some(shown.slide.clone()),
        }));
        self.gaps.sort_by_key(|gap| gap.start_ms);
        self.is_complete &= self.gaps.is_empty();
        self
    }

    /// When its first stream of the main room begins: the time 0 of its export and its captions.
    pub fn zero_ms(&self) -> u64 {
        let streams = self
            .streams
            .iter()
            .filter(|stream| !stream.is_of_breakout_room());
        let starts = streams.filter_map(|stream| Some(stream.spans.first()?.start_ms));
        starts.min().unwrap_or(self.started_ms)
    }

    /// The time in which anything is missing.
    pub fn missing_ms(&self) -> u64 {
        let mut covered_ms = 0;
        let uncovered = |gap: &Gap| {
            let start_ms = gap.start_ms.max(covered_ms);
            covered_ms = covered_ms.max(gap.end_ms);
            covered_ms - start_ms
        };
        self.gaps.iter().map(uncovered).sum()
    }
}

impl RecordedStream {
    /// As the classroom page names them: `NAME~g2` and `NAME~g2-screen`.
    pub fn is_of_breakout_room(&self) -> bool {
        longspan_rooms::groups::group_of(&self.stream).is_some()
    }
}

fn describe(index: &Index, stream: &Stream) -> Option<RecordedStream> {
    let (mut spans, mut position) = (Vec::<Span>::new(), 0);
    // The wall clock at position 0, if the current span had begun there.
    let mut zero = i64::MIN;
    let placed = placed(index, stream);
    for &(at, segment) in &placed {
        let own_zero = at as i64 - position as i64;
        if own_zero.abs_diff(zero) > MAX_DRIFT {
            zero = own_zero;
            spans.push(Span {
                start_ms: at / 1_000,
                end_ms: 0,
                position_ms: position / 1_000,
            });
        }
        position += segment.duration;
        spans.last_mut()?.end_ms = position.saturating_add_signed(zero) / 1_000;
    }
    spans.first()?;
    let (base, parts) = (format!("streams/{}", folder(stream)), parts(&placed));
    let part = |(number, segments): (usize, &&[(u64, &Segment)])| {
        let (first, last) = (segments[0], segments[segments.len() - 1]);
        let (from, to) = (first.0 / 1_000, last.0 / 1_000 + 1);
        let (playlist, query) = match parts.len() {
            1 => ("index".to_owned(), String::new()),
            _ => (format!("part-{number}"), format!("?from={from}&to={to}")),
        };
        Part {
            start_ms: from,
            end_ms: (last.0 + last.1.duration) / 1_000,
            codecs: first.1.format.catalog().codecs(),
            playlist: format!("{base}/{playlist}.m3u8"),
            download: format!("{base}/download.mp4{query}"),
        }
    };
    let has = |kind: usize| index.playable(stream).any(|it| it.frames[kind] > 0);
    let track = |stored: &Stream| match published_as(stored) {
        (of, Some(track)) if of == stream.as_str() => {
            Some((track.to_owned(), describe(index, stored)?))
        }
        _ => None,
    };
    Some(RecordedStream {
        stream: stream.clone(),
        playlist: format!("{base}/index.m3u8"),
        duration_ms: position / 1_000,
        bytes: index.playable(stream).map(|it| it.bytes).sum(),
        has_video: has(0),
        has_audio: has(1),
        spans,
        parts: parts.iter().enumerate().map(part).collect(),
        audio_tracks: index.streams.keys().filter_map(track).collect(),
        compatible: None,
    })
}
