//! The messages that each role may publish (docs/developer/classroom.md).

use longspan_proto::{
    user_token::Role,
    wire::envelope::Class::{self, Ephemeral, Log, State},
};

use super::{Grant, Pattern};

/// A topic, its classes and its keys.
type Row = (&'static str, &'static [Class], Option<&'static str>);

/// The classroom's chat, and that of LiveKit's SDKs.
const CHAT: &[Row] = &[
    ("chat", &[Log], None),
    ("lk.chat", &[Log], None),
    ("lk-chat-topic", &[Log], None),
];

const STUDENT: &[Row] = &[
    ("hand", &[State], Some("hand/$member")),
    ("vote", &[State], Some("vote/$member")),
];

const TEACHER: &[Row] = &[
    ("hand", &[State], Some("hand/*")),
    ("vote", &[State], Some("vote/*")),
    ("room", &[State], Some("room/*")),
    ("stage", &[State], Some("stage/*")),
    ("board", &[State, Ephemeral], Some("board/*")),
    ("caption", &[State, Ephemeral], Some("caption/*")),
    ("poll", &[State], Some("poll/*")),
    ("breakout", &[State], Some("breakout/*")),
    ("lk.transcription", &[Log, Ephemeral], None),
];

/// Whether the classroom gives this key a meaning. Its readers ignore the topic.
pub(super) fn is_classroom_key(key: &str) -> bool {
    let mut prefixes = TEACHER
        .iter()
        .filter_map(|(.., key)| key.as_ref()?.strip_suffix('*'));
    prefixes.any(|prefix| key.starts_with(prefix))
}

pub(super) fn grants(role: Role, identity: &str) -> Result<Vec<Grant>, String> {
    let grant = |(topic, classes, key): &Row| {
        let key = key.map(|key| Pattern::read(key, identity)).transpose()?;
        Ok(Grant {
            topic: Pattern::read(topic, identity)?,
            classes: Some(classes.to_vec()),
            keys: Some(Vec::from_iter(key)),
        })
    };
    let own = if role.teaches() { TEACHER } else { STUDENT };
    CHAT.iter().chain(own).map(grant).collect()
}
