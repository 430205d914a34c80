//! Keeps the log of a room whose state and messages were set ahead of its class (docs/decisions/room-policies.md).
//!
//! A group removes a log an hour after its last use, unless it is held. The hold is a lease in the log itself, so it
//! outlasts an outage of the controllers, and ends by itself if they forget the room.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use longspan_clock::unix_ms;
use longspan_core::state::{key::GroupId, prepared::Prepared, query};
use longspan_proto::{control::group_query::Request, ids::RoomName};
use tokio::time::{Instant, sleep};

use crate::{Error, events::RoomLogs};

/// How long a hold lasts, in ms.
const HOLD_MS: u64 = 7 * 24 * 3_600_000;
/// How often it is renewed: twice before a log that has lost it would be removed.
const RENEWAL: Duration = Duration::from_secs(20 * 60);
/// How often the prepared rooms are looked at.
const INTERVAL: Duration = Duration::from_secs(30);
/// How often the rooms with users are looked at.
const USE_CHECK: Duration = Duration::from_secs(1);
/// Concurrent renewals.
const RENEWALS: usize = 16;
/// How long a request waits for a room's group, which may have to be created, and how often it looks.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
const PLACEMENT_CHECK: Duration = Duration::from_millis(25);
/// How long the creation of a room waits for its group.
const HOME_TIMEOUT: Duration = Duration::from_secs(2);

impl RoomLogs {
    /// Waits a moment until a new room with a home has its group. Otherwise it gets that later.
    pub async fn await_home(&self, room: &RoomName) {
        let deadline = Instant::now() + HOME_TIMEOUT;
        while Instant::now() < deadline {
            let name = room.clone();
            match self
                .backbone
                .inspect(move |state| query::awaits_home(state, &name))
                .await
            {
                Ok(true) => sleep(PLACEMENT_CHECK).await,
                _ => return,
            }
        }
    }

    /// Gives a created room whose class is still to come a log, and holds it.
    pub(crate) async fn prepare(&self, room: &RoomName) -> Result<(), Error> {
        let name = room.clone();
        let needed = (self.backbone).inspect(move |state| query::preparation(state, &name));
        let Some(prepared) = needed.await? else {
            return Ok(());
        };
        let stored = (self.cx).change_state(|tx| Ok(self.prepared.put(tx, room, &prepared)?));
        stored.await?;
        let deadline = Instant::now() + PLACEMENT_TIMEOUT;
        loop {
            let held = match self.group_of(room).await? {
                Some(group) => self.hold(group, room, unix_ms() + HOLD_MS).await,
                None => Err(Error::Unavailable(format!(
                    "room {room} has no placement group yet; its log needs relays with storage within its residency"
                ))),
            };
            match held {
                Err(Error::Unavailable(_)) if Instant::now() < deadline => {
                    sleep(PLACEMENT_CHECK).await
                }
                held => return held,
            }
        }
    }

    /// Prepares the rooms in which users work ahead of a booked class. Runs while this controller leads.
    pub(crate) async fn hold_used(&self) {
        loop {
            sleep(USE_CHECK).await;
            let mut due = (self.backbone.inspect(query::preparations).await).unwrap_or_default();
            if let Ok(stored) = self.prepared.read().await {
                due.retain(|(room, prepared)| stored.get(room).is_none_or(|it| **it != *prepared));
            }
            let prepared =
                stream::iter(due).for_each_concurrent(RENEWALS, |(room, _)| async move {
                    if let Err(why) = self.prepare(&room).await {
                        tracing::debug!(%room, %why, "cannot keep the log of a booked class");
                    }
                });
            prepared.await;
        }
    }

    async fn hold(&self, group: GroupId, room: &RoomName, until_ms: u64) -> Result<(), Error> {
        let reply = self.query_group(group, Some(room), Request::HoldUntilMs(until_ms));
        match reply.await?.refusal {
            refusal if refusal.is_empty() => Ok(()),
            refusal => Err(Error::Refused(refusal)),
        }
    }

    /// Renews the holds, and releases those whose classes have begun or ended. Runs while this controller leads.
    pub(crate) async fn hold_prepared(&self) {
        let mut renewed = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            if let Ok(rooms) = self.prepared_rooms().await {
                let steps = rooms.into_iter().map(|room| {
                    let last = renewed.get(&room.name).copied();
                    self.follow(room, last).boxed()
                });
                let steps = stream::iter(Vec::from_iter(steps)).buffer_unordered(RENEWALS);
                renewed = steps
                    .collect::<Vec<_>>()
                    .await
                    .into_iter()
                    .flatten()
                    .collect();
            }
        }
    }

    async fn prepared_rooms(&self) -> Result<Vec<PreparedRoom>, Error> {
        let stored: Vec<_> = {
            let prepared = self.prepared.read().await?;
            let all = prepared.all();
            all.map(|(name, prepared)| (name.clone(), Prepared::clone(prepared)))
                .collect()
        };
        let rooms = self.backbone.inspect(move |state| {
            let rooms = stored.into_iter().map(|(name, prepared)| PreparedRoom {
                group: query::group_of_room(state, &name),
                awaits_class: query::awaits_class(state, &name, &prepared),
                name,
                prepared,
            });
            rooms.collect()
        });
        rooms.await
    }

    /// `last`, and the result: where and when the room's hold was renewed. What fails is tried again in the next round.
    async fn follow(
        &self,
        room: PreparedRoom,
        last: Option<Renewal>,
    ) -> Option<(RoomName, Renewal)> {
        if !room.awaits_class {
            if let Err(why) = self.release(&room).await {
                tracing::debug!(room = %room.name, %why, "cannot release a prepared room");
            }
            return None;
        }
        // A move does not take the hold along.
        let group = room.group?;
        if let Some(last) = last.filter(|(held_in, at)| *held_in == group && at.elapsed() < RENEWAL)
        {
            return Some((room.name, last));
        }
        let held = self.hold(group, &room.name, unix_ms() + HOLD_MS).await;
        held.ok().map(|()| (room.name, (group, Instant::now())))
    }

    async fn release(&self, room: &PreparedRoom) -> Result<(), Error> {
        if let Some(group) = room.group {
            self.hold(group, &room.name, 0).await?;
        }
        let deleted = self.cx.change(|tx| {
            // The room may have been created and prepared again. The next round holds it.
            if self.prepared.get(tx, &room.name)?.as_ref() == Some(&room.prepared) {
                self.prepared.delete(tx, &room.name)?;
            }
            Ok(())
        });
        deleted.await
    }
}

type Renewal = (GroupId, Instant);

struct PreparedRoom {
    name: RoomName,
    prepared: Prepared,
    group: Option<GroupId>,
    awaits_class: bool,
}
