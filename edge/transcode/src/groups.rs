//! The groups of converted audio.

use std::collections::VecDeque;

use longspan_media::GroupStart;

/// How much earlier than a group of the source a sample of it may begin, in µs: half a packet of either codec.
const TOLERANCE: u64 = 10_000;

/// The most groups that wait. When there are more, the oldest is forgotten: nothing came of it.
const MAX_UPCOMING: usize = 64;

/// Gives converted samples the groups of the source, which are those of its video, too.
#[derive(Debug, Default)]
pub struct Groups {
    current: Option<GroupStart>,
    /// Groups of the source that no converted sample has reached.
    upcoming: VecDeque<GroupStart>,
}

impl Groups {
    /// The source begins a group.
    pub fn begin(&mut self, group: GroupStart) {
        if self.upcoming.len() == MAX_UPCOMING {
            self.upcoming.pop_front();
        }
        self.upcoming.push_back(group);
    }

    /// The group of the next converted sample, which has this timestamp. `None` before the source's first group.
    pub fn group_of(&mut self, timestamp: u64) -> Option<GroupStart> {
        while let Some(next) = self.upcoming.front()
            && (self.current.is_none() || next.timestamp <= timestamp.saturating_add(TOLERANCE))
        {
            self.current = self.upcoming.pop_front();
        }
        self.current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(starts: &[(u64, u64)]) -> Groups {
        let mut groups = Groups::default();
        for (group, timestamp) in starts {
            groups.begin(GroupStart {
                group: *group,
                first_index: 0,
                timestamp: *timestamp,
                origin_time: 7,
            });
        }
        groups
    }

    fn number(groups: &mut Groups, timestamp: u64) -> Option<u64> {
        groups.group_of(timestamp).map(|group| group.group)
    }

    #[test]
    fn a_group_begins_with_the_sample_nearest_to_its_start() {
        let mut groups = groups(&[
            (4, 1_000_000),
            (5, 2_000_000),
            (6, 3_000_000),
            (7, 3_001_000),
        ]);
        // The first sample may be earlier: encoders look ahead.
        assert_eq!(number(&mut groups, 980_000), Some(4));
        assert_eq!(number(&mut groups, 1_989_999), Some(4));
        assert_eq!(number(&mut groups, 1_990_000), Some(5));
        // Nothing came of group 6.
        assert_eq!(number(&mut groups, 3_010_000), Some(7));
    }

    #[test]
    fn groups_that_nothing_comes_of_are_forgotten() {
        let starts: Vec<_> = (0..999).map(|group| (group, group * 1_000_000)).collect();
        let mut groups = groups(&starts);
        assert_eq!(groups.upcoming.len(), MAX_UPCOMING);
        assert_eq!(number(&mut groups, 998_500_000), Some(998));
        assert_eq!(number(&mut Groups::default(), 0), None);
    }
}
