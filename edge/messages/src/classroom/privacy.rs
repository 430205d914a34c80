//! Which messages are not for every student.

use serde_json::{Value, json};

use super::poll::{VOTES, Vote};

/// Who may read a message, besides its sender and staff.
#[derive(Debug, Clone, PartialEq)]
pub enum Privacy {
    /// The members of the breakout group with this name.
    Group(String),
    /// The member that its key names.
    Vote(PrivateVote),
}

/// A message on the topic or a key of votes.
#[derive(Debug, Clone, PartialEq)]
pub struct PrivateVote {
    /// The vote in it.
    pub vote: Option<Vote>,
    /// What others may see in its place, or null. Release 0.9 stores a member's status together with its vote.
    pub public: Value,
    /// Whether that differs from before. Otherwise the event would only reveal who has changed the totals.
    pub is_public_new: bool,
}

impl Privacy {
    /// None if everybody may read the message. `before` is the previous body of its key; bodies are decoded only if needed.
    pub fn of(
        topic: &str,
        key: Option<&str>,
        body: impl FnOnce() -> Value,
        before: impl FnOnce() -> Value,
    ) -> Option<Privacy> {
        if topic != "vote" && !key.is_some_and(|key| key.starts_with(VOTES)) {
            return group_in(topic, body).map(Privacy::Group);
        }
        let body = body();
        let public = status_in(&body);
        if body == public && !body.is_null() {
            return None;
        }
        Some(Privacy::Vote(PrivateVote {
            vote: Vote::read(&body),
            is_public_new: public != status_in(&before()),
            public,
        }))
    }
}

/// The breakout group that a message is addressed to.
pub fn group_in(topic: &str, body: impl FnOnce() -> Value) -> Option<String> {
    let body = (topic == "chat").then(body)?;
    body["group"].as_str().map(str::to_owned)
}

fn status_in(body: &Value) -> Value {
    body.get("status")
        .map_or(Value::Null, |status| json!({"status": status}))
}
