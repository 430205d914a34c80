//! The checks that depend on who else is in a room, at any edge: nobody moderates a higher role, or takes another's name.

use longspan_access::{CONTROLLER_WAIT, auth::Denied};
use longspan_proto::{
    own_stream::{is_own, is_owner},
    user_token::Role,
};

use crate::{
    permit::Permit,
    room::{Room, origin},
    rooms::Rooms,
    roster::{Standing, Target},
    survey::Question,
};

impl Rooms {
    /// Checks whether a moderator with this identity and rank may act on `target`. `restricts`: the action takes something from it.
    pub async fn check_rank(
        &self,
        room: &Room,
        (actor, moderator): (&str, Role),
        target: Target,
        restricts: bool,
    ) -> Result<(), Denied> {
        if moderator == Role::Teacher {
            return Ok(());
        }
        if matches!(&target, Target::Identity(identity) if identity == actor) {
            let why = "only a teacher can change its own restrictions";
            return Err(Denied::Forbidden(why.to_owned()));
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
        let all = answers
            .into_iter()
            .filter_map(|(_, answer)| answer.standing);
        all.fold(Standing::default(), Standing::merge)
    }
}
