//! Delivers events to webhooks, and ends the journals of empty rooms.
//!
//! The leader polls the groups for journals with work. One delivery at a time runs for each room and webhook, and commits
//! its cursor to the journal. Whatever fails is found again by the next poll, of this leader or the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use longspan_api as api;
use longspan_proto::{
    backoff::Backoff,
    control::{
        JournalChange, JournalPage, JournalStatus, RoomEnd, RoomEvent, WebhookCursor,
        group_query::Request, journal_change::Change,
    },
    ids::{RoomName, Tenant},
};
use metrics::counter;
use tokio::{sync::OnceCell, time::sleep};

use super::{
    super::{Error, Platform, vault::Cipher},
    view,
    webhooks::Webhook,
};
use crate::{
    clock::unix_ms,
    state::{State, controls::record::Control, key::GroupId},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Events per commit of a cursor: at most this many are delivered again after a failover.
const PAGE: u32 = 64;
/// Concurrent deliveries of a tenant, including those that wait for a retry. Further rooms wait for their turn.
const MAX_DELIVERIES: usize = 256;
/// How long a receiver has to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between attempts.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// An event that is older than this is not tried again, in ms.
const RETRY_MS: u64 = 24 * 3_600_000;
/// A room that opened by itself ends when it has been empty for this long, in ms.
const EMPTY_MS: u64 = 20_000;
/// The same for a created room, which may have breaks.
const CREATED_EMPTY_MS: u64 = 3_600_000;

/// The events of one room for one webhook.
struct Delivery {
    group: GroupId,
    room: RoomName,
    webhook: Webhook,
    /// As of the poll.
    cursor: u64,
}

impl Platform {
    /// Runs while this controller leads.
    pub(in super::super) async fn deliver_events(&self) {
        let cipher = OnceCell::new();
        self.webhook_errors.lock().clear();
        let mut running: BTreeMap<Tenant, BTreeSet<(RoomName, String)>> = BTreeMap::new();
        let mut deliveries = FuturesUnordered::new();
        let mut poll = self.poll_journals().boxed();
        loop {
            tokio::select! {
                due = &mut poll => {
                    poll = self.poll_journals().boxed();
                    for delivery in due {
                        let of_tenant = running.entry(delivery.room.tenant.clone()).or_default();
                        let key = (delivery.room.clone(), delivery.webhook.id.clone());
                        if of_tenant.len() < MAX_DELIVERIES && of_tenant.insert(key.clone()) {
                            deliveries.push(self.deliver(delivery, &cipher).map(|it| (key, it)));
                        }
                    }
                }
                Some((key, result)) = deliveries.next() => {
                    running.entry(key.0.tenant.clone()).or_default().remove(&key);
                    if let Err(why) = result {
                        tracing::debug!(room = %key.0, %why, "webhook delivery interrupted");
                    }
                }
            }
        }
    }

    /// The deliveries that are due, those of the oldest events first.
    async fn poll_journals(&self) -> Vec<Delivery> {
        sleep(POLL_INTERVAL).await;
        let groups = self.inspect(State::groups_with_journals).await;
        let mut polls = Vec::new();
        for group in groups.unwrap_or_default() {
            polls.push(self.poll_group(group));
        }
        let polled = join_all(polls).await;
        let mut due: Vec<_> = polled.into_iter().flatten().flatten().collect();
        due.sort_by_key(|delivery| delivery.cursor);
        due
    }

    async fn poll_group(&self, group: GroupId) -> Result<Vec<Delivery>, Error> {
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

    /// Records what all webhooks have received, and the room's end. Returns the deliveries that are due.
    async fn check_journal(
        &self,
        group: GroupId,
        room: RoomName,
        status: JournalStatus,
    ) -> Result<Vec<Delivery>, Error> {
        let name = room.clone();
        let control = self.inspect(move |state| state.room_record(&name).cloned());
        if let Some(reason) = end_reason(&status, &control.await?.unwrap_or_default(), unix_ms()) {
            let end = RoomEnd {
                last_seq: status.last_seq,
                reason: reason.into(),
            };
            self.change_journal(group, &room, Change::End(end)).await?;
        }
        let webhooks = self.webhooks_of(&room.tenant).await?.into_iter();
        let mut due: Vec<_> = webhooks
            .map(|webhook| Delivery {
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

    /// Delivers events until there are no more.
    async fn deliver(&self, delivery: Delivery, cipher: &OnceCell<Cipher>) -> Result<(), Error> {
        let Delivery {
            group,
            room,
            webhook,
            cursor: mut after,
        } = delivery;
        let cipher = cipher.get_or_try_init(|| self.vault.open(self.store()));
        let secret = cipher.await?.reveal(&webhook.secret)?;
        loop {
            let request = Request::Journal(JournalPage {
                after,
                after_identity: None,
                limit: PAGE,
            });
            let reply = self.query_group(group, Some(&room), request).await?;
            let journal = reply.journal.unwrap_or_default();
            // The delivery before this one may have ended after the poll.
            after = after.max(cursor(&journal.status.unwrap_or_default(), &webhook));
            let before = after;
            for event in journal.events {
                if event.seq <= before {
                    continue;
                }
                if let lost @ 1.. = event.seq - after - 1 {
                    tracing::warn!(%room, webhook.id, lost, "undelivered events exceeded the journal's size limit");
                    count("dropped", lost);
                }
                after = event.seq;
                self.send_event(&room, &webhook, &secret, &view(&room, event))
                    .await?;
            }
            if after > before {
                let (webhook, seq) = (webhook.id.clone(), after);
                let delivered = Change::Delivered(WebhookCursor { webhook, seq });
                self.change_journal(group, &room, delivered).await?;
            }
            if !reply.has_more {
                return Ok(());
            }
        }
    }

    /// The IDs of a tenant's webhooks.
    pub(in super::super) async fn webhook_ids(
        &self,
        tenant: &Tenant,
    ) -> Result<Vec<String>, Error> {
        Ok(self
            .webhooks_of(tenant)
            .await?
            .into_iter()
            .map(|it| it.id)
            .collect())
    }

    /// Sends an event of a recording or restream, which is in no journal, as `describe` completes it. Returns when it needs no further attempt.
    pub(in super::super) async fn send_job_event(
        &self,
        room: &RoomName,
        webhook: &str,
        at_ms: u64,
        describe: impl FnOnce(&mut api::RoomEvent),
    ) -> Result<(), Error> {
        let mut all = self.webhooks_of(&room.tenant).await?.into_iter();
        let Some(webhook) = all.find(|it| it.id == webhook) else {
            return Ok(());
        };
        let secret = self
            .vault
            .open(self.store())
            .await?
            .reveal(&webhook.secret)?;
        let mut event = view(
            room,
            RoomEvent {
                at_ms,
                ..RoomEvent::default()
            },
        );
        describe(&mut event);
        self.send_event(room, &webhook, &secret, &event).await
    }

    /// Returns when the event is delivered or too old. Fails if the webhook is removed.
    async fn send_event(
        &self,
        room: &RoomName,
        webhook: &Webhook,
        secret: &str,
        event: &api::RoomEvent,
    ) -> Result<(), Error> {
        let mut backoff = Backoff::default();
        loop {
            let current = self.webhooks_of(&room.tenant).await?;
            if current.iter().all(|it| it.id != webhook.id) {
                self.webhook_errors.lock().remove(&webhook.id);
                return Err(Error::NotFound(format!("webhook {}", webhook.id)));
            }
            let request = webhook.request(secret, event).map_err(Error::Invalid)?;
            let why = match self.outbound.send(request, REQUEST_TIMEOUT).await {
                Ok(response) if response.status().is_success() => {
                    count("delivered", 1);
                    self.webhook_errors.lock().remove(&webhook.id);
                    return Ok(());
                }
                Ok(response) => format!("status {}", response.status()),
                Err(why) => why,
            };
            let retries = unix_ms().saturating_sub(event.data.at_ms) < RETRY_MS;
            tracing::warn!(%room, webhook.id, event.id, why, retries, "webhook request failed");
            self.webhook_errors.lock().insert(webhook.id.clone(), why);
            count(if retries { "retried" } else { "dropped" }, 1);
            if !retries {
                return Ok(());
            }
            sleep(backoff.next(FIRST_PAUSE..=LONGEST_PAUSE, rand::random())).await;
        }
    }
}

fn count(result: &'static str, events: u64) {
    counter!("longspan_webhook_events_total", "result" => result).increment(events);
}

fn cursor(status: &JournalStatus, webhook: &Webhook) -> u64 {
    let own = status.cursors.iter().find(|it| it.webhook == webhook.id);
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

#[cfg(test)]
mod tests {
    use super::*;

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
