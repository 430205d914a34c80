//! Rate limiting.

use std::{collections::HashMap, time::Duration};

use longspan_proto::{ids::SessionId, time::Time, wire::envelope::Envelope};

/// All connections of a member in a room together get the rate and the burst of this many.
// limit: connections of a user whose messages get their full rate | room | `room_rate_limited`
const CONNECTIONS: u32 = 4;
/// A room remembers each session for ten minutes, so a member's first message in one counts as this many.
const NEW_SESSION: u32 = 20;
/// So many of a member's sessions are known as not new: those of its devices and tabs.
const SESSIONS: usize = 8;

/// A rate limit with a burst: the generic cell rate algorithm (ITU-T I.371 §A), whose state is one
/// timestamp.
#[derive(Debug, Clone)]
pub struct Rate {
    interval: Duration,
    tolerance: Duration,
    /// When the next event would be due if all came evenly.
    due: Time,
}

impl Rate {
    /// `per_second` (at least 1) events in the long run, `burst` (at least 1) at once.
    pub fn new(per_second: u32, burst: u32) -> Rate {
        let interval = Duration::from_secs(1) / per_second.max(1);
        Rate {
            interval,
            tolerance: interval * burst.max(1).saturating_sub(1),
            due: Time::ZERO,
        }
    }

    /// Whether another event is allowed now; counts it if so.
    pub fn allows(&mut self, now: Time) -> bool {
        if self.due.saturating_since(now) > self.tolerance {
            return false;
        }
        self.due = self.due.max(now) + self.interval;
        true
    }
}

/// The rate of a room's messages at one edge, and each member's share of it.
#[derive(Debug)]
pub struct RoomRate {
    all: Rate,
    unused_share: Rate,
    /// By member, with its latest sessions. Those that are unused again are removed when it has no spare capacity.
    shares: HashMap<String, (Rate, Vec<SessionId>)>,
}

impl RoomRate {
    /// From the room's rate, and the rate and burst of one connection.
    pub fn new(all: Rate, per_second: u32, burst: u32) -> RoomRate {
        let share = |of_one: u32| of_one.saturating_mul(CONNECTIONS);
        RoomRate {
            all,
            unused_share: Rate::new(share(per_second), share(burst.saturating_add(NEW_SESSION))),
            shares: HashMap::new(),
        }
    }

    /// Whether another message is allowed now; counts it if so.
    pub fn allows(&mut self, now: Time, Envelope { from, session, .. }: &Envelope) -> bool {
        if self.shares.len() == self.shares.capacity() {
            self.shares.retain(|_, (share, _)| now < share.due);
            self.shares.reserve(self.shares.len() + 1);
        }
        let unused = || (self.unused_share.clone(), Vec::new());
        let (share, sessions) = self.shares.entry(from.clone()).or_insert_with(unused);
        if !share.allows(now) {
            return false;
        }
        if !sessions.contains(session) {
            share.due = share.due + share.interval * (NEW_SESSION - 1);
            sessions.truncate(SESSIONS - 1);
            sessions.insert(0, *session);
        }
        self.all.allows(now)
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::{ids::RoomName, wire::envelope::Class};

    use super::*;

    #[test]
    fn one_member_leaves_most_of_a_rooms_rate_and_sessions_to_the_others() {
        let message = |from: &str, session: u32| Envelope {
            room: RoomName {
                tenant: "a".parse().unwrap(),
                room: "math".parse().unwrap(),
            },
            session: SessionId(u128::from(session).to_be_bytes()),
            n: 1,
            class: Class::Log,
            topic: "chat".into(),
            key: None,
            expected: None,
            revision: 0,
            from: from.into(),
            recipient: None,
            at: 0,
            seq: 0,
            body: Default::default(),
        };
        // For ten seconds, Anna sends five times the room's rate.
        for (sessions, expected) in [(4, 2_800..2_810), (u32::MAX, 144..146)] {
            let (mut rate, mut allowed) = (RoomRate::new(Rate::new(1_000, 2_000), 50, 200), 0);
            for n in 0..50_000 {
                let now = Time::ZERO + Duration::from_micros(200) * n;
                allowed += u32::from(rate.allows(now, &message("anna", n % sessions)));
                assert!(n % 10 > 0 || rate.allows(now, &message(&n.to_string(), 0)));
            }
            assert!(expected.contains(&allowed), "{allowed}");
            assert!(rate.shares.len() < 250, "{}", rate.shares.len());
        }
    }

    #[test]
    fn a_burst_then_the_rate() {
        let mut rate = Rate::new(10, 3);
        let at = |ms: u64| Time::ZERO + Duration::from_millis(5_000 + ms);
        let allowed = (0..5).filter(|_| rate.allows(at(0))).count();
        assert_eq!(allowed, 3);
        assert!(!rate.allows(at(99)));
        assert!(rate.allows(at(100)));
        assert!(!rate.allows(at(100)));
        let allowed = (0..50).filter(|_| rate.allows(at(10_000))).count();
        assert_eq!(allowed, 3);
    }
}
