//! Admits users to a room whose class has had its time (docs/decisions/bookings.md).

use std::time::Duration;

use longspan_access::auth::{Access, Denied};
use longspan_clock::unix_ms;
use longspan_proto::control::RoomState;
use longspan_room::{Request, schedule};
use tokio::time::{sleep, timeout};

use crate::{
    permit::Permit,
    room::Room,
    rooms::Rooms,
    roster::Target,
    survey::{Answer, Question},
};

/// Stands for the user in the audit record of an end.
const ACTOR: &str = "(schedule)";
/// The members of a class are no longer listed this long after its end, in ms. Those of the next wait for that.
const LEFT_MS: u64 = 1_500;
/// How long a room's state may take to show this edge's own end.
const SHOWN: Duration = Duration::from_secs(1);

impl Rooms {
    /// Ends the room's class if that is over. Otherwise refuses those who have come for the next one.
    pub(crate) async fn check_schedule(&self, permit: &Permit) -> Result<(), Denied> {
        let Some(room) = &permit.room else {
            return Ok(());
        };
        if room.with_control(|it| schedule::is_time_up(&it.schedule, unix_ms()))
            && !room.roster.lock().contains(&permit.access.identity)
        {
            Box::pin(self.enter_late(room, &permit.access)).await?;
        }
        let left_ms = room.with_control(|it| it.schedule.first().map(|_| it.ended_ms + LEFT_MS));
        if let Some(wait_ms @ 1..=LEFT_MS) = left_ms.map(|ms| ms.saturating_sub(unix_ms())) {
            Box::pin(sleep(Duration::from_millis(wait_ms))).await;
        }
        Ok(())
    }

    /// The class of an edge that does not answer cannot keep the next one from starting.
    async fn enter_late(&self, room: &Room, access: &Access) -> Result<(), Denied> {
        let (after_ms, classes) = room.with_control(|it| (it.ended_ms, it.schedule.clone()));
        let question = Question {
            limit: 1,
            target: Some(Target::Identity(access.identity.clone())),
            ..Question::default()
        };
        let (answers, _) = self.survey(room, &question).await;
        let mut answers = answers.iter().map(|(_, answer)| answer);
        let is_empty = |it: &Answer| it.participants.is_empty() && it.members == 0;
        let emptied_ms = room.roster.lock().left_ms;
        if answers.clone().all(is_empty) && schedule::is_over(&classes, emptied_ms, unix_ms()) {
            self.end_class(room, after_ms).await;
        }
        let has_attended = |it: &Answer| (it.standing.iter()).any(|it| it.joined_ms > after_ms);
        // The room's control decides about a token that names its class.
        let is_admitted = access.class.is_some()
            || access.is_admin
            || answers.any(has_attended)
            || !room.with_control(|it| schedule::is_next_due(&it.schedule, unix_ms()));
        is_admitted
            .then_some(())
            .ok_or(Denied::PreviousClassRunning)
    }

    /// Ends the class that followed the end at `after_ms`. Of the users who arrive together, only the first does that.
    async fn end_class(&self, room: &Room, after_ms: u64) {
        let _turn = room.ending.lock().await;
        let has_ended = |state: &RoomState| state.control.iter().any(|it| it.ended_ms != after_ms);
        let mut state = room.state();
        if state.borrow().as_deref().is_some_and(has_ended) {
            return;
        }
        let request = Request::EndClass { after_ms };
        match self.moderate(room, ACTOR, request, "its time was up").await {
            Ok(_) => {
                let shown = state.wait_for(|state| state.as_deref().is_some_and(has_ended));
                let _ = timeout(SHOWN, shown).await;
            }
            Err(why) => tracing::warn!(room = %room.name(), %why, "cannot end a booked class"),
        }
    }
}
