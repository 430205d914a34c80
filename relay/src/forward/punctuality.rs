//! Measures how much of a track reaches a consumer on time.
//!
//! The unit is playing time, because frames that never arrive cannot be counted. A pause of the publisher is not the
//! backbone's fault, so it is neither late nor lost.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{time::Time, wire::EndReason};

use super::LocalEvent;

/// The newest groups that are remembered.
const MAX_GROUPS: usize = 64;
/// A frame plays for this long at most. A longer gap is a pause of the publisher.
const LONGEST_FRAME: Duration = Duration::from_secs(1);
/// The same for the missing rest of a group.
const LONGEST_GROUP: Duration = Duration::from_secs(30);

/// Playing time by how it arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Playtime {
    /// Within the deadline.
    pub on_time: Duration,
    /// After it.
    pub late: Duration,
    /// It was dropped, refused or unreachable.
    pub lost: Duration,
}

/// Follows the events of one track, over all its subscriptions.
#[derive(Debug)]
pub struct Punctuality {
    deadline: Duration,
    counted: Playtime,
    /// A subscription begins with cached frames, which are old by nature. This is the group of its first live one.
    /// Earlier groups may still be fetched after it.
    live_from: Option<u64>,
    /// The timestamps of each group's start, and up to which it is counted.
    groups: BTreeMap<u64, [u64; 2]>,
    last_frame: Option<Time>,
    /// Since when nothing comes before the next group, and how much of that time is counted.
    missing: Option<(Time, Duration)>,
}

impl Punctuality {
    /// Frames are on time up to this age.
    pub fn new(deadline: Duration) -> Punctuality {
        Punctuality {
            deadline,
            counted: Playtime::default(),
            live_from: None,
            groups: BTreeMap::new(),
            last_frame: None,
            missing: None,
        }
    }

    /// Takes the next event.
    pub fn handle(&mut self, now: Time, event: &LocalEvent) {
        match event {
            LocalEvent::Group(header) => self.begin(now, header.group, header.timestamp),
            LocalEvent::Frame {
                group,
                frame,
                age_us,
                ..
            } => {
                self.live_from = self.live_from.or((!frame.flags.replay).then_some(*group));
                self.last_frame = Some(now);
                let played = self.advance(*group, frame.timestamp).min(LONGEST_FRAME);
                match Duration::from_micros(*age_us) <= self.deadline {
                    _ if !self.is_live(*group) => {}
                    true => self.counted.on_time += played,
                    false => self.counted.late += played,
                }
            }
            LocalEvent::GroupDropped { group, .. } => {
                match self.groups.range(group.saturating_add(1)..).next() {
                    Some((_, &[next, _])) if self.is_live(*group) => {
                        let rest = self.advance(*group, next);
                        self.counted.lost += rest.min(LONGEST_GROUP);
                    }
                    Some(_) => {}
                    None => self.miss(now),
                }
            }
            LocalEvent::End { reason, .. } => {
                self.live_from = None;
                match reason {
                    EndReason::Finished | EndReason::Superseded | EndReason::NotFound => {
                        self.stop(now)
                    }
                    _ => self.miss(now),
                }
            }
            LocalEvent::Path(_) | LocalEvent::GroupEnd { .. } => {}
        }
    }

    /// No further frame is due.
    pub fn stop(&mut self, now: Time) {
        self.count_missing(now);
        (self.missing, self.last_frame) = (None, None);
    }

    /// What was counted since the last call.
    pub fn take(&mut self, now: Time) -> Playtime {
        self.count_missing(now);
        std::mem::take(&mut self.counted)
    }

    fn is_live(&self, group: u64) -> bool {
        self.live_from.is_some_and(|first| first <= group)
    }

    fn miss(&mut self, now: Time) {
        let since = self.last_frame.unwrap_or(now);
        self.missing.get_or_insert((since, Duration::ZERO));
    }

    /// By the clock, until timestamps tell.
    fn count_missing(&mut self, now: Time) {
        if let Some((since, counted)) = &mut self.missing {
            let before = std::mem::replace(counted, now.saturating_since(*since).max(*counted));
            self.counted.lost += *counted - before;
        }
    }

    fn begin(&mut self, now: Time, group: u64, timestamp: u64) {
        match (self.groups.last_key_value(), self.missing) {
            (Some((&newest, _)), _) if newest > group => {}
            (Some((&newest, _)), Some((_, counted))) if newest < group => {
                let rest = self.advance(newest, timestamp).saturating_sub(counted);
                self.counted.lost += rest.min(LONGEST_GROUP);
                (self.missing, self.last_frame) = (None, None);
            }
            (_, Some(_)) => self.stop(now),
            (_, None) => {}
        }
        self.groups.entry(group).or_insert([timestamp; 2]);
        if self.groups.len() > MAX_GROUPS {
            self.groups.pop_first();
        }
    }

    /// Counts a group up to this timestamp, or the one before it if it never began. Returns the time that is new.
    fn advance(&mut self, group: u64, timestamp: u64) -> Duration {
        let Some((_, [_, counted])) = self.groups.range_mut(..=group).next_back() else {
            return Duration::ZERO;
        };
        let before = std::mem::replace(counted, timestamp.max(*counted));
        Duration::from_micros(*counted - before)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longspan_proto::wire::{Flags, Frame, GroupHeader, Priority};

    use super::*;

    /// Groups of a second, with a frame every 100 ms.
    struct Viewer(Punctuality);

    fn at(ms: u64) -> Time {
        Time::from_micros(1_000 * ms)
    }

    impl Viewer {
        fn new() -> Viewer {
            Viewer(Punctuality::new(Duration::from_millis(400)))
        }

        /// The frames of this time arrive so much later.
        fn receive(&mut self, ms: std::ops::Range<u64>, age_ms: u64, replay: bool) {
            for ms in ms.step_by(100) {
                let (group, timestamp, now) = (ms / 1_000, 1_000 * ms, at(ms + age_ms));
                if ms.is_multiple_of(1_000) {
                    let header = GroupHeader {
                        subscription: 0,
                        group,
                        first_frame: 0,
                        timestamp,
                        origin_time: 0,
                        replay,
                    };
                    self.0.handle(now, &LocalEvent::Group(header));
                }
                let frame = Frame {
                    timestamp,
                    flags: Flags {
                        replay,
                        ..Flags::default()
                    },
                    priority: Priority::VideoDelta,
                    payload: Bytes::new(),
                };
                let event = LocalEvent::Frame {
                    group,
                    index: ms % 1_000 / 100,
                    frame,
                    age_us: 1_000 * age_ms,
                };
                self.0.handle(now, &event);
            }
        }

        fn drop_rest(&mut self, ms: u64, group: u64) {
            let from_frame = 0;
            (self.0).handle(at(ms), &LocalEvent::GroupDropped { group, from_frame });
        }

        fn end(&mut self, ms: u64, reason: EndReason) {
            let message = String::new();
            self.0.handle(at(ms), &LocalEvent::End { reason, message });
        }

        /// On time, late and lost, in ms.
        fn take(&mut self, ms: u64) -> [u128; 3] {
            let time = self.0.take(at(ms));
            [time.on_time, time.late, time.lost].map(|time| time.as_millis())
        }
    }

    #[test]
    fn cached_frames_are_late_only_after_a_live_one() {
        let mut viewer = Viewer::new();
        viewer.receive(0..500, 900, true);
        viewer.receive(500..700, 400, false);
        viewer.receive(700..1_000, 401, true);
        assert_eq!(viewer.take(2_000), [200, 300, 0]);
    }

    #[test]
    fn groups_before_the_first_live_one_do_not_count() {
        let mut viewer = Viewer::new();
        viewer.receive(5_000..5_500, 50, false);
        viewer.receive(2_000..4_500, 3_500, true);
        viewer.drop_rest(8_000, 4);
        assert_eq!(viewer.take(8_000), [400, 0, 0]);
    }

    #[test]
    fn a_pause_of_the_publisher_and_its_end_are_no_loss() {
        let mut viewer = Viewer::new();
        viewer.receive(0..500, 50, false);
        viewer.receive(9_000..9_500, 50, false);
        viewer.end(9_500, EndReason::Finished);
        assert_eq!(viewer.take(20_000), [800, 0, 0]);
    }

    #[test]
    fn dropped_groups_count_once_whenever_they_are_announced() {
        for is_announced_first in [true, false] {
            let mut viewer = Viewer::new();
            viewer.receive(0..500, 50, false);
            if is_announced_first {
                viewer.drop_rest(900, 0);
            }
            viewer.receive(2_000..2_500, 50, false);
            viewer.drop_rest(2_500, 1);
            viewer.drop_rest(2_500, 0);
            assert_eq!(viewer.take(2_500), [800, 0, 1_600]);
        }
    }

    #[test]
    fn a_refused_track_is_lost_for_as_long_as_it_is_wanted() {
        let mut viewer = Viewer::new();
        viewer.end(1_000, EndReason::OverCapacity);
        assert_eq!(viewer.take(10_000), [0, 0, 9_000]);
        viewer.end(11_000, EndReason::OverCapacity);
        viewer.0.stop(at(12_000));
        assert_eq!(viewer.take(20_000), [0, 0, 2_000]);
    }
}
