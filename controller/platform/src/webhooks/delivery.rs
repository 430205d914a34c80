//! Requests to one webhook: retries, tests, redeliveries, and the list of the latest.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use chrono::DateTime;
use http::{StatusCode, header::RETRY_AFTER};
use longspan_api::{RoomEvent, RoomEventType, WebhookDelivery};
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::{
    backoff::Backoff,
    control::Erasure,
    ids::{Room, RoomName, Tenant},
    text::hex,
    version::CURRENT,
};
use tokio::time::sleep;

use super::{Webhook, Webhooks, count, job_payload, not_found};
use crate::{Error, secrets::random};

/// How long a receiver has to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between attempts.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// An event that is older than this is not tried again but [kept](super::undelivered), in ms.
const RETRY_MS: u64 = 24 * 3_600_000;

/// How long a receiver has for a test or a redelivery. A follower waits 8 s for the leader.
const MANUAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause that a receiver can request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// The requests that are remembered of each webhook.
const RECENT: usize = 100;

/// Numbers the requests of this process.
static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// How the attempts to deliver an event have ended.
#[must_use]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    /// The webhook has accepted it, or does not want it.
    Done,
    /// It has failed for a day. Its source must [keep](Webhooks::keep) it.
    Failed,
}

impl Webhooks {
    /// Returns when the event is delivered or too old. [`Error::NotFound`] if the webhook is removed or disabled.
    pub(crate) async fn send(
        &self,
        room: &RoomName,
        id: &str,
        event: &RoomEvent,
    ) -> Result<Sent, Error> {
        let mut backoff = Backoff::default();
        loop {
            let (tenant, webhook) = self.find(Some(&room.tenant), id).await?;
            if webhook.is_disabled {
                return Err(not_found(id));
            } else if webhook.livekit_key.is_some() && super::livekit::has_track_events(event) {
                return Ok(Sent::Done);
            }
            let (delivery, requested) = self
                .attempt(&tenant, &webhook, event, REQUEST_TIMEOUT)
                .await?;
            let Some(why) = delivery.error else {
                count("delivered", 1);
                return Ok(Sent::Done);
            };
            let is_gone = delivery.status == Some(StatusCode::GONE.as_u16());
            // The previous release cannot keep an event, so it is retried until the version has risen.
            let retries = !is_gone
                && (unix_ms().saturating_sub(event.data.at_ms) < RETRY_MS
                    || self.cx.backbone.inspect(query::backbone_version).await? < CURRENT);
            tracing::warn!(%room, webhook.id, event.id, why, retries, "webhook request failed");
            if is_gone {
                self.set_disabled(Some(&tenant), id, true, &self.cx.author(&why))
                    .await?;
                count("dropped", 1);
                return Err(not_found(id));
            } else if !retries {
                return Ok(Sent::Failed);
            }
            count("retried", 1);
            let pause = backoff.next(FIRST_PAUSE..=LONGEST_PAUSE, rand::random());
            sleep(pause.max(requested)).await;
        }
    }

    /// This leader's latest requests to a webhook, the oldest first, and the webhook's tenant.
    pub async fn deliveries(
        &self,
        tenant: Option<&Tenant>,
        id: &str,
    ) -> Result<(Vec<WebhookDelivery>, Tenant), Error> {
        let (tenant, webhook) = self.find(tenant, id).await?;
        let recent = self
            .recent
            .lock()
            .get(&(tenant.clone(), webhook.id))
            .cloned();
        Ok((recent.unwrap_or_default().into(), tenant))
    }

    /// Forgets the requests that an erasure covers. If it `has_changed` journals, their deliveries read them again.
    pub(crate) fn erase(&self, erasure: Erasure, has_changed: bool) {
        for ((tenant, _), recent) in self.recent.lock().iter_mut() {
            if tenant.as_str() == erasure.tenant {
                recent.retain(|delivery| !is_erased(&erasure, &delivery.event));
            }
        }
        if has_changed {
            let _ = self.erased.send(erasure.into());
        }
    }

    /// Returns when an erasure may have changed a room's events.
    pub(crate) async fn erased(&self, room: RoomName) {
        let mut erased = self.erased.subscribe();
        while erased
            .recv()
            .await
            .is_ok_and(|erasure| !erasure.covers_room(&room))
        {}
    }

    /// Sends a `webhook.test` event once.
    pub async fn test(&self, tenant: Option<&Tenant>, id: &str) -> Result<WebhookDelivery, Error> {
        let room = RoomName {
            tenant: self.find(tenant, id).await?.0,
            room: Room::new("test").expect("a valid name"),
        };
        let event_id = format!("evt_test_{}", hex(&random::<8>()?));
        let event = job_payload(&room, event_id, &RoomEventType::WebhookTest, unix_ms());
        self.send_once(&room.tenant, id, &event).await
    }

    /// Sends an event out of order and without retries, also to a disabled webhook.
    pub async fn send_once(
        &self,
        tenant: &Tenant,
        id: &str,
        event: &RoomEvent,
    ) -> Result<WebhookDelivery, Error> {
        let (_, webhook) = self.find(Some(tenant), id).await?;
        Ok(self
            .attempt(tenant, &webhook, event, MANUAL_TIMEOUT)
            .await?
            .0)
    }

    /// Also returns the pause that the receiver requests.
    async fn attempt(
        &self,
        tenant: &Tenant,
        webhook: &Webhook,
        event: &RoomEvent,
        wait: Duration,
    ) -> Result<(WebhookDelivery, Duration), Error> {
        let cipher = self.cx.cipher().await?;
        let request = match &webhook.livekit_key {
            Some(key) => {
                (self.livekit_request(tenant, key, &webhook.url.reveal(&cipher)?, event)).await?
            }
            None => Ok(webhook.request(&cipher, event)?),
        };
        let at_ms = unix_ms();
        let response = async { self.cx.settings.outbound.send(request?, wait).await }.await;
        let (now_ms, received) = (unix_ms(), response.as_ref().ok());
        let header =
            received.and_then(|response| response.headers().get(RETRY_AFTER)?.to_str().ok());
        let pause = header.and_then(|header| retry_after(header, now_ms));
        let delivery = WebhookDelivery {
            id: format!("{now_ms:013}-{:010}", REQUESTS.fetch_add(1, Relaxed)),
            at_ms,
            duration_ms: now_ms.saturating_sub(at_ms),
            status: received.map(|response| response.status().as_u16()),
            error: match response.map(|response| response.status()) {
                Ok(status) => (!status.is_success()).then(|| format!("status {status}")),
                Err(why) => Some(why),
            },
            event: event.clone(),
        };
        self.remember((tenant.clone(), webhook.id.clone()), delivery.clone());
        Ok((delivery, pause.unwrap_or_default()))
    }

    fn remember(&self, key: (Tenant, String), delivery: WebhookDelivery) {
        let (endpoints, mut all) = (self.endpoints.view(), self.recent.lock());
        if let Ok(endpoints) = endpoints
            && !all.contains_key(&key)
        {
            // Webhooks also disappear with their tenant, or during a request.
            all.retain(|(tenant, id), _| {
                let own = endpoints.get(tenant);
                own.is_some_and(|own| own.webhooks.iter().any(|webhook| webhook.id == *id))
            });
        }
        let recent = all.entry(key).or_default();
        if recent.len() == RECENT {
            recent.pop_front();
        }
        recent.push_back(delivery);
    }
}

pub(super) fn is_erased(erasure: &Erasure, RoomEvent { data, .. }: &RoomEvent) -> bool {
    let mut assessed = data.participants.iter().flatten();
    let is_named = data.identity.as_ref() == Some(&erasure.identity)
        || assessed.any(|it| it.identity == erasure.identity && !it.identity.is_empty())
        || (data.stream.as_ref()).is_some_and(|stream| erasure.names_stream(stream));
    let is_earlier = erasure.identity.is_empty() && data.at_ms < erasure.before_ms;
    erasure.covers(&data.tenant, &data.room) && (is_named || is_earlier)
}

/// RFC 9110 §10.2.3: seconds, or a date.
fn retry_after(header: &str, now_ms: u64) -> Option<Duration> {
    let pause = header.parse().map(Duration::from_secs).ok().or_else(|| {
        let at_ms = DateTime::parse_from_rfc2822(header)
            .ok()?
            .timestamp_millis();
        u64::try_from(at_ms)
            .ok()?
            .checked_sub(now_ms)
            .map(Duration::from_millis)
    });
    Some(pause?.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_requested_pause_is_in_seconds_or_a_date_and_at_most_an_hour() {
        for (header, seconds) in [
            ("120", Some(120)),
            ("18446744073709551615", Some(3_600)),
            ("Thu, 01 Jan 1970 00:01:10 GMT", Some(60)),
            ("Thu, 01 Jan 1970 00:00:05 GMT", None),
            ("-1", None),
        ] {
            assert_eq!(
                retry_after(header, 10_000),
                seconds.map(Duration::from_secs),
                "{header}"
            );
        }
    }
}
