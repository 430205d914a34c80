//! The notice to members of an edge that drains or stops: where to go, and until when. Pure.

use std::time::Duration;

/// Added to the deadline for each member: edges take a thousand joins a second.
const PER_MEMBER: Duration = Duration::from_millis(1);
/// The longest deadline, whatever the number of members: service managers do not wait forever.
const LONGEST: Duration = Duration::from_secs(30);

/// See the [module](self).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GoAway {
    /// Members are asked to connect to another edge.
    Notice {
        /// How long they have.
        deadline: Duration,
        /// URLs of other edges, the nearest first; empty if none is known.
        alternatives: Vec<String>,
    },
    /// Remaining members are disconnected.
    Close,
}

impl GoAway {
    /// A notice to `members` members: `least`, and what so many need to be taken by other edges,
    /// but never more than `most`.
    pub fn notice(
        alternatives: Vec<String>,
        members: usize,
        least: Duration,
        most: Duration,
    ) -> GoAway {
        let extra = PER_MEMBER.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX));
        // Zero stays zero, whatever the number of members.
        let deadline = match least.is_zero() {
            true => Duration::ZERO,
            false => (least + extra).min(LONGEST.max(least)).min(most),
        };
        GoAway::Notice {
            deadline,
            alternatives,
        }
    }

    /// How long members have.
    pub fn deadline(&self) -> Duration {
        match self {
            GoAway::Notice { deadline, .. } => *deadline,
            GoAway::Close => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_grows_with_the_members_up_to_a_limit() {
        let seconds = Duration::from_secs;
        let within = |members, least, most| {
            let notice = GoAway::notice(Vec::new(), members, seconds(least), most);
            notice.deadline().as_millis()
        };
        let deadline = |members, least| within(members, least, Duration::MAX);
        assert_eq!(deadline(0, 5), 5_000);
        assert_eq!(deadline(2_000, 5), 7_000);
        assert_eq!(deadline(1_000_000, 5), 30_000);
        assert_eq!(deadline(1_000_000, 60), 60_000);
        assert_eq!(deadline(2_000, 0), 0);
        assert_eq!(within(2_000, 5, seconds(6)), 6_000);
        assert_eq!(within(2_000, 5, seconds(1)), 1_000);
    }
}
