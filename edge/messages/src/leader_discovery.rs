//! Which relay of a placement group to ask next for its leader. Pure.

use std::time::Duration;

use longspan_proto::{ids::NodeId, time::Time};

/// After a leader was lost, a relay that still names it is ignored for this long: it has not
/// noticed the loss yet. The shortest election takes about as long.
const STALE_REDIRECT: Duration = Duration::from_millis(500);

/// A lost leader is skipped until the pauses add up to this, which is more than a short election, unless a relay names it. It
/// would most likely not answer and cost a [`LEAD_TIMEOUT`](super::leader), in which the others elect a new leader.
const SKIPPED: Duration = Duration::from_millis(2_500);

/// The pause after each round in which every relay was asked: this part of the pauses so far, within bounds. So it adds
/// little to a brief outage, and a long one causes few calls.
const PAUSE_DIVISOR: u32 = 12;
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// See the [module](self).
#[derive(Debug, Default)]
pub struct LeaderDiscovery {
    /// The leader that a relay named.
    named: Option<NodeId>,
    /// The relay that was asked last.
    asked: Option<NodeId>,
    /// Relays asked since the last pause.
    tries: usize,
    /// The sum of the pauses of this search.
    paused: Duration,
    /// The leader that was lost last, and when.
    lost: Option<(NodeId, Time)>,
    /// The pauses that are left until it is asked again.
    skipped: Duration,
}

impl LeaderDiscovery {
    /// The relay to ask next: the leader that one named, else the one after the last in `members`,
    /// whose first is the most likely leader. None if there are no members.
    pub fn next(&mut self, members: &[NodeId]) -> Option<NodeId> {
        let next = match self.named.take() {
            Some(named) => named,
            None => self.next_in_order(members)?.clone(),
        };
        self.tries += 1;
        self.asked = Some(next.clone());
        Some(next)
    }

    /// The relay after the last one asked, skipping a leader that was just lost.
    fn next_in_order<'a>(&self, members: &'a [NodeId]) -> Option<&'a NodeId> {
        let last = self.asked.as_ref();
        let last = last.and_then(|last| members.iter().position(|node| node == last));
        let first = last.map_or(0, |at| at + 1);
        let candidates = members.iter().cycle().skip(first).take(members.len());
        let lost = self.lost.as_ref().filter(|_| !self.skipped.is_zero());
        let is_skipped = |node: &&NodeId| lost.is_some_and(|(lost, _)| lost == *node);
        let others = candidates.clone().find(|node| !is_skipped(node));
        others.or_else(|| candidates.clone().next())
    }

    /// The relay asked last led the group for a while: the next search starts anew.
    pub fn found(&mut self) {
        self.tries = 0;
        self.paused = Duration::ZERO;
        self.lost = None;
    }

    /// The relay asked last does not lead (any more), and may have named the leader.
    pub fn redirected(&mut self, now: Time, leader: Option<NodeId>) {
        let recently_lost = self
            .lost
            .as_ref()
            .filter(|(_, since)| now.saturating_since(*since) < STALE_REDIRECT);
        self.named = leader.filter(|leader| {
            Some(leader) != self.asked.as_ref()
                && recently_lost.is_none_or(|(lost, _)| lost != leader)
        });
    }

    /// The relay asked last did lead and is lost.
    pub fn lost(&mut self, now: Time) {
        if let Some(asked) = &self.asked {
            self.lost = Some((asked.clone(), now));
            self.skipped = SKIPPED;
        }
    }

    /// The pause before the next relay is asked, if all `members` were. The caller shortens it by a
    /// random part of up to half.
    pub fn pause(&mut self, members: usize) -> Option<Duration> {
        if self.tries < members.max(1) {
            return None;
        }
        self.tries = 0;
        let pause = (self.paused / PAUSE_DIVISOR).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        self.paused += pause;
        self.skipped = self.skipped.saturating_sub(pause);
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1_000)
    }

    fn next(discovery: &mut LeaderDiscovery) -> String {
        let members = ["a", "b", "c"].map(id);
        discovery.next(&members).unwrap().to_string()
    }

    #[test]
    fn the_first_relay_then_the_one_it_names_then_the_others() {
        let mut discovery = LeaderDiscovery::default();
        assert_eq!(discovery.next(&[]), None);
        assert_eq!(next(&mut discovery), "a");
        discovery.redirected(at(0), Some(id("c")));
        assert_eq!(next(&mut discovery), "c");
        assert_eq!(next(&mut discovery), "a");
        assert_eq!(next(&mut discovery), "b");
        // A redirect to a relay that is not known to be in the group is followed too.
        discovery.redirected(at(0), Some(id("d")));
        assert_eq!(next(&mut discovery), "d");
        assert_eq!(next(&mut discovery), "a");
    }

    #[test]
    fn a_lost_leader_is_not_asked_again_because_a_relay_names_it() {
        let mut discovery = LeaderDiscovery::default();
        assert_eq!(next(&mut discovery), "a");
        discovery.found();
        discovery.lost(at(1_000));
        assert_eq!(next(&mut discovery), "b");
        discovery.redirected(at(1_010), Some(id("a")));
        assert_eq!(next(&mut discovery), "c");
        discovery.redirected(at(1_600), Some(id("a")));
        assert_eq!(next(&mut discovery), "a");
    }

    #[test]
    fn a_lost_leader_is_skipped_until_the_others_had_time_for_an_election() {
        let mut discovery = LeaderDiscovery::default();
        assert_eq!(next(&mut discovery), "a");
        discovery.found();
        discovery.lost(at(0));
        let mut paused = Duration::ZERO;
        while next(&mut discovery) != "a" {
            paused += discovery.pause(3).unwrap_or_default();
        }
        assert!((2_500..2_750).contains(&paused.as_millis()), "{paused:?}");
        assert_eq!(next(&mut discovery), "b");
        // A relay names it: it leads again.
        discovery.lost(at(0));
        assert_eq!(next(&mut discovery), "c");
        discovery.redirected(at(1_000), Some(id("b")));
        assert_eq!(next(&mut discovery), "b");
        // The only relay is asked again.
        let mut alone = LeaderDiscovery::default();
        let members = [id("a")];
        assert_eq!(alone.next(&members), Some(id("a")));
        alone.lost(at(0));
        assert_eq!(alone.next(&members), Some(id("a")));
    }

    #[test]
    fn pauses_are_short_in_a_brief_outage_and_long_in_a_long_one() {
        let mut discovery = LeaderDiscovery::default();
        let mut pauses = Vec::new();
        for _ in 0..150 {
            next(&mut discovery);
            pauses.extend(discovery.pause(3).map(|pause| pause.as_millis()));
        }
        assert!(pauses[..25].iter().sum::<u128>() > 3_000 && pauses[24] < 300);
        assert!(
            pauses.is_sorted() && pauses[45..] == [1_000; 5],
            "{pauses:?}"
        );
        discovery.found();
        next(&mut discovery);
        assert_eq!(discovery.pause(3), None);
        next(&mut discovery);
        next(&mut discovery);
        assert_eq!(discovery.pause(3), Some(SHORTEST_PAUSE));
    }
}
