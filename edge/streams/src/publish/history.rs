//! What has been published at this edge. The controller compares recordings with it.

use std::{collections::VecDeque, sync::Arc};

use longspan_access::auth::Access;
use longspan_media::Kind;
use longspan_proto::{
    control::{Publication, Witness},
    ids::{RoomName, TrackId},
    own_stream::is_owner,
    user_token::Role,
};
use longspan_rooms::groups::is_staff;
use parking_lot::Mutex;

/// The generations that are remembered after their end. The controller asks within seconds, unless it is down.
const ENDED: usize = 4_096;
/// The groups whose beginning is remembered: a minute at least.
const GROUPS: usize = 64;
/// The stretches of skipped video of one generation. A further one extends the last.
const SKIPPED: usize = 8;

/// The generations of this edge, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct History(Mutex<VecDeque<(RoomName, Arc<Mutex<Extent>>)>>);

/// How far one generation has come. Times are Unix ms.
#[derive(Debug, Default)]
pub(super) struct Extent {
    /// With the time of the newest frame as its end.
    publication: Publication,
    /// When the newest groups began.
    group_times: VecDeque<u64>,
    /// Of the newest group, by [`Kind`].
    frames: [u32; 2],
    /// The group that each track is in.
    open_groups: [u64; 2],
    has_video: bool,
    is_skipping: bool,
    /// The controller has asked for it after its end.
    is_witnessed: bool,
}

impl History {
    /// Adds the generation of this track. It counts as published until the result is dropped.
    pub(super) fn begin(&self, track: &TrackId) -> Arc<Mutex<Extent>> {
        let extent = Arc::new(Mutex::new(Extent {
            publication: Publication {
                stream: track.stream.to_string(),
                generation: track.generation.0,
                is_exact: true,
                ..Publication::default()
            },
            ..Extent::default()
        }));
        let mut all = self.0.lock();
        if all.len() >= ENDED
            && let Some(oldest) = all.iter().position(|(_, other)| has_ended(other))
        {
            all.remove(oldest);
        }
        all.push_back((track.room.clone(), extent.clone()));
        extent
    }

    /// The wanted generations that it knows. Those that continue have no end, unless the recording has one.
    pub(crate) fn report(&self, witness: &Witness) -> Vec<Publication> {
        let all = self.0.lock();
        let of_room = all
            .iter()
            .filter(|(room, _)| *room.tenant == *witness.tenant && *room.room == *witness.room);
        let reports = of_room.filter_map(|(_, extent)| {
            let (has_ended, mut extent) = (has_ended(extent), extent.lock());
            let own = &extent.publication;
            let mut wanted = witness.wanted.iter();
            if !(1..own.end_ms).contains(&witness.since_ms) {
                wanted.find(|other| {
                    (&other.stream, other.generation) == (&own.stream, own.generation)
                })?;
            }
            let report = extent.report(witness.until_ms, has_ended);
            extent.is_witnessed |= report.end_ms > 0;
            Some(report)
        });
        reports.collect()
    }

    /// Whether the controller has yet to ask for a generation in these rooms that had a frame since this time.
    pub(crate) fn awaits_witness(&self, rooms: &[RoomName], since_ms: u64) -> bool {
        self.0.lock().iter().any(|(room, extent)| {
            let extent = extent.lock();
            rooms.contains(room) && !extent.is_witnessed && extent.publication.end_ms >= since_ms
        })
    }
}

fn has_ended(extent: &Arc<Mutex<Extent>>) -> bool {
    Arc::strong_count(extent) == 1
}

impl Extent {
    /// A track begins a group.
    pub(super) fn group(&mut self, kind: Kind, group: u64, now_ms: u64) {
        self.open_groups[kind as usize] = group;
        if !self.has_video {
            self.has_video = kind == Kind::Video;
            self.publication.audio_groups = group + u64::from(!self.has_video);
        }
        if self.publication.groups == 0 {
            self.publication.start_ms = now_ms;
        }
        if group >= self.publication.groups {
            (self.publication.groups, self.frames) = (group + 1, [0, 0]);
            if self.group_times.len() == GROUPS {
                self.group_times.pop_front();
            }
            self.group_times.push_back(now_ms);
        }
    }

    /// A frame was published. `is_own`: it is no replacement for the publisher's video.
    pub(super) fn frame(&mut self, kind: Kind, is_own: bool, now_ms: u64) {
        let is_in_newest = self.open_groups[kind as usize] + 1 == self.publication.groups;
        self.frames[kind as usize] += u32::from(is_in_newest);
        self.is_skipping &= !(is_own && kind == Kind::Video);
        self.publication.end_ms = now_ms;
    }

    /// An erasure needs to know whose stream it is, and whether she teaches.
    pub(super) fn set_publisher(&mut self, access: &Access) {
        let it = &mut self.publication;
        if !is_owner(&it.stream, &access.identity) {
            it.publisher.clone_from(&access.identity);
        }
        it.is_staff = is_staff(access);
        it.is_student = access.role == Some(Role::Student);
    }

    pub(super) fn set_encrypted(&mut self) {
        self.publication.is_encrypted = true;
    }

    pub(super) fn set_private(&mut self) {
        self.publication.is_private = true;
    }

    /// A video frame could not be published.
    pub(super) fn skip(&mut self, now_ms: u64) {
        let skipped = &mut self.publication.skipped_ms;
        if std::mem::replace(&mut self.is_skipping, true) || skipped.len() == 2 * SKIPPED {
            skipped.pop();
        } else {
            skipped.push(now_ms);
        }
        skipped.push(now_ms + 1);
    }

    /// `until_ms` is 0 while the recording continues.
    fn report(&self, until_ms: u64, has_ended: bool) -> Publication {
        let mut report = self.publication.clone();
        report.frames = self.frames.into_iter().find(|n| *n > 0).unwrap_or(0);
        if (1..report.end_ms).contains(&until_ms) {
            let later = self.group_times.iter().filter(|at_ms| **at_ms > until_ms);
            let later = later.count();
            // The group of that time may be forgotten.
            report.is_exact = later < GROUPS;
            report.groups = report.groups.saturating_sub(later as u64);
            (report.end_ms, report.is_cut) = (until_ms, true);
        }
        // Also one without frames has an end.
        report.end_ms = match has_ended || until_ms > 0 {
            true => report.end_ms.max(1),
            false => 0,
        };
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_generation_awaits_the_controller_until_that_has_its_end() {
        let room = RoomName {
            tenant: "t".parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        let (history, rooms) = (History::default(), [room.clone()]);
        let extent = history.begin(&TrackId {
            room,
            stream: "anna".parse().unwrap(),
            track: "catalog".parse().unwrap(),
            generation: longspan_proto::ids::Generation(7),
        });
        extent.lock().frame(Kind::Audio, true, 1_000);
        let wanted = vec![extent.lock().publication.clone()];
        let witness = Witness {
            tenant: "t".into(),
            room: "math".into(),
            wanted,
            ..Witness::default()
        };
        history.report(&witness);
        drop(extent);
        assert!(history.awaits_witness(&rooms, 1_000));
        assert!(!history.awaits_witness(&rooms, 1_001) && !history.awaits_witness(&[], 0));
        assert_eq!(history.report(&witness)[0].end_ms, 1_000);
        assert!(!history.awaits_witness(&rooms, 1_000));
        let since = |since_ms| Witness {
            since_ms,
            wanted: Vec::new(),
            ..witness.clone()
        };
        assert_eq!(
            [0, 999, 1_000].map(|ms| history.report(&since(ms)).len()),
            [0, 1, 0]
        );
    }

    #[test]
    fn a_report_ends_at_the_last_frame_or_at_the_recordings_end() {
        let mut extent = Extent::default();
        for (group, at_ms) in [(0, 1_000), (1, 3_000)] {
            extent.group(Kind::Video, group, at_ms);
            (0..3).for_each(|n| extent.frame(Kind::Video, true, at_ms + n * 40));
        }
        // It is still in the group before.
        extent.frame(Kind::Audio, true, 3_100);
        [3_200, 3_240].into_iter().for_each(|ms| extent.skip(ms));
        let seen = |until_ms, has_ended| {
            let report = extent.report(until_ms, has_ended);
            assert_eq!(report.skipped_ms, [3_200, 3_241]);
            (report.end_ms, report.groups, report.frames, report.is_cut)
        };
        assert_eq!(seen(0, false), (0, 2, 3, false));
        assert_eq!(seen(0, true), (3_100, 2, 3, false));
        assert_eq!(seen(4_000, false), (3_100, 2, 3, false));
        assert_eq!(seen(2_000, true), (2_000, 1, 3, true));
    }
}
