//! The oracle: a player's timeline has no hole, and stays in sync.

use std::{collections::BTreeSet, ops::Range};

use bytes::Buf;
use longspan_media::{AUDIO_MISSING_AFTER, Kind, STOPPED_AFTER, Sample, TrackEvent, fmp4};

use super::{origin::Sent, source::capture_time};

/// The longest audio frame of a source, rounded up to the ms of FLV.
const AUDIO_FRAME: u64 = 22_000;
/// How far audio and video may be apart. `Ingest` moves AAC by up to two frames.
const TOLERATED_SKEW: u64 = 2 * AUDIO_FRAME + 1_000;
/// Frames that follow each other this quickly restore an image, and nobody sees them.
const CATCH_UP_STEP: u64 = 1_000;
/// Players of live MP4 skip a longer pause of both tracks.
const SKIPPED_PAUSE: u64 = 3_000_000;
/// After such a pause of the audio, live viewers may already have silence in place of its next frames.
const SILENCED_PAUSE: u64 = 1_000_000;
/// WebRTC leaves out the audio that arrives first, as it may be from a cache.
const CACHED_AUDIO: u64 = 200_000;

/// Decides what a player tolerates.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Output {
    /// Segments of a recording.
    Recording,
    /// Live HLS.
    Hls,
    /// Fragmented MP4 over HTTP.
    LiveMp4,
    /// Also RTMP. Frames have no durations, and players fill gaps in the audio.
    Flv,
    /// The same.
    WebRtc,
}

/// What a player has received, by [`Kind`].
#[derive(Debug, Default)]
pub struct Playback(pub [Vec<Played>; 2]);

/// A frame on the player's timeline.
#[derive(Debug, PartialEq)]
pub struct Played {
    /// Empty in a format without durations, where a frame lasts until the next one.
    pub span: Range<u64>,
    /// When the source captured it; `None` if the edge inserted it.
    pub captured: Option<u64>,
}

impl Playback {
    /// Adds a frame.
    pub fn push(&mut self, kind: Kind, span: Range<u64>, data: &[u8]) {
        let captured = capture_time(data);
        self.0[kind as usize].push(Played { span, captured });
    }

    /// Takes consecutive boxes of fragmented MP4.
    pub fn push_fragments(&mut self, mut file: &[u8]) {
        while !file.is_empty() {
            let (first, rest) = file.split_at({ file }.get_u32() as usize);
            for run in fmp4::runs(first).into_iter().flatten() {
                let micros = |time: u64| time * 1_000 / [1_000, 28_224][run.kind as usize];
                let (mut time, mut data) = (run.time, &file[run.offset as usize..]);
                for sample in &run.samples {
                    let end = time + u64::from(sample.duration);
                    let data = data.split_off(..sample.size as usize).unwrap();
                    self.push(run.kind, micros(time)..micros(end), data);
                    time = end;
                }
            }
            file = rest;
        }
    }

    /// Checks it against what the publisher's edge has `sent`.
    pub fn assert_plays(&self, sent: &[(u64, Sent)], output: Output) {
        self.assert_ordered();
        self.assert_in_sync(&overtaken(sent));
        for kind in Kind::ALL {
            self.assert_complete(kind, sent, output);
            match output {
                Output::Recording | Output::Hls => self.assert_continuous(kind, &[]),
                Output::LiveMp4 => self.assert_continuous(kind, &skipped_pauses(sent)),
                Output::Flv if kind == Kind::Audio => self.assert_silence_in_long_gaps(),
                Output::Flv | Output::WebRtc => {}
            }
        }
    }

    fn assert_ordered(&self) {
        for (kind, track) in Kind::ALL.into_iter().zip(&self.0) {
            for pair in track.windows(2) {
                assert!(
                    pair[0].span.start <= pair[1].span.start,
                    "{kind} goes back: {pair:?}"
                );
            }
        }
    }

    /// No discontinuity by step 6 of "Coded Frame Processing" (W3C Media Source Extensions). An audio frame lasts as long
    /// as its samples, whatever its container says.
    fn assert_continuous(&self, kind: Kind, skipped: &[u64]) {
        for pair in self.0[kind as usize].windows(2) {
            let (last, next) = (&pair[0].span, &pair[1].span);
            let duration = match kind {
                Kind::Audio => AUDIO_FRAME,
                Kind::Video => last.end - last.start,
            };
            let is_skipped = skipped
                .iter()
                .any(|time| (last.start..next.start).contains(time));
            assert!(
                next.start <= last.start + 2 * duration || is_skipped,
                "{kind} has a hole: {pair:?}"
            );
        }
    }

    /// A player can fill a gap only when the audio returns, so video must not continue alone for long.
    fn assert_silence_in_long_gaps(&self) {
        let [video, audio] = &self.0;
        for pair in audio.windows(2) {
            let [from, to] = [
                pair[0].span.start + 2 * AUDIO_MISSING_AFTER,
                pair[1].span.start,
            ]
            .map(|time| video.partition_point(|frame| frame.span.start < time));
            assert!(to <= from + 1, "audio has a hole: {pair:?}");
        }
    }

    /// Each video frame is shown while the audio plays that was captured with it, unless it was [`overtaken`].
    fn assert_in_sync(&self, overtaken: &[u64]) {
        let [video, audio] = &self.0;
        let audio: Vec<_> = audio
            .iter()
            .filter_map(|frame| Some((frame.captured?, frame.span.start)))
            .collect();
        let mut newest = None;
        for (index, frame) in video.iter().enumerate() {
            let Some(captured) = frame.captured.filter(|time| Some(*time) > newest) else {
                continue;
            };
            newest = Some(captured);
            let mut steps = video[index.saturating_sub(1)..].windows(2).take(2);
            if steps.any(|pair| pair[1].span.start <= pair[0].span.start + CATCH_UP_STEP)
                || overtaken.contains(&captured)
            {
                continue;
            }
            let span = &frame.span;
            // The timeline may have moved between the audio before the frame and that after it.
            let after = audio.partition_point(|(time, _)| *time <= captured);
            if let Some(around @ [before, after]) = audio.get(after.saturating_sub(1)..=after)
                && after.0 - before.0 < 500_000
            {
                let copies = video[index..]
                    .iter()
                    .take_while(|frame| frame.captured == Some(captured));
                let end = copies.last().map_or(span.end, |frame| frame.span.end);
                let shown = span.start.saturating_sub(TOLERATED_SKEW)..=end + TOLERATED_SKEW;
                let fits = |(time, played): &(u64, u64)| {
                    shown.contains(&(played + captured).saturating_sub(*time))
                };
                assert!(
                    around.iter().any(fits),
                    "out of sync: {frame:?}, audio {around:?}"
                );
            }
        }
    }

    fn assert_complete(&self, kind: Kind, sent: &[(u64, Sent)], output: Output) {
        let played: BTreeSet<_> = self.0[kind as usize]
            .iter()
            .map(|frame| frame.captured)
            .collect();
        let (mut last, mut silence_end) = ((0, 0), 0);
        for (now, sample) in samples(sent).filter(|(_, sample)| sample.kind == kind) {
            if now > last.0 + SILENCED_PAUSE || sample.timestamp > last.1 + SILENCED_PAUSE {
                silence_end = sample.timestamp + STOPPED_AFTER;
            }
            last = (now, sample.timestamp);
            let is_optional = match (kind, output) {
                (Kind::Video, _) | (_, Output::Recording) => false,
                (_, Output::WebRtc) => now < CACHED_AUDIO,
                _ => sample.timestamp < silence_end,
            };
            let captured = capture_time(&sample.data);
            assert!(
                is_optional || played.contains(&captured),
                "{kind} is lost: {captured:?} at {}",
                sample.timestamp
            );
        }
    }
}

fn samples(sent: &[(u64, Sent)]) -> impl Iterator<Item = (u64, &Sample)> {
    sent.iter().filter_map(|(now, sent)| match sent {
        Sent::Track(_, TrackEvent::Sample { sample, .. }) => Some((*now, sample)),
        _ => None,
    })
}

/// The capture times of frames that arrived after the edge had sent black or an earlier image for a later time. Such a frame
/// can only follow its replacement, also in an output that leaves the replacement out.
fn overtaken(sent: &[(u64, Sent)]) -> Vec<u64> {
    let (mut overtaken, mut newest, mut until) = (Vec::new(), None, None);
    for (_, frame) in samples(sent).filter(|(_, sample)| sample.kind == Kind::Video) {
        let captured = capture_time(&frame.data);
        if captured > newest {
            newest = captured;
            if Some(frame.timestamp) > until {
                continue;
            }
            overtaken.extend(captured);
        }
        until = Some(frame.timestamp + CATCH_UP_STEP);
    }
    overtaken
}

/// A time within each pause that is longer than [`SKIPPED_PAUSE`].
fn skipped_pauses(sent: &[(u64, Sent)]) -> Vec<u64> {
    let mut times: Vec<_> = samples(sent).map(|(_, sample)| sample.timestamp).collect();
    times.sort_unstable();
    let pauses = times
        .windows(2)
        .filter(|pair| pair[1] - pair[0] > SKIPPED_PAUSE);
    pauses.map(|pair| pair[0].midpoint(pair[1])).collect()
}
