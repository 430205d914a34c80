//! The protocol state of one member. Records everything that the checker needs (`longspan_lab::history`). Pure:
//! JSON in, JSON out; `member` has the connection.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use longspan_lab::history::{Event, EventKind, MessageId, State, Write};
use longspan_proto::{ids::SessionId, time::Time};
use rand::{Rng, RngExt};
use serde_json::{Value, json};

/// A member publishes nothing new while it has this many unanswered messages.
const MAX_UNANSWERED: usize = 6;
/// Number of keys that the members write.
const KEYS: u32 = 5;

pub struct MemberSession {
    id: u32,
    session: SessionId,
    /// The number of its newest message.
    n: u64,
    /// Published and not answered: (number, JSON), by number.
    unanswered: VecDeque<(u64, String)>,
    /// Sequence number up to which it has received messages, a state or a gap. `None` before the first state.
    seq: Option<u64>,
    log: Option<String>,
    revisions: BTreeMap<Arc<str>, u64>,
    /// The first parts of a state that is not complete.
    partial_state: Option<(u64, State)>,
    /// When the `hello` of this connection was sent.
    hello_sent_at: Time,
    joined: bool,
    events: Vec<Event>,
    now: Time,
    /// How many sessions had expired.
    pub expired: u64,
    /// How often the room had a different log than before.
    pub log_changes: u64,
}

/// What the connection has to do after a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Nothing,
    /// Send all unanswered messages again at once.
    ResendNow,
    /// Send all unanswered messages again after a pause.
    ResendLater,
    /// Connect to another edge.
    Reconnect,
}

impl MemberSession {
    pub fn new(id: u32, rng: &mut impl Rng) -> MemberSession {
        MemberSession {
            id,
            session: SessionId(rng.random()),
            n: 0,
            unanswered: VecDeque::new(),
            seq: None,
            log: None,
            revisions: BTreeMap::new(),
            partial_state: None,
            hello_sent_at: Time::ZERO,
            joined: false,
            events: Vec::new(),
            now: Time::ZERO,
            expired: 0,
            log_changes: 0,
        }
    }

    /// The events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    pub fn joined(&self) -> bool {
        self.joined
    }

    pub fn has_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }

    /// Sequence number of the newest received message.
    pub fn seq(&self) -> u64 {
        self.seq.unwrap_or(0)
    }

    /// Records that the member stayed to the end.
    pub fn end(&mut self, now: Time) {
        self.now = now;
        self.record(EventKind::Stayed);
    }

    /// Starts anew like a member that joins for the first time.
    pub fn reset(&mut self, now: Time, rng: &mut impl Rng) {
        self.now = now;
        self.record(EventKind::Left);
        self.new_session_id(rng);
        (self.seq, self.log) = (None, None);
        self.revisions.clear();
    }

    fn new_session_id(&mut self, rng: &mut impl Rng) {
        self.session = SessionId(rng.random());
        self.n = 0;
        self.unanswered.clear();
    }

    /// The first message of a connection.
    pub fn hello(&mut self, now: Time) -> String {
        self.now = now;
        (self.hello_sent_at, self.joined, self.partial_state) = (now, false, None);
        let session = u128::from_be_bytes(self.session.0);
        let mut hello = json!({ "t": "hello", "session": format!("{session:032x}") });
        if let Some(seq) = self.seq {
            hello["resume"] = json!({ "seq": seq, "log": self.log });
        }
        hello.to_string()
    }

    /// All unanswered messages as JSON, by number.
    pub fn unanswered(&self) -> impl Iterator<Item = &String> {
        self.unanswered.iter().map(|(_, text)| text)
    }

    /// A new message, unless too many are unanswered.
    pub fn publish(&mut self, now: Time, rng: &mut impl Rng) -> Option<String> {
        self.now = now;
        if !self.joined || self.unanswered.len() >= MAX_UNANSWERED {
            return None;
        }
        self.n += 1;
        let mark = self.mark(self.n);
        let topic = format!("{mark:?}");
        let mut text = json!({
            "t": "pub", "n": self.n, "class": "log", "topic": topic, "body": "a line of chat",
        });
        let mut write = None;
        if rng.random_ratio(1, 3) {
            let key: Arc<str> = format!("key-{}", rng.random_range(0..KEYS)).into();
            let held = self.revisions.get(&key).copied().unwrap_or(0);
            let expected = rng.random_ratio(1, 2).then_some(held);
            let deletes = rng.random_ratio(1, 8);
            text["class"] = "state".into();
            text["key"] = (*key).into();
            text["body"] = if deletes { Value::Null } else { self.id.into() };
            if let Some(expected) = expected {
                text["if"] = expected.into();
            }
            write = Some(Write {
                key,
                expected,
                deletes,
            });
        }
        let text = text.to_string();
        self.unanswered.push_back((self.n, text.clone()));
        self.record(EventKind::Published { mark, write });
        Some(text)
    }

    /// Handles a message of the edge.
    pub fn receive(&mut self, now: Time, message: &Value, rng: &mut impl Rng) -> Action {
        self.now = now;
        match message["t"].as_str().unwrap_or_default() {
            "welcome" => self.welcome(message),
            "state" => self.state(message),
            "ev" => self.event(message),
            "evs" => {
                for event in message["evs"].as_array().into_iter().flatten() {
                    self.event(event);
                }
            }
            "gap" => {
                let (from, to) = (number(message, "from"), number(message, "to"));
                self.record(EventKind::Gap { from, to });
                self.seq = Some(to);
                self.log(message);
            }
            "ack" => {
                let (n, seq) = (number(message, "n"), number(message, "seq"));
                self.unanswered.retain(|(unanswered, _)| *unanswered != n);
                let mark = self.mark(n);
                self.record(EventKind::Acked { mark, seq });
            }
            "err" => return self.refused(message, rng),
            "goaway" => return Action::Reconnect,
            _ => return Action::Nothing,
        }
        match message["t"] == "welcome" {
            true => Action::ResendNow,
            false => Action::Nothing,
        }
    }

    fn welcome(&mut self, message: &Value) {
        self.joined = true;
        self.log(message);
        let seq = number(message, "seq");
        match message["state"].is_object() {
            true => self.state(message),
            false => {
                self.record(EventKind::Resumed { seq });
                self.seq = Some(seq);
            }
        }
    }

    fn state(&mut self, message: &Value) {
        let seq = number(message, "seq");
        let (_, mut state) = self.partial_state.take().unwrap_or_default();
        for (key, entry) in message["state"].as_object().into_iter().flatten() {
            let mark = entry["topic"].as_str().and_then(parse_mark);
            state.insert(
                key.as_str().into(),
                (number(entry, "revision"), mark.unwrap_or(NO_MARK)),
            );
        }
        if message["more"] == true {
            self.partial_state = Some((seq, state));
            return;
        }
        let revision =
            |(key, (revision, _)): (&Arc<str>, &(u64, MessageId))| (key.clone(), *revision);
        self.revisions = state.iter().map(revision).collect();
        self.seq = Some(seq);
        let asked = self.hello_sent_at;
        self.record(EventKind::StateReceived { asked, seq, state });
    }

    fn event(&mut self, message: &Value) {
        let seq = number(message, "seq");
        let mark = message["topic"]
            .as_str()
            .and_then(parse_mark)
            .unwrap_or(NO_MARK);
        if let Some(key) = message["key"].as_str() {
            match message["body"].is_null() {
                true => self.revisions.remove(key),
                false => self.revisions.insert(key.into(), seq),
            };
        }
        self.seq = Some(seq);
        self.record(EventKind::Received { seq, mark });
    }

    fn refused(&mut self, message: &Value, rng: &mut impl Rng) -> Action {
        let error = message["error"].as_str().unwrap_or_default();
        match (error, message["n"].as_u64()) {
            ("resume_ahead", _) => {
                self.record(EventKind::EdgeBehind);
                Action::Nothing
            }
            ("session_expired", _) => {
                self.expired += 1;
                self.new_session_id(rng);
                Action::Reconnect
            }
            // The refusal may have been lost in transit before a later message was accepted.
            ("conflict" | "n_went_back", Some(n)) => {
                self.unanswered.retain(|(unanswered, _)| *unanswered != n);
                let mark = self.mark(n);
                self.record(EventKind::Refused { mark });
                Action::Nothing
            }
            (
                "unavailable" | "busy" | "too_many_unanswered" | "rate_limited" | "n_jumped",
                Some(_),
            ) => Action::ResendLater,
            // About the room, which is not ready yet.
            ("unavailable", None) => Action::Nothing,
            _ => Action::Reconnect,
        }
    }

    fn log(&mut self, message: &Value) {
        let log = message["log"].as_str().map(str::to_owned);
        let other = self.log.is_some() && self.log != log;
        self.log_changes += u64::from(other);
        self.log = log;
    }

    fn mark(&self, n: u64) -> MessageId {
        MessageId {
            session: self.session,
            n,
        }
    }

    fn record(&mut self, what: EventKind) {
        let (at, member) = (self.now, self.id);
        self.events.push(Event { at, member, what });
    }
}

/// The mark of a message without publisher. No member has published it.
const NO_MARK: MessageId = MessageId {
    session: SessionId([0; 16]),
    n: 0,
};

fn number(message: &Value, key: &str) -> u64 {
    message[key].as_u64().unwrap_or(0)
}

/// Messages have their mark as topic: `SESSION/N`.
fn parse_mark(topic: &str) -> Option<MessageId> {
    let (session, n) = topic.split_once('/')?;
    let session = u128::from_str_radix(session, 16).ok()?;
    Some(MessageId {
        session: SessionId(session.to_be_bytes()),
        n: n.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use longspan_lab::history::judge;
    use rand::SeedableRng;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1_000)
    }

    #[test]
    fn a_recorded_session_passes_the_checker() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut session = MemberSession::new(1, &mut rng);
        assert!(!session.hello(at(0)).contains("resume"));
        assert_eq!(session.publish(at(1), &mut rng), None, "it is not in yet");
        let welcome =
            json!({ "t": "welcome", "seq": 0, "n": 0, "log": "a", "state": {}, "more": false });
        assert_eq!(
            session.receive(at(2), &welcome, &mut rng),
            Action::ResendNow
        );
        let mut published = Vec::new();
        while let Some(text) = session.publish(at(3), &mut rng) {
            published.push(serde_json::from_str::<Value>(&text).unwrap());
        }
        assert_eq!(published.len(), MAX_UNANSWERED);
        // The messages come back in order, the second half in a batch, and are acked.
        let event = |message: &Value| {
            let mut event = message.clone();
            event["t"] = "ev".into();
            event["seq"] = message["n"].clone();
            event
        };
        for message in &published[..3] {
            session.receive(at(4), &event(message), &mut rng);
        }
        let rest: Vec<Value> = published[3..].iter().map(event).collect();
        session.receive(at(5), &json!({ "t": "evs", "evs": rest }), &mut rng);
        for message in &published[1..] {
            let ack = json!({ "t": "ack", "n": message["n"], "seq": message["n"] });
            session.receive(at(6), &ack, &mut rng);
        }
        // The ack of the first message was lost: it is sent again.
        let unanswered: Vec<&String> = session.unanswered().collect();
        assert_eq!(unanswered.len(), 1);
        assert!(
            session
                .hello(at(7))
                .contains(r#""resume":{"log":"a","seq":6}"#)
        );
        session.end(at(8));
        let verdict = judge(&session.take_events());
        assert!(verdict.is_sound(), "{:?}", verdict.broken);
        assert_eq!((verdict.said, verdict.acked, verdict.given), (6, 5, 6));
    }

    #[test]
    fn each_refusal_has_its_action() {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let mut session = MemberSession::new(1, &mut rng);
        session.hello(at(0));
        let welcome = json!({ "t": "welcome", "seq": 4, "n": 0, "log": "a", "more": false });
        session.receive(at(0), &welcome, &mut rng);
        session.publish(at(0), &mut rng);
        let mut receive = |error: &str, n: Value| {
            let message = json!({ "t": "err", "error": error, "n": n });
            (
                session.receive(at(1), &message, &mut rng),
                session.has_unanswered(),
            )
        };
        assert_eq!(receive("unavailable", Value::Null), (Action::Nothing, true));
        assert_eq!(
            receive("unavailable", json!(1)),
            (Action::ResendLater, true)
        );
        assert_eq!(
            receive("going_away", Value::Null),
            (Action::Reconnect, true)
        );
        assert_eq!(receive("conflict", json!(1)), (Action::Nothing, false));
        assert_eq!(receive("session_expired", Value::Null).0, Action::Reconnect);
        assert_eq!((session.expired, session.n), (1, 0));
        session.reset(at(2), &mut rng);
        assert!(!session.hello(at(3)).contains("resume"));
    }
}
