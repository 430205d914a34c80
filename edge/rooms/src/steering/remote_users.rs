//! Whether this edge steers many users to other regions. In a large backbone it then needs all edges, or it would overload the
//! few that it knows there. Pure.

use std::time::Duration;

use longspan_proto::time::Time;

/// So many users within [`WINDOW`] are many.
const MANY: u32 = 100;
const WINDOW: Duration = Duration::from_secs(3_600);
/// They will be back for a weekly class.
const REMEMBERED: Duration = Duration::from_secs(8 * 86_400);

#[derive(Debug, Default)]
pub(super) struct RemoteUsers {
    /// The end of the present window, and the users in it.
    window: (Time, u32),
    many_until: Time,
}

impl RemoteUsers {
    pub fn count(&mut self, now: Time) {
        if now >= self.window.0 {
            self.window = (now + WINDOW, 0);
        }
        self.window.1 = self.window.1.saturating_add(1);
        if self.window.1 >= MANY {
            self.many_until = now + REMEMBERED;
        }
    }

    pub fn are_many(&self, now: Time) -> bool {
        now < self.many_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_does_not_count_and_a_burst_is_remembered_for_a_week() {
        let (mut users, mut now) = (RemoteUsers::default(), Time::ZERO);
        for _ in 0..10 * MANY {
            now = now + WINDOW / (MANY - 10);
            users.count(now);
        }
        assert!(!users.are_many(now));
        (0..MANY).for_each(|_| users.count(now));
        assert!(users.are_many(now + REMEMBERED / 8 * 7) && !users.are_many(now + REMEMBERED));
    }
}
