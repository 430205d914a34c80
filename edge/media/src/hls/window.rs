//! The newest segments and parts of a stream.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{Name, Part, Segment, entry::Entry, part::PART_TARGET};

/// The fewest sequence numbers in a playlist, once there are so many. A player that starts three segments
/// behind can then be interrupted for three more.
pub const LISTED: u64 = 6;

/// The fewest target durations in a playlist (RFC 8216 §6.2.2), and the fewest segments with which a player
/// can start without a pause.
pub const LISTED_TARGETS: u64 = 3;

/// Fewer segments are served once they last as long as three usual ones, in µs. Three long ones would take longer than
/// players wait for a playlist.
const STARTABLE: u64 = 6_000_000;

/// [`LISTED_TARGETS`] for a stream with parts: more than the Skip Boundary, so that delta updates have something to skip.
const LISTED_TARGETS_WITH_PARTS: u64 = 8;

/// For how many target durations parts are listed (RFC 8216bis §6.2.2).
const PART_TARGETS: u64 = 3;

/// How many parts a request may be ahead: the Advance Part Limit (RFC 8216bis §6.2.5.2).
const ADVANCE_PARTS: usize = (3_000_000_u64.div_ceil(PART_TARGET)) as usize;

/// The most bytes held. When full, the oldest segments are dropped.
pub const MAX_BYTES: usize = 128 << 20;

/// The most discontinuities between two segments of a playlist. It begins after a larger step.
const MAX_DISCONTINUITIES: u32 = 8;

/// The newest segments of a stream, over all its generations.
///
/// A segment's sequence number and discontinuity sequence number are the same on every edge, whenever the edge
/// began to receive the stream.
#[derive(Debug, Default)]
pub struct Window {
    held: VecDeque<Entry>,
    /// The segment of which only parts are here.
    open: Option<Entry>,
    bytes: usize,
    /// The target duration in seconds: that of the first segment.
    target: u64,
    /// The first number in the last playlist. Later playlists do not begin before it.
    first: u64,
    /// The last number before the playlist restarted with lower ones.
    before_restart: u64,
    has_parts: bool,
    ended: bool,
}

/// Bits per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BitRate {
    /// Of the segment with most.
    pub peak: u64,
    /// Over all segments.
    pub average: u64,
}

/// Whether a playlist has what a blocking request asks for (RFC 8216bis §6.2.5.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// It has.
    Listed,
    /// It never will: the stream has ended, or restarted with lower numbers.
    Never,
    /// It will have soon.
    Soon,
    /// The request is too far ahead.
    TooFar,
}

impl Window {
    /// Without segments.
    pub fn new() -> Window {
        Window::default()
    }

    /// Adds the next part. Returns `false` if its segment cannot follow the last one.
    pub fn push_part(&mut self, part: Part) -> bool {
        if !self.can_follow(&part.segment) {
            return false;
        }
        let open = self.open.take();
        let open = open.filter(|open| open.is(&part.segment));
        if open.as_ref().map_or(0, |open| open.parts.len()) != part.index {
            return false;
        }
        let mut open = open.unwrap_or_else(|| Entry::new(part.segment.clone()));
        open.push(part);
        self.open = Some(open);
        self.has_parts = true;
        true
    }

    /// Adds the next segment. Returns `false` if its sequence number is not above the last one, because a
    /// playlist must not go back.
    ///
    /// Exception: a new generation whose numbers are [`LISTED`] or more below the last one restarts the
    /// playlist. Its predecessor was published faster than real time. Players reload when numbers fall, but
    /// would show nothing until the old numbers are reached again.
    pub fn push(&mut self, segment: Segment) -> bool {
        if self.restarts_with(&segment) {
            self.before_restart = self.held.back().map_or(0, |last| last.segment.sequence);
            self.held.clear();
            self.bytes = 0;
            self.first = 0;
        } else if !self.can_follow(&segment) {
            return false;
        }
        if self.target == 0 {
            self.target = segment.target;
        }
        let open = self.open.take();
        let open = open.filter(|open| open.is(&segment) && open.bytes() == segment.data.len());
        let mut entry = open.unwrap_or_else(|| Entry::new(segment.clone()));
        entry.complete(segment);
        self.bytes += entry.bytes();
        self.held.push_back(entry);
        let first = self.listed().last();
        self.first = first.map_or(0, |first| first.segment.sequence);
        // Players may request segments that have just left the playlist (§6.2.2).
        let held = 2 * self.listed().count();
        while self.held.len() > held.max(1) || (self.bytes > MAX_BYTES && self.held.len() > 1) {
            let first = self.held.pop_front();
            self.bytes -= first.map_or(0, |first| first.bytes());
        }
        true
    }

    /// The complete segments that are held, up to and including this one.
    pub(super) fn up_to(&self, name: &Name) -> Option<Vec<&Segment>> {
        let at = self.held.iter().position(|entry| entry.name() == *name)?;
        Some(self.held.range(..=at).map(|entry| &entry.segment).collect())
    }

    fn restarts_with(&self, segment: &Segment) -> bool {
        self.held.back().is_some_and(|Entry { segment: last, .. }| {
            let newer = segment.generation > last.generation;
            newer && last.sequence.saturating_sub(segment.sequence) >= LISTED
        })
    }

    fn can_follow(&self, segment: &Segment) -> bool {
        self.held.back().is_none_or(|Entry { segment: last, .. }| {
            segment.sequence > last.sequence && segment.generation >= last.generation
        })
    }

    /// The stream has ended. The playlist says so.
    pub fn end(&mut self) {
        self.ended = true;
    }

    /// Whether the stream has ended.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Whether there are enough segments for a player to start.
    pub fn is_startable(&self) -> bool {
        let duration: u64 = self.listed().map(|entry| entry.segment.duration).sum();
        self.ended || self.listed().count() as u64 >= LISTED_TARGETS || duration >= STARTABLE
    }

    /// Whether the playlist has the segment with this number, or its part with this index, or a later one.
    pub fn availability(&self, sequence: u64, part: Option<usize>) -> Availability {
        let Some(last) = self.held.back() else {
            return if self.ended {
                Availability::Never
            } else {
                Availability::Soon
            };
        };
        let open = self.listed_open();
        let open = open.map(|open| (open.segment.sequence, open.parts.len()));
        let complete = last.segment.sequence;
        // An index after a segment's last part is the next segment's first part.
        let (sequence, part) = match part {
            Some(part) if sequence == complete && part >= last.parts.len() => {
                (sequence + 1, Some(0))
            }
            part => (sequence, part),
        };
        let has_part = part.is_some_and(|part| open.is_some_and(|open| open > (sequence, part)));
        // The player has numbers from before the restart, and has to learn the new ones.
        let restarted = (complete + 3..self.before_restart + 3).contains(&sequence);
        if self.ended || restarted {
            return Availability::Never;
        }
        if sequence <= complete || has_part {
            return Availability::Listed;
        }
        let made = open
            .filter(|open| open.0 == sequence)
            .map_or(0, |open| open.1);
        // Players that want whole segments ask for as many parts as the last segment had.
        let most_parts = (made + ADVANCE_PARTS).max(last.parts.len());
        let too_far = sequence > complete + 2 || part.is_some_and(|part| part >= most_parts);
        if too_far {
            Availability::TooFar
        } else {
            Availability::Soon
        }
    }

    /// The segments of the playlist, newest first. It begins where it is long enough, or after a step in the
    /// numbers that gaps and discontinuities cannot express.
    pub(super) fn listed(&self) -> impl Iterator<Item = &Entry> {
        let newest = self.held.back();
        let newest = newest.map_or(0, |newest| newest.segment.sequence);
        let targets = if self.has_parts {
            LISTED_TARGETS_WITH_PARTS
        } else {
            LISTED_TARGETS
        };
        let enough = targets * self.target * 1_000_000;
        let mut after: Option<&Segment> = None;
        let mut listed = 0;
        self.held
            .iter()
            .rev()
            .take_while(move |Entry { segment, .. }| {
                let follows = after.is_none_or(|after| is_listable_before(segment, after));
                let wanted = segment.sequence + LISTED > newest || listed < enough;
                listed += segment.duration;
                after = Some(segment);
                follows && wanted && segment.sequence >= self.first
            })
    }

    /// The segment of which only parts are here, if the playlist can list it.
    pub(super) fn listed_open(&self) -> Option<&Entry> {
        let open = self.open.as_ref().filter(|_| !self.ended)?;
        let last = self.held.back()?;
        is_listable_before(&last.segment, &open.segment).then_some(open)
    }

    /// The number of the first segment whose parts are listed; `None` after the end.
    pub(super) fn first_with_parts(&self) -> Option<u64> {
        if self.ended {
            return None;
        }
        let span = PART_TARGETS * self.target * 1_000_000;
        let open = self.listed_open();
        let mut distance = open.map_or(0, |open| open.segment.duration);
        let complete = self.listed().take_while(|entry| {
            let near = distance < span;
            distance += entry.segment.duration;
            near && !entry.parts.is_empty()
        });
        let first = complete.last().or(open)?;
        Some(first.segment.sequence)
    }

    /// The part that comes next.
    pub(super) fn next_part(&self) -> Option<Name> {
        if let Some(open) = &self.open {
            return Some(open.part(open.parts.len()));
        }
        let Segment {
            generation,
            sequence,
            ..
        } = self.held.back()?.segment;
        Some(Name::Part {
            generation,
            sequence: sequence + 1,
            index: 0,
        })
    }

    /// Whether this is the part that comes next. Players may request it before it is here.
    pub fn is_next(&self, name: &Name) -> bool {
        !self.ended && self.next_part().as_ref() == Some(name)
    }

    /// A segment, a part or an init segment. They are held a little longer than they are listed.
    pub fn get(&self, name: &Name) -> Option<Bytes> {
        let mut held = self.held.iter().chain(&self.open);
        match name {
            Name::Playlist | Name::Multivariant | Name::Digest { .. } => None,
            Name::Init(_) => held
                .find(|entry| entry.init == *name)
                .map(|entry| entry.segment.init.clone()),
            Name::Segment { .. } => held
                .find(|entry| entry.name() == *name)
                .map(|entry| entry.segment.data.clone())
                .filter(|data| !data.is_empty()),
            Name::Part { index, .. } => held
                .find(|entry| entry.part(*index) == *name)
                .and_then(|entry| entry.parts.get(*index))
                .map(|part| part.data.clone()),
        }
    }

    /// The sequence number of the newest segment that is listed, and the index of its last part.
    pub(super) fn last_listed(&self) -> Option<(u64, Option<usize>)> {
        let last = self.listed_open().or(self.held.back())?;
        Some((last.segment.sequence, last.parts.len().checked_sub(1)))
    }

    /// Whether any part ever came.
    pub(super) fn has_parts(&self) -> bool {
        self.has_parts
    }

    /// The target duration in seconds; 0 before the first segment.
    pub fn target(&self) -> u64 {
        self.target
    }

    /// Bits per second of the listed segments; `None` before the first one.
    pub fn bit_rate(&self) -> Option<BitRate> {
        let listed = || self.listed().map(|entry| &entry.segment);
        let rate = |bytes: usize, micros: u64| bytes as u64 * 8_000_000 / micros.max(1);
        let bytes = listed().map(|segment| segment.data.len()).sum();
        let micros = listed().map(|segment| segment.duration).sum();
        Some(BitRate {
            peak: listed().map(|it| rate(it.data.len(), it.duration)).max()?,
            average: rate(bytes, micros),
        })
    }

    /// The size of the complete segments held, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Whether a playlist can have both segments, one before the other.
fn is_listable_before(segment: &Segment, after: &Segment) -> bool {
    let between = after.discontinuity.checked_sub(segment.discontinuity);
    after.sequence - segment.sequence <= LISTED
        && between.is_some_and(|between| between <= MAX_DISCONTINUITIES)
        && (between != Some(0) || after.generation == segment.generation)
}

#[cfg(test)]
mod tests;
