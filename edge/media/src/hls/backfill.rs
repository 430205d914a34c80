//! Puts the groups with which a subscription begins in order.
//!
//! A node that already receives a track delivers what it has cached at once, and older groups when it has fetched them.
//! A [`Segmenter`] cannot go back, and without them the first player would wait for three new segments.

use std::collections::BTreeMap;

use longspan_proto::time::Time;

use super::Segmenter;
use crate::{Kind, TrackEvent};

/// All events of a generation so far. Its owner keeps it for a few seconds only.
#[derive(Debug, Default)]
pub struct Backfill {
    groups: BTreeMap<u64, Group>,
}

#[derive(Debug, Default)]
struct Group {
    events: Vec<(Kind, TrackEvent)>,
    /// Indexed by [`Kind`].
    has_ended: [bool; 2],
    /// If a segmenter still begins after it, it cannot be used.
    is_replayed: bool,
}

impl Backfill {
    /// Keeps an event that the segmenter gets, too.
    pub fn push(&mut self, kind: Kind, event: TrackEvent) {
        let group = self.groups.entry(event.group()).or_default();
        group.has_ended[kind as usize] |= matches!(event, TrackEvent::End { .. });
        group.events.push((kind, event));
    }

    /// A replacement for `segmenter` that begins earlier, once the group before its first one is complete.
    pub fn replay(&mut self, now: Time, segmenter: &Segmenter) -> Option<Segmenter> {
        let is_usable = |group: &Group| {
            let is_complete = |kind| group.has_ended[kind as usize] || !segmenter.takes(kind);
            !group.is_replayed && Kind::ALL.into_iter().all(is_complete)
        };
        let first = (0..segmenter.first_group()?)
            .rev()
            .take_while(|number| self.groups.get(number).is_some_and(is_usable))
            .last()?;
        let mut earlier = segmenter.restarted();
        for (_, group) in self.groups.range_mut(first..) {
            group.is_replayed = true;
            for (kind, event) in &group.events {
                earlier.handle(now, *kind, event.clone());
            }
        }
        Some(earlier)
    }
}
