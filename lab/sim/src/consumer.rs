//! A subscription of a viewer. It checks each event against what was published and what came before.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::Write,
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, Position, TrackId},
    time::Time,
    wire::{EndReason, Start},
};
use longspan_relay::forward::LocalEvent;

/// The content of a frame, which a viewer can compute as well.
pub(crate) fn payload(track: &TrackId, group: u64, index: u64, size: usize) -> Bytes {
    let mut text = Vec::with_capacity(size.max(128));
    write!(text, "{track} {group} {index} ").expect("memory takes all");
    text.resize(text.len().max(size), b'.');
    text.into()
}

/// A group is complete or announced as dropped before this many newer ones have begun: caches here keep at most ten
/// seconds of groups, one a second.
const LONG_AGO: u64 = 15;
/// Every cache holds this many groups. A group that newer ones have overtaken is announced as well, unless the
/// interruption was longer.
const REACH: u64 = 8;
/// After a shorter interruption the next group comes with all its frames.
const SHORT: Duration = Duration::from_secs(5);
/// Groups that are remembered one by one, which is minutes. Worlds with ten thousand viewers run for an hour.
const REMEMBERED: usize = 256;

/// A group as the viewer received it.
#[derive(Debug)]
struct Seen {
    /// Frames missing at its beginning. Not counted in the very first group, which may begin in the middle.
    skipped: u64,
    next: u64,
    over: bool,
}

impl Seen {
    /// How many of the group's `len` frames are missing.
    fn missing(&self, len: u64) -> u64 {
        len.saturating_sub(self.next - self.skipped)
    }
}

/// One subscription of a viewer.
#[derive(Debug)]
pub struct Consumer {
    /// The track it subscribes to.
    pub track: TrackId,
    /// The viewer's edge.
    pub node: NodeId,
    /// The publisher's edge.
    pub origin: NodeId,
    /// The nodes that the track crosses.
    pub path: Vec<NodeId>,
    /// The newest groups, and older ones that have not ended.
    groups: BTreeMap<u64, Seen>,
    /// Groups that newer ones have overtaken and that were not announced yet.
    owed: BTreeSet<u64>,
    /// Older groups than this were removed from `groups`.
    claim_lost: u64,
    /// Missing frames of removed groups.
    missed: u64,
    /// Frames received.
    pub frames: u64,
    /// Groups announced as dropped.
    pub dropped: Vec<u64>,
    /// When the last frame arrived.
    pub last_frame: Option<Time>,
    /// When the last event arrived, a frame or another one.
    pub last_event: Option<Time>,
    /// The longest time between two frames.
    pub longest_gap: Duration,
    /// When it began.
    pub longest_from: Time,
    /// The longest transit time of a frame, with the path at its arrival.
    pub longest_flight: (Duration, Vec<NodeId>),
    /// Why it ended.
    pub ended: Option<EndReason>,
}

impl fmt::Display for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let newest: Vec<_> = self.groups.iter().rev().take(3).collect();
        let Consumer {
            track,
            path,
            frames,
            dropped,
            ended,
            ..
        } = self;
        write!(
            f,
            "{track} over {path:?}: {frames} frames, dropped {dropped:?}, the newest groups {newest:?}, ended {ended:?}"
        )
    }
}

impl Consumer {
    pub(crate) fn new(track: TrackId, node: NodeId, origin: NodeId) -> Consumer {
        Consumer {
            track,
            node,
            origin,
            path: Vec::new(),
            groups: BTreeMap::new(),
            owed: BTreeSet::new(),
            claim_lost: 0,
            missed: 0,
            frames: 0,
            dropped: Vec::new(),
            last_frame: None,
            last_event: None,
            longest_gap: Duration::ZERO,
            longest_from: Time::ZERO,
            longest_flight: Default::default(),
            ended: None,
        }
    }

    /// Takes an event. Frames come at most once, in order inside their group and with the published content; nothing
    /// comes after an end. `len` gives the number of frames published in a group so far.
    pub(crate) fn event(&mut self, now: Time, event: LocalEvent, len: impl Fn(u64) -> u64) {
        assert_eq!(self.ended, None, "{event:?} after the end");
        self.last_event = Some(now);
        match event {
            LocalEvent::Path(path) => {
                for (at, node) in path.iter().enumerate() {
                    assert!(!path[..at].contains(node), "{path:?} crosses {node} twice");
                }
                assert_eq!(path.first(), Some(&self.origin), "{path:?}");
                assert_eq!(path.last(), Some(&self.node), "{path:?}");
                self.path = path;
            }
            LocalEvent::Group(header) => {
                let skipped = self.skipped(header.first_frame);
                let flows =
                    |last| now.saturating_since(last) < SHORT && header.group > self.newest();
                assert!(
                    skipped == 0 || !self.last_frame.is_some_and(flows),
                    "{} gets group {} without its first {skipped} frames, which caches hold: {self}",
                    self.node,
                    header.group,
                );
                let seen = Seen {
                    skipped,
                    next: header.first_frame,
                    over: false,
                };
                self.heard_of(header.group);
                let before = self.groups.insert(header.group, seen);
                let is_new = before.is_none() && header.group >= self.claim_lost;
                assert!(is_new, "group {} began twice", header.group);
            }
            LocalEvent::Frame {
                group,
                index,
                frame,
                ..
            } => {
                assert!(!self.path.is_empty(), "a frame before the path is known");
                let seen = self.groups.get_mut(&group).expect("its group began");
                assert!(!seen.over, "a frame after the end of group {group}");
                assert_eq!(index, seen.next, "group {group}");
                seen.next += 1;
                let expected = payload(&self.track, group, index, frame.payload.len());
                assert_eq!(frame.payload, expected);
                self.frames += 1;
                if let Some(last) = self.last_frame
                    && now.saturating_since(last) > self.longest_gap
                {
                    self.longest_gap = now.saturating_since(last);
                    self.longest_from = last;
                }
                self.last_frame = Some(now);
                let flight = now.saturating_since(Time::from_micros(frame.timestamp));
                if flight > self.longest_flight.0 {
                    self.longest_flight = (flight, self.path.clone());
                }
            }
            LocalEvent::GroupEnd { group } => {
                let seen = self.groups.get_mut(&group).expect("its group began");
                assert!(!seen.over, "group {group} ended twice");
                assert_eq!(seen.next, len(group), "group {group} is not complete");
                seen.over = true;
                self.forget(len);
            }
            LocalEvent::GroupDropped { group, from_frame } => {
                let skipped = self.skipped(from_frame);
                self.heard_of(group);
                let seen = self.groups.entry(group).or_insert(Seen {
                    skipped,
                    next: from_frame,
                    over: false,
                });
                assert!(!seen.over, "group {group} ended twice");
                assert_eq!(from_frame, seen.next, "group {group}");
                seen.over = true;
                self.dropped.push(group);
                self.forget(len);
            }
            LocalEvent::End { reason, .. } => self.ended = Some(reason),
        }
    }

    fn heard_of(&mut self, group: u64) {
        self.owed.remove(&group);
        let newest = self.newest();
        if !self.groups.is_empty() && group > newest && group - newest <= REACH {
            self.owed.extend(newest + 1..group);
        }
    }

    /// How many frames are missing before the first one of a group.
    fn skipped(&self, first_frame: u64) -> u64 {
        match self.groups.is_empty() {
            true => 0,
            false => first_frame,
        }
    }

    /// Removes the oldest group if it has ended and enough newer ones are known.
    fn forget(&mut self, len: impl Fn(u64) -> u64) {
        if self.groups.len() <= REMEMBERED {
            return;
        }
        let mut groups = self.groups.iter();
        let (Some((first, seen)), Some((second, _))) = (groups.next(), groups.next()) else {
            return;
        };
        if seen.over {
            let (first, second) = (*first, *second);
            let between: u64 = (first + 1..second).map(&len).sum();
            self.missed += seen.missing(len(first)) + between;
            self.claim_lost = second;
            self.groups.remove(&first);
        }
    }

    /// Where a new subscription continues.
    pub(crate) fn resume(&self) -> Start {
        let open = self.groups.iter().find(|(_, seen)| !seen.over);
        let last = self.groups.last_key_value();
        match (open, last) {
            (Some((group, seen)), _) => Start::At(Position {
                group: *group,
                frame: seen.next,
            }),
            (None, Some((group, _))) => Start::At(Position {
                group: group + 1,
                frame: 0,
            }),
            (None, None) => Start::Latest,
        }
    }

    /// A group that neither ended nor was announced as dropped, long before the newest one. Groups of an interruption
    /// longer than caches reach back are not counted.
    pub(crate) fn untold(&self) -> Option<u64> {
        let last = self.groups.keys().next_back()?;
        let mut long_ago = self.groups.range(..last.saturating_sub(LONG_AGO));
        let untold = long_ago.find(|(_, seen)| !seen.over);
        let owed = self.owed.range(..last.saturating_sub(LONG_AGO)).next();
        untold.map(|(group, _)| *group).or(owed.copied())
    }

    /// The newest group it received.
    pub(crate) fn newest(&self) -> u64 {
        self.groups.last_key_value().map_or(0, |(group, _)| *group)
    }

    /// How many frames are missing from its first group to the one before `last`.
    pub(crate) fn missing(&self, last: u64, len: impl Fn(u64) -> u64) -> u64 {
        let first = self.groups.keys().next().copied().unwrap_or(last);
        let missing = (first..last).map(|group| match self.groups.get(&group) {
            Some(seen) => seen.missing(len(group)),
            None => len(group),
        });
        self.missed + missing.sum::<u64>()
    }
}
