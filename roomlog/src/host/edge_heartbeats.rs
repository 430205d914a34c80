//! Detects lost edges by their heartbeats. Pure.
//!
//! The leader uses its own clock. The log's time is the wall clock of some leader, and another leader's may be ahead of it
//! by more than [`TIMEOUT`]. A new leader counts from the moment at which it begins to lead.

use std::{collections::HashMap, time::Duration};

use longspan_proto::{
    control::{EdgeSession, journal_change::Change},
    ids::{RoomName, SessionId},
    time::Time,
};

use super::super::{
    journal::EDGE_TIMEOUT,
    state_machine::{Command, StateMachine},
};

/// An edge without a heartbeat for this long is lost. Edges send one every 2 s. With the interval of
/// [`EdgeHeartbeats::due`] (1 s) and the commit, its members are removed within 10 s.
const TIMEOUT: Duration = Duration::from_secs(6);

/// The interval between two summaries of rooms with many members.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(2);

/// The last heartbeat of each edge with members in the group's rooms.
#[derive(Debug, Default)]
pub(super) struct EdgeHeartbeats {
    /// Also whether that was a heartbeat, and not the beginning of the count.
    last: HashMap<(RoomName, SessionId), (Time, bool)>,
    last_summary: Time,
}

impl EdgeHeartbeats {
    /// The edge with this session in the room is alive.
    pub fn received(&mut self, now: Time, room: RoomName, session: SessionId) {
        self.last.insert((room, session), (now, true));
    }

    /// The commands to propose now: they expire rosters of lost edges and update summaries.
    pub fn due(&mut self, now: Time, state_machine: &StateMachine) -> Vec<Command> {
        let mut due = Vec::new();
        let mut known = HashMap::new();
        let summarize = now.saturating_since(self.last_summary) >= SUMMARY_INTERVAL;
        if summarize {
            self.last_summary = now;
        }
        for (name, room) in state_machine.rooms() {
            for (session, version) in room.edges() {
                let edge = (name.clone(), session);
                let last = self.last.get(&edge).copied().unwrap_or((now, false));
                if now.saturating_since(last.0) >= TIMEOUT {
                    due.push(Command::ExpireRoster {
                        room: name.clone(),
                        session,
                        version,
                    });
                }
                known.insert(edge, last);
            }
            if summarize && room.is_summary_stale() {
                due.push(Command::CountMembers { room: name.clone() });
            }
        }
        for (name, journal) in state_machine.journals() {
            for (session, held) in journal.edges() {
                let edge = (name.clone(), session);
                let last @ (at, was_heard) = self.last.get(&edge).copied().unwrap_or((now, false));
                let silence = now.saturating_since(at);
                if silence >= EDGE_TIMEOUT {
                    let lost = EdgeSession {
                        id: session.0.to_vec().into(),
                        held,
                        // The leader itself may have been paused.
                        is_undated: !was_heard || silence >= EDGE_TIMEOUT + TIMEOUT,
                        ..EdgeSession::default()
                    };
                    due.push(Command::journal(name.clone(), Change::Lost(lost)));
                }
                known.insert(edge, last);
            }
        }
        // Removes edges without members.
        self.last = known;
        due
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::{
        control::{EventReport, RoomEvent},
        ids::{Room, Tenant},
        wire::roster::Roster,
    };

    use super::{
        super::super::{Limits, state_machine::Entry},
        *,
    };

    fn room() -> RoomName {
        RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new("math").unwrap(),
        }
    }

    fn machine(counts: &[u64]) -> StateMachine {
        let mut machine = StateMachine::new(Limits::default());
        for (id, count) in (1..).zip(counts) {
            let roster = Roster {
                session: SessionId([id; 16]),
                version: 7,
                whole: *count < 500,
                count: *count,
                joins: *count,
                leaves: 0,
                names: (0..*count.min(&20)).map(|n| format!("m{n}")).collect(),
            };
            let command = Command::SetRoster {
                room: room(),
                roster,
            };
            machine.apply(Entry { at: 0, command });
        }
        machine
    }

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn expire(id: u8) -> Command {
        Command::ExpireRoster {
            room: room(),
            session: SessionId([id; 16]),
            version: 7,
        }
    }

    #[test]
    fn silent_edges_expire_but_not_at_once_under_a_new_leader() {
        let machine = machine(&[1, 2]);
        let mut heartbeats = EdgeHeartbeats::default();
        // The first call of a new leader.
        assert!(heartbeats.due(at(100), &machine).is_empty());
        heartbeats.received(at(101), room(), SessionId([1; 16]));
        assert!(heartbeats.due(at(105), &machine).is_empty());
        assert_eq!(heartbeats.due(at(106), &machine), [expire(2)]);
        // Proposed again until it is committed.
        assert_eq!(heartbeats.due(at(107), &machine), [expire(1), expire(2)]);
    }

    #[test]
    fn a_loss_is_undated_unless_this_leader_has_heard_the_edge_in_time() {
        let (mut machine, session) = (machine(&[]), SessionId([1; 16]));
        let join = RoomEvent {
            identity: "anna".into(),
            ..RoomEvent::default()
        };
        let report = EventReport {
            session: session.0.to_vec().into(),
            first: 1,
            events: vec![join],
            ..EventReport::default()
        };
        let command = Command::journal(room(), Change::Report(report));
        machine.apply(Entry { at: 0, command });
        for (was_heard, second, is_undated) in
            [(true, 10, false), (false, 10, true), (true, 16, true)]
        {
            let mut heartbeats = EdgeHeartbeats::default();
            heartbeats.due(at(0), &machine);
            if was_heard {
                heartbeats.received(at(0), room(), session);
            }
            let lost = Change::Lost(EdgeSession {
                id: session.0.to_vec().into(),
                held: 1,
                is_undated,
                ..EdgeSession::default()
            });
            assert_eq!(
                heartbeats.due(at(second), &machine),
                [Command::journal(room(), lost)]
            );
        }
    }

    #[test]
    fn edges_without_members_are_removed() {
        let mut heartbeats = EdgeHeartbeats::default();
        for id in 0..100 {
            heartbeats.received(at(1), room(), SessionId([id; 16]));
        }
        heartbeats.due(at(1), &machine(&[1]));
        assert_eq!(heartbeats.last.len(), 1);
    }

    #[test]
    fn summaries_are_updated_every_two_seconds_if_members_changed() {
        let mut machine = machine(&[600, 10]);
        let mut heartbeats = EdgeHeartbeats::default();
        let command = Command::CountMembers { room: room() };
        let mut counts = 0;
        for second in 10..20 {
            for id in [1, 2] {
                heartbeats.received(at(second), room(), SessionId([id; 16]));
            }
            for due in heartbeats.due(at(second), &machine) {
                assert_eq!(due, command);
                let entry = Entry {
                    at: second * 1_000,
                    command: due,
                };
                assert_eq!(machine.apply(entry).published.len(), 1);
                counts += 1;
            }
        }
        assert_eq!(counts, 1, "one summary has the second edge's members");
    }
}
