//! Ends the booked classes that are over.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use longspan_clock::unix_ms;
use longspan_core::state::{State, controls::resource::Control, query};
use longspan_proto::ids::RoomName;
use longspan_room::{Request, schedule};
use tokio::time::sleep;

use crate::{
    Error,
    rooms::{Rooms, audit},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent ends. Many classes end on the hour.
const ENDS: usize = 32;

impl Rooms {
    /// Runs while this controller leads.
    pub(crate) async fn end_booked_classes(&self) {
        let mut used_ms = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            if let Err(why) = self.end_those_over(&mut used_ms).await {
                tracing::debug!(%why, "cannot end booked classes");
            }
        }
    }

    /// `used_ms`: when each class that overruns was last seen with users.
    async fn end_those_over(&self, used_ms: &mut BTreeMap<RoomName, u64>) -> Result<(), Error> {
        let now_ms = unix_ms();
        let mut due: BTreeMap<_, _> = (self.tables.controls.read().await?.find(Control::SCHEDULED))
            .filter(|(_, control)| schedule::is_time_up(&control.schedule, now_ms))
            .map(|(room, control)| (room.clone(), control.clone()))
            .collect();
        used_ms.retain(|room, _| due.contains_key(room));
        if due.is_empty() {
            return Ok(());
        }
        let rooms = Vec::from_iter(due.keys().cloned());
        let used = self
            .cx
            .backbone
            .inspect(move |state| possibly_used(state, rooms));
        for room in used.await? {
            due.remove(&room);
            used_ms.insert(room, now_ms);
        }
        let over = due.iter().filter(|(room, control)| {
            schedule::is_over(
                &control.schedule,
                used_ms.get(*room).copied().unwrap_or(0),
                now_ms,
            )
        });
        let ends =
            over.map(|(room, control)| self.end_class(room, control.ended_ms, now_ms).boxed());
        let ended = stream::iter(Vec::from_iter(ends)).buffer_unordered(ENDS);
        ended.collect::<Vec<_>>().await.into_iter().collect()
    }

    /// Ends the class that followed the end at `after_ms`, as of `at_ms`. The room stays open.
    pub(crate) async fn end_class(
        &self,
        room: &RoomName,
        after_ms: u64,
        at_ms: u64,
    ) -> Result<(), Error> {
        let author = self.cx.author("its class was over");
        let ended = self.cx.change_state(|tx| {
            let control = self.tables.controls.get(tx, room)?;
            if control.is_some_and(|it| it.ended_ms == after_ms) {
                let action =
                    (self.tables).decide(tx, room, Request::EndClass { after_ms }, at_ms)?;
                audit(tx, &author, room, &action, str::to_owned);
            }
            Ok(())
        });
        ended.await
    }
}

/// Those of these rooms that have users, or may have some behind a closed border.
fn possibly_used(state: &State, rooms: Vec<RoomName>) -> Vec<RoomName> {
    let (mut used, others): (Vec<_>, _) = rooms.into_iter().partition(|room| {
        let room = query::room_activity(state, room);
        room.has_sessions || room.is_uncertain
    });
    used.extend(query::with_unseen_users(state, others));
    used
}
