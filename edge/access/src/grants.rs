//! Which messages a token allows to publish: the claim `messages` (docs/developer/messages.md).
//!
//! ```json
//! {"messages": {"publish": [
//!   {"topic": "chat", "class": ["log"]},
//!   {"topic": "hand", "class": ["state"], "keys": ["hand/$member"]},
//!   {"topic": "board", "keys": ["board/*"]}]}}
//! ```
//!
//! A message is allowed if one grant matches its topic, its class and, if it has one, its key; a
//! grant without classes or keys matches all of them. Topics and keys are patterns: a `*` at the
//! end matches anything, and `$member` and `$identity` stand for the token's subject. Only edges
//! write [`RESERVED`]. Pure.

mod roles;

use longspan_proto::{user_token::Role, wire::envelope::Class};
use serde::Deserialize;

/// The topic of presence, which only edges write; also the first part of its keys.
pub const RESERVED: &str = "presence";

/// The topic whose key `longspan.name/MEMBER` holds the `name` of that member's token, whatever its grants.
pub const NAME: &str = "longspan.name";

/// Most grants in a token.
pub const MAX_GRANTS: usize = 32;
/// Most key patterns in a grant.
pub const MAX_KEYS: usize = 16;
/// The longest pattern in a token, in bytes: that of the longest key.
pub const MAX_PATTERN: usize = longspan_proto::wire::envelope::MAX_KEY;

/// Most patterns that an error lists; it counts the others.
const MAX_LISTED: usize = 8;

/// See the [module](self).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grants {
    /// Everything but reserved topics and keys.
    All,
    /// The same, but of the classroom's keys only what these grants allow.
    OwnTopics(Vec<Grant>),
    /// Nothing.
    Nothing,
    /// What any of these grants allows.
    These(Vec<Grant>),
}

/// One entry of the claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    topic: Pattern,
    /// None: all.
    classes: Option<Vec<Class>>,
    /// None: all.
    keys: Option<Vec<Pattern>>,
}

/// A text or a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Pattern {
    text: String,
    /// Whether `text` is a prefix.
    is_prefix: bool,
}

/// Why a message may not be published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// The user may not publish at all.
    #[error("the token (video.canPublishData) or a moderator does not allow publishing")]
    Everything,
    /// The room's state locks the chat.
    #[error("a moderator has locked the chat for this member")]
    ChatLocked,
    /// The chat is that of a breakout group that the member is not in.
    #[error("this member is not assigned to the breakout group {0:?}")]
    OtherGroup(String),
    /// The vote is not for an open poll.
    #[error("this poll has ended or was never opened, so its votes cannot change")]
    PollEnded,
    /// Only edges write it.
    #[error("{what} {requested:?} is reserved for presence")]
    Reserved {
        /// Topic or key.
        what: &'static str,
        /// What was asked.
        requested: String,
    },
    /// No grant names the topic.
    #[error("topic {requested:?} is not allowed by the token; {allowed}")]
    Topic {
        /// What was asked.
        requested: String,
        /// What is.
        allowed: String,
    },
    /// No grant of the topic names the class.
    #[error("class {requested} is not allowed by the token for topic {topic:?}; {allowed}")]
    Class {
        /// What was asked.
        requested: &'static str,
        /// For this topic.
        topic: String,
        /// What is.
        allowed: String,
    },
    /// No grant of topic and class names the key.
    #[error("key {requested:?} is not allowed by the token for topic {topic:?}; {allowed}")]
    Key {
        /// What was asked.
        requested: String,
        /// For this topic.
        topic: String,
        /// What is.
        allowed: String,
    },
}

impl Forbidden {
    /// The error's slug, also for metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            Forbidden::Everything => "forbidden",
            Forbidden::ChatLocked => "chat_locked",
            Forbidden::OtherGroup(_) => "forbidden_group",
            Forbidden::PollEnded => "poll_ended",
            Forbidden::Reserved { what: "topic", .. } | Forbidden::Topic { .. } => {
                "forbidden_topic"
            }
            Forbidden::Class { .. } => "forbidden_class",
            Forbidden::Reserved { .. } | Forbidden::Key { .. } => "forbidden_key",
        }
    }
}

/// The claim as it stands in a token. Unknown fields are refused: a misspelt restriction must not
/// be ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Claim {
    publish: Vec<ClaimGrant>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClaimGrant {
    topic: String,
    class: Option<Vec<String>>,
    keys: Option<Vec<String>>,
}

impl Grants {
    /// Those of a token's role and of its claim together. With neither, only a token that `is_trusted` runs the classroom.
    pub fn of_token(
        role: Option<Role>,
        claim: Option<serde_json::Value>,
        is_trusted: bool,
        identity: &str,
    ) -> Result<Grants, String> {
        let claimed = claim
            .map(|claim| Grants::read(claim, identity))
            .transpose()?;
        let Some(role) = role else {
            return Ok(match claimed {
                Some(claimed) => claimed,
                None if is_trusted => Grants::All,
                None => Grants::OwnTopics(roles::grants(Role::Student, identity)?),
            });
        };
        let mut grants = roles::grants(role, identity)?;
        if let Some(Grants::These(more)) = claimed {
            grants.extend(more);
        }
        Ok(Grants::These(grants))
    }

    /// Whether they allow no message at all.
    pub fn is_empty(&self) -> bool {
        match self {
            Grants::All | Grants::OwnTopics(_) => false,
            Grants::Nothing => true,
            Grants::These(grants) => grants.is_empty(),
        }
    }

    /// Parses the claim of a token with this subject; the error says what is wrong.
    pub fn read(claim: serde_json::Value, identity: &str) -> Result<Grants, String> {
        let claim: Claim =
            serde_json::from_value(claim).map_err(|e| format!("its claim messages: {e}"))?;
        let count = claim.publish.len();
        if count > MAX_GRANTS {
            return Err(format!(
                "its claim messages.publish has {count} grants; the limit is {MAX_GRANTS}"
            ));
        }
        let read = |(at, grant): (usize, ClaimGrant)| {
            Grant::read(grant, identity).map_err(|why| format!("messages.publish[{at}]: {why}"))
        };
        let grants = claim.publish.into_iter().enumerate().map(read);
        Ok(Grants::These(grants.collect::<Result<_, _>>()?))
    }

    /// Checks whether a message of this class, topic and key may be published.
    pub fn check(&self, class: Class, topic: &str, key: Option<&str>) -> Result<(), Forbidden> {
        let grants = match self {
            Grants::Nothing => return Err(Forbidden::Everything),
            Grants::OwnTopics(grants) if key.is_some_and(roles::is_classroom_key) => Some(grants),
            Grants::All | Grants::OwnTopics(_) => None,
            Grants::These(grants) => Some(grants),
        };
        if topic == RESERVED {
            return Err(reserved("topic", topic));
        }
        if let Some(key) = key.filter(|key| is_reserved(key)) {
            return Err(reserved("key", key));
        }
        let Some(grants) = grants else {
            return Ok(());
        };
        let checked = Grants::check_listed(grants, class, topic, key);
        checked.map_err(|why| match (self, key) {
            (Grants::OwnTopics(_), Some(key)) => Forbidden::Key {
                requested: key.to_owned(),
                topic: topic.to_owned(),
                allowed: "it is a key of the classroom, which needs a role, roomAdmin or the claim messages".to_owned(),
            },
            _ => why,
        })
    }

    fn check_listed(
        grants: &[Grant],
        class: Class,
        topic: &str,
        key: Option<&str>,
    ) -> Result<(), Forbidden> {
        let of_topic: Vec<&Grant> = grants.iter().filter(|g| g.topic.matches(topic)).collect();
        if of_topic.is_empty() {
            return Err(Forbidden::Topic {
                requested: topic.to_owned(),
                allowed: list(grants.iter().map(|grant| grant.topic.to_string())),
            });
        }
        let takes = |grant: &&&Grant| grant.classes.as_ref().is_none_or(|c| c.contains(&class));
        let of_class: Vec<&Grant> = of_topic.iter().filter(takes).copied().collect();
        if of_class.is_empty() {
            let classes = of_topic.iter().flat_map(|grant| &grant.classes).flatten();
            return Err(Forbidden::Class {
                requested: class.name(),
                topic: topic.to_owned(),
                allowed: list(classes.map(|class| class.name().to_owned())),
            });
        }
        let Some(key) = key else {
            return Ok(());
        };
        let mut keys = of_class.iter().map(|grant| &grant.keys);
        if keys.any(|keys| matches(keys.as_deref(), key)) {
            return Ok(());
        }
        let keys = of_class.iter().flat_map(|grant| &grant.keys).flatten();
        Err(Forbidden::Key {
            requested: key.to_owned(),
            topic: topic.to_owned(),
            allowed: list(keys.map(Pattern::to_string)),
        })
    }
}

impl Grant {
    fn read(claimed: ClaimGrant, identity: &str) -> Result<Grant, String> {
        let class = |name: &String| match name.as_str() {
            "log" => Ok(Class::Log),
            "state" => Ok(Class::State),
            "ephemeral" => Ok(Class::Ephemeral),
            other => Err(format!(
                "unknown class {other:?}; expected log, state or ephemeral"
            )),
        };
        let classes = claimed.class.as_ref();
        let keys = claimed.keys.as_ref();
        let count = keys.map_or(0, Vec::len);
        if count > MAX_KEYS {
            return Err(format!("{count} keys; the limit is {MAX_KEYS}"));
        }
        let key = |key: &String| Pattern::read(key, identity);
        Ok(Grant {
            topic: Pattern::read(&claimed.topic, identity)?,
            classes: classes
                .map(|classes| classes.iter().map(class).collect())
                .transpose()?,
            keys: keys
                .map(|keys| keys.iter().map(key).collect())
                .transpose()?,
        })
    }
}

impl Pattern {
    fn read(source: &str, identity: &str) -> Result<Pattern, String> {
        if source.len() > MAX_PATTERN {
            let len = source.len();
            return Err(format!(
                "a pattern of {len} bytes; the limit is {MAX_PATTERN}"
            ));
        }
        // Placeholders are replaced after the `*` is handled, so a `*` in a name matches only
        // itself.
        let (fixed, is_prefix) = match source.strip_suffix('*') {
            Some(fixed) => (fixed, true),
            None => (source, false),
        };
        if fixed.contains('*') {
            return Err(format!(
                "pattern {source:?}: `*` is only allowed at the end"
            ));
        }
        let mut parts = fixed.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let end = part.find(|c: char| !c.is_ascii_lowercase());
            let (name, rest) = part.split_at(end.unwrap_or(part.len()));
            if name != "member" && name != "identity" {
                return Err(format!(
                    "pattern {source:?}: unknown variable ${name}; expected $member or $identity"
                ));
            }
            text.push_str(identity);
            text.push_str(rest);
        }
        Ok(Pattern { text, is_prefix })
    }

    fn matches(&self, requested: &str) -> bool {
        match self.is_prefix {
            true => requested.starts_with(&self.text),
            false => requested == self.text,
        }
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)?;
        f.write_str(if self.is_prefix { "*" } else { "" })
    }
}

fn matches(keys: Option<&[Pattern]>, key: &str) -> bool {
    keys.is_none_or(|keys| keys.iter().any(|pattern| pattern.matches(key)))
}

/// Whether only edges write this key.
fn is_reserved(key: &str) -> bool {
    key.strip_prefix(RESERVED)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn reserved(what: &'static str, requested: &str) -> Forbidden {
    Forbidden::Reserved {
        what,
        requested: requested.to_owned(),
    }
}

/// The allowed values, for an error message.
fn list(all: impl Iterator<Item = String>) -> String {
    let mut distinct: Vec<String> = Vec::new();
    for value in all {
        if !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    let more = distinct.len().saturating_sub(MAX_LISTED);
    distinct.truncate(MAX_LISTED);
    match (distinct.is_empty(), more) {
        (true, _) => "none is".into(),
        (false, 0) => format!("allowed: {}", distinct.join(", ")),
        (false, more) => format!("allowed: {} and {more} more", distinct.join(", ")),
    }
}

#[cfg(test)]
mod tests;
