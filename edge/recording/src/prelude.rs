//! What caches give a recorder of a stream from before the recording, and must not be stored. Pure.

use std::time::Duration;

use longspan_proto::{ids::Generation, time::Time};

/// Groups that arrive this soon after the first may be from a cache. Later ones are kept whatever their time, which a wrong
/// clock may have given them.
const CACHED: Duration = Duration::from_secs(2);

/// See the [module](self).
#[derive(Default)]
pub(crate) struct Prelude {
    first: Option<Time>,
    /// The newest group that has begun within [`CACHED`].
    newest: Option<(Generation, u64)>,
}

impl Prelude {
    /// Something of this group has arrived.
    pub fn receive(&mut self, now: Time, group: (Generation, u64)) {
        self.first.get_or_insert(now);
        if self.lasts(now) {
            self.newest = self.newest.max(Some(group));
        }
    }

    /// Whether a segment of this group may be from a cache. It is cut only seconds later if the cache lacks its video, as with a
    /// transcoder that has just started.
    pub fn has(&self, now: Time, group: (Generation, u64)) -> bool {
        self.lasts(now) || Some(group) < self.newest
    }

    fn lasts(&self, now: Time) -> bool {
        self.first
            .is_some_and(|first| now.saturating_since(first) <= CACHED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_arrival_decides_and_not_when_it_is_cut() {
        let (mut prelude, generation) = (Prelude::default(), Generation(1));
        let at = |seconds| Time::default() + Duration::from_secs(seconds);
        for (seconds, group) in [(3, 7), (3, 5), (4, 6), (6, 8), (8, 9)] {
            prelude.receive(at(seconds), (generation, group));
        }
        let cached = (5..=9).filter(|group| prelude.has(at(9), (generation, *group)));
        assert_eq!(Vec::from_iter(cached), [5, 6]);
        assert!(!prelude.has(at(9), (Generation(2), 0)));
    }
}
