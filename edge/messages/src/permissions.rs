//! How a room's state changes what a token allows: the chat lock, the pen, the stage, breakout groups and polls (docs/developer/messages.md). Pure.

use longspan_access::{
    auth::Access,
    grants::{Forbidden, Grants, NAME},
};
use longspan_proto::{user_token::Role, wire::envelope::Class};
use longspan_roomlog::sheet_to_clear;
use longspan_rooms::groups::is_staff;

use crate::{
    classroom::{POLL, SEATS, STAGE, STATUS, TOTALS, VOTES, Vote, group_in},
    view::View,
    wire::{Body, Publish},
};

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
    /// See [`is_staff`].
    pub(crate) is_staff: bool,
    /// Its grants allow it to end a poll, for which it needs the totals.
    pub(crate) runs_polls: bool,
}

impl Permissions {
    /// Those of a user.
    pub fn of(access: &Access) -> Permissions {
        let grants = access.grants.clone();
        // An agent's token allows everything.
        let may_set = |topic, key| {
            grants != Grants::All && grants.check(Class::State, topic, Some(key)).is_ok()
        };
        let may_lock = may_set("room", CHAT_LOCK);
        let runs_polls = may_set("poll", POLL);
        Permissions {
            grants,
            is_assistant: access.role == Some(Role::Assistant),
            ignores_chat_lock: may_lock || access.is_admin || access.identity.is_empty(),
            is_staff: is_staff(access),
            runs_polls,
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
        if let Some(sheet) = key.and_then(|key| sheet_to_clear(class, topic, key, &message.body)) {
            return self.check_clearing(sheet);
        }
        match (self.check_grants(class, topic, key), topic, key) {
            (Ok(()), ..) => (self.check_state(member, message, view))
                .or_else(|why| is_committed().then_some(()).ok_or(why)),
            (Err(_), "stage", Some(key))
                if leaves_stage(member, message) && (view.get(key).is_some() || is_committed()) =>
            {
                Ok(())
            }
            (Err(_), "breakout", Some(key))
                if !self.grants.is_empty()
                    && key.strip_prefix(SEATS) == Some(member)
                    && (is_first_seat(member, key, message, view) || is_committed()) =>
            {
                Ok(())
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

    /// Clearing a sheet needs a grant for all its strokes, which covers its bundles. The pen is not enough.
    fn check_clearing(&self, sheet: &str) -> Result<(), Forbidden> {
        // A pattern matches both of these keys only if it matches every ID.
        ["*", ""].into_iter().try_for_each(|id| {
            let key = format!("{STROKES}{sheet}/{id}");
            self.grants.check(Class::State, BOARD, Some(&key))
        })
    }

    /// A grant for a member's vote covers its status. Only edges write totals.
    fn check_grants(&self, class: Class, topic: &str, key: Option<&str>) -> Result<(), Forbidden> {
        let (prefix, owner) = key.map_or(("", ""), |key| key.split_once('/').unwrap_or((key, "")));
        let is_reserved = |name| name == STATUS || name == TOTALS;
        if (class, topic, prefix) == (Class::State, STATUS, STATUS) {
            (self.grants).check(class, "vote", Some(&format!("{VOTES}{owner}")))
        } else if is_reserved(topic) || is_reserved(prefix) {
            Err(Forbidden::Key {
                requested: key.unwrap_or_default().to_owned(),
                topic: topic.to_owned(),
                allowed: format!("{STATUS} is reserved for statuses, and {TOTALS} for edges"),
            })
        } else {
            self.grants.check(class, topic, key)
        }
    }

    /// What the room's state forbids although the token allows it.
    fn check_state(&self, member: &str, message: &Publish, view: &View) -> Result<(), Forbidden> {
        let body = || Body::from_bytes(&message.body).to_json();
        if message.topic == "chat" && self.is_chat_locked(member, view) {
            return Err(Forbidden::ChatLocked);
        }
        if let Some(key) = &message.key
            && self.is_assistant
            && is_teachers(key, view)
        {
            return Err(Forbidden::Key {
                requested: key.clone(),
                topic: message.topic.clone(),
                allowed: "an assistant cannot moderate a teacher".to_owned(),
            });
        }
        if let Some(group) = group_in(&message.topic, body)
            && !self.is_staff
            && view.group_of(member).is_none_or(|own| own.name != group)
        {
            return Err(Forbidden::OtherGroup(group));
        }
        let key = message.key.as_deref().filter(|key| key.starts_with(VOTES));
        if let Some(key) = key {
            let vote = Vote::read(&body());
            // A teacher's vote may follow her poll so closely that this edge's view lacks that.
            let is_early = |vote: &Vote| view.poll().is_none_or(|poll| poll.id != vote.poll);
            let is_of_staff =
                self.is_staff && (message.body.is_empty() || vote.as_ref().is_some_and(is_early));
            // Clients of release 0.9 repeat their vote with each status.
            let is_exempt = is_of_staff || vote.as_ref() == view.vote(key);
            if !is_exempt && !view.poll().is_some_and(|poll| poll.accepts(vote.as_ref())) {
                return Err(Forbidden::PollEnded);
            }
        }
        Ok(())
    }

    /// Whether another has locked the chat, for all or for this member.
    pub(crate) fn is_chat_locked(&self, member: &str, view: &View) -> bool {
        let locks = |key: &str| {
            view.get(key)
                .is_some_and(|lock| lock.from != member && lock.body.to_json()["open"] == false)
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

/// Whether a message only says where its member is, or what its devices do. A member whose messages are muted may send it.
pub(crate) fn is_about_self(member: &str, message: &Publish) -> bool {
    let is_own = |prefix: &str| owner(message, prefix) == Some(member);
    is_own(&format!("{STATUS}/")) || is_own(SEATS) || leaves_stage(member, message)
}

/// Whether a member deletes its own place on the stage, which needs no grant.
pub(crate) fn leaves_stage(member: &str, message: &Publish) -> bool {
    owner(message, STAGE) == Some(member) && message.body.is_empty()
}

/// What follows the prefix in the key of a change of state.
fn owner<'a>(message: &'a Publish, prefix: &str) -> Option<&'a str> {
    let is_state = message.class == Class::State;
    let key = message.key.as_deref().filter(|_| is_state)?;
    key.strip_prefix(prefix)
}

/// Whether this is a teacher's place on the stage. Her page obeys it.
fn is_teachers(key: &str, view: &View) -> bool {
    let member = key.strip_prefix(STAGE);
    let introduction = member.and_then(|member| view.get(&format!("{NAME}/{member}")));
    introduction.is_some_and(|it| it.body.to_json()["role"] == Role::Teacher.name())
}

/// Whether a member without a group chooses one. Its `if` keeps it from choosing twice, also at two edges at once.
fn is_first_seat(member: &str, key: &str, message: &Publish, view: &View) -> bool {
    let revision = view.get(key).map_or(0, |seat| seat.revision);
    view.has_groups() && view.group_of(member).is_none() && message.expected == Some(revision)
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
