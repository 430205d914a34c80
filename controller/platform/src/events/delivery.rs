//! Offers the journals' events to webhooks and to [classes](crate::classes), and ends the journals of empty rooms.
//!
//! The leader polls the groups for journals with work. A delivery commits its webhook's cursor to the journal.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::{FutureExt, StreamExt, future::join_all, stream};
use longspan_clock::unix_ms;
use longspan_core::state::{controls::resource::Control, key::GroupId, query};
use longspan_proto::{
    control::{
        GroupErasure, JournalChange, JournalPage, JournalStatus, WebhookCursor,
        group_query::Request, journal_change::Change,
    },
    ids::RoomName,
};
use tokio::time::sleep;

use super::{
    RoomLogs,
    ending::{
        Outlook, end_reason, has_started_unseen, next_change, permissions_end, scheduled_end,
    },
};
use crate::{
    Error, classes,
    webhooks::{Delivery, KEPT_MS, Sent, Source, count},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For every so many groups the interval grows by as much again, which bounds the polls per second.
const GROUPS_PER_INTERVAL: usize = 64;
/// Events per commit of a cursor: at most this many are delivered again after a failover.
const PAGE: u32 = 64;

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
        let groups = self.backbone.inspect(query::group_ids).await;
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
            let (mut journals, mut checks) = (Vec::new(), Vec::new());
            for status in reply.pending {
                if let (Ok(tenant), Ok(room)) = (status.tenant.parse(), status.room.parse()) {
                    let room = after.insert(RoomName { tenant, room });
                    journals.push((room.clone(), status.clone()));
                    checks.push(self.check_journal(group, room.clone(), status));
                }
            }
            self.settle_classes(group, &journals).await?;
            let is_last = !reply.has_more || checks.is_empty();
            due.extend(join_all(checks).await.into_iter().flatten().flatten());
            if is_last {
                return Ok(due);
            }
        }
    }

    /// Merges the backlogs that are complete, and ends the classes that are over. What fails is repeated at the next poll.
    async fn settle_classes(
        &self,
        group: GroupId,
        journals: &[(RoomName, JournalStatus)],
    ) -> Result<(), Error> {
        let mut due = Vec::new();
        for (room, status) in journals {
            let control = self.rooms.control(room).await?.unwrap_or_default();
            if status.backlog.is_some()
                || end_reason(status, &control, unix_ms()).is_some()
                || has_started_unseen(status, &control)
            {
                due.push((room, status, control));
            }
        }
        if due.is_empty() {
            return Ok(());
        }
        let rooms = Vec::from_iter(due.iter().map(|(room, ..)| RoomName::clone(room)));
        let known = self.backbone.inspect(move |state| {
            (
                Outlook::of(state, group),
                query::with_unseen_users(state, rooms),
            )
        });
        let (mut outlook, unseen) = known.await?;
        outlook.note_late_end(self.cx.late_end_ms.load(Relaxed), unix_ms());
        let mut steps = Vec::new();
        for (room, status, control) in &due {
            steps.push(self.settle_class(
                group,
                room,
                status,
                control,
                &outlook,
                unseen.contains(room),
            ));
        }
        join_all(steps).await;
        Ok(())
    }

    async fn settle_class(
        &self,
        group: GroupId,
        room: &RoomName,
        status: &JournalStatus,
        control: &Control,
        outlook: &Outlook,
        has_unseen_users: bool,
    ) -> Result<(), Error> {
        if status.backlog.is_none() && has_started_unseen(status, control) {
            let start = |control: &mut Control| control.started_ms = status.started_ms;
            self.cx
                .change(|tx| self.rooms.tables.update(tx, room, start))
                .await?;
        }
        let Some(change) = next_change(status, control, outlook, has_unseen_users, unix_ms())
        else {
            return Ok(());
        };
        match status.backlog {
            Some(backlog) if backlog.delay_ms > 0 => self.erase_backlog(group, room).await?,
            Some(_) => {}
            // The permissions go first, so that a leader that dies in between finds the room again.
            None => {
                self.rooms
                    .end_permissions(room, permissions_end(status, control))
                    .await?;
                if let Some(at_ms) = scheduled_end(status, control) {
                    self.rooms.end_class(room, control.ended_ms, at_ms).await?;
                }
            }
        }
        self.change_journal(group, room, change).await
    }

    /// An edge may deliver its events before it is sent the erasures that it has missed.
    async fn erase_backlog(&self, group: GroupId, room: &RoomName) -> Result<(), Error> {
        for scope in self.erasures.pending(room)? {
            let erasure = GroupErasure {
                erasure: Some(scope.message()),
                is_repeated: true,
            };
            self.query_group(group, None, Request::Erase(erasure))
                .await?;
        }
        Ok(())
    }

    /// Records what all webhooks have received. Returns the deliveries that are due.
    async fn check_journal(
        &self,
        group: GroupId,
        room: RoomName,
        status: JournalStatus,
    ) -> Result<Vec<Backlog>, Error> {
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
                let event = self.payload(&room, event).await?;
                if self.webhooks.send(&room, &webhook, &event).await? == Sent::Failed {
                    let keep = Change::KeepUntilMs(unix_ms() + KEPT_MS);
                    self.change_journal(group, &room, keep).await?;
                    self.webhooks.keep(&room, &webhook, &event).await?;
                }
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
