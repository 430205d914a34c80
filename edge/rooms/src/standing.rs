//! The checks that depend on who else is in a room, at any edge: nobody moderates a higher role, or takes another's name.

use longspan_access::{CONTROLLER_WAIT, auth::Denied};
use longspan_proto::{
    own_stream::{is_own, is_owner},
    user_token::Role,
};
use prost::{Message, Oneof};

use crate::{
    permit::Permit,
    room::{Room, origin},
    rooms::Rooms,
    survey::Question,
};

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
    pub(crate) has_teacher: bool,
}

impl Standing {
    pub(crate) fn rank(&self) -> Option<Role> {
        self.role.parse().ok()
    }

    pub(crate) fn add_rank(&mut self, rank: Option<Role>) {
        if let Some(highest) = rank.and_then(|rank| self.rank().max(Some(rank))) {
            highest.name().clone_into(&mut self.role);
        }
    }

    /// Whether a moderator of this rank may act on the target. A stranger may be the class's teacher, so it can be
    /// restricted only while a teacher is there to undo that.
    fn check(&self, moderator: Role, restricts: bool) -> Result<(), Denied> {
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

impl Rooms {
    /// Checks whether a moderator of this rank may act on `target`. `restricts`: the action takes something from it.
    pub async fn check_rank(
        &self,
        room: &Room,
        moderator: Role,
        target: Target,
        restricts: bool,
    ) -> Result<(), Denied> {
        if moderator == Role::Teacher {
            return Ok(());
        }
        let mut standing = room.roster.lock().standing(&target);
        // The owner of a stream's name need not be its publisher.
        if standing.rank().is_none() || matches!(target, Target::Stream(_)) {
            standing = self.standing(room, target).await;
        }
        standing.check(moderator, restricts)
    }

    /// Refuses a publisher without `roomAdmin` the name of another participant who is present.
    pub(crate) async fn check_name(&self, permit: &Permit) -> Result<(), Denied> {
        let (Some(room), Some(stream)) = (&permit.room, permit.published()) else {
            return Ok(());
        };
        let access = &permit.access;
        // The backend has chosen the name of a stream key, and an open edge lets anyone publish.
        if access.is_admin
            || access.signer.is_none()
            || is_own(stream, &access.identity)
            || is_owner(stream, &access.identity)
        {
            return Ok(());
        }
        // The claim decides about a stream that is live, so a publisher whose edge has failed does not wait for that edge.
        let state = room.state().borrow().clone();
        if state.is_some_and(|state| origin(&state, stream).is_some()) {
            return Ok(());
        }
        let target = Target::Stream(stream.to_string());
        match Box::pin(self.standing(room, target)).await.has_owner {
            true => Err(Denied::Forbidden(format!(
                "the stream name {stream} belongs to another participant"
            ))),
            false => Ok(()),
        }
    }

    /// What the room's edges know together, as far as they respond.
    async fn standing(&self, room: &Room, target: Target) -> Standing {
        room.known(CONTROLLER_WAIT).await;
        let question = Question {
            target: Some(target),
            ..Question::default()
        };
        let (answers, _) = self.survey(room, &question).await;
        let mut all = Standing::default();
        for standing in answers.into_iter().filter_map(|(_, it)| it.standing) {
            all.add_rank(standing.rank());
            all.has_owner |= standing.has_owner;
            all.has_teacher |= standing.has_teacher;
        }
        all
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
