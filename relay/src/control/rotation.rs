//! Which controller a node turns to, and when; how long it waits for one. Pure.

use std::time::Duration;

use longspan_proto::backoff::Backoff;

/// The first pause after a controller was not reached; doubled each time.
const PAUSE_FIRST: Duration = Duration::from_millis(200);
/// The longest such pause. A controller that was just elected hears from all nodes before its grace period ends
/// (10 s), and 1,000 nodes without a controller make at most 1,000 attempts a second.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A controller answers a Join within this. One whose process is stopped accepts the connection and stays silent:
/// with `PAUSE_MAX` on top, the node is with the next one before that one's grace period ends (10 s).
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(2);
/// The Welcome follows the answer within this. A leader admits no node while it computes routes, which takes seconds in a
/// large backbone; nodes that gave up and came back would keep it computing.
pub const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// HTTP/2 pings are sent so often …
pub const PING_INTERVAL: Duration = Duration::from_secs(2);
/// … and answered within this: a controller that fell silent is left within 5 s.
pub const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a node renews a lease with this TTL.
pub fn heartbeat_interval(ttl: Duration) -> Duration {
    ttl.max(Duration::from_millis(300)) / 3
}

/// Turns to the controllers of the operator's list in order, or to the leader that one of them names. `L`
/// identifies a leader.
#[derive(Debug, Clone)]
pub struct Rotation<L> {
    next: usize,
    leader: Option<L>,
    /// The controller asked last was named by another one.
    was_named: bool,
    backoff: Backoff,
}

impl<L> Default for Rotation<L> {
    fn default() -> Rotation<L> {
        Rotation {
            next: 0,
            leader: None,
            was_named: false,
            backoff: Backoff::default(),
        }
    }
}

impl<L> Rotation<L> {
    /// The leader, if the controller asked last named one; it is asked next.
    pub fn take_leader(&mut self) -> Option<L> {
        self.was_named = self.leader.is_some();
        self.leader.take()
    }

    /// The position of the next controller on the list, modulo the list's length.
    pub fn next_listed(&mut self) -> usize {
        let next = self.next;
        self.next = next.wrapping_add(1);
        next
    }

    /// An attempt or a session is over; returns the pause before the next attempt. `was_welcomed`: there was a
    /// session. `leader`: whom the controller named, which is asked without a pause. `random` is any random number.
    pub fn ended(&mut self, was_welcomed: bool, leader: Option<L>, random: u64) -> Duration {
        if was_welcomed {
            self.backoff.reset();
        }
        // Two controllers that name each other must not make the node go back and forth without a pause.
        self.leader = leader.filter(|_| !self.was_named);
        match self.leader {
            Some(_) => Duration::ZERO,
            None => self.backoff.next(PAUSE_FIRST..=PAUSE_MAX, random),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_are_asked_in_turn_with_growing_pauses() {
        let mut rotation = Rotation::<()>::default();
        let mut last = Duration::ZERO;
        for turn in 0..5 {
            assert_eq!(
                (rotation.take_leader(), rotation.next_listed()),
                (None, turn)
            );
            let pause = rotation.ended(false, None, 999);
            assert!(pause > last && pause <= PAUSE_MAX, "{pause:?}");
            last = pause;
        }
        assert!(rotation.ended(true, None, 999) <= PAUSE_FIRST);
    }

    #[test]
    fn a_named_leader_is_asked_at_once_but_not_whom_it_names() {
        let mut rotation = Rotation::default();
        assert_eq!(rotation.take_leader(), None);
        assert_eq!(rotation.ended(false, Some("b"), 0), Duration::ZERO);
        assert_eq!(rotation.take_leader(), Some("b"));
        assert!(rotation.ended(false, Some("a"), 0) > Duration::ZERO);
        assert_eq!(rotation.take_leader(), None);
        assert_eq!(rotation.ended(false, Some("a"), 0), Duration::ZERO);
    }
}
