//! Which controller a node turns to, and when; how long it waits for one. Pure.
//!
//! The times are those of a small backbone. The leader of a large one lengthens them by its [`Pace`].

use std::time::Duration;

use longspan_proto::{backoff::Backoff, pace::Pace};

/// The longest pause after a controller was not reached. The first is a tenth of it, and each is twice the last. A controller
/// that was just elected hears from all relays before its grace period ends (10 s).
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A controller answers a Join within this. One whose process is stopped accepts the connection and stays silent:
/// with `PAUSE_MAX` on top, the node is with the next one before that one's grace period ends (10 s).
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(2);
/// The Welcome follows the answer within this.
pub const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// A controller that does not accept a connection within this counts as not reached. TCP and TLS take two round trips.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between the answer to a ping and the next one …
pub const PING_INTERVAL: Duration = Duration::from_millis(500);
/// … which is answered within this: a controller that fell silent is left within 5 s.
pub const PING_TIMEOUT: Duration = Duration::from_millis(4_500);
/// A longer wait that a controller asks for is shortened to this.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// How long a node waits that a controller has told to ask again after `told`. Some jitter separates nodes that were told the same.
pub fn retry_pause(told: Duration, random: u64) -> Duration {
    told.min(LONGEST_WAIT) + Duration::from_millis(random % 100)
}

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
    pub fn ended(
        &mut self,
        was_welcomed: bool,
        leader: Option<L>,
        pace: Pace,
        random: u64,
    ) -> Duration {
        if was_welcomed {
            self.backoff.reset();
        }
        // Two controllers that name each other must not make the node go back and forth without a pause.
        self.leader = leader.filter(|_| !self.was_named);
        let longest = pace.interval(PAUSE_MAX);
        match self.leader {
            Some(_) => Duration::ZERO,
            None => self.backoff.next(longest / 10..=longest, random),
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
            let pause = rotation.ended(false, None, Pace::default(), 999);
            assert!(pause > last && pause <= PAUSE_MAX, "{pause:?}");
            last = pause;
        }
        assert!(rotation.ended(true, None, Pace::default(), 999) <= PAUSE_MAX / 10);
    }

    #[test]
    fn a_named_leader_is_asked_at_once_but_not_whom_it_names() {
        let mut rotation = Rotation::default();
        assert_eq!(rotation.take_leader(), None);
        assert_eq!(
            rotation.ended(false, Some("b"), Pace::default(), 0),
            Duration::ZERO
        );
        assert_eq!(rotation.take_leader(), Some("b"));
        assert!(rotation.ended(false, Some("a"), Pace::default(), 0) > Duration::ZERO);
        assert_eq!(rotation.take_leader(), None);
        assert_eq!(
            rotation.ended(false, Some("a"), Pace::default(), 0),
            Duration::ZERO
        );
    }
}
