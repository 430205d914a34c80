//! Offers the journals' events to webhooks and to [classes](crate::classes), and ends the journals of empty rooms.
//!
//! The leader polls the groups for journals with work. A delivery commits its webhook's cursor to the journal.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, future::join_all, stream};
use longspan_clock::unix_ms;
use longspan_core::state::{controls::resource::Control, key::GroupId, query};
use longspan_proto::{
    control::{
        JournalChange, JournalPage, JournalStatus, RoomEnd, WebhookCursor, group_query::Request,
        journal_change::Change,
    },
    ids::RoomName,
};
use tokio::time::sleep;

use super::RoomLogs;
use crate::{
    Error, classes,
    webhooks::{Delivery, Source, count, payload},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For every so many groups the interval grows by as much again, which bounds the polls per second.
const GROUPS_PER_INTERVAL: usize = 64;
/// Events per commit of a cursor: at most this many are delivered again after a failover.
const PAGE: u32 = 64;
/// A room that opened by itself ends when it has been empty for this long, in ms.
const EMPTY_MS: u64 = 20_000;
/// The same for a created room, which may have breaks.
const CREATED_EMPTY_MS: u64 = 3_600_000;

/// The events of one room for one webhook.
struct Backlog {
    group: GroupId,
    room: RoomName,
    webhook: String,
    /// As of the poll.
    cursor: u64,
}

impl RoomLogs {
    /// The journals' events, for the dispatcher.
    pub(crate) fn deliveries(&self) -> Source<'_> {
        let delivery = move |backlog: Backlog| Delivery {
            // A tenant's classes wait only for each other.
            webhook: match backlog.webhook.as_str() {
                classes::CURSOR => format!("{}{}", backlog.webhook, backlog.room.tenant),
                webhook => webhook.to_owned(),
            },
            subject: backlog.room.to_string(),
            run: self.deliver_until_erased(backlog).boxed(),
        };
        let polls = stream::repeat(()).then(|()| self.poll_journals());
        polls
            .map(move |due| due.into_iter().map(delivery).collect())
            .boxed()
    }

    /// The deliveries that are due, those of the oldest events first.
    async fn poll_journals(&self) -> Vec<Backlog> {
        sleep(POLL_INTERVAL).await;
        let groups = self.backbone.inspect(query::groups_with_journals).await;
        let (groups, mut polls) = (groups.unwrap_or_default(), Vec::new());
        sleep(POLL_INTERVAL * (groups.len().saturating_sub(1) / GROUPS_PER_INTERVAL) as u32).await;
        for group in groups {
            polls.push(self.poll_group(group));
        }
        let polled = join_all(polls).await;
        let mut due: Vec<_> = polled.into_iter().flatten().flatten().collect();
        due.sort_by_key(|delivery| delivery.cursor);
        due
    }

    async fn poll_group(&self, group: GroupId) -> Result<Vec<Backlog>, Error> {
        let (mut due, mut after) = (Vec::new(), None);
        loop {
            let request = Request::Pending(Default::default());
            let reply = self.query_group(group, after.as_ref(), request).await?;
            let mut checks = Vec::new();
            for status in reply.pending {
                if let (Ok(tenant), Ok(room)) = (status.tenant.parse(), status.room.parse()) {
                    let room = after.insert(RoomName { tenant, room });
                    checks.push(self.check_journal(group, room.clone(), status));
                }
            }
            let is_last = !reply.has_more || checks.is_empty();
            due.extend(join_all(checks).await.into_iter().flatten().flatten());
            if is_last {
                return Ok(due);
            }
        }
    }

    /// A room whose users are cut off is not empty.
    async fn is_unheard(&self, room: &RoomName) -> Result<bool, Error> {
        let room = room.clone();
        self.cx
            .backbone
            .inspect(move |state| query::is_unheard(state, &room))
            .await
    }

    /// Records what all webhooks have received, and the room's end. Returns the deliveries that are due.
    async fn check_journal(
        &self,
        group: GroupId,
        room: RoomName,
        status: JournalStatus,
    ) -> Result<Vec<Backlog>, Error> {
        let control = self.rooms.control(&room).await?.unwrap_or_default();
        // The permissions go first, so that a leader that dies in between finds the room again.
        if let Some(reason) = end_reason(&status, &control, unix_ms())
            && (reason == "ended" || !self.is_unheard(&room).await?)
            && let until_ms = permissions_end(&status, &control)
            && self.rooms.end_permissions(&room, until_ms).await.is_ok()
        {
            let end = RoomEnd {
                last_seq: status.last_seq,
                reason: reason.into(),
                at_ms: 0,
            };
            self.change_journal(group, &room, Change::End(end)).await?;
        }
        let has_class = status.class_seq > cursor(&status, classes::CURSOR);
        let webhooks = self.webhooks.ids(&room.tenant)?.into_iter();
        let mut due: Vec<_> = webhooks
            .chain(has_class.then(|| classes::CURSOR.to_owned()))
            .map(|webhook| Backlog {
                group,
                room: room.clone(),
                cursor: cursor(&status, &webhook),
                webhook,
            })
            .collect();
        let seq = due
            .iter()
            .map(|it| it.cursor)
            .fold(status.last_seq, u64::min);
        if seq > status.settled {
            let webhook = String::new();
            let settled = Change::Delivered(WebhookCursor { webhook, seq });
            self.change_journal(group, &room, settled).await?;
        }
        due.retain(|it| it.cursor < status.last_seq);
        Ok(due)
    }

    async fn change_journal(
        &self,
        group: GroupId,
        room: &RoomName,
        change: Change,
    ) -> Result<(), Error> {
        let change = Some(change);
        let request = Request::Change(JournalChange { change });
        self.query_group(group, Some(room), request).await.map(drop)
    }

    /// A delivery holds a page of events, for a day if its webhook fails.
    async fn deliver_until_erased(&self, backlog: Backlog) -> Result<(), Error> {
        let erased = self.webhooks.erased(backlog.room.clone());
        tokio::select! {
            biased;
            () = erased => Ok(()),
            delivered = self.deliver(backlog) => delivered,
        }
    }

    /// Delivers events until there are no more.
    async fn deliver(&self, backlog: Backlog) -> Result<(), Error> {
        let Backlog {
            group,
            room,
            webhook,
            cursor: mut after,
        } = backlog;
        if webhook == classes::CURSOR {
            let seq = self.classes.collect(self, group, &room, after).await?;
            let collected = Change::Delivered(WebhookCursor { webhook, seq });
            return self.change_journal(group, &room, collected).await;
        }
        loop {
            let request = Request::Journal(JournalPage {
                after,
                after_identity: None,
                limit: PAGE,
            });
            let reply = self.query_group(group, Some(&room), request).await?;
            let journal = reply.journal.unwrap_or_default();
            let status = journal.status.unwrap_or_default();
            // The delivery before this one may have ended after the poll.
            after = after.max(cursor(&status, &webhook));
            let before = after;
            for event in journal.events {
                if event.seq <= before {
                    continue;
                }
                if after == before
                    && let lost @ 1.. = event.seq - after - 1
                {
                    tracing::warn!(%room, webhook.id = webhook, lost, "undelivered events exceeded the journal's size limit");
                    count("dropped", lost);
                }
                after = event.seq;
                self.webhooks
                    .send(&room, &webhook, &payload(&room, event))
                    .await?;
            }
            // A recovered group skips numbers.
            if !reply.has_more {
                after = after.max(status.last_seq);
            }
            if after > before {
                let (webhook, seq) = (webhook.clone(), after);
                let delivered = Change::Delivered(WebhookCursor { webhook, seq });
                self.change_journal(group, &room, delivered).await?;
            }
            if !reply.has_more {
                return Ok(());
            }
        }
    }
}

fn cursor(status: &JournalStatus, webhook: &str) -> u64 {
    let own = status.cursors.iter().find(|it| it.webhook == webhook);
    own.map_or(0, |it| it.seq).max(status.settled)
}

/// Why the room ends now, if it does. Its participants leave first.
fn end_reason(status: &JournalStatus, control: &Control, now_ms: u64) -> Option<&'static str> {
    if status.started_ms == 0 || !status.is_empty {
        return None;
    }
    if control.ended_ms > status.started_ms {
        return Some("ended");
    }
    let limit = match control.is_created() {
        true => CREATED_EMPTY_MS,
        false => EMPTY_MS,
    };
    (now_ms.saturating_sub(status.changed_ms) >= limit).then_some("empty")
}

/// The permissions that were set up to this time end with the class. Later ones were set for the next class.
fn permissions_end(status: &JournalStatus, control: &Control) -> u64 {
    // `room end` has ended them itself, and a visit before the start time is not the class that they were set for.
    match control.ended_ms > status.started_ms || control.is_before_start(status.changed_ms) {
        true => 0,
        false => status.changed_ms + EMPTY_MS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_for_the_next_class_outlast_the_end_of_this_one() {
        let status = JournalStatus {
            started_ms: 100,
            changed_ms: 200,
            ..JournalStatus::default()
        };
        for (created_ms, ended_ms, starts_ms, until_ms) in [
            (0, 0, None, 200 + EMPTY_MS),
            (50, 40, Some(150), 200 + EMPTY_MS),
            (50, 0, Some(300), 0),
            (160, 150, None, 0),
        ] {
            let control = Control {
                created_ms,
                ended_ms,
                starts_ms,
                ..Control::default()
            };
            assert_eq!(permissions_end(&status, &control), until_ms, "{control:?}");
        }
    }

    #[test]
    fn an_empty_room_ends_when_it_was_ended_or_has_been_empty_for_long() {
        let mut status = JournalStatus {
            started_ms: 100,
            changed_ms: 200,
            is_empty: true,
            ..JournalStatus::default()
        };
        let control = |created_ms, ended_ms| Control {
            created_ms,
            ended_ms,
            ..Control::default()
        };
        for (control, empty_ms, reason) in [
            (control(0, 0), EMPTY_MS - 1, None),
            (control(0, 0), EMPTY_MS, Some("empty")),
            (control(50, 0), CREATED_EMPTY_MS - 1, None),
            (control(50, 0), CREATED_EMPTY_MS, Some("empty")),
            (control(50, 150), 0, Some("ended")),
            (control(160, 150), 0, Some("ended")),
            (control(50, 40), 0, None),
        ] {
            assert_eq!(end_reason(&status, &control, 200 + empty_ms), reason);
        }
        status.is_empty = false;
        assert_eq!(end_reason(&status, &control(50, 150), 200), None);
    }
}
