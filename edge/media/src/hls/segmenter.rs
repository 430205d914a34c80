//! Makes HLS segments of a generation's groups, part by part.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_proto::{ids::Generation, time::Time};

use super::{
    Segment, SegmenterOutput,
    audio::{self, SegmentAudio},
    group::Track,
    open_segment::{OpenSegment, SegmentFormat},
    part::{Cut, Ends},
    target,
};
use crate::{
    AUDIO_MISSING_AFTER, Catalog, DroppedFrames, Kind, MAX_WAIT, Sample, TrackEvent, black_frame,
    keep_audio_config, with_both_tracks,
};

/// A segment does not wait for a track that sends nothing once the other one is this many groups ahead.
pub const GIVE_UP_AFTER: u64 = 2;

/// The same for the rest of a video group. It ends or is dropped unless something is wrong.
const GIVE_UP_INCOMPLETE_AFTER: u64 = 8;

/// After this many incomplete video groups in a row, the path is overloaded. More gaps would interrupt the audio, too.
const OVERLOADED_AFTER: u64 = 2;

/// How long a track that sends nothing is waited for at least. When a stream is received from a cache, groups of
/// several seconds come at once, and those of one track before those of the other.
const PATIENCE: Duration = Duration::from_micros(AUDIO_MISSING_AFTER);

/// The most bytes of samples in unfinished segments. When full, these segments are dropped and become
/// gaps.
pub const MAX_PENDING: usize = 64 << 20;

/// Makes segments of one generation's groups.
///
/// A part is complete when the video frame that follows it and the audio up to there have come; the last one, and
/// the segment, when both tracks have begun the next group. So durations are exact, and the same on every edge.
/// A group that is too long for the target duration makes several segments. An incomplete video group makes no segment, and the playlist shows a gap. On an
/// overloaded path its segment has the audio and the key frame. Every segment has both tracks, as in
/// [`with_both_tracks`].
///
/// A part waits [`AUDIO_MISSING_AFTER`] for late audio, then has silence instead. The next ones wait [`MAX_WAIT`],
/// until audio comes again.
#[derive(Debug)]
pub struct Segmenter {
    generation: Generation,
    /// The publisher's catalog.
    published: Catalog,
    /// Segments have no video if the publisher sends none.
    audio_only: bool,
    /// Of the last segment.
    format: Option<Arc<SegmentFormat>>,
    tracks: [Track; 2],
    /// The segment whose first parts were made.
    open: Option<OpenSegment>,
    /// The group of the first segment.
    first_group: Option<u64>,
    /// The lowest group number that is not ignored, after the first segment began.
    next: Option<u64>,
    /// The group after the last one whose segments were all made.
    continues_at: Option<u64>,
    /// The audio of the group before `continues_at`.
    previous_audio: Option<SegmentAudio>,
    /// How many more segments than groups there were.
    extra_segments: u64,
    /// The playlist's target duration in seconds, once it has one.
    target: Option<u64>,
    /// Bytes of samples in unfinished segments.
    pending: usize,
    /// When the first event came, and the last one.
    began: Option<Time>,
    now: Time,
    /// Since when the current segment is waited for: its group number and the time.
    waits_for_segment: Option<(u64, Time)>,
    /// Since when the next part lacks only audio.
    waits_for_audio: Option<Time>,
    /// A part was made without its audio, and none came since that is worth waiting for.
    audio_missing: bool,
    /// Incomplete video groups since the last complete one.
    incomplete: u64,
    /// The key frame of the open segment, if that is all of its video.
    still: Option<Sample>,
    dropped: DroppedFrames,
    outputs: VecDeque<SegmenterOutput>,
}

/// What becomes of the current segment.
enum Next {
    /// More samples may come.
    Wait,
    /// It is incomplete and cannot be used.
    Drop,
    /// Its next part is complete.
    Part(Cut),
}

impl Segmenter {
    /// For a generation that begins with this catalog.
    pub fn new(generation: Generation, catalog: &Catalog) -> Segmenter {
        Segmenter {
            generation,
            published: catalog.clone(),
            audio_only: false,
            format: None,
            tracks: Default::default(),
            open: None,
            first_group: None,
            next: None,
            continues_at: None,
            previous_audio: None,
            extra_segments: 0,
            target: None,
            pending: 0,
            began: None,
            now: Time::ZERO,
            waits_for_segment: None,
            waits_for_audio: None,
            audio_missing: false,
            incomplete: 0,
            still: None,
            dropped: DroppedFrames::default(),
            outputs: VecDeque::new(),
        }
    }

    /// The same without a black frame where there is none: players have the video from another playlist.
    pub fn audio_only(self) -> Segmenter {
        Segmenter {
            audio_only: true,
            ..self
        }
    }

    /// The same for a playlist that has segments already, and this target duration in seconds.
    pub fn continuing(self, target: Option<u64>) -> Segmenter {
        Segmenter { target, ..self }
    }

    /// One for the same tracks that has had no events.
    pub(super) fn restarted(&self) -> Segmenter {
        Segmenter {
            audio_only: self.audio_only,
            ..Segmenter::new(self.generation, &self.published)
        }
    }

    pub(super) fn first_group(&self) -> Option<u64> {
        self.first_group
    }

    pub(super) fn takes(&self, kind: Kind) -> bool {
        self.published.has(kind)
    }

    /// Sets the publisher's catalog.
    pub fn set_catalog(&mut self, catalog: &Catalog) {
        self.published = catalog.clone();
        self.make_parts(false);
    }

    /// The tracks of the newest segment.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.format.as_ref().map(|format| &format.catalog)
    }

    /// Whether a track has begun a later group than that of the next part.
    pub fn is_behind(&self) -> bool {
        self.tracks.iter().any(|track| track.newest > self.next)
    }

    /// Takes an event of a track. Ignored if the catalog has no such track.
    pub fn handle(&mut self, now: Time, kind: Kind, event: TrackEvent) {
        self.now = now;
        self.began.get_or_insert(now);
        if !self.takes(kind) {
            return;
        }
        if let (Kind::Audio, TrackEvent::Sample { sample, .. }) = (kind, &event) {
            // Also if its own part is made: audio that is always late would never be waited for again.
            let video = self.tracks[Kind::Video as usize].latest;
            self.audio_missing &= video.saturating_sub(sample.timestamp) >= AUDIO_MISSING_AFTER;
        }
        let number = event.group();
        // Nothing is lost before the first segment.
        let frames = u64::from(self.format.is_some() && matches!(event, TrackEvent::Sample { .. }));
        if self.next.is_some_and(|next| number < next) {
            self.dropped.late += frames;
            return;
        }
        let track = &mut self.tracks[kind as usize];
        self.pending += track.handle(number, event);
        if track.groups.get(&number).is_some_and(|group| group.broken) {
            self.dropped.undecodable += frames;
        }
        if self.pending > MAX_PENDING {
            self.drop_pending();
        }
        self.make_parts(false);
    }

    /// The generation has ended. Makes the last segments of what is here.
    pub fn finish(&mut self) {
        self.make_parts(true);
    }

    /// The next part or segment, in order.
    pub fn poll(&mut self) -> Option<SegmenterOutput> {
        self.outputs.pop_front()
    }

    /// The samples that were dropped since the last call.
    pub fn take_dropped(&mut self) -> DroppedFrames {
        std::mem::take(&mut self.dropped)
    }

    fn drop_pending(&mut self) {
        for group in self.tracks.iter_mut().flat_map(|t| t.groups.values_mut()) {
            group.drop_samples();
        }
        self.pending = 0;
        if let Some(open) = self.open.take() {
            self.close(open.number);
        }
    }

    /// Forgets the groups with this number. What still comes of them is ignored.
    fn close(&mut self, number: u64) {
        for group in self
            .tracks
            .iter_mut()
            .filter_map(|t| t.groups.remove(&number))
        {
            self.pending -= group.bytes();
            if self.format.is_some() {
                self.dropped.undecodable += group.samples.len() as u64;
            }
        }
        self.still = None;
        self.pending -= self.open.take().map_or(0, |open| open.sample_bytes);
        self.next = Some(number + 1);
        self.waits_for_audio = None;
    }

    /// Makes all parts that are complete or need not wait; all parts if the generation has ended.
    fn make_parts(&mut self, ended: bool) {
        while let Some(number) = self.current() {
            match self.next_part(number, ended) {
                Next::Wait => return,
                Next::Drop => {
                    self.incomplete += u64::from(self.is_broken(number));
                    self.close(number);
                }
                Next::Part(cut) => {
                    self.make_part(number, cut);
                    if cut.ends != Ends::Part {
                        self.finish_segment(number, cut.ends);
                    }
                }
            }
        }
    }

    fn finish_segment(&mut self, number: u64, ends: Ends) {
        let Some(open) = &mut self.open else {
            return;
        };
        // The catalog comes on another track, so its target may not have arrived yet.
        let target = *self.target.get_or_insert(match self.published.hls_target {
            Some(_) => target::of_catalog(&self.published),
            None => target::of_first_group(open.end() - open.start),
        });
        self.outputs
            .push_back(SegmenterOutput::Segment(open.finish(target)));
        self.pending -= std::mem::take(&mut open.sample_bytes);
        if ends == Ends::Group {
            if open.leading == Kind::Video {
                self.incomplete = 0;
            }
            self.continues_at = Some(number + 1);
            self.previous_audio = self.open.take().map(|open| open.audio);
            self.close(number);
        } else {
            self.extra_segments += 1;
        }
    }

    /// The group number of the current segment.
    fn current(&self) -> Option<u64> {
        let first = |t: &Track| t.groups.first_key_value().map(|(number, _)| *number);
        let open = self.open.as_ref().map(|open| open.number);
        open.or_else(|| self.tracks.iter().filter_map(first).min())
    }

    fn next_part(&mut self, number: u64, ended: bool) -> Next {
        let newest = self.tracks.iter().filter_map(|t| t.newest).max();
        let ahead = newest.map_or(0, |newest| newest.saturating_sub(number));
        let since = match self.waits_for_segment {
            Some((current, since)) if current == number => since,
            _ => self.now,
        };
        self.waits_for_segment = Some((number, since));
        let patient = self.now.saturating_since(since) < PATIENCE;
        let late = ended || (ahead >= GIVE_UP_AFTER && !patient);
        let leading = match &self.open {
            Some(open) => Ok(open.leading),
            None => self.leading(number, late),
        };
        let leading = match leading {
            Ok(leading) => leading,
            Err(next) => return next,
        };
        match self.cut(number, leading, late, ended) {
            _ if leading == Kind::Video && self.is_broken(number) => Next::Drop,
            Some(cut) if ended || !self.must_wait_for_audio(number, cut) => Next::Part(cut),
            None if ended || ahead >= GIVE_UP_INCOMPLETE_AFTER => Next::Drop,
            _ => Next::Wait,
        }
    }

    /// The track that leads a new segment: video, unless it skips this number or does not come.
    fn leading(&self, number: u64, late: bool) -> Result<Kind, Next> {
        if self.incomplete >= OVERLOADED_AFTER && self.published.has(Kind::Audio) {
            let [video, audio] = self
                .tracks
                .each_ref()
                .map(|track| track.groups.get(&number));
            // Only its end shows whether a group is complete.
            if video.is_some_and(|group| group.broken || !group.ended) {
                let has_audio = audio.is_some_and(|group| !group.samples.is_empty());
                return match (has_audio, late) {
                    (true, _) if late || self.is_broken(number) => Ok(Kind::Audio),
                    (false, true) => Err(Next::Drop),
                    _ => Err(Next::Wait),
                };
            }
        }
        let first = self.format.is_none();
        let begins_later = first && Kind::ALL.iter().any(|it| self.begins_after(*it, number));
        if begins_later || self.is_broken(number) {
            return Err(Next::Drop);
        }
        for kind in Kind::ALL {
            let track = &self.tracks[kind as usize];
            let group = track.groups.get(&number);
            if group.is_some_and(|group| !group.samples.is_empty()) {
                return Ok(kind);
            }
            if self.published.has(kind) && !late && !track.is_complete(number) {
                return Err(Next::Wait);
            }
        }
        Err(Next::Drop)
    }

    /// Whether this node began to receive a track after the beginning of this group. Caches may hold one track longer
    /// than the other. Other edges have both, so this one makes no segment without it.
    fn begins_after(&self, kind: Kind, number: u64) -> bool {
        let track = &self.tracks[kind as usize];
        let group = track.groups.get(&number);
        let missing = group.map_or(track.newest > Some(number), |group| group.broken);
        self.published.has(kind) && missing
    }

    /// Whether video samples of this group are missing.
    fn is_broken(&self, number: u64) -> bool {
        let video = self.tracks[Kind::Video as usize].groups.get(&number);
        video.is_some_and(|group| group.broken)
    }

    /// The next part, once its samples of the leading track are here.
    fn cut(&self, number: u64, leading: Kind, late: bool, ended: bool) -> Option<Cut> {
        let track = &self.tracks[leading as usize];
        let group = track.groups.get(&number)?;
        let times = group.samples.iter().map(|sample| sample.timestamp);
        let (segment_start, start) = match &self.open {
            Some(open) => (open.start, open.end()),
            None => times.clone().next().map(|first| (first, first))?,
        };
        let target = target::of_catalog(&self.published).min(self.target.unwrap_or(u64::MAX));
        let split = segment_start + target::split_after(target);
        // Groups may come in another order. Without the next one, the end is not known.
        let next_begun = late || track.groups.contains_key(&(number + 1));
        let complete = ended || (group.ended && next_begun) || !self.published.has(leading);
        let end = track.end(number).filter(|_| complete);
        Cut::next(leading, start, split.max(start + 1_000), times, end)
    }

    fn must_wait_for_audio(&mut self, number: u64, cut: Cut) -> bool {
        let [video, audio] = &self.tracks;
        // Cached groups come in any order. Later, a missing one means that the microphone was off.
        let is_starting = self.began.is_some_and(|began| self.now < began + PATIENCE);
        if is_starting && (audio.skips(number) || audio.skips(number + 1)) {
            return true;
        }
        let complete = if cut.ends == Ends::Group {
            audio.is_complete(number)
        } else {
            audio.is_complete_until(number, cut.end)
        };
        if complete || cut.leading == Kind::Audio || !self.published.has(Kind::Audio) {
            return false;
        }
        if self.audio_missing {
            return video.latest < cut.end + MAX_WAIT.as_micros() as u64;
        }
        let since = *self.waits_for_audio.get_or_insert(self.now);
        let missing = self.now.saturating_since(since) >= PATIENCE;
        self.audio_missing = missing;
        !missing
    }

    fn make_part(&mut self, number: u64, cut: Cut) {
        self.waits_for_audio = None;
        let origin_time = self.tracks[cut.leading as usize].origin_time(number);
        let [mut video, audio] = Kind::ALL.map(|kind| {
            let group = self.tracks[kind as usize].groups.get_mut(&number);
            group.map_or_else(Vec::new, |group| {
                if kind == cut.leading {
                    group.take(cut.samples)
                } else if cut.ends == Ends::Group {
                    group.take(group.samples.len())
                } else {
                    group.take_until(cut.end)
                }
            })
        });
        let bytes: usize = video.iter().chain(&audio).map(|it| it.data.len()).sum();
        if cut.leading == Kind::Audio && !self.audio_only {
            let count = video.len() as u64;
            // A segment that began with black has that frame's decoder config.
            let key = video
                .into_iter()
                .find(|frame| frame.key && self.open.is_none());
            self.dropped.undecodable += count - u64::from(key.is_some());
            self.still = self.still.take().or(key);
            video = vec![match self.still.clone() {
                Some(key) => Sample {
                    timestamp: cut.start,
                    composition: 0,
                    ..key
                },
                // The camera was off, or the backbone refused the video.
                None => black_frame(self.published.video_codec(), cut.start),
            }];
        }
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.open_segment(number, cut, origin_time, &video, &audio),
        };
        let next_audio = self.tracks[Kind::Audio as usize].next_start(number);
        let part = open.add_part(cut, &video, audio, next_audio);
        open.sample_bytes += bytes;
        self.open = Some(open);
        self.outputs.push_back(SegmenterOutput::Part(part));
    }

    /// Begins a segment with the samples of its first part.
    fn open_segment(
        &mut self,
        number: u64,
        cut: Cut,
        origin_time: u64,
        video: &[Sample],
        audio: &[Sample],
    ) -> OpenSegment {
        let mut catalog = if self.audio_only {
            self.published.clone()
        } else {
            with_both_tracks(&self.published)
        };
        if let Some(config) = video.first().and_then(|first| first.config.as_ref()) {
            catalog.set_config(Kind::Video, config);
        }
        let previous = self.format.as_ref().map(|format| &format.catalog);
        audio::set_config(&mut catalog, previous, audio, cut.start);
        if let Some(previous) = previous {
            keep_audio_config(&mut catalog, previous);
        }
        let same = self.format.take().filter(|last| last.catalog == catalog);
        let format = same.unwrap_or_else(|| Arc::new(SegmentFormat::new(catalog)));
        self.format = Some(format.clone());
        self.first_group.get_or_insert(number);
        // Late groups with lower numbers have no place any more.
        self.next = Some(number);
        if self.continues_at != Some(number) {
            self.previous_audio = None;
            let counted = target::extra_segments(&self.published, number);
            self.extra_segments = self.extra_segments.max(counted);
        }
        let sequence = self.published.hls_base.saturating_add(number);
        let segment = Segment {
            generation: self.generation,
            sequence: sequence.saturating_add(self.extra_segments),
            duration: 0,
            target: 0,
            origin_time,
            init: format.init.clone(),
            discontinuity: self.published.discontinuity(number),
            data: Bytes::new(),
        };
        let mut open = OpenSegment::new(number, cut, segment, format);
        if let Some(previous) = &self.previous_audio {
            open.audio.follow(previous);
        }
        open
    }
}

#[cfg(test)]
mod test_parts;
#[cfg(test)]
mod tests;
