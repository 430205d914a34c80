//! Collects the groups of one generation, which may arrive in any order, and decides when each is a segment.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::time::Time;

use super::{Segment, segment::Received};
use crate::{AUDIO_MISSING_AFTER, Catalog, GroupStart, Kind, Sample, TrackEvent};

/// How long a group is waited for after its last event, once it has ended or a later one has begun. An audio group
/// does not end while its publisher is muted.
const WAIT: Duration = Duration::from_secs(5);
/// The same while its video has begun and not ended: longer than caches keep it.
const WAIT_FOR_VIDEO: Duration = Duration::from_secs(15);
/// Groups that are remembered. Beyond them the oldest is cut as it is.
const MAX_GROUPS: usize = 64;
/// So many groups before the last one tell which of its frames came before the end.
const CLOCK_GROUPS: u64 = 3;
/// A group is cut into pieces of this length, in µs, or of this many bytes of video.
const MAX_PIECE: u64 = 30_000_000;
const MAX_PIECE_BYTES: usize = 16 << 20;

/// Cuts a stream's samples into the segments of a recording.
#[derive(Debug)]
pub struct Cutter {
    catalog: Arc<Catalog>,
    /// The wall clock at decode time 0, in µs.
    origin: u64,
    groups: BTreeMap<u64, Group>,
    ready: VecDeque<Segment>,
}

#[derive(Debug, Default)]
struct Group {
    /// By [`Kind`].
    tracks: [Track; 2],
    piece: u32,
    expects_video: bool,
    last_event: Time,
    is_cut: bool,
    /// It was cut before the next group had audio, so its silence ends with its video.
    is_cut_before_audio: bool,
}

#[derive(Debug, Default)]
struct Track {
    start: Option<GroupStart>,
    config: Option<Bytes>,
    /// Those of the open piece.
    samples: Vec<Sample>,
    bytes: usize,
    next_index: u64,
    /// The timestamp of the newest sample.
    newest: Option<u64>,
    has_ended: bool,
    /// So many of `samples` came before the recording's end was known.
    early: usize,
    /// The timestamp of the last sample before one that is missing.
    lost_after: Option<u64>,
}

impl Track {
    fn has_passed(&self, timestamp: u64) -> bool {
        (self.samples.last()).is_some_and(|last| last.timestamp > timestamp)
    }

    fn lose(&mut self) {
        let last = self.samples.last().map(|it| it.timestamp);
        self.lost_after = (self.lost_after.or(last)).or(self.start.map(|it| it.timestamp));
    }
}

impl Cutter {
    /// Segments get decode times since `origin`, a time of the wall clock in µs, if the catalog has an epoch.
    pub fn new(catalog: Arc<Catalog>, origin: u64) -> Cutter {
        Cutter {
            catalog,
            origin,
            groups: BTreeMap::new(),
            ready: VecDeque::new(),
        }
    }

    /// The catalog has changed.
    pub fn set_catalog(&mut self, catalog: Arc<Catalog>) {
        self.catalog = catalog;
    }

    /// Takes an event of a track.
    pub fn push(&mut self, now: Time, kind: Kind, event: TrackEvent) {
        let number = event.group();
        if kind == Kind::Video
            && let TrackEvent::Sample { sample, .. } = &event
        {
            self.cut_long_group(number, sample.timestamp);
        }
        let group = self.groups.entry(number).or_insert_with(|| Group {
            expects_video: self.catalog.has(Kind::Video),
            ..Group::default()
        });
        if group.is_cut {
            return;
        }
        group.last_event = now;
        let track = &mut group.tracks[kind as usize];
        match event {
            TrackEvent::Group(start) => drop(track.start.get_or_insert(start)),
            TrackEvent::Sample { index, sample, .. } => {
                // Video cannot be decoded without the beginning of its group.
                let is_usable = kind == Kind::Audio || track.next_index > 0 || index == 0;
                if index > track.next_index {
                    track.lose();
                }
                if is_usable && index >= track.next_index {
                    track.next_index = index + 1;
                    track.newest = Some(sample.timestamp);
                    track.config = track.config.take().or(sample.config.clone());
                    track.bytes += sample.data.len();
                    track.samples.push(sample);
                }
            }
            TrackEvent::End { .. } => track.has_ended = true,
            TrackEvent::Dropped { .. } => {
                track.lose();
                track.has_ended = true;
            }
        }
        while self.groups.len() > MAX_GROUPS
            && let Some(oldest) = self.groups.keys().next().copied()
        {
            self.cut(oldest, None);
            self.groups.remove(&oldest);
        }
    }

    /// The next segment that is ready.
    pub fn poll(&mut self, now: Time) -> Option<Segment> {
        while self.ready.is_empty() {
            let mut groups = self.groups.iter();
            let (number, _) = groups.find(|(n, it)| !it.is_cut && self.is_due(now, **n, it))?;
            self.cut(*number, None);
        }
        self.ready.pop_front()
    }

    /// The recording has just ended. What has come so far is kept, even if its timestamps are ahead of the clock.
    pub fn keep_received(&mut self) {
        let tracks = self.groups.values_mut().flat_map(|group| &mut group.tracks);
        tracks.for_each(|track| track.early = track.samples.len());
    }

    /// Whether nothing more is expected from before this time of the wall clock, in µs.
    pub fn has_reached(&self, until: u64) -> bool {
        self.groups.iter().all(|(number, group)| {
            let until = until.saturating_add_signed(-self.least_wall_offset(*number));
            let [video, audio] = &group.tracks;
            let awaits_video = group.expects_video && self.catalog.has(Kind::Video) && *number > 0;
            let leading = match video.start.is_some() || awaits_video {
                true => video,
                false => audio,
            };
            group.is_cut || leading.has_ended || leading.has_passed(until)
        })
    }

    /// Cuts all groups. `until`: the wall clock in µs at which the recording ends, if that is the reason.
    pub fn finish(mut self, until: Option<u64>) -> impl Iterator<Item = Segment> {
        for number in self.groups.keys().copied().collect::<Vec<_>>() {
            self.cut(number, until);
        }
        self.ready.into_iter()
    }

    fn is_due(&self, now: Time, number: u64, group: &Group) -> bool {
        let next = self.next_starts(number);
        let is_complete = |kind: Kind| {
            let track = &group.tracks[kind as usize];
            let is_absent = track.start.is_none() && !self.catalog.has(kind);
            is_absent || (track.has_ended && next[kind as usize].is_some())
        };
        let [video, audio] = &group.tracks;
        let is_overtaken = self.groups.keys().next_back() > Some(&number);
        let wait = match video.start.is_some() && !video.has_ended {
            true if is_overtaken => WAIT_FOR_VIDEO,
            false if is_overtaken || video.has_ended || audio.has_ended => WAIT,
            _ => return false,
        };
        Kind::ALL.into_iter().all(is_complete) || now.saturating_since(group.last_event) >= wait
    }

    /// The first timestamps of the next group.
    fn next_starts(&self, number: u64) -> [Option<u64>; 2] {
        let next = number.checked_add(1).and_then(|it| self.groups.get(&it));
        Kind::ALL.map(|kind| Some(next?.tracks[kind as usize].start?.timestamp))
    }

    /// A group's wall clock is that of its key frame's arrival. If that was late, the frames after it seem later than they were.
    /// Later groups count too: of a queue that arrives at once, only the last group is on time.
    fn least_wall_offset(&self, number: u64) -> i64 {
        let recent = self.groups.range(number.saturating_sub(CLOCK_GROUPS)..);
        let begun = recent.filter(|(_, it)| it.tracks.iter().any(|it| it.start.is_some()));
        begun.map(|(_, it)| it.wall_offset()).min().unwrap_or(0)
    }

    fn cut(&mut self, number: u64, until: Option<u64>) {
        let mut next = self.next_starts(number);
        let has_video = self.catalog.has(Kind::Video);
        let last_kept = until.map(|it| it.saturating_add_signed(-self.least_wall_offset(number)));
        let Some(group) = self.groups.get_mut(&number).filter(|it| !it.is_cut) else {
            return;
        };
        group.is_cut = true;
        group.is_cut_before_audio = next[Kind::Audio as usize].is_none();
        let [video, audio] = &mut group.tracks;
        // Group 0 may be the audio before the first key frame.
        let lacks_video = video.start.is_none() && group.expects_video && has_video && number > 0;
        let leading = if video.start.is_some() { video } else { audio };
        if lacks_video {
            leading.lost_after = Some(0);
        } else if !leading.has_ended && !last_kept.is_some_and(|until| leading.has_passed(until)) {
            leading.lose();
        }
        if let Some(until) = last_kept {
            for track in &mut group.tracks {
                let before = track.samples.partition_point(|it| it.timestamp <= until);
                track.samples.truncate(before.max(track.early));
            }
            next = next.map(|it| it.filter(|it| *it <= until));
        }
        let received = group.take(number, u64::MAX, next);
        // A config keeps its frame in memory.
        group.tracks.iter_mut().for_each(|it| it.config = None);
        self.emit(received);
    }

    /// Cuts a piece that ends before this video frame, if it is long enough.
    fn cut_long_group(&mut self, number: u64, timestamp: u64) {
        let Some(group) = self.groups.get_mut(&number) else {
            return;
        };
        let [video, audio] = &group.tracks;
        let first = video.samples.first().map_or(timestamp, |it| it.timestamp);
        if timestamp.saturating_sub(first) >= MAX_PIECE || video.bytes >= MAX_PIECE_BYTES {
            let mut later = audio.samples.iter().map(|it| it.timestamp);
            // Audio that is still on its way must not be replaced by silence.
            let last = later.clone().next_back();
            let last = last.filter(|it| it + AUDIO_MISSING_AFTER > timestamp);
            let next_audio = later.find(|it| *it >= timestamp).or(last);
            let received = group.take(number, timestamp, [Some(timestamp), next_audio]);
            self.emit(Received {
                continues: true,
                ..received
            });
        }
    }

    fn emit(&mut self, received: Received) {
        let epoch = self.catalog.epoch;
        let offset = epoch.map_or(0, |it| it.saturating_sub_unsigned(self.origin));
        let mut earlier = self.groups.range(..received.group).rev();
        let last_audio = earlier.find_map(|(_, group)| group.tracks[Kind::Audio as usize].newest);
        let fills_start = received.piece == 0
            && received.group.checked_sub(1).is_none_or(|previous| {
                self.groups
                    .get(&previous)
                    .is_some_and(|group| group.is_cut_before_audio)
            });
        self.ready
            .extend(received.into_segment(&self.catalog, offset, last_audio, fills_start));
    }
}

impl Group {
    /// The wall clock minus the timestamp.
    fn wall_offset(&self) -> i64 {
        let start = self.tracks.iter().find_map(|it| it.start);
        start.map_or(0, |it| it.origin_time.wrapping_sub(it.timestamp) as i64)
    }

    /// Takes the open piece: all video, and the audio before `audio_until`.
    fn take(&mut self, number: u64, audio_until: u64, next: [Option<u64>; 2]) -> Received {
        let wall_offset = self.wall_offset();
        let [video, audio] = &mut self.tracks;
        let before = audio.samples.iter();
        let before = before.take_while(|it| it.timestamp < audio_until).count();
        let later = audio.samples.split_off(before);
        (video.bytes, video.early) = (0, 0);
        audio.early = audio.early.saturating_sub(before);
        self.piece += 1;
        Received {
            group: number,
            piece: self.piece - 1,
            wall_offset,
            samples: [
                std::mem::take(&mut video.samples),
                std::mem::replace(&mut audio.samples, later),
            ],
            configs: [video.config.clone(), audio.config.clone()],
            next,
            continues: false,
            lost_after: (video.lost_after.take().into_iter())
                .chain(audio.lost_after.take())
                .min(),
        }
    }
}
