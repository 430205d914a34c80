//! The WebSocket protocol: messages with their fields, as a member says and hears them.

use longspan_tests::websocket::{self, WebSocket};
use serde_json::{Value, json};

use super::{fields, list::Names};

/// So far behind, a member with `?skips=1` is spared state that was written again.
const WRITTEN: u64 = 180;
/// The subprotocol in text.
pub const JSON: &str = "longspan.v1+json";

/// Members who have met every message.
pub struct Talk {
    writer: Socket,
    others: Names,
}

impl Talk {
    /// Says and hears everything but a goaway.
    pub async fn all(http: &str, room: &str) -> Talk {
        let at = format!("{}/rooms/{room}/messages", http.replacen("http", "ws", 1));
        // Only the handshake: the words are the same.
        let binary = Socket::open(&at, "longspan.v1+cbor").await;

        let mut writer = Socket::open(&at, JSON).await;
        let welcome = writer.ask(hello("0a"), "welcome").await;
        let publish = |n: u64, class: &str, more: Value| {
            let message = json!({ "t": "pub", "n": n, "class": class, "topic": "test", "body": n });
            with(message, more)
        };
        for n in 1..WRITTEN {
            let word = publish(n, "state", json!({ "key": "a/key" }));
            writer.send(&word).await;
        }
        let mut revision = Value::Null;
        for _ in 1..WRITTEN {
            revision = writer.hear("ack").await["seq"].clone();
        }
        let word = json!({ "key": "a/key", "if": revision });
        writer.ask(publish(WRITTEN, "state", word), "ack").await;
        let word = publish(WRITTEN + 1, "log", json!({}));
        writer.ask(word, "ack").await;
        let word = publish(WRITTEN + 2, "ephemeral", json!({ "key": "a/label" }));
        writer.ask(word, "ack").await;
        writer.ask(json!({ "t": "ping" }), "pong").await;
        let long = json!({ "body": "x".repeat(20_000) });
        writer.send(&publish(WRITTEN + 3, "log", long)).await;
        writer.hear("err").await;

        // Who comes back from the beginning, and who from a future that the room does not have.
        let resume = |session: &str, seq: u64| {
            let resume = json!({ "seq": seq, "log": welcome["log"] });
            with(hello(session), json!({ "resume": resume }))
        };
        let mut late = Socket::open(&format!("{at}?skips=1"), JSON).await;
        late.ask(resume("0b", 0), "welcome").await;
        while late.hear("evs").await["skipped"].is_null() {}
        let mut ahead = Socket::open(&at, JSON).await;
        ahead.ask(resume("0c", 1 << 40), "state").await;
        let mut fresh = Socket::open(&format!("{at}?history=1"), JSON).await;
        fresh.ask(hello("0d"), "welcome").await;

        let others = [binary, late, ahead, fresh].into_iter();
        Talk {
            writer,
            others: others.flat_map(|socket| socket.found).collect(),
        }
    }

    /// All of it, once the edge has told its members to leave.
    pub async fn found(mut self) -> Names {
        self.writer.hear("goaway").await;
        self.others.extend(self.writer.found);
        self.others
    }
}

/// The first message; `session` is repeated to its length.
pub fn hello(session: &str) -> Value {
    json!({ "t": "hello", "session": session.repeat(16) })
}

/// A message with more fields, or others.
pub fn with(mut message: Value, more: Value) -> Value {
    let (Value::Object(fields), Value::Object(more)) = (&mut message, more) else {
        panic!("messages are objects");
    };
    fields.extend(more);
    message
}

/// A member's connection, and what was said and heard on it.
pub struct Socket {
    socket: WebSocket,
    found: Names,
}

impl Socket {
    pub async fn open(url: &str, protocol: &str) -> Socket {
        let socket = WebSocket::connect(url, &[(websocket::PROTOCOL, protocol)]).await;
        let socket = socket.expect("the edge answers");
        let chosen = format!("subprotocol {}", socket.protocol.as_ref().unwrap());
        Socket {
            socket,
            found: Names::from([chosen]),
        }
    }

    pub async fn send(&mut self, message: &Value) {
        self.socket.send(message).await;
    }

    /// Says something that is understood: an edge refuses fields that it does not know.
    pub async fn ask(&mut self, message: Value, answer: &str) -> Value {
        self.send(&message).await;
        let answer = self.hear(answer).await;
        record("member", &message, &mut self.found);
        answer
    }

    /// The next message of a kind.
    pub async fn hear(&mut self, kind: &str) -> Value {
        loop {
            let message = self.next().await;
            if message["t"] == kind {
                return message;
            }
            // The room's log is led soon; `resume_ahead` comes before the state.
            let passing = ["unavailable", "resume_ahead"].map(Value::from);
            let is_refusal = message["t"] == "err" && !passing.contains(&message["error"]);
            assert!(!is_refusal, "{message} instead of {kind}");
        }
    }

    /// The next message.
    pub async fn next(&mut self) -> Value {
        let message = self.socket.receive().await.expect("the edge stays");
        record("edge", &message, &mut self.found);
        message
    }
}

/// A message's kind and fields, also of those that it holds.
fn record(who: &str, message: &Value, into: &mut Names) {
    let at = format!("{who} {}", message["t"].as_str().expect("a kind"));
    for (field, value) in message.as_object().expect("fields") {
        // What a batch holds stands by itself, below.
        let value = if field == "evs" { &Value::Null } else { value };
        fields::add(&at, &json!({ field: value }), into);
    }
    if let Some(class) = message["class"].as_str() {
        into.insert(format!("{at} class={class}"));
    }
    let held = message["evs"].as_array().into_iter().flatten();
    held.for_each(|event| record(who, event, into));
}
