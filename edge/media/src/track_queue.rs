//! One track's samples in order, from groups that may arrive at the same time.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use longspan_proto::time::Time;

use super::{DroppedFrames, GroupStart, Kind, Sample, TrackEvent};

/// How long a sample waits for the other track, and at least a group for the rest of the group before it.
/// Both tracks take the same path, so one that is later than this is not worth delaying the other.
pub const MAX_WAIT: Duration = Duration::from_millis(150);

/// A silence of this length within a group is an outage, whose backlog the backbone sends afterwards in any order.
const OUTAGE: Range<Duration> = Duration::from_millis(700)..Duration::from_secs(4);
/// The backlog is awaited for as long as the outage lasted, up to this.
const BACKLOG_WAIT: Duration = Duration::from_secs(2);
/// The groups of a backlog that may be overtaken entirely.
const BACKLOG_GROUPS: u64 = 8;

/// The most samples held per track. When full, the oldest ones no longer wait.
pub const MAX_HELD: usize = 1_024;

/// Gives one track's samples group by group. An incomplete group is abandoned when the next one has
/// waited [`MAX_WAIT`] and its next sample is [too late](TrackQueue::set_max_delay). After a missing video
/// sample everything up to the next key frame is skipped, since it cannot be decoded.
#[derive(Debug)]
pub struct TrackQueue {
    kind: Kind,
    max_delay: Duration,
    dropped: DroppedFrames,
    groups: BTreeMap<u64, Group>,
    /// The group whose samples are given out, and the index of the next one.
    current: Option<(u64, u64)>,
    /// Samples were lost: the next one given out must be a key frame.
    need_key: bool,
    held: usize,
    last_timestamp: Option<u64>,
    /// Between the last two samples, in µs.
    last_interval: u64,
    last_arrival: Option<Time>,
    /// Until then no group is abandoned; none: backlogs are not awaited.
    backlog_due: Option<Time>,
}

/// The samples of a group that were not given out yet.
#[derive(Debug)]
struct Group {
    start: Option<GroupStart>,
    /// With index and time of arrival.
    samples: VecDeque<(u64, Sample, Time)>,
    since: Time,
    ended: bool,
    /// It ended before it was complete.
    truncated: bool,
}

impl TrackQueue {
    /// For a track of this kind.
    pub fn new(kind: Kind) -> TrackQueue {
        TrackQueue {
            kind,
            max_delay: Duration::ZERO,
            dropped: DroppedFrames::default(),
            groups: BTreeMap::new(),
            current: None,
            need_key: kind == Kind::Video,
            held: 0,
            last_timestamp: None,
            last_interval: 0,
            last_arrival: None,
            backlog_due: None,
        }
    }

    /// Sets how much longer than the next group's first sample a missing sample may take on its way. So a lost packet
    /// at the end of a group is waited for, but not a group that an overloaded link has left far behind.
    pub fn set_max_delay(&mut self, max_delay: Duration) {
        self.max_delay = max_delay;
    }

    /// Makes it wait for the backlog of an outage. That suits players with a buffer.
    pub(super) fn await_backlogs(&mut self) {
        self.backlog_due.get_or_insert(Time::ZERO);
    }

    /// A sample of this group has arrived.
    fn expect_backlog(&mut self, now: Time, number: u64) {
        let (Some(last), Some(due), Some((current, _))) = (
            self.last_arrival.replace(now),
            &mut self.backlog_due,
            self.current,
        ) else {
            return;
        };
        let silence = now
            .saturating_since(last)
            .saturating_sub(Duration::from_micros(self.last_interval));
        if OUTAGE.contains(&silence) && self.groups.get(&current).is_some_and(|it| !it.truncated) {
            *due = now + silence.min(BACKLOG_WAIT);
        }
        if now < *due && number.saturating_sub(current) <= BACKLOG_GROUPS {
            for overtaken in current..number {
                self.group(now, overtaken);
            }
        }
    }

    /// Takes an event of the track.
    pub fn handle(&mut self, now: Time, event: TrackEvent) {
        match event {
            TrackEvent::Group(start) => {
                if let Some(group) = self.group(now, start.group) {
                    // A resumed subscription begins the same group again at a later sample.
                    group.start.get_or_insert(start);
                    group.ended = false;
                    group.truncated = false;
                }
            }
            TrackEvent::Sample {
                group,
                index,
                sample,
            } => {
                self.expect_backlog(now, group);
                let next = match self.current {
                    Some((current, next)) if current == group => next,
                    _ => 0,
                };
                let Some(group) = self.group(now, group) else {
                    self.dropped.late += u64::from(index >= next);
                    return;
                };
                let next = group.samples.back().map_or(next, |(last, ..)| last + 1);
                if index >= next {
                    group.samples.push_back((index, sample, now));
                    self.held += 1;
                }
            }
            TrackEvent::End { group } => {
                if let Some(group) = self.groups.get_mut(&group) {
                    group.ended = true;
                }
            }
            TrackEvent::Dropped { group } => {
                if let Some(group) = self.group(now, group) {
                    group.ended = true;
                    group.truncated = true;
                }
            }
        }
    }

    /// The group with this number, created if it is new; `None` if it is finished.
    fn group(&mut self, now: Time, number: u64) -> Option<&mut Group> {
        if self.current.is_some_and(|(current, _)| number < current) {
            return None;
        }
        // A finished group stays `current` after its entry was removed.
        if self.current.is_some_and(|(current, _)| number == current)
            && !self.groups.contains_key(&number)
        {
            return None;
        }
        Some(self.groups.entry(number).or_insert_with(|| Group {
            start: None,
            samples: VecDeque::new(),
            since: now,
            ended: false,
            truncated: false,
        }))
    }

    /// Removes groups with lower numbers.
    pub(super) fn forget_before(&mut self, number: u64) {
        let kept = self.groups.split_off(&number);
        let forgotten = std::mem::replace(&mut self.groups, kept);
        self.held -= forgotten.values().map(|it| it.samples.len()).sum::<usize>();
    }

    /// Removes finished and abandoned groups, and samples that cannot be decoded. Call it before
    /// [`head`](TrackQueue::head) and [`pop`](TrackQueue::pop).
    pub(super) fn settle(&mut self, now: Time) {
        loop {
            let Some((&number, first)) = self.groups.first_key_value() else {
                return;
            };
            let Some((index, sample, _)) = first.samples.front() else {
                let abandon = self
                    .poll_timeout()
                    .is_some_and(|at| self.is_full() || now >= at);
                if !first.ended && !abandon {
                    return;
                }
                self.need_key |= self.kind == Kind::Video && (first.truncated || !first.ended);
                let index = match self.current {
                    Some((current, index)) if current == number => index,
                    _ => 0,
                };
                self.groups.remove(&number);
                self.current = Some((number, index));
                continue;
            };
            let expected = match self.current {
                Some((current, next)) if current == number => next,
                Some((current, _)) if current + 1 == number => 0,
                // Groups are missing, or this is the first one.
                _ => u64::MAX,
            };
            if self.kind == Kind::Video && *index != expected {
                self.need_key = true;
            }
            self.need_key &= !sample.key;
            if !self.need_key {
                return;
            }
            self.take_first();
            // Nothing is lost before the first key frame.
            self.dropped.undecodable += u64::from(self.last_timestamp.is_some());
        }
    }

    /// The next sample of a track that is not interleaved with another, unless it has to wait.
    pub fn poll(&mut self, now: Time) -> Option<TrackEvent> {
        self.settle(now);
        let sample = self.pop()?;
        let (group, next) = self.current?;
        let index = next - 1;
        Some(TrackEvent::Sample {
            group,
            index,
            sample,
        })
    }

    /// The samples that were dropped since the last call.
    pub fn take_dropped(&mut self) -> DroppedFrames {
        std::mem::take(&mut self.dropped)
    }

    /// Whether video samples are skipped until the next key frame.
    pub(super) fn needs_key(&self) -> bool {
        self.need_key
    }

    fn take_first(&mut self) -> Option<Sample> {
        let mut first = self.groups.first_entry()?;
        let (index, mut sample, _) = first.get_mut().samples.pop_front()?;
        sample.group_start = first.get_mut().start.take();
        self.held -= 1;
        self.current = Some((*first.key(), index + 1));
        Some(sample)
    }

    /// The next sample's timestamp, and when it arrived.
    pub(super) fn head(&self) -> Option<(u64, Time)> {
        let (_, group) = self.groups.first_key_value()?;
        let (_, sample, since) = group.samples.front()?;
        Some((sample.timestamp, *since))
    }

    /// Takes the next sample.
    pub(super) fn pop(&mut self) -> Option<Sample> {
        let sample = self.take_first()?;
        if let Some(last) = self.last_timestamp {
            self.last_interval = sample.timestamp.saturating_sub(last);
        }
        self.last_timestamp = Some(sample.timestamp);
        Some(sample)
    }

    /// Whether the next sample is expected after `timestamp`, if the last interval repeats.
    pub(super) fn is_past(&self, timestamp: u64) -> bool {
        self.last_timestamp
            .is_some_and(|last| last.saturating_add(self.last_interval) > timestamp)
    }

    pub(super) fn is_full(&self) -> bool {
        self.held >= MAX_HELD
    }

    /// When an incomplete group is abandoned.
    pub fn poll_timeout(&self) -> Option<Time> {
        let (_, first) = self.groups.first_key_value()?;
        if !first.samples.is_empty() {
            return None;
        }
        let mut later = self.groups.values().skip(1);
        let (since, (_, next, _)) = later.find_map(|it| Some((it.since, it.samples.front()?)))?;
        // The missing sample was sent this much earlier.
        let lead = self.last_timestamp.map_or(u64::MAX, |last| {
            next.timestamp
                .saturating_sub(last.saturating_add(self.last_interval))
        });
        let left = self.max_delay.saturating_sub(Duration::from_micros(lead));
        Some(since + left.max(MAX_WAIT)).max(self.backlog_due)
    }
}
