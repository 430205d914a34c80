//! One room: the order of its messages, publishers' sessions, keyed state, retained messages and presence. Pure.

mod body;
mod budget;
mod class;
mod encoding;
mod erasure;
mod history;
mod keyed_state;
mod mentions;
mod presence;
mod retention;
mod sessions;
mod sheet;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use longspan_proto::{
    ids::{RoomName, SessionId},
    time::Time,
    wire::{
        envelope::{Class, Envelope, MAX_BODY, MAX_KEY, MAX_MEMBER, MAX_TOPIC},
        room::ClassStart,
        roster::{self, Roster},
    },
};

pub use self::{
    budget::sheet_of,
    erasure::{begins_class, is_placeholder, member_of},
    retention::Retention,
    sheet::{is_cleared_stroke, sheet_to_clear},
};
use self::{
    class::RoomClass,
    history::History,
    keyed_state::KeyedState,
    presence::{Change, Presence},
    sessions::Sessions,
};
use super::{Limits, Refusal, Rules};

/// A room.
#[derive(Debug)]
pub struct Room {
    limits: Limits,
    retention: Retention,
    /// The sequence number of the newest message.
    seq: u64,
    /// The time of the newest message, in ms since the Unix epoch. Never decreases.
    time: u64,
    keyed_state: KeyedState,
    sessions: Sessions,
    history: History,
    presence: Presence,
    class: Option<RoomClass>,
    /// What followed its encoding: the journal of an incoming room, until the room is opened.
    trailer: Bytes,
}

/// An accepted message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    /// Its sequence number; 0 for an ephemeral message.
    pub seq: u64,
    /// The message to publish, with `seq`, `at` and `revision` set. `None` if it is a duplicate.
    pub new: Option<Envelope>,
}

/// A room's state after one of its messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The sequence number of that message.
    pub seq: u64,
    /// Its time, in ms since the Unix epoch.
    pub at: u64,
    /// The newest message of each key, sorted by key.
    pub keys: Vec<Envelope>,
    /// The retained messages, with consecutive sequence numbers up to `seq`.
    pub history: Vec<Envelope>,
    /// Where its class begins, if one was begun.
    pub class: Option<ClassStart>,
    /// That class's `log` messages from before the history.
    pub chat: Vec<Envelope>,
}

impl Room {
    /// An empty room whose first message gets the sequence number `after` + 1.
    pub fn new(limits: Limits, after: u64) -> Room {
        Room {
            retention: Retention::max(&limits),
            limits,
            seq: after,
            time: 0,
            keyed_state: KeyedState::default(),
            sessions: Sessions::default(),
            history: History::default(),
            presence: Presence::default(),
            class: None,
            trailer: Bytes::new(),
        }
    }

    /// The sequence number of the newest message.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// Accepts or refuses a message. `wall` is the wall clock in ms since the Unix epoch.
    ///
    /// The messages of a session are accepted in the order of their numbers, each at most once. The number of a refused
    /// message may be used again or left out; a number whose message never arrived may not be left out. A duplicate gets
    /// the same answer as the first copy, whether that was accepted or had a conflict.
    pub fn publish(
        &mut self,
        now: Time,
        wall: u64,
        message: Envelope,
        rules: Rules,
    ) -> Result<Accepted, Refusal> {
        let digest = sessions::digest(&message);
        if let Some(seq) = self.admit(now, &message, digest, rules)? {
            return Ok(Accepted { seq, new: None });
        }
        let message = self.accept(wall, message, digest);
        Ok(Accepted {
            seq: message.seq,
            new: Some(message),
        })
    }

    /// Checks a message against its session and the state. For a duplicate, returns the first copy's sequence number.
    fn admit(
        &mut self,
        now: Time,
        message: &Envelope,
        digest: u64,
        rules: Rules,
    ) -> Result<Option<u64>, Refusal> {
        let (session, n) = (message.session, message.n);
        if let Some(seq) = self.sessions.begin(&self.limits, now, session, n, digest)? {
            return Ok(Some(seq));
        }
        let checked = match self.sessions.known_conflict(session, n, digest) {
            Some(held) => Err(Refusal::Conflict {
                key: message.key.clone().unwrap_or_default(),
                held,
                expected: message.expected.unwrap_or(0),
            }),
            None => self.check(message, rules).inspect_err(|refusal| {
                if let Refusal::Conflict { held, .. } = refusal {
                    let (sessions, limits) = (&mut self.sessions, &self.limits);
                    sessions.add_conflict(limits, session, n, *held, digest);
                }
            }),
        };
        checked.map(|()| None)
    }

    /// Appends a message that was admitted, and remembers the answer for its duplicates.
    fn accept(&mut self, wall: u64, message: Envelope, digest: u64) -> Envelope {
        let message = self.append(wall, message);
        let (session, n) = (message.session, message.n);
        self.sessions
            .add_ack(&self.limits, session, n, message.seq, digest);
        message
    }

    /// Gives a message its time and its sequence number, and applies it.
    fn append(&mut self, wall: u64, mut message: Envelope) -> Envelope {
        self.time = self.time.max(wall);
        message.at = self.time;
        message.expected = None;
        message.seq = 0;
        message.revision = 0;
        if message.class != Class::Ephemeral {
            self.seq += 1;
            message.seq = self.seq;
            if message.class == Class::State {
                message.revision = self.seq;
                self.keyed_state.put(message.clone());
            } else if let Some(class) = &mut self.class {
                class.chat.push(&self.retention, message.clone());
            }
            self.history.push(&self.retention, message.clone());
        }
        message
    }

    fn check(&self, message: &Envelope, rules: Rules) -> Result<(), Refusal> {
        check_format(message)?;
        if message.class == Class::State {
            self.keyed_state.check(&self.limits, rules, message)?;
        }
        Ok(())
    }

    /// The numbers `first..=last` of a session will never arrive, because the edge refused the messages. Ignored if
    /// numbers before them are missing.
    pub fn skip(&mut self, now: Time, session: SessionId, first: u64, last: u64) {
        self.sessions.skip(&self.limits, now, session, first, last);
    }

    /// The highest number held of a session; 0 for an unknown one. Counts as a use of the session.
    pub fn held(&mut self, now: Time, session: SessionId) -> Result<u64, Refusal> {
        self.sessions.held(&self.limits, now, session)
    }

    /// Like [`Room::held`], but does not count as a use, and returns 0 for an expired session.
    pub fn peek_held(&self, session: SessionId) -> u64 {
        self.sessions.peek_held(session)
    }

    /// Replaces an edge's list of its members in this room (`name`). Returns the messages to publish.
    pub fn set_roster(
        &mut self,
        wall: u64,
        name: &RoomName,
        roster: Roster,
    ) -> Result<Vec<Envelope>, Refusal> {
        let session = roster.session;
        self.presence.set_roster(roster)?;
        Ok(self.publish_presence(wall, name, session))
    }

    /// Removes the members of a lost edge, unless it has a newer roster than this version. Returns the messages to
    /// publish.
    pub fn expire_roster(
        &mut self,
        wall: u64,
        name: &RoomName,
        session: SessionId,
        version: u64,
    ) -> Vec<Envelope> {
        match self.presence.expire_roster(session, version) {
            true => self.publish_presence(wall, name, session),
            false => Vec::new(),
        }
    }

    /// Updates the summary of a room with many members, if it is stale.
    pub fn count_members(&mut self, wall: u64, name: &RoomName) -> Option<Envelope> {
        let change = self.presence.update_summary(self.time.max(wall))?;
        Some(self.put(wall, name, SessionId([0; 16]), change))
    }

    /// The version of the roster that is held of an edge; 0 if the edge has to send it again.
    pub fn roster_version(&self, session: SessionId) -> u64 {
        self.presence.roster_version(session)
    }

    /// The edges with members in this room, and the versions of their rosters.
    pub fn edges(&self) -> impl Iterator<Item = (SessionId, u64)> {
        self.presence.edges()
    }

    /// Whether [`Room::count_members`] has something to publish.
    pub fn is_summary_stale(&self) -> bool {
        self.presence.is_summary_stale()
    }

    fn publish_presence(
        &mut self,
        wall: u64,
        name: &RoomName,
        session: SessionId,
    ) -> Vec<Envelope> {
        let changes = self.presence.take_changes(self.time.max(wall));
        let put = |change| self.put(wall, name, session, change);
        changes.into_iter().map(put).collect()
    }

    /// Changes the keyed state on behalf of the room itself: the message has no sender.
    fn put(&mut self, wall: u64, name: &RoomName, session: SessionId, change: Change) -> Envelope {
        self.time = self.time.max(wall);
        self.seq += 1;
        let message = Envelope {
            room: name.clone(),
            session,
            n: 0,
            class: Class::State,
            topic: roster::TOPIC.into(),
            key: Some(change.key),
            expected: None,
            revision: self.seq,
            from: String::new(),
            recipient: None,
            at: self.time,
            seq: self.seq,
            body: change.body,
        };
        self.keyed_state.put(message.clone());
        self.history.push(&self.retention, message.clone());
        message
    }

    /// Sets how many messages are retained, up to the limits.
    pub fn set_retention(&mut self, retention: Retention) {
        self.retention = retention.clamp(&self.limits);
        let (retention, time) = (self.retention, self.time);
        self.lists_mut()
            .for_each(|list| list.trim(&retention, time));
    }

    /// How many messages are retained.
    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// Gives the application's retained messages this time, so that they do not age while the room waits for its class.
    pub fn renew_prepared(&mut self, wall: u64) {
        self.time = self.time.max(wall);
        self.history.renew_prepared(self.time);
        if let Some(class) = &mut self.class {
            class.chat.renew_prepared(self.time);
        }
    }

    /// The newest message of each key after this one, ordered by key.
    pub fn keys_after<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a Envelope> {
        let keys = self.keyed_state.iter();
        keys.skip_while(move |message| message.key.as_deref() <= Some(key))
    }

    /// The memory that the retained messages take, in bytes.
    pub fn history_bytes(&self) -> usize {
        self.lists().map(History::bytes).sum()
    }

    /// Removes the older half of the retained messages, by bytes.
    pub fn halve_history(&mut self) {
        let (retention, time) = (self.retention, self.time);
        for list in self.lists_mut() {
            let bytes = list.bytes() / 2;
            list.trim(&Retention { bytes, ..retention }, time);
        }
    }

    /// The messages after `seq`, for a reader that has all messages up to it. `None` if some of them are no longer
    /// retained, or `seq` is in the future: the reader needs a snapshot.
    pub fn messages_after(&self, seq: u64) -> Option<impl Iterator<Item = &Envelope>> {
        let retained = self.first_retained()..=self.seq + 1;
        retained.contains(&(seq + 1)).then(|| {
            self.history
                .iter()
                .skip_while(move |message| message.seq <= seq)
        })
    }

    /// The sequence number of the oldest retained message, or of the next message if none is retained.
    pub fn first_retained(&self) -> u64 {
        self.history.first().unwrap_or(self.seq + 1)
    }

    /// The time of the newest message, in ms since the Unix epoch.
    pub fn time(&self) -> u64 {
        self.time
    }

    /// The memory that the room takes, in bytes. An estimate that is the same at every member.
    pub fn cost(&self) -> usize {
        self.keyed_state.bytes()
            + self.history_bytes()
            + self.sessions.cost()
            + self.presence.cost()
    }

    /// The present state.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            seq: self.seq,
            at: self.time,
            keys: self.keyed_state.iter().cloned().collect(),
            history: self.history.iter().cloned().collect(),
            class: self.class.as_ref().map(|class| class.start),
            chat: self.older_chat().cloned().collect(),
        }
    }
}

/// Checks what does not depend on the room: lengths, and whether class, key and expected revision fit together.
pub(super) fn check_format(message: &Envelope) -> Result<(), Refusal> {
    let key = message.key.as_deref();
    for (what, len, limit) in [
        ("body", message.body.len(), MAX_BODY),
        ("topic", message.topic.len(), MAX_TOPIC),
        ("key", key.unwrap_or_default().len(), MAX_KEY),
        ("from", message.from.len(), MAX_MEMBER),
    ] {
        if len > limit {
            return Err(Refusal::TooLong { what, len, limit });
        }
    }
    match (message.class, key) {
        (Class::State, None | Some("")) => {
            return Err(Refusal::WrongClass("class state requires a key"));
        }
        (Class::Log, Some(_)) => {
            return Err(Refusal::WrongClass("class log does not accept a key"));
        }
        _ if message.class != Class::State && message.expected.is_some() => {
            return Err(Refusal::WrongClass(
                "an expected revision requires class state",
            ));
        }
        _ => {}
    }
    Ok(())
}

/// The memory that a message takes, in bytes: its variable fields and a fixed estimate for the rest.
fn cost(message: &Envelope) -> usize {
    const FIXED: usize = 160;
    FIXED
        + message.body.len()
        + message.topic.len()
        + message.from.len()
        + message.key.as_deref().unwrap_or_default().len()
}
