//! The cache of one track: its last groups.
//!
//! A group is one run of frames without gaps, so a position is either held, or known to be missing, or still to
//! come. Whole groups are evicted in the order of their numbers. An evicted number is never accepted again, so
//! every position reaches a receiver at most once.

use std::{collections::VecDeque, ops::Range};

use longspan_proto::{
    ids::Position,
    time::Time,
    wire::{Frame, GroupHeader, Priority},
};

use super::GroupView;

/// The memory of a frame beside its payload, in bytes: its entry in the vector and the shared payload's
/// bookkeeping, rounded up. It bounds a flood of empty frames too.
const FRAME_OVERHEAD: usize = 128;
/// The same for a group.
pub(super) const GROUP_OVERHEAD: usize = 512;

/// The least media time over which a track's rate is measured, in µs: a keyframe is many times as large as the frames
/// that follow.
const MEASURED_US: u64 = 1_000_000;

/// A frame and its arrival.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) frame: Frame,
    pub(super) arrived: Time,
    age_us: u64,
}

impl Held {
    /// The frame's age now, in µs: its age on arrival, and the time since.
    pub(super) fn age_us(&self, now: Time) -> u64 {
        let held = now.saturating_since(self.arrived).as_micros() as u64;
        self.age_us.saturating_add(held)
    }
}

/// Whether more frames of a group may come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// More frames may come.
    Open,
    /// All its frames came.
    Complete,
    /// The rest will not come.
    Broken,
}

/// The held part of a group.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) number: u64,
    pub(super) timestamp: u64,
    pub(super) origin_time: u64,
    /// The number of the first held frame.
    pub(super) first: u64,
    frames: Vec<Held>,
    /// Frames from 0 on that arrive later, until they reach `first`.
    head: Vec<Held>,
    bytes: usize,
    pub(super) state: State,
    /// Its stream was opened. Otherwise its existence follows from newer groups, or from its being dropped.
    announced: bool,
    /// Since when it has no stream, though it is open.
    pub(super) unfed: Option<Time>,
    /// The upstream reset its stream: nothing more comes from there.
    pub(super) cut: bool,
    /// The upstream announced that it drops the group from this frame on.
    pub(super) dropped_at: Option<u64>,
    /// When a newer group began; the group's age counts from there.
    pub(super) superseded: Option<Time>,
    /// The lowest age of its live frames on arrival, in µs.
    pub(super) least_age_us: Option<u64>,
}

impl Group {
    /// The number of the first frame that is not held: the next to come.
    pub(super) fn end(&self) -> u64 {
        self.first + self.frames.len() as u64
    }

    pub(super) fn frame(&self, index: u64) -> Option<&Held> {
        let at = index.checked_sub(self.first)?;
        self.frames.get(usize::try_from(at).ok()?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Whether its stream was opened, or nothing of it will come.
    pub(super) fn is_known(&self) -> bool {
        self.announced || self.state != State::Open
    }

    pub(super) fn view(&self) -> GroupView {
        GroupView {
            group: self.number,
            first: self.first,
            end: self.end(),
            open: self.state == State::Open,
            superseded: self.superseded,
        }
    }
}

/// The result of opening a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Opened {
    New,
    /// It is held already, and more of it may come.
    Known,
    /// It is complete, broken or evicted: nothing of it is wanted.
    Past,
}

/// The result of appending a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Appended {
    /// It was the next one.
    Next,
    /// It was held already.
    Duplicate,
    /// Frames before it are missing, or its group has ended.
    Gap,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    groups: VecDeque<Group>,
    bytes: usize,
    /// Groups below this number were evicted.
    floor: u64,
}

impl Cache {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.groups.len()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Group> {
        self.groups.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.groups.iter_mut()
    }

    /// Groups from this number on, oldest first.
    pub(super) fn from(&self, number: u64) -> impl DoubleEndedIterator<Item = &Group> {
        self.groups.range(self.index(number)..)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Group> {
        let group = self.groups.get(self.index(number));
        group.filter(|g| g.number == number)
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Group> {
        let at = self.index(number);
        self.groups.get_mut(at).filter(|g| g.number == number)
    }

    /// Where a group is or would be. Nearly every frame is of the newest, and each step of a search misses the CPU's cache.
    fn index(&self, number: u64) -> usize {
        match self.newest() {
            Some(newest) if newest.number == number => self.groups.len() - 1,
            _ => self.groups.partition_point(|g| g.number < number),
        }
    }

    pub(super) fn oldest(&self) -> Option<&Group> {
        self.groups.front()
    }

    pub(super) fn newest(&self) -> Option<&Group> {
        self.groups.back()
    }

    /// Where `Start::Latest` begins: the first frame of the newest group that has one. A group
    /// held only from its middle (a resume began there) does not count: nothing of it could be
    /// decoded.
    pub(super) fn latest(&self) -> Option<Position> {
        let whole = |g: &&Group| !g.is_empty() && g.first == 0;
        let group = self.groups.iter().rev().find(whole)?;
        Some(Position {
            group: group.number,
            frame: 0,
        })
    }

    /// Whether the position is missing before what is held, as it was sent before this node subscribed. False for
    /// evicted positions.
    pub(super) fn lacks(&self, position: Position) -> bool {
        if position.group < self.floor {
            return false;
        }
        match self.get(position.group) {
            Some(group) => group.first > position.frame,
            None => self.oldest().is_some_and(|g| g.number > position.group),
        }
    }

    /// Whether the first held position from this one on is final: its group is held from there, or was evicted.
    /// A group that is missing between others may still arrive.
    pub(super) fn knows(&self, position: Position) -> bool {
        let held = self.get(position.group);
        let known = |group: &Group| group.is_known() && group.first <= position.frame;
        position.group < self.floor || held.is_some_and(known)
    }

    /// Whether nothing from this position on is missing before what is held.
    pub(super) fn is_whole_from(&self, position: Position) -> bool {
        let mut later = self.from(position.group.saturating_add(1));
        !self.lacks(position) && later.all(|group| group.first == 0)
    }

    /// The first held position from `start` on; none: nothing is held yet.
    pub(super) fn first_from(&self, start: Position) -> Option<Position> {
        let group = self
            .from(start.group)
            .find(|g| !g.is_empty() || g.number == start.group)?;
        let frame = if group.number == start.group {
            start.frame.max(group.first)
        } else {
            group.first
        };
        Some(Position {
            group: group.number,
            frame,
        })
    }

    /// The first position that may still come: where a new upstream starts. Everything before it is held, or known to
    /// be missing.
    pub(super) fn resume(&self) -> Option<Position> {
        let newest = self.groups.back()?;
        let open = self.groups.iter().find(|g| g.state == State::Open);
        Some(match open {
            Some(group) => Position {
                group: group.number,
                frame: group.end(),
            },
            None => Position {
                group: newest.number.saturating_add(1),
                frame: 0,
            },
        })
    }

    /// The position after the last one that arrived.
    pub(super) fn front(&self) -> Option<Position> {
        let newest = self.groups.back()?;
        Some(match newest.state {
            State::Open => Position {
                group: newest.number,
                frame: newest.end(),
            },
            State::Complete | State::Broken => Position {
                group: newest.number.saturating_add(1),
                frame: 0,
            },
        })
    }

    /// The last position that arrived.
    pub(super) fn last(&self) -> Option<Position> {
        let group = self.groups.iter().rev().find(|g| !g.is_empty())?;
        Some(Position {
            group: group.number,
            frame: group.end() - 1,
        })
    }

    /// A group begins, or continues.
    pub(super) fn open(&mut self, now: Time, header: &GroupHeader) -> Opened {
        if header.group < self.floor {
            return Opened::Past;
        }
        let at = match self
            .groups
            .binary_search_by_key(&header.group, |g| g.number)
        {
            Ok(at) if !self.groups[at].is_known() => {
                let group = &mut self.groups[at];
                group.announced = true;
                group.timestamp = header.timestamp;
                group.origin_time = header.origin_time;
                group.first = header.first_frame;
                return Opened::Known;
            }
            Ok(at) if self.groups[at].state == State::Open => return Opened::Known,
            // The frames before its first one may still be added.
            Ok(at) if header.first_frame < self.groups[at].first => return Opened::Known,
            Ok(_) => return Opened::Past,
            Err(at) => at,
        };
        let superseded = (at < self.groups.len()).then_some(now);
        if superseded.is_none()
            && let Some(before) = self.groups.back_mut()
        {
            before.superseded = Some(now);
        }
        self.bytes += GROUP_OVERHEAD;
        self.groups.insert(
            at,
            Group {
                number: header.group,
                timestamp: header.timestamp,
                origin_time: header.origin_time,
                first: header.first_frame,
                frames: Vec::new(),
                head: Vec::new(),
                bytes: GROUP_OVERHEAD,
                state: State::Open,
                announced: true,
                unfed: None,
                cut: false,
                dropped_at: None,
                superseded,
                least_age_us: None,
            },
        );
        Opened::New
    }

    /// The missing numbers between this group and its neighbours in the cache.
    pub(super) fn missing_around(&self, number: u64) -> [Range<u64>; 2] {
        let at = self.groups.partition_point(|g| g.number < number);
        let below = at.checked_sub(1).and_then(|at| self.groups.get(at));
        let above = self.groups.get(at + 1);
        let from = below.map_or(number, |g| g.number + 1);
        let next = number.saturating_add(1);
        [from..number, next..above.map_or(next, |g| g.number)]
    }

    /// The number of groups of which nothing has arrived.
    pub(super) fn expected(&self) -> usize {
        self.groups.iter().filter(|group| !group.announced).count()
    }

    /// Marks a group of which nothing has arrived, though it must exist.
    pub(super) fn expect(&mut self, number: u64) {
        if let Some(group) = self.get_mut(number) {
            group.announced = false;
        }
    }

    /// Adds a frame to a group.
    pub(super) fn append(
        &mut self,
        now: Time,
        number: u64,
        index: u64,
        frame: Frame,
        age_us: u64,
    ) -> Appended {
        let Some(group) = self.get_mut(number) else {
            // Evicted while its stream was still open; the receivers have been notified.
            return Appended::Gap;
        };
        let bytes = Self::cost(&frame);
        let live = !frame.flags.replay;
        let held = Held {
            frame,
            arrived: now,
            age_us,
        };
        if index < group.first && index == group.head.len() as u64 {
            group.head.push(held);
            if group.head.len() as u64 == group.first {
                let tail = std::mem::replace(&mut group.frames, std::mem::take(&mut group.head));
                group.frames.extend(tail);
                group.first = 0;
            }
        } else if index < group.end() {
            return Appended::Duplicate;
        } else if index > group.end() || group.state != State::Open {
            return Appended::Gap;
        } else {
            if live {
                group.least_age_us = Some(group.least_age_us.map_or(age_us, |a| a.min(age_us)));
            }
            group.frames.push(held);
        }
        group.bytes += bytes;
        self.bytes += bytes;
        Appended::Next
    }

    /// By how much `append` increases `bytes`.
    pub(super) fn cost(frame: &Frame) -> usize {
        frame.payload.len() + FRAME_OVERHEAD
    }

    /// Drops the oldest group. Its number and all lower ones are not accepted again.
    pub(super) fn evict(&mut self) -> Option<Group> {
        let group = self.groups.pop_front()?;
        self.bytes -= group.bytes;
        self.floor = group.number.saturating_add(1);
        Some(group)
    }

    /// Drops everything and accepts evicted numbers again: only for tracks without receivers.
    pub(super) fn clear(&mut self) {
        *self = Cache::default();
    }

    /// The lowest age of live frames on arrival, in µs.
    pub(super) fn least_age_us(&self) -> Option<u64> {
        self.groups.iter().rev().find_map(|g| g.least_age_us)
    }

    /// The track's rate in bit/s, by the media time between the held groups; none if that is too short. The frames'
    /// overhead in memory stands in for that of packets.
    pub(super) fn rate(&self) -> Option<u64> {
        let mut held = self.groups.iter().filter(|g| !g.is_empty());
        let (first, last) = (held.next()?, held.next_back()?);
        let us = last.timestamp.checked_sub(first.timestamp)?;
        let bits = 8 * (self.bytes - last.bytes) as u64;
        (us >= MEASURED_US).then(|| (bits as f64 / us as f64 * 1e6) as u64)
    }

    /// The priority of the last frame.
    pub(super) fn priority(&self) -> Option<Priority> {
        let group = self.groups.iter().rev().find(|g| !g.is_empty())?;
        group.frames.last().map(|held| held.frame.priority)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longspan_proto::wire::Flags;

    use super::*;

    fn header(group: u64, first_frame: u64) -> GroupHeader {
        GroupHeader {
            subscription: 0,
            group,
            first_frame,
            timestamp: 0,
            origin_time: 0,
            replay: false,
        }
    }

    fn frame() -> Frame {
        Frame {
            timestamp: 0,
            flags: Flags::default(),
            priority: Priority::VideoDelta,
            payload: Bytes::from_static(&[0; 100]),
        }
    }

    fn put(cache: &mut Cache, group: u64, index: u64) -> Appended {
        cache.append(Time::ZERO, group, index, frame(), 0)
    }

    #[test]
    fn accepts_each_position_once_and_no_gap() {
        let mut cache = Cache::default();
        assert_eq!(cache.open(Time::ZERO, &header(3, 2)), Opened::New);
        assert_eq!(put(&mut cache, 3, 2), Appended::Next);
        assert_eq!(put(&mut cache, 3, 2), Appended::Duplicate);
        assert_eq!(put(&mut cache, 3, 1), Appended::Duplicate);
        assert_eq!(put(&mut cache, 3, 4), Appended::Gap);
        assert_eq!(put(&mut cache, 3, 3), Appended::Next);
        assert_eq!(put(&mut cache, 4, 0), Appended::Gap);
        assert_eq!(cache.open(Time::ZERO, &header(3, 0)), Opened::Known);
    }

    #[test]
    fn evicted_groups_are_not_accepted_again() {
        let mut cache = Cache::default();
        for group in 0..3 {
            cache.open(Time::ZERO, &header(group, 0));
            put(&mut cache, group, 0);
        }
        let before = cache.bytes();
        assert_eq!(cache.evict().unwrap().number, 0);
        assert_eq!(cache.bytes(), before / 3 * 2);
        assert_eq!(cache.open(Time::ZERO, &header(0, 0)), Opened::Past);
        cache.evict();
        cache.evict();
        assert_eq!((cache.bytes(), cache.len()), (0, 0));
    }

    #[test]
    fn the_start_of_a_group_may_arrive_later() {
        let mut cache = Cache::default();
        cache.open(Time::ZERO, &header(3, 2));
        put(&mut cache, 3, 2);
        assert_eq!(cache.latest(), None);
        assert_eq!(put(&mut cache, 3, 0), Appended::Next);
        assert_eq!(cache.latest(), None);
        assert_eq!(put(&mut cache, 3, 3), Appended::Next);
        assert_eq!(put(&mut cache, 3, 1), Appended::Next);
        assert_eq!(cache.latest(), Some(Position { group: 3, frame: 0 }));
        assert_eq!(cache.get(3).unwrap().end(), 4);
        assert_eq!(put(&mut cache, 3, 1), Appended::Duplicate);
    }

    #[test]
    fn resumes_at_the_first_gap_that_can_still_be_filled() {
        let mut cache = Cache::default();
        assert_eq!(cache.resume(), None);
        for group in 0..3 {
            cache.open(Time::ZERO, &header(group, 0));
            put(&mut cache, group, 0);
        }
        cache.get_mut(0).unwrap().state = State::Complete;
        assert_eq!(cache.resume(), Some(Position { group: 1, frame: 1 }));
        cache.get_mut(1).unwrap().state = State::Broken;
        assert_eq!(cache.resume(), Some(Position { group: 2, frame: 1 }));
        cache.get_mut(2).unwrap().state = State::Complete;
        assert_eq!(cache.resume(), Some(Position { group: 3, frame: 0 }));
    }

    #[test]
    fn only_the_newest_group_is_not_superseded() {
        let mut cache = Cache::default();
        let now = Time::from_micros(7);
        for group in [1, 5, 3] {
            cache.open(now, &header(group, 0));
        }
        let superseded: Vec<_> = cache.iter().map(|g| g.superseded).collect();
        assert_eq!(superseded, [Some(now), Some(now), None]);
    }
}
