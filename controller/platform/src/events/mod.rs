//! Rooms' events and attendance. They are in the rooms' journals (`roomlog::journal`), where the leader reads them.
//!
//! * `delivery`: offers them to webhooks, and ends the journals of empty rooms.
//! * `redelivery`: sends a webhook what it has not accepted within a day.
//! * [`ending`]: when a class ends, and when the events of an outage are merged.

mod delivery;
pub mod ending;
mod redelivery;

use std::time::Duration;

use futures_util::future::join_all;
use longspan_api::{self as api, Page};
use longspan_clock::unix_ms;
use longspan_core::state::{key::GroupId, prepared::Prepared, query};
use longspan_proto::{
    control::{
        self, Attendee, GroupQuery, GroupReply, HistoryPage, JournalPage, answer::Reply,
        group_query::Request,
    },
    ids::RoomName,
};
use longspan_store::Collection;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use crate::{
    Error,
    backbone::Backbone,
    classes::{Classes, class::Label},
    context::Context,
    erasures::Erasures,
    rooms::Rooms,
    webhooks::{Webhooks, payload},
};

/// How long a group's leader has to answer. A message takes two commits.
const GROUP_TIMEOUT: Duration = Duration::from_secs(3);
/// A request waits this many times this long for a group's leader: relays report a new one within seconds.
const LEADER_CHECKS: usize = 45;
const LEADER_CHECK: Duration = Duration::from_millis(100);

/// The time that edges need to report what happened before a room's end, in ms: at least, and if one is lost.
const REPORTED_MS: u64 = 300;
const LOST_MS: u64 = 15_000;
/// How long a request waits for those reports, and how often it looks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const SETTLE_CHECK: Duration = Duration::from_millis(150);

/// Bounds the concurrent queries to groups, so that they cannot fill a relay's session.
static QUERIES: Semaphore = Semaphore::const_new(128);

/// The rooms' journals and message logs, which their placement groups keep.
pub struct RoomLogs {
    pub(crate) backbone: Backbone,
    pub(crate) cx: Context,
    pub(crate) prepared: Collection<Prepared>,
    pub(crate) rooms: Rooms,
    webhooks: Webhooks,
    classes: Classes,
    erasures: Erasures,
}

impl RoomLogs {
    pub(crate) fn new(
        cx: &Context,
        rooms: &Rooms,
        webhooks: &Webhooks,
        classes: &Classes,
        erasures: &Erasures,
    ) -> RoomLogs {
        RoomLogs {
            backbone: cx.backbone.clone(),
            cx: cx.clone(),
            prepared: rooms.tables.prepared.clone(),
            rooms: rooms.clone(),
            webhooks: webhooks.clone(),
            classes: classes.clone(),
            erasures: erasures.clone(),
        }
    }

    /// The placement group of a room. Waits a moment if that has no leader.
    pub(super) async fn group_of(&self, room: &RoomName) -> Result<Option<GroupId>, Error> {
        let mut checks = 0;
        loop {
            let name = room.clone();
            let found = self.backbone.inspect(move |state| {
                let group = query::group_of_room(state, &name)?;
                Some((group, query::group_leader(state, group).is_some()))
            });
            let found = found.await?;
            if checks == LEADER_CHECKS || !matches!(found, Some((_, false))) {
                return Ok(found.map(|it| it.0));
            }
            checks += 1;
            sleep(LEADER_CHECK).await;
        }
    }

    /// Sends a request to the leader of a placement group.
    pub(super) async fn query_group(
        &self,
        group: GroupId,
        room: Option<&RoomName>,
        request: Request,
    ) -> Result<GroupReply, Error> {
        let unavailable = |why: &str| Error::Unavailable(format!("placement group {group}: {why}"));
        let _permit = QUERIES.acquire().await;
        let writes = match &request {
            Request::Publish(_) | Request::HoldUntilMs(1..) => Some(true),
            Request::State(_) | Request::History(HistoryPage { to_ms: 0, .. }) => Some(false),
            _ => None,
        };
        let name = room.cloned().zip(writes);
        let known = self.backbone.inspect(move |state| {
            let after_ms = name.map_or(0, |(room, writes)| {
                query::class_after_ms(state, &room, writes)
            });
            Some((query::group_leader(state, group)?.0.clone(), after_ms))
        });
        let (leader, class_after_ms) = known
            .await?
            .ok_or_else(|| unavailable("it has no leader"))?;
        let query = control::query::Request::Group(GroupQuery {
            group: group.0,
            tenant: room.map(|it| it.tenant.to_string()).unwrap_or_default(),
            room: room.map(|it| it.room.to_string()).unwrap_or_default(),
            request: Some(request),
            class_after_ms,
        });
        match self.backbone.query(&leader, query, GROUP_TIMEOUT).await {
            Ok(Reply::Group(reply)) => Ok(reply),
            Ok(_) => Err(unavailable("its leader sent an unexpected reply")),
            Err(why) => Err(unavailable(&format!("{leader}: {why}"))),
        }
    }

    /// Reads a page of each journal of a room, the oldest journal first. It outlasts the room in the store, and a room that
    /// is used again may be placed elsewhere, so all groups are asked.
    pub(crate) async fn journals(
        &self,
        room: &RoomName,
        page: JournalPage,
    ) -> Result<Vec<(GroupId, GroupReply)>, Error> {
        let own = self.group_of(room).await?;
        let groups = self.backbone.inspect(query::group_ids).await?;
        let is_known = self.rooms.control(room).await?.is_some();
        let mut queries = Vec::new();
        for group in &groups {
            queries.push(self.query_group(*group, Some(room), Request::Journal(page.clone())));
        }
        let (mut found, mut failure) = (Vec::new(), None);
        for (group, reply) in groups.into_iter().zip(join_all(queries).await) {
            match reply {
                Ok(reply) if reply.journal.is_some() => found.push((group, reply)),
                Ok(_) => {}
                Err(why) if own == Some(group) => return Err(why),
                Err(why) => failure = Some(why),
            }
        }
        if found.is_empty() && own.is_none() {
            let unknown = (!is_known).then(|| Error::NotFound(format!("room {room}")));
            failure.or(unknown).map_or(Ok(()), Err)?;
        }
        found.sort_by_key(|(_, it)| Some(it.journal.as_ref()?.status.as_ref()?.last_seq));
        Ok(found)
    }

    /// One page of a room's events.
    pub async fn room_events(
        &self,
        room: &RoomName,
        after: u64,
        limit: usize,
    ) -> Result<api::RoomEvents, Error> {
        let page = JournalPage {
            after,
            after_identity: None,
            limit: limit as u32,
        };
        let (mut events, mut has_more) = (Vec::new(), false);
        for (_, reply) in self.journals(room, page).await? {
            if !has_more {
                events.extend(reply.journal.unwrap_or_default().events);
                has_more = reply.has_more || events.len() > limit;
            }
        }
        let events = self.payloads(room, events).await?;
        let Page {
            items: events,
            next,
        } = Page::new(events, limit, has_more, |last| last.seq);
        Ok(api::RoomEvents { events, next })
    }

    /// An event as the API and webhooks have it, with the booking of its class.
    async fn payload(
        &self,
        room: &RoomName,
        event: control::RoomEvent,
    ) -> Result<api::RoomEvent, Error> {
        let label = self.classes.booking_of(room, event.class_ms).await?;
        let mut event = payload(room, event);
        if let Some(Label {
            id,
            title,
            metadata,
        }) = label
        {
            let data = &mut event.data;
            (data.class, data.class_title, data.class_metadata) = (Some(id), title, metadata);
        }
        Ok(event)
    }

    async fn payloads(
        &self,
        room: &RoomName,
        events: Vec<control::RoomEvent>,
    ) -> Result<Vec<api::RoomEvent>, Error> {
        let mut payloads = Vec::new();
        for event in events {
            payloads.push(self.payload(room, event).await?);
        }
        Ok(payloads)
    }

    /// The event with this ID, if the room still has it.
    pub async fn event(&self, room: &RoomName, id: &str) -> Result<Option<api::RoomEvent>, Error> {
        let seq: Option<u64> = id.rsplit('_').next().and_then(|seq| seq.parse().ok());
        let page = self
            .room_events(room, seq.unwrap_or(0).saturating_sub(1), 1)
            .await?;
        Ok(page.events.into_iter().find(|event| event.id == id))
    }

    /// Everybody's time in a room. Just after its end, this waits until the result is final.
    pub async fn attendance(&self, room: &RoomName) -> Result<api::Attendance, Error> {
        let ended_ms = self
            .rooms
            .control(room)
            .await?
            .map_or(0, |control| control.ended_ms);
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let now_ms = unix_ms();
            let attendees = self.attendees(room).await?;
            let is_leaving = |attendee: &Attendee| {
                !attendee.sessions.is_empty() && attendee.joined_ms <= ended_ms
            };
            let is_final = match now_ms.abs_diff(ended_ms) {
                ..REPORTED_MS => false,
                REPORTED_MS..LOST_MS => !attendees.iter().any(is_leaving),
                _ => true,
            };
            if is_final {
                let participants = attendees
                    .into_iter()
                    .map(|stored| attendee(stored, unix_ms()))
                    .collect();
                return Ok(api::Attendance {
                    participants,
                    missing: Vec::new(),
                });
            } else if Instant::now() >= deadline {
                return Err(Error::Unavailable(format!(
                    "room {room} has ended, but an edge has not reported its participants' leaves; retry in 10 s"
                )));
            }
            sleep(SETTLE_CHECK).await;
        }
    }

    /// The participants in a room's newest journal.
    pub(crate) async fn attendees(&self, room: &RoomName) -> Result<Vec<Attendee>, Error> {
        let page = |after: &str| JournalPage {
            after: 0,
            after_identity: Some(after.to_owned()),
            limit: u32::MAX,
        };
        let mut participants: Vec<Attendee> = Vec::new();
        let mut next = self.journals(room, page("")).await?.pop();
        while let Some((group, reply)) = next.take() {
            let moved = || Error::Unavailable(format!("room {room} has just been moved"));
            participants.extend(reply.journal.ok_or_else(moved)?.attendees);
            if let Some(last) = participants.last().filter(|_| reply.has_more) {
                let request = Request::Journal(page(&last.identity));
                next = Some((group, self.query_group(group, Some(room), request).await?));
            }
        }
        Ok(participants)
    }
}

fn attendee(it: Attendee, now_ms: u64) -> api::Attendee {
    let is_present = !it.sessions.is_empty();
    let running_ms = u64::from(is_present) * now_ms.saturating_sub(it.joined_ms);
    api::Attendee {
        identity: it.identity,
        name: it.name,
        first_joined_ms: it.first_joined_ms,
        last_left_ms: (!is_present).then_some(it.left_ms),
        joins: it.joins,
        duration_s: it.total_ms.saturating_add(running_ms) as f64 / 1e3,
    }
}
