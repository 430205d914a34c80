//! How a room's state changes what a token allows: the chat lock, the pen and teachers' places on the stage (docs/developer/messages.md). Pure.

use longspan_access::{
    auth::Access,
    grants::{Forbidden, Grants, NAME},
};
use longspan_proto::{user_token::Role, wire::envelope::Class};
use serde_json::json;

use crate::{view::View, wire::Publish};

const CHAT_LOCK: &str = "room/chat";
const BOARD: &str = "board";
/// The keys of single strokes, and of bundles of them.
const STROKES: &str = "board/stroke/";
const BUNDLES: &str = "board/ink/";

/// What one member may publish.
#[derive(Debug)]
pub struct Permissions {
    grants: Grants,
    ignores_chat_lock: bool,
    is_assistant: bool,
}

impl Permissions {
    /// Those of a user.
    pub fn of(access: &Access) -> Permissions {
        let grants = access.grants.clone();
        // An agent's token allows everything.
        let may_lock =
            grants != Grants::All && grants.check(Class::State, "room", Some(CHAT_LOCK)).is_ok();
        Permissions {
            grants,
            is_assistant: access.role == Some(Role::Assistant),
            ignores_chat_lock: may_lock || access.is_admin || access.identity.is_empty(),
        }
    }

    /// Checks a message. If its number `is_committed`, the present state is ignored: the leader only repeats its answer.
    pub(crate) fn check(
        &self,
        member: &str,
        message: &Publish,
        view: &View,
        is_committed: impl Fn() -> bool,
    ) -> Result<(), Forbidden> {
        let (class, topic, key) = (message.class, &*message.topic, message.key.as_deref());
        match (self.grants.check(class, topic, key), topic, key) {
            (Ok(()), "chat", _) if self.is_chat_locked(member, view) && !is_committed() => {
                Err(Forbidden::ChatLocked)
            }
            (Ok(()), _, Some(key))
                if self.is_assistant && is_teachers(key, view) && !is_committed() =>
            {
                Err(Forbidden::Key {
                    requested: key.to_owned(),
                    topic: topic.to_owned(),
                    allowed: "an assistant cannot moderate a teacher".to_owned(),
                })
            }
            (Err(why), BOARD, Some(key))
                if !self.grants.is_empty() && is_drawing(member, class, key) =>
            {
                if self.allows_bundle(key) {
                    return Ok(());
                }
                check_pen(member, key, view, why)
                    .or_else(|why| is_committed().then_some(()).ok_or(why))
            }
            (checked, ..) => checked,
        }
    }

    /// Whether another has locked the chat, for all or for this member.
    pub(crate) fn is_chat_locked(&self, member: &str, view: &View) -> bool {
        let locks = |key: &str| {
            view.get(key)
                .is_some_and(|lock| lock.from != member && json!(lock.body)["open"] == false)
        };
        !self.ignores_chat_lock && (locks(CHAT_LOCK) || locks(&format!("{CHAT_LOCK}/{member}")))
    }

    /// A grant for strokes covers their bundles.
    fn allows_bundle(&self, key: &str) -> bool {
        key.strip_prefix(BUNDLES).is_some_and(|rest| {
            let stroke = format!("{STROKES}{rest}");
            self.grants
                .check(Class::State, BOARD, Some(&stroke))
                .is_ok()
        })
    }
}

/// Whether this is a teacher's place on the stage. Her page obeys it.
fn is_teachers(key: &str, view: &View) -> bool {
    let member = key.strip_prefix("stage/");
    let introduction = member.and_then(|member| view.get(&format!("{NAME}/{member}")));
    introduction.is_some_and(|it| json!(it.body)["role"] == Role::Teacher.name())
}

fn is_drawing(member: &str, class: Class, key: &str) -> bool {
    match class {
        Class::State => key.starts_with(STROKES) || key.starts_with(BUNDLES),
        Class::Ephemeral => key.strip_prefix("board/pen/") == Some(member),
        Class::Log => false,
    }
}

fn check_pen(
    member: &str,
    key: &str,
    view: &View,
    without_pen: Forbidden,
) -> Result<(), Forbidden> {
    view.get(&format!("room/pen/{member}")).ok_or(without_pen)?;
    match view.get(key) {
        Some(stroke) if stroke.from != member => Err(Forbidden::Key {
            requested: key.to_owned(),
            topic: BOARD.to_owned(),
            allowed: "the pen allows only the member's own strokes".to_owned(),
        }),
        _ => Ok(()),
    }
}
