//! Requests of a room's members at this edge that the leader of the room's log has not answered
//! yet. Pure.
//!
//! Reconnects keep their order: everything unanswered is sent again, and the leader repeats its
//! first answer to what it knows already.

use std::{collections::VecDeque, time::Duration};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    ids::SessionId,
    time::Time,
    wire::{
        room::{Answer, Request},
        roster::Roster,
    },
};

/// Limits of a room's unanswered requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Requests; a further one is answered `busy`.
    pub requests: usize,
    /// Their bytes; a further one is answered `busy`.
    pub bytes: usize,
    /// A request without an answer for this long is answered `unavailable`: twice the longest
    /// election.
    pub timeout: Duration,
    /// A call without an answer for this long is opened again, to the leader of that time.
    pub stall: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            // limit: messages waiting for a room's leader | room | `busy`
            requests: 4_096,
            // limit: bytes waiting for a room's leader | room | `busy`
            bytes: 4 << 20,
            timeout: Duration::from_secs(6),
            stall: Duration::from_secs(2),
        }
    }
}

/// Identifies a member at this edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberKey(pub u64);

/// The outbox is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Full {
    /// The limit.
    pub limit: usize,
}

/// See the [module](self).
#[derive(Debug)]
pub struct Outbox {
    limits: Limits,
    waiting: VecDeque<Waiting>,
    /// How many of them, from the front, were sent on the current call.
    sent: usize,
    bytes: usize,
    /// When the current call was opened, or brought an answer last.
    last_answer: Time,
}

#[derive(Debug)]
struct Waiting {
    member: MemberKey,
    session: SessionId,
    /// 0 for [`Request::QueryHeld`].
    n: u64,
    encoded: Vec<Bytes>,
    since: Time,
}

/// A request that was answered or has timed out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedRequest {
    /// The member that waits for the answer.
    pub member: MemberKey,
    /// The session.
    pub session: SessionId,
    /// The message's number; 0 for [`Request::QueryHeld`].
    pub n: u64,
    /// When the member sent it.
    pub since: Time,
}

impl Outbox {
    /// An empty outbox.
    pub fn new(limits: Limits) -> Outbox {
        Outbox {
            limits,
            waiting: VecDeque::new(),
            sent: 0,
            bytes: 0,
            last_answer: Time::ZERO,
        }
    }

    /// Queues a member's request, after `preceding`, which has no answer.
    pub fn push(
        &mut self,
        now: Time,
        member: MemberKey,
        preceding: Option<Request>,
        request: &Request,
    ) -> Result<(), Full> {
        let (session, n) = match request {
            Request::Publish(message) => (message.session, message.n),
            Request::QueryHeld { session }
            | Request::Skip { session, .. }
            | Request::Roster(Roster { session, .. })
            | Request::Heartbeat { session } => (*session, 0),
            // Events have a call of their own, and the hub begins a class itself.
            Request::Events(_) | Request::BeginClass { .. } => return Ok(()),
        };
        let encoded: Vec<Bytes> = preceding.iter().chain([request]).map(encode).collect();
        let size: usize = encoded.iter().map(Bytes::len).sum();
        if self.waiting.len() >= self.limits.requests {
            return Err(Full {
                limit: self.limits.requests,
            });
        }
        if self.bytes + size > self.limits.bytes {
            return Err(Full {
                limit: self.limits.bytes,
            });
        }
        self.bytes += size;
        self.waiting.push_back(Waiting {
            member,
            session,
            n,
            encoded,
            since: now,
        });
        Ok(())
    }

    /// A new call is open: everything is to be sent again.
    pub fn connected(&mut self, now: Time) {
        self.sent = 0;
        self.last_answer = now;
    }

    /// The current call brought an answer.
    pub fn received(&mut self, now: Time) {
        self.last_answer = now;
    }

    /// Whether requests were sent on the current call and it has brought no answer for too long.
    pub fn is_stalled(&self, now: Time) -> bool {
        let sent = self.waiting.front().filter(|_| self.sent > 0);
        sent.is_some_and(|first| {
            now.saturating_since(self.last_answer.max(first.since)) >= self.limits.stall
        })
    }

    /// The next request to send, encoded, with the one that precedes it.
    pub fn poll_send(&mut self) -> Option<Vec<Bytes>> {
        let next = self.waiting.get(self.sent)?;
        self.sent += 1;
        Some(next.encoded.clone())
    }

    /// The leader answered: removes the request. None if it had timed out.
    pub fn answered(&mut self, answer: &Answer) -> Option<CompletedRequest> {
        let (session, n) = match answer {
            Answer::Acked { session, n, .. } | Answer::Refused { session, n, .. } => (*session, *n),
            Answer::Held { session, .. } => (*session, 0),
            // Answers the presence reporter, not a member.
            Answer::RosterHeld { .. } => return None,
        };
        self.take(session, n)
    }

    /// A message appeared in the log, so it is committed whether its ack arrives or not. Removes it
    /// only if it is the session's oldest request: acks are sent in order, and an earlier ephemeral
    /// message, which is in no log, may still wait for its own.
    pub fn committed(&mut self, session: SessionId, n: u64) -> Option<CompletedRequest> {
        let first = self.waiting.iter().position(|it| it.session == session)?;
        match self.waiting[first].n == n {
            true => self.remove(first),
            false => None,
        }
    }

    fn take(&mut self, session: SessionId, n: u64) -> Option<CompletedRequest> {
        let at = self
            .waiting
            .iter()
            .position(|waiting| waiting.session == session && waiting.n == n)?;
        self.remove(at)
    }

    /// Removes requests that have waited too long.
    pub fn expire(&mut self, now: Time) -> Vec<CompletedRequest> {
        let mut done = Vec::new();
        while let Some(first) = self.waiting.front()
            && now.saturating_since(first.since) >= self.limits.timeout
        {
            done.extend(self.remove(0));
        }
        done
    }

    /// The number of unanswered requests.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn remove(&mut self, at: usize) -> Option<CompletedRequest> {
        let waiting = self.waiting.remove(at)?;
        if at < self.sent {
            self.sent -= 1;
        }
        self.bytes -= waiting.encoded.iter().map(Bytes::len).sum::<usize>();
        Some(CompletedRequest {
            member: waiting.member,
            session: waiting.session,
            n: waiting.n,
            since: waiting.since,
        })
    }
}

/// Encodes a request for the call to the leader.
pub fn encode(request: &Request) -> Bytes {
    let mut out = BytesMut::new();
    request.encode(&mut out);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::{super::tests::message, *};

    fn ask(id: u8) -> Request {
        Request::QueryHeld {
            session: SessionId([id; 16]),
        }
    }

    fn held(id: u8) -> Answer {
        Answer::Held {
            session: SessionId([id; 16]),
            n: 7,
        }
    }

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    fn outbox() -> Outbox {
        Outbox::new(Limits {
            requests: 3,
            timeout: Duration::from_secs(1),
            stall: Duration::from_secs(1),
            ..Limits::default()
        })
    }

    fn push(outbox: &mut Outbox, ms: u64, id: u8) -> Result<(), Full> {
        outbox.push(at(ms), MemberKey(id.into()), None, &ask(id))
    }

    fn send(outbox: &mut Outbox) -> Vec<u8> {
        std::iter::from_fn(|| outbox.poll_send())
            .map(|encoded| encoded[0][1])
            .collect()
    }

    #[test]
    fn unanswered_requests_are_sent_again_in_order() {
        let mut outbox = outbox();
        for id in 1..=3 {
            push(&mut outbox, 0, id).unwrap();
        }
        assert_eq!(send(&mut outbox), [1, 2, 3]);
        assert_eq!(outbox.answered(&held(1)).unwrap().member, MemberKey(1));
        assert_eq!(outbox.answered(&held(1)), None);
        assert!(send(&mut outbox).is_empty());
        push(&mut outbox, 0, 4).unwrap();
        outbox.connected(at(0));
        assert_eq!(send(&mut outbox), [2, 3, 4]);
        assert_eq!(outbox.len(), 3);
    }

    #[test]
    fn a_committed_message_is_acknowledged_after_the_ones_before_it() {
        let mut outbox = outbox();
        let session = SessionId([1; 16]);
        push(&mut outbox, 0, 2).unwrap();
        for n in 1..=2 {
            let publish = Request::Publish(message(n, None));
            outbox.push(at(0), MemberKey(1), None, &publish).unwrap();
        }
        // The first was ephemeral: it is not in the log.
        assert_eq!(outbox.committed(session, 2), None);
        let acked = |n, seq| Answer::Acked { session, n, seq };
        assert_eq!(outbox.answered(&acked(1, 0)).unwrap().n, 1);
        assert_eq!(
            outbox.committed(session, 2).unwrap().n,
            2,
            "only this session's order counts"
        );
        assert_eq!(outbox.answered(&acked(2, 1)), None);
    }

    #[test]
    fn a_request_times_out_and_its_late_answer_is_ignored() {
        let mut outbox = outbox();
        push(&mut outbox, 0, 1).unwrap();
        push(&mut outbox, 500, 2).unwrap();
        assert_eq!(send(&mut outbox), [1, 2]);
        assert!(outbox.expire(at(999)).is_empty());
        assert_eq!(outbox.expire(at(1_000))[0].member, MemberKey(1));
        assert_eq!(outbox.answered(&held(1)), None);
        push(&mut outbox, 1_000, 3).unwrap();
        assert_eq!(send(&mut outbox), [3]);
    }

    #[test]
    fn a_call_without_answers_is_stalled() {
        let mut outbox = outbox();
        outbox.connected(at(0));
        assert!(!outbox.is_stalled(at(9_000)), "there are no requests");
        push(&mut outbox, 100, 1).unwrap();
        assert!(!outbox.is_stalled(at(9_000)), "nothing was sent");
        send(&mut outbox);
        assert!(!outbox.is_stalled(at(1_099)));
        assert!(outbox.is_stalled(at(1_100)));
        outbox.received(at(1_000));
        assert!(!outbox.is_stalled(at(1_999)));
        outbox.connected(at(2_000));
        assert!(
            !outbox.is_stalled(at(9_000)),
            "nothing was sent on the new call"
        );
    }

    #[test]
    fn requests_and_bytes_are_bounded() {
        let mut outbox = outbox();
        for id in 1..=3 {
            push(&mut outbox, 0, id).unwrap();
        }
        assert_eq!(push(&mut outbox, 0, 4), Err(Full { limit: 3 }));
        let mut small = Outbox::new(Limits {
            bytes: 40,
            ..Limits::default()
        });
        push(&mut small, 0, 1).unwrap();
        push(&mut small, 0, 2).unwrap();
        assert_eq!(push(&mut small, 0, 3), Err(Full { limit: 40 }));
        small.answered(&held(1)).unwrap();
        push(&mut small, 0, 3).unwrap();
    }
}
