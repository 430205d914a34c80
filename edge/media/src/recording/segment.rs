//! Makes a segment of the samples of one group number.

use bytes::Bytes;

use super::Format;
use crate::{
    AUDIO_MISSING_AFTER, Catalog, Kind, SPLICE_GAP, Sample, Silence, aac, black_frame,
    fmp4::{self, TrackFormat, TrackRun},
    opus,
};

/// A segment with both tracks: missing audio is silence, and missing video a black frame. Times are in µs.
#[derive(Debug, Clone, PartialEq)]
pub struct Segment {
    /// The group's number.
    pub group: u64,
    /// Above 0 for the further pieces of a very long group, which do not begin with a key frame.
    pub piece: u32,
    /// The wall clock when its first frame reached the publisher's edge.
    pub at: u64,
    /// Until the next segment begins.
    pub duration: u64,
    /// The publisher's frames, by [`Kind`].
    pub frames: [u32; 2],
    /// Frames are missing after this much of it.
    pub lost_after: Option<u64>,
    /// Its group continues in the next piece.
    pub continues: bool,
    /// Its decoder configs.
    pub format: Format,
    /// `styp`, `moof` and `mdat`.
    pub data: Bytes,
    /// The bytes before the first sample.
    pub header: usize,
}

/// What was received for a segment. Times are in µs, on the stream's timeline.
#[derive(Debug)]
pub(super) struct Received {
    pub group: u64,
    pub piece: u32,
    /// The wall clock minus the timestamp.
    pub wall_offset: i64,
    /// By [`Kind`].
    pub samples: [Vec<Sample>; 2],
    pub configs: [Option<Bytes>; 2],
    /// Where each track continues in the next segment.
    pub next: [Option<u64>; 2],
    /// The last sample before one that is missing.
    pub lost_after: Option<u64>,
    pub continues: bool,
}

impl Received {
    /// `offset` is added to all timestamps. `last_audio` is the timestamp of the last audio frame in earlier groups.
    /// `fills_start`: no earlier segment has the silence before its first audio. None without samples.
    pub fn into_segment(
        self,
        catalog: &Catalog,
        offset: i64,
        last_audio: Option<u64>,
        fills_start: bool,
    ) -> Option<Segment> {
        let [mut video, audio] = self.samples;
        let frames = [video.len() as u32, audio.len() as u32];
        let start = video.first().or(audio.first())?.timestamp;
        let [video_config, audio_config] = &self.configs;
        let video_config = video_config.as_ref().filter(|_| !video.is_empty());
        let format = Format::new(catalog, video_config, audio_config.as_ref());
        let tracks = format.catalog();
        let codec = AudioFormat::new(&tracks);
        let [next_video, next_audio] = self.next;
        let own_end = match &video[..] {
            [] => audio.last().map_or(start, |it| codec.end(it)),
            [only] => only.timestamp + SPLICE_GAP,
            [.., before, last] => last.timestamp + last.timestamp.saturating_sub(before.timestamp),
        };
        let next = next_video.or(next_audio.filter(|_| video.is_empty()));
        let end = next.unwrap_or(own_end).max(start + 1);
        if video.is_empty() {
            video.push(black_frame(format.codec(), start));
        }
        // Each hole in the audio is filled by the segment before it, unless that had to end without knowing of it.
        // Some publishers' audio has later timestamps than the video that it comes with.
        let hole = |last_audio: Option<u64>, boundary: u64| {
            let lead = last_audio.map(|last| last.saturating_sub(boundary));
            let lead = lead.filter(|lead| *lead > AUDIO_MISSING_AFTER / 2);
            AUDIO_MISSING_AFTER + lead.unwrap_or(0)
        };
        let hole_at_end = hole(audio.last().map(|last| last.timestamp).or(last_audio), end);
        let allowed = match last_audio {
            _ if fills_start => 0,
            Some(_) => hole(last_audio, start),
            None => hole_at_end,
        };
        let from = audio.first().map(|it| it.timestamp);
        // An earlier group has the audio that overtook this one's key frame.
        let frame = codec.silence.as_ref().map_or(0, Silence::frame_duration);
        let uncovered = last_audio.map_or(start, |last| start.max(last + frame));
        let from = from
            .filter(|it| *it <= start + allowed)
            .unwrap_or(uncovered);
        let until = next_audio.filter(|it| *it <= end + hole_at_end);
        let mut audio = codec.fill(audio, from, until.unwrap_or(end));
        let audio_end = audio.last().map_or(end, |it| codec.end(it));
        let moved = |time: u64| time.saturating_add_signed(offset);
        for sample in video.iter_mut().chain(&mut audio) {
            sample.timestamp = moved(sample.timestamp);
        }
        let run = |kind, samples, end| TrackRun { kind, samples, end };
        let runs = [
            run(Kind::Video, &video[..], moved(end)),
            run(Kind::Audio, &audio[..], moved(audio_end)),
        ];
        let data = fmp4::segment(&TrackFormat::new(&tracks), self.group as u32 + 1, &runs);
        Some(Segment {
            group: self.group,
            piece: self.piece,
            at: start.saturating_add_signed(self.wall_offset),
            duration: end - start,
            frames,
            lost_after: self.lost_after.map(|it| it.saturating_sub(start)),
            continues: self.continues,
            format,
            header: fmp4::header_len(&data)?,
            data,
        })
    }
}

struct AudioFormat {
    /// None for Opus, where each packet has its own length.
    frame: Option<u64>,
    silence: Option<Silence>,
}

impl AudioFormat {
    fn new(catalog: &Catalog) -> AudioFormat {
        let audio = catalog.audio().filter(|it| it.config != opus::CONFIG);
        match audio.and_then(|it| aac::Config::parse(&it.config).ok()) {
            Some(config) => AudioFormat {
                frame: Some(config.frame_duration()),
                silence: Silence::new(&config),
            },
            None => AudioFormat {
                frame: None,
                silence: Some(Silence::opus()),
            },
        }
    }

    fn end(&self, sample: &Sample) -> u64 {
        let samples = || opus::samples(&sample.data).unwrap_or(opus::FRAME_SAMPLES);
        let length = self.frame.unwrap_or_else(|| u64::from(samples()) * 125 / 6);
        sample.timestamp + length
    }

    /// The samples, with silence in the holes from `from` to `until`.
    fn fill(&self, samples: Vec<Sample>, mut from: u64, until: u64) -> Vec<Sample> {
        let silence = |from, to| self.silence.iter().flat_map(move |it| it.in_gap(from, to));
        let mut filled = Vec::with_capacity(samples.len());
        for sample in samples {
            filled.extend(silence(from, sample.timestamp));
            from = self.end(&sample);
            filled.push(sample);
        }
        filled.extend(silence(from, until));
        filled
    }
}
