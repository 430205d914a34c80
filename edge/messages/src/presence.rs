//! Reports the members in a room's [`Roster`] at this edge to the room's log (docs/decisions/members.md). Pure.
//!
//! Contract: pass on the log's answers and the room's size, and send what [`Reporter::poll`] returns: when the members
//! change, and at [`Reporter::poll_timeout`]. A roster is complete by itself; the newest one is repeated until the log
//! has acknowledged it.

use std::{collections::hash_map::RandomState, hash::BuildHasher, time::Duration};

use longspan_proto::{
    ids::SessionId,
    time::Time,
    wire::{
        room::Request,
        roster::{self, MAX_NAMES, MAX_NAMES_BYTES},
    },
};
use longspan_rooms::roster::{MemberCounts, Roster};

/// The least time between two rosters. All changes in between are reported together.
const ROSTER_INTERVAL: Duration = Duration::from_millis(500);
/// The same in a room whose members are counted, not named.
const ROSTER_INTERVAL_COUNTED: Duration = Duration::from_secs(1);

/// The time between two heartbeats. The leader drops an edge that is silent for three of them.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Rooms of up to this many members are reported by name. A room that is counted already has to
/// shrink to fewer first, a little before the log lists names again (at 400).
const MAX_NAMED: u64 = MAX_NAMES as u64;
const MAX_NAMED_AGAIN: u64 = 450;

/// Names in a roster of a counted room, which are only a sample.
const SAMPLE: usize = 20;

/// See the [module](self).
#[derive(Debug)]
pub struct Reporter {
    session: SessionId,
    /// The members at the last poll.
    here: MemberCounts,
    /// Hashes names to choose the sample: random, but the same from one roster to the next.
    sample_hasher: RandomState,
    /// The leaves before the first roster, which the log is not told.
    earlier_leaves: u64,
    /// The version of the newest roster; 0 before the first.
    version: u64,
    /// Whether it named all members.
    is_complete: bool,
    roster_at: Time,
    /// Whether a member joined or left since.
    changed: bool,
    /// The version that the log acknowledged last.
    acknowledged: u64,
    /// When something was sent last on this call, if anything was.
    last_sent: Option<Time>,
    /// Whether that was a heartbeat.
    last_is_heartbeat: bool,
    /// The size of the room, if its members are counted.
    room_count: Option<u64>,
}

impl Reporter {
    /// A reporter without members. `session` is random and identifies this run of this edge in this
    /// room.
    pub fn new(session: SessionId) -> Reporter {
        Reporter {
            session,
            here: MemberCounts::default(),
            sample_hasher: RandomState::new(),
            earlier_leaves: 0,
            version: 0,
            is_complete: true,
            roster_at: Time::ZERO,
            changed: false,
            acknowledged: 0,
            last_sent: None,
            last_is_heartbeat: false,
            room_count: None,
        }
    }

    /// A new call is open, perhaps to another leader: ask at once what it knows.
    pub fn connected(&mut self) {
        self.last_sent = None;
    }

    /// The log holds this version; 0 if it holds none.
    pub fn acknowledged(&mut self, version: u64) {
        self.acknowledged = version;
        // In answer to a heartbeat this means that the log has dropped this edge: send the roster
        // at once. A roster that the log cannot store is repeated at the normal pace.
        if version != self.version
            && !self.is_outdated()
            && std::mem::take(&mut self.last_is_heartbeat)
        {
            self.last_sent = None;
        }
    }

    /// Sets the size of the room if its members are counted; None if they are named.
    pub fn set_room_count(&mut self, room_count: Option<u64>) {
        self.room_count = room_count;
    }

    /// The size that was set last.
    pub fn room_count(&self) -> Option<u64> {
        self.room_count
    }

    /// What to send now.
    pub fn poll(&mut self, now: Time, roster: &Roster) -> Option<Request> {
        let here = roster.member_counts();
        if self.version == 0 {
            (self.here.leaves, self.earlier_leaves) = (here.leaves, here.leaves);
        }
        self.changed |= std::mem::replace(&mut self.here, here) != here;
        let is_outdated = self.is_outdated();
        if is_outdated && now >= self.roster_due() {
            self.version += 1;
            self.roster_at = now;
            self.is_complete = self.can_name_all();
            self.changed = false;
            return Some(self.roster(now, roster));
        }
        // An outdated roster is not repeated: a newer one follows.
        if self.is_idle() || now < self.heartbeat_due() {
            return None;
        }
        match self.acknowledged == self.version || is_outdated {
            true => {
                self.last_sent = Some(now);
                self.last_is_heartbeat = true;
                let session = self.session;
                Some(Request::Heartbeat { session })
            }
            false => Some(self.roster(now, roster)),
        }
    }

    /// When to call [`Reporter::poll`] again.
    pub fn poll_timeout(&self) -> Option<Time> {
        let roster_due = self.is_outdated().then(|| self.roster_due());
        let heartbeat_due = (!self.is_idle()).then(|| self.heartbeat_due());
        [roster_due, heartbeat_due].into_iter().flatten().min()
    }

    /// Whether nobody is here and the log knows it.
    fn is_idle(&self) -> bool {
        let known = self.version == 0 || self.acknowledged == self.version;
        self.here.present == 0 && known
    }

    /// Whether a new roster would differ from the newest one.
    fn is_outdated(&self) -> bool {
        let names_differ = || self.version > 0 && self.is_complete != self.can_name_all();
        self.changed || (self.here.present > 0 && names_differ())
    }

    fn roster_due(&self) -> Time {
        let interval = match self.room_count {
            None => ROSTER_INTERVAL,
            Some(_) => ROSTER_INTERVAL_COUNTED,
        };
        match self.version {
            0 => Time::ZERO,
            _ => self.roster_at + interval,
        }
    }

    fn heartbeat_due(&self) -> Time {
        self.last_sent
            .map_or(Time::ZERO, |last_sent| last_sent + HEARTBEAT_INTERVAL)
    }

    /// Whether a roster names all members.
    fn can_name_all(&self) -> bool {
        let limit = match self.room_count {
            None => MAX_NAMED,
            Some(_) => MAX_NAMED_AGAIN,
        };
        let is_large = self.here.present > MAX_NAMED
            || self.room_count.is_some_and(|room_count| room_count > limit);
        !is_large && self.here.bytes <= MAX_NAMES_BYTES
    }

    fn roster(&mut self, now: Time, roster: &Roster) -> Request {
        self.last_sent = Some(now);
        self.last_is_heartbeat = false;
        let hashed = |name| (self.sample_hasher.hash_one(name), name);
        let mut sorted = Vec::from_iter(roster.members().map(|it| hashed(it.identity)));
        sorted.sort_unstable();
        let names = match self.is_complete {
            true => sorted.len(),
            false => SAMPLE,
        };
        let leaves = self.here.leaves - self.earlier_leaves;
        Request::Roster(roster::Roster {
            session: self.session,
            version: self.version,
            whole: self.is_complete,
            count: self.here.present,
            joins: self.here.present + leaves,
            leaves,
            names: sorted
                .iter()
                .take(names)
                .map(|(_, n)| n.to_string())
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests;
