//! Where the classroom's messages name a member who did not write them (docs/developer/classroom.md).
//!
//! All of this is replicated behaviour: a change needs new [`Rules`](crate::Rules).

use bytes::Bytes;
use ciborium::Value;
use longspan_proto::wire::envelope::Envelope;

use super::keyed_state::KeyedState;

const NAME: &str = "longspan.name/";
/// Followed by the member, in addition to those of the basic rules.
pub(super) const PREFIXES: [&str; 5] = [
    "board/pen/",
    "breakout/to/",
    NAME,
    "room/chat/",
    "room/pen/",
];

/// Finds the mentions of one member.
pub(super) struct Mentions<'a> {
    identity: &'a str,
    /// The name that the room shows for the member.
    name: Option<String>,
}

impl<'a> Mentions<'a> {
    pub fn of(identity: &'a str, state: &KeyedState) -> Mentions<'a> {
        let name = state.get(&format!("{NAME}{identity}"));
        let name = name.and_then(|message| text(message, "name"));
        Mentions {
            identity,
            name: name.filter(|name| !name.is_empty()),
        }
    }

    /// The body without the member, if the message names it. It is empty if the whole message is about the member.
    pub fn remove(&self, message: &Envelope) -> Option<Bytes> {
        let key = message.key.as_deref()?;
        let is_about = if key == "room/mute" {
            return self.remove_exception(message);
        } else if key.starts_with("caption/") {
            let speaker = text(message, "speaker")?;
            speaker == self.identity || Some(speaker) == self.name
        } else {
            PREFIXES.contains(&key.strip_suffix(self.identity)?)
        };
        is_about.then(Bytes::new)
    }

    /// The others stay muted.
    fn remove_exception(&self, message: &Envelope) -> Option<Bytes> {
        let mut body = ciborium::from_reader(&message.body[..]).ok()?;
        let except = field(&mut body, "except")?.as_array_mut()?;
        let before = except.len();
        except.retain(|member| member.as_text() != Some(self.identity));
        if except.len() == before {
            return None;
        }
        let mut rest = Vec::new();
        // An unusual encoding can grow, and exceed the limit of a body.
        if ciborium::into_writer(&body, &mut rest).is_err() || rest.len() > message.body.len() {
            rest.clear();
        }
        Some(rest.into())
    }
}

fn text(message: &Envelope, name: &str) -> Option<String> {
    let mut body = ciborium::from_reader(&message.body[..]).ok()?;
    field(&mut body, name)?.as_text().map(str::to_owned)
}

fn field<'a>(body: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let mut fields = body.as_map_mut()?.iter_mut();
    fields.find_map(|(key, value)| (key.as_text() == Some(name)).then_some(value))
}
