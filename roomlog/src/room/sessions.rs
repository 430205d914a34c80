//! Publishers' sessions. Their numbers and last acknowledgements make publishing exactly-once.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use bytes::{BufMut, BytesMut};
use longspan_proto::{
    hash::{FNV_OFFSET, fnv1a},
    ids::SessionId,
    time::Time,
    wire::{
        Error, Reader, Writer,
        envelope::{Class, Envelope},
    },
};

use super::{Limits, Refusal};

#[derive(Debug)]
struct Session {
    /// The highest number that was acknowledged or skipped. No message up to it is accepted any more.
    held: u64,
    /// The highest number that arrived. Above `held` only after refusals.
    seen: u64,
    /// The last acknowledgements, by ascending `n`.
    acks: VecDeque<Ack>,
    /// Compare-and-sets above `held` that failed. A duplicate fails with the same revision.
    conflicts: VecDeque<Conflict>,
    last_used: Time,
}

impl Session {
    /// Removes the conflicts up to `held`. Returns their number.
    fn remove_old_conflicts(&mut self) -> usize {
        let before = self.conflicts.len();
        self.conflicts.retain(|conflict| conflict.n > self.held);
        before - self.conflicts.len()
    }
}

#[derive(Debug)]
struct Ack {
    n: u64,
    seq: u64,
    digest: u64,
}

#[derive(Debug)]
struct Conflict {
    n: u64,
    revision: u64,
    digest: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_id: HashMap<SessionId, Session>,
    /// Sorted by last use, to find those that expire.
    by_last_use: BTreeSet<(Time, SessionId)>,
    /// Expired sessions and when they expired, counted from the first one.
    expired: BTreeMap<SessionId, u64>,
    by_expiry: BTreeMap<u64, SessionId>,
    expired_count: u64,
    /// The number of acknowledgements and conflicts of all sessions.
    answers: usize,
}

impl Sessions {
    /// Checks the number of a message. `Ok(None)`: it is the session's next message. `Ok(Some(seq))`: it is a duplicate
    /// of a message that was accepted with this sequence number.
    pub fn begin(
        &mut self,
        limits: &Limits,
        now: Time,
        id: SessionId,
        n: u64,
        digest: u64,
    ) -> Result<Option<u64>, Refusal> {
        self.expire(limits, now);
        if n == 0 {
            return Err(Refusal::WentBack { n, held: 0 });
        }
        if !self.by_id.contains_key(&id) {
            if self.expired.contains_key(&id) {
                return Err(Refusal::SessionExpired);
            }
            if n != 1 {
                return Err(Refusal::Jumped { n, expected: 1 });
            }
            self.add(limits, now, id)?;
        }
        self.touch(now, id);
        let Some(session) = self.by_id.get_mut(&id) else {
            return Err(Refusal::SessionExpired);
        };
        if n > session.seen + 1 {
            return Err(Refusal::Jumped {
                n,
                expected: session.seen + 1,
            });
        }
        if n > session.held {
            session.seen = session.seen.max(n);
            return Ok(None);
        }
        match session.acks.binary_search_by_key(&n, |ack| ack.n) {
            Ok(at) if session.acks[at].digest == digest => Ok(Some(session.acks[at].seq)),
            Ok(at) => Err(Refusal::Reused {
                n,
                seq: session.acks[at].seq,
            }),
            Err(_) => Err(Refusal::WentBack {
                n,
                held: session.held,
            }),
        }
    }

    /// The revision with which this message failed before, if it is still known. A late duplicate must not succeed after
    /// its publisher was told that it failed.
    pub fn known_conflict(&self, id: SessionId, n: u64, digest: u64) -> Option<u64> {
        let session = self.by_id.get(&id)?;
        let mut conflicts = session.conflicts.iter();
        let found = conflicts.find(|conflict| (conflict.n, conflict.digest) == (n, digest));
        found.map(|conflict| conflict.revision)
    }

    /// The message failed because its key has this revision.
    pub fn add_conflict(
        &mut self,
        limits: &Limits,
        id: SessionId,
        n: u64,
        revision: u64,
        digest: u64,
    ) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.conflicts.push_back(Conflict {
                n,
                revision,
                digest,
            });
            self.answers += 1;
            if session.conflicts.len() > limits.acks {
                session.conflicts.pop_front();
                self.answers -= 1;
            }
        }
    }

    /// The message was accepted.
    pub fn add_ack(&mut self, limits: &Limits, id: SessionId, n: u64, seq: u64, digest: u64) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.held = n;
            self.answers -= session.remove_old_conflicts();
            session.acks.push_back(Ack { n, seq, digest });
            if session.acks.len() > limits.acks {
                session.acks.pop_front();
            } else {
                self.answers += 1;
            }
        }
    }

    /// See [`super::Room::skip`].
    pub fn skip(&mut self, limits: &Limits, now: Time, id: SessionId, first: u64, last: u64) {
        self.expire(limits, now);
        if !self.by_id.contains_key(&id)
            && (first != 1 || self.expired.contains_key(&id) || self.add(limits, now, id).is_err())
        {
            return;
        }
        self.touch(now, id);
        if let Some(session) = self.by_id.get_mut(&id)
            && first <= session.seen + 1
        {
            session.held = session.held.max(last);
            session.seen = session.seen.max(last);
            self.answers -= session.remove_old_conflicts();
        }
    }

    /// See [`super::Room::held`].
    pub fn held(&mut self, limits: &Limits, now: Time, id: SessionId) -> Result<u64, Refusal> {
        self.expire(limits, now);
        if self.expired.contains_key(&id) {
            return Err(Refusal::SessionExpired);
        }
        self.touch(now, id);
        Ok(self.by_id.get(&id).map_or(0, |session| session.held))
    }

    /// See [`super::Room::peek_held`].
    pub fn peek_held(&self, id: SessionId) -> u64 {
        self.by_id.get(&id).map_or(0, |session| session.held)
    }

    /// The memory that the sessions take, in bytes.
    pub fn cost(&self) -> usize {
        const FIXED: usize = 160;
        const ID: usize = 64;
        self.by_id.len() * FIXED + self.answers * size_of::<Ack>() + self.expired.len() * ID
    }

    /// Appends the encoding, sorted by last use and id, so that restored sessions expire in the same order.
    pub fn encode(&self, out: &mut BytesMut) {
        out.varint(self.by_last_use.len() as u64);
        for (used, id) in &self.by_last_use {
            let Some(session) = self.by_id.get(id) else {
                continue;
            };
            out.put_slice(&id.0);
            out.varint(session.held);
            out.varint(session.seen);
            out.varint(used.as_micros());
            out.varint(session.acks.len() as u64);
            for ack in &session.acks {
                out.varint(ack.n);
                out.varint(ack.seq);
                out.put_u64(ack.digest);
            }
            out.varint(session.conflicts.len() as u64);
            for conflict in &session.conflicts {
                out.varint(conflict.n);
                out.varint(conflict.revision);
                out.put_u64(conflict.digest);
            }
        }
        out.varint(self.by_expiry.len() as u64);
        for id in self.by_expiry.values() {
            out.put_slice(&id.0);
        }
    }

    /// Reads the encoding.
    pub fn decode(limits: &Limits, r: &mut Reader) -> Result<Sessions, Error> {
        let mut sessions = Sessions::default();
        for _ in 0..r.varint_up_to("sessions", limits.sessions as u64)? {
            let id = SessionId(r.array("session")?);
            let (held, seen) = (r.varint("held")?, r.varint("seen")?);
            let used = Time::from_micros(r.varint("used")?);
            let mut acks = VecDeque::new();
            for _ in 0..r.varint_up_to("acks", limits.acks as u64)? {
                acks.push_back(Ack {
                    n: r.varint("ack n")?,
                    seq: r.varint("ack seq")?,
                    digest: u64::from_be_bytes(r.array("digest")?),
                });
            }
            let mut conflicts = VecDeque::new();
            for _ in 0..r.varint_up_to("conflicts", limits.acks as u64)? {
                conflicts.push_back(Conflict {
                    n: r.varint("conflict n")?,
                    revision: r.varint("conflict revision")?,
                    digest: u64::from_be_bytes(r.array("digest")?),
                });
            }
            let session = Session {
                held,
                seen,
                acks,
                conflicts,
                last_used: used,
            };
            sessions.answers += session.acks.len() + session.conflicts.len();
            sessions.by_last_use.insert((used, id));
            sessions.by_id.insert(id, session);
        }
        for _ in 0..r.varint_up_to("ended sessions", limits.ended_sessions as u64)? {
            sessions.add_expired(SessionId(r.array("session")?));
        }
        Ok(sessions)
    }

    fn add(&mut self, limits: &Limits, now: Time, id: SessionId) -> Result<(), Refusal> {
        if self.by_id.len() >= limits.sessions {
            return Err(Refusal::Full {
                what: "sessions",
                limit: limits.sessions,
            });
        }
        let session = Session {
            held: 0,
            seen: 0,
            acks: VecDeque::new(),
            conflicts: VecDeque::new(),
            last_used: now,
        };
        self.by_id.insert(id, session);
        self.by_last_use.insert((now, id));
        Ok(())
    }

    fn touch(&mut self, now: Time, id: SessionId) {
        if let Some(session) = self.by_id.get_mut(&id) {
            self.by_last_use.remove(&(session.last_used, id));
            session.last_used = now;
            self.by_last_use.insert((now, id));
        }
    }

    /// Removes idle sessions. Their ids are remembered for a while, to refuse late messages.
    fn expire(&mut self, limits: &Limits, now: Time) {
        while let Some(&(used, id)) = self.by_last_use.first() {
            if now.saturating_since(used) <= limits.session_idle {
                break;
            }
            self.by_last_use.pop_first();
            let gone = self.by_id.remove(&id);
            self.answers -= gone.map_or(0, |session| session.acks.len() + session.conflicts.len());
            self.add_expired(id);
            if self.expired.len() > limits.ended_sessions
                && let Some((_, oldest)) = self.by_expiry.pop_first()
            {
                self.expired.remove(&oldest);
            }
        }
    }

    fn add_expired(&mut self, id: SessionId) {
        self.expired_count += 1;
        self.expired.insert(id, self.expired_count);
        self.by_expiry.insert(self.expired_count, id);
    }
}

/// Distinguishes a duplicate from another message with the same number: FNV-1a, 64 bits, over the publisher's fields.
/// Every version must compute the same digest, since it is replicated. It need not resist attacks: a publisher could
/// only deceive itself.
pub(super) fn digest(message: &Envelope) -> u64 {
    let class = [match message.class {
        Class::Log => 1,
        Class::State => 2,
        Class::Ephemeral => 3,
    }];
    let key = message.key.as_deref().unwrap_or_default();
    let expected = message.expected.unwrap_or(u64::MAX).to_be_bytes();
    let parts: [&[u8]; 5] = [
        &class,
        message.topic.as_bytes(),
        key.as_bytes(),
        &expected,
        &message.body,
    ];
    fnv(parts)
}

/// FNV-1a, 64 bits, over the parts and their lengths.
pub(super) fn fnv<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    parts.into_iter().fold(FNV_OFFSET, |hash, part| {
        let length = (part.len() as u64).to_be_bytes();
        fnv1a(hash, length.iter().chain(part).copied())
    })
}
