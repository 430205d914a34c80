//! The groups of one track that wait for their segment.

use std::collections::BTreeMap;

use crate::{GroupStart, MAX_GROUP_SPAN, Sample, TrackEvent};

/// The groups of one track that are not in a finished segment.
#[derive(Debug, Default)]
pub(super) struct Track {
    pub(super) groups: BTreeMap<u64, Group>,
    /// The highest group number seen.
    pub(super) newest: Option<u64>,
    /// The highest decode time seen, in µs.
    pub(super) latest: u64,
}

/// Samples of a group that are in no part yet.
#[derive(Debug, Default)]
pub(super) struct Group {
    start: Option<GroupStart>,
    pub(super) samples: Vec<Sample>,
    /// How many samples were taken.
    taken: u64,
    /// The decode time of the last sample, in µs.
    last: Option<u64>,
    /// Between the last two samples, in µs.
    interval: u64,
    pub(super) ended: bool,
    /// Samples are missing.
    pub(super) broken: bool,
}

impl Track {
    /// Returns how many bytes of samples were added.
    pub(super) fn handle(&mut self, number: u64, event: TrackEvent) -> usize {
        self.newest = self.newest.max(Some(number));
        self.latest = self.latest.max(match &event {
            TrackEvent::Group(start) => start.timestamp,
            TrackEvent::Sample { sample, .. } => sample.timestamp,
            TrackEvent::End { .. } | TrackEvent::Dropped { .. } => 0,
        });
        self.groups.entry(number).or_default().handle(event)
    }

    /// Whether nothing has come of this group, although a later one has begun.
    pub(super) fn skips(&self, number: u64) -> bool {
        self.newest > Some(number) && !self.groups.contains_key(&number)
    }

    /// Whether nothing more will come for this group, and the next one has begun.
    pub(super) fn is_complete(&self, number: u64) -> bool {
        self.newest > Some(number) && self.groups.get(&number).is_none_or(|group| group.ended)
    }

    /// Whether all samples of this group before `time` are here.
    pub(super) fn is_complete_until(&self, number: u64, time: u64) -> bool {
        match self.groups.get(&number) {
            Some(group) => {
                let last = group.samples.last();
                self.is_complete(number)
                    || group.broken
                    || last.is_some_and(|last| last.timestamp >= time)
            }
            None => self.newest > Some(number),
        }
    }

    /// Where the track continues after this group, in µs.
    pub(super) fn next_start(&self, number: u64) -> Option<u64> {
        self.groups.range(number + 1..).next()?.1.timestamp()
    }

    /// Wall clock at the publisher's edge when the group's first sample arrived there.
    pub(super) fn origin_time(&self, number: u64) -> u64 {
        let start = self.groups.get(&number).and_then(|group| group.start);
        start.map_or(0, |start| start.origin_time)
    }

    /// Where a complete group ends, in µs: where the next one begins. Otherwise its last sample lasts as long as the
    /// one before it, and the playlist shows a gap for the missing groups.
    pub(super) fn end(&self, number: u64) -> Option<u64> {
        let group = self.groups.get(&number)?;
        let last = group.last?;
        let next = self.groups.get(&(number + 1)).and_then(Group::timestamp);
        let next = next.filter(|next| next.saturating_sub(last) <= MAX_GROUP_SPAN);
        Some(next.unwrap_or(last + group.interval))
    }
}

impl Group {
    /// Returns how many bytes were added.
    fn handle(&mut self, event: TrackEvent) -> usize {
        let expected = self.taken + self.samples.len() as u64;
        match event {
            TrackEvent::Group(start) => {
                self.start.get_or_insert(start);
                // A resumed subscription continues the group; one that begins in its middle cannot be used.
                self.broken |= start.first_index > expected;
                self.ended = false;
            }
            TrackEvent::Sample { index, sample, .. } => {
                self.broken |= index > expected;
                if index == expected && !self.broken {
                    let bytes = sample.data.len();
                    if let Some(last) = self.last.replace(sample.timestamp) {
                        self.interval = sample.timestamp.saturating_sub(last);
                    }
                    self.samples.push(sample);
                    return bytes;
                }
            }
            TrackEvent::End { .. } => self.ended = true,
            TrackEvent::Dropped { .. } => {
                self.ended = true;
                self.broken = true;
            }
        }
        0
    }

    /// Removes the first samples.
    pub(super) fn take(&mut self, count: usize) -> Vec<Sample> {
        self.taken += count as u64;
        self.samples.drain(..count).collect()
    }

    /// Removes the samples before `time`.
    pub(super) fn take_until(&mut self, time: u64) -> Vec<Sample> {
        let later = self.samples.iter().position(|it| it.timestamp >= time);
        self.take(later.unwrap_or(self.samples.len()))
    }

    /// Removes all samples, which cannot be used.
    pub(super) fn drop_samples(&mut self) {
        self.broken = true;
        self.samples = Vec::new();
    }

    pub(super) fn bytes(&self) -> usize {
        self.samples.iter().map(|sample| sample.data.len()).sum()
    }

    /// Decode time of the first sample.
    fn timestamp(&self) -> Option<u64> {
        let first = self.samples.first().map(|s| s.timestamp);
        self.start.map(|s| s.timestamp).or(first)
    }
}
