//! Ends the booked classes that are over.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use longspan_clock::unix_ms;
use longspan_core::state::{controls::resource::Control, query};
use longspan_proto::{
    control::{JournalPage, JournalStatus, group_query::Request},
    ids::RoomName,
};
use tokio::time::sleep;

use crate::{
    Error,
    events::{RoomLogs, ending::booked_end},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent ends. Many classes end on the hour.
const ENDS: usize = 32;

impl RoomLogs {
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

    /// `used_ms`: when each class that overruns was last seen with sessions. The journal lacks users without tokens.
    async fn end_those_over(&self, used_ms: &mut BTreeMap<RoomName, u64>) -> Result<(), Error> {
        let (controls, now_ms) = (&self.rooms.tables.controls, unix_ms());
        let due: BTreeMap<_, _> = (controls.read().await?.find(Control::SCHEDULED))
            .filter(|(_, control)| booked_end(None, control, 0, now_ms).is_some())
            .map(|(room, control)| (room.clone(), control.clone()))
            .collect();
        used_ms.retain(|room, _| due.contains_key(room));
        if due.is_empty() {
            return Ok(());
        }
        let rooms = Vec::from_iter(due.keys().cloned());
        let known = self.backbone.inspect(move |state| {
            let has_sessions = |room: &RoomName| query::room_activity(state, room).has_sessions;
            let (used, mut empty): (Vec<_>, Vec<_>) = rooms.into_iter().partition(has_sessions);
            let unseen = query::with_unseen_users(state, empty.clone());
            empty.retain(|room| {
                !unseen.contains(room) && !query::room_activity(state, room).is_uncertain
            });
            (used, empty)
        });
        let (used, empty) = known.await?;
        used_ms.extend(used.into_iter().map(|room| (room, now_ms)));
        let ends = empty.iter().map(|room| {
            let used_ms = used_ms.get(room).copied().unwrap_or(0);
            self.end_if_over(room, &due[room], used_ms).boxed()
        });
        let ended = stream::iter(Vec::from_iter(ends)).buffer_unordered(ENDS);
        ended.collect::<Vec<_>>().await.into_iter().collect()
    }

    async fn end_if_over(
        &self,
        room: &RoomName,
        control: &Control,
        used_ms: u64,
    ) -> Result<(), Error> {
        let journal = self.journal_status(room).await?;
        match booked_end(journal.as_ref(), control, used_ms, unix_ms()) {
            Some(at_ms) => self.rooms.end_class(room, control.ended_ms, at_ms).await,
            None => Ok(()),
        }
    }

    async fn journal_status(&self, room: &RoomName) -> Result<Option<JournalStatus>, Error> {
        let name = room.clone();
        let group = (self.backbone).inspect(move |state| query::group_of_room(state, &name));
        let Some(group) = group.await? else {
            return Ok(None);
        };
        let request = Request::Journal(JournalPage::default());
        let reply = self.query_group(group, Some(room), request).await?;
        Ok(reply.journal.and_then(|journal| journal.status))
    }
}
