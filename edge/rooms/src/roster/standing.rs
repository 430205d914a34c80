//! The role of a user whom somebody wants to moderate, and the owner of a stream's name. Edges exchange this. Pure.

use longspan_access::auth::Denied;
use longspan_proto::user_token::Role;
use prost::{Message, Oneof};

/// Whom an action concerns.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Target {
    /// A user.
    #[prost(string, tag = 4)]
    Identity(String),
    /// The owner of a stream's name, and its publisher.
    #[prost(string, tag = 5)]
    Stream(String),
}

/// What edges know of a [`Target`].
#[derive(Clone, Message)]
pub struct Standing {
    /// The name of its role; empty: it has not been in the room, or only with a stream key.
    #[prost(string, tag = 1)]
    role: String,
    /// The owner of the stream's name is present.
    #[prost(bool, tag = 2)]
    pub(crate) has_owner: bool,
    /// Some teacher is present.
    #[prost(bool, tag = 3)]
    pub(super) has_teacher: bool,
    /// When it last joined, Unix ms; 0: never.
    #[prost(uint64, tag = 4)]
    pub(crate) joined_ms: u64,
}

impl Standing {
    pub(crate) fn rank(&self) -> Option<Role> {
        self.role.parse().ok()
    }

    pub(super) fn add_visit(&mut self, rank: Option<Role>, joined_ms: u64) {
        self.joined_ms = self.joined_ms.max(joined_ms);
        if let Some(highest) = rank.and_then(|rank| self.rank().max(Some(rank))) {
            highest.name().clone_into(&mut self.role);
        }
    }

    /// Adds what another edge knows.
    pub(crate) fn merge(mut self, other: Standing) -> Standing {
        self.add_visit(other.rank(), other.joined_ms);
        self.has_owner |= other.has_owner;
        self.has_teacher |= other.has_teacher;
        self
    }

    /// Whether a moderator of this rank may act on the target. A stranger may be the class's teacher, so it can be
    /// restricted only while a teacher is there to undo that.
    pub(crate) fn check(&self, moderator: Role, restricts: bool) -> Result<(), Denied> {
        let own = moderator.name();
        let why = match self.rank() {
            Some(rank) if rank > moderator => {
                format!("the role {own} cannot moderate the role {}", rank.name())
            }
            None if restricts && !self.has_teacher => format!(
                "while no teacher is present, the role {own} can restrict only users who have been in this class"
            ),
            _ => return Ok(()),
        };
        Err(Denied::Forbidden(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roster::{Roster, Session};

    #[test]
    fn an_assistant_moderates_no_teacher_and_without_one_no_stranger() {
        let mut roster = Roster::default();
        let mut join = |identity, rank, published: Option<&str>| {
            let session = Session {
                rank: Some(rank),
                published: published.map(|name| name.parse().unwrap()),
                ..Session::default()
            };
            roster.open((identity, ""), session, None, 0, drop)
        };
        let teacher = join("ms-li", Role::Teacher, Some("board"));
        let student = join("anna", Role::Student, None);
        join("mr-wu", Role::Assistant, None);
        let may = |roster: &Roster, target, restricts| {
            let standing = roster.standing(&target);
            standing.check(Role::Assistant, restricts).is_ok()
        };
        let users = |roster: &Roster, restricts| {
            ["ms-li", "anna", "mr-wu", "stranger"]
                .map(|name| may(roster, Target::Identity(name.into()), restricts))
        };
        assert_eq!(users(&roster, true), [false, true, true, true]);
        let streams = ["board", "ms-li-screen", "anna"];
        let streams = streams.map(|name| may(&roster, Target::Stream(name.into()), true));
        assert_eq!(streams, [false, false, true]);

        roster.close("ms-li", teacher, 0);
        roster.close("anna", student, 0);
        roster.sweep(None, 60_000, drop);
        assert_eq!(users(&roster, true), [false, true, true, false]);
        assert_eq!(users(&roster, false), [false, true, true, true]);
    }
}
