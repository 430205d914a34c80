//! Distinguishes a pause in a publisher's audio from groups that the backbone has lost. Pure.
//!
//! Audio groups take the numbers of video groups, so a pause skips numbers, which relays announce as dropped. But a group
//! only ends when the publisher begins its next one: if it stayed open for the whole gap, there was none in between.

use std::collections::BTreeMap;

use longspan_proto::time::Time;
use longspan_relay::forward::LocalEvent;

/// The newest groups that are remembered.
const MAX_GROUPS: usize = 64;
/// How much of a gap may be unexplained, in µs: half of the shortest group.
const JITTER_US: u64 = 500_000;

/// Follows the events of one audio track.
#[derive(Default)]
pub(super) struct Pauses {
    groups: BTreeMap<u64, Group>,
    /// The cached frames with which the track begins are over.
    is_live: bool,
}

/// Timestamps are in µs of media time.
#[derive(Default)]
struct Group {
    start: u64,
    /// When its first frame arrived, and the publisher's media time then. The last frame would not do: a conversion holds
    /// that back until the pause is over.
    clock: Option<(Time, u64)>,
    /// How long the backbone delayed its last frame.
    delay_us: u64,
    /// The media time at which it was complete.
    end: Option<u64>,
}

impl Pauses {
    /// Takes the next event. Returns whether it drops a group that was never published.
    pub fn explains(&mut self, now: Time, event: &LocalEvent) -> bool {
        match event {
            LocalEvent::Group(header) => {
                self.groups.entry(header.group).or_default().start = header.timestamp;
                if self.groups.len() > MAX_GROUPS {
                    self.groups.pop_first();
                }
            }
            LocalEvent::Frame {
                group,
                frame,
                age_us,
                ..
            } => {
                self.is_live |= !frame.flags.replay;
                if let Some(group) = self.groups.get_mut(group) {
                    let media_time = frame.timestamp.saturating_add(*age_us);
                    group.clock.get_or_insert((now, media_time));
                    group.delay_us = if self.is_live { *age_us } else { 0 };
                }
            }
            LocalEvent::GroupEnd { group } => {
                if let Some(group) = self.groups.get_mut(group)
                    && let Some((since, media_time)) = group.clock
                {
                    let open_us = now.saturating_since(since).as_micros() as u64;
                    group.end = media_time
                        .saturating_add(open_us)
                        .checked_sub(group.delay_us);
                }
            }
            LocalEvent::GroupDropped { group, .. } => {
                return self.gap_us(*group).is_some_and(|gap| gap <= JITTER_US);
            }
            LocalEvent::Path(_) | LocalEvent::End { .. } => {}
        }
        false
    }

    /// The time between the neighbours of a group. `None` if it began itself, or the one before it is incomplete.
    fn gap_us(&self, group: u64) -> Option<u64> {
        let (_, before) = self.groups.range(..=group).next_back()?;
        let (_, after) = self.groups.range(group..).next()?;
        Some(after.start.saturating_sub(before.end?))
    }
}
