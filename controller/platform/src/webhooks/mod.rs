//! Tenants' webhooks, and their requests as Standard Webhooks 1.0.0 specifies them.

mod delivery;
mod dispatch;
mod livekit;
mod undelivered;
mod url;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, header};
use livekit_protocol::{ParticipantInfo, WebhookEvent};
use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_proto::{
    control::RoomEvent,
    ids::{RoomName, Tenant},
    livekit::TRACK_PREFIX,
    text::hex,
    time::Utc,
};
use longspan_store::{Author, Collection, Resource};
use metrics::counter;
use parking_lot::Mutex;
use prost::Message;
use serde::{Deserialize, Serialize};

use self::url::StoredUrl;
pub(crate) use self::{
    delivery::Sent,
    dispatch::{Delivery, Source, dispatch},
    undelivered::{KEPT_MS, Undelivered},
};
use crate::{
    Error,
    context::Context,
    keys::Secrets,
    secrets::{hashed, random},
    tenants::Tenants,
    vault::{Cipher, Sealed},
};

/// Webhooks per tenant. Each has a cursor in every room's journal.
// limit: webhooks | tenant | A further one is refused
const MAX_WEBHOOKS: usize = 8;
const SECRET_PREFIX: &str = "whsec_";

/// All webhooks of a tenant.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Endpoints {
    webhooks: Vec<Webhook>,
}

impl Resource for Endpoints {
    const KIND: &str = "webhook";
    const KEYS: &[&str] = &["platform/tenants/{}/webhooks"];
    const VERSION: u32 = 3;
    type Id = Tenant;

    fn tenant(&self, tenant: &Tenant) -> Option<Tenant> {
        Some(tenant.clone())
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Webhook {
    id: String,
    #[serde(flatten)]
    url: StoredUrl,
    secret: Sealed,
    created_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_disabled: bool,
    /// The key that signs its events, if those are in LiveKit's format. `secret` is unused then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    livekit_key: Option<String>,
    /// When the redelivery of its [`Undelivered`] events was last requested, Unix ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    redeliver_ms: Option<u64>,
}

impl Webhook {
    /// One whose URL cannot be decrypted has an error instead, so that it can still be listed and removed.
    fn view(&self, tenant: &Tenant, cipher: &Result<Cipher, Error>) -> api::Webhook {
        let url = match (&self.url, cipher) {
            (StoredUrl::Plain(url), _) => Ok(url.clone()),
            (url, Ok(cipher)) => url.reveal(cipher).map_err(|why| why.to_string()),
            (_, Err(why)) => Err(why.to_string()),
        };
        let disabled = self
            .is_disabled
            .then(|| "disabled after status 410 Gone; run longspan webhook enable".to_owned());
        api::Webhook {
            id: self.id.clone(),
            tenant: tenant.to_string(),
            error: url.clone().err().or(disabled),
            url: url.unwrap_or_default(),
            created_ms: self.created_ms,
            disabled: self.is_disabled,
            livekit_key: self.livekit_key.clone(),
            undelivered: 0,
            secret: None,
        }
    }

    /// The request that delivers an event.
    fn request(&self, cipher: &Cipher, event: &api::RoomEvent) -> Result<Request<Bytes>, Error> {
        let (url, secret) = (self.url.reveal(cipher)?, cipher.reveal(&self.secret)?);
        signed_request(&url, &secret, &event.id, event)
    }
}

pub(crate) fn new_secret() -> Result<String, Error> {
    Ok(format!(
        "{SECRET_PREFIX}{}",
        STANDARD.encode(random::<32>()?)
    ))
}

pub(crate) fn signed_request(
    url: &str,
    secret: &str,
    id: &str,
    body: &impl Serialize,
) -> Result<Request<Bytes>, Error> {
    let body = serde_json::to_string(body).map_err(|why| Error::Invalid(why.to_string()))?;
    let timestamp = unix_ms() / 1_000;
    let signature = sign(secret, id, timestamp, &body).map_err(Error::Invalid)?;
    let request = Request::post(url)
        .header(header::CONTENT_TYPE, "application/json")
        .header("webhook-id", id)
        .header("webhook-timestamp", timestamp)
        .header("webhook-signature", signature);
    request
        .body(body.into())
        .map_err(|why| Error::Invalid(why.to_string()))
}

fn sign(secret: &str, id: &str, timestamp: u64, body: &str) -> Result<String, String> {
    let key = STANDARD.decode(secret.trim_start_matches(SECRET_PREFIX));
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key.map_err(|_| "invalid secret")?);
    let tag = hmac::sign(&key, format!("{id}.{timestamp}.{body}").as_bytes());
    Ok(format!("v1,{}", STANDARD.encode(tag)))
}

/// The oldest first.
type Recent = VecDeque<api::WebhookDelivery>;

/// See the [module](self).
#[derive(Clone)]
pub struct Webhooks {
    cx: Context,
    tenants: Tenants,
    endpoints: Collection<Endpoints>,
    undelivered: Collection<Undelivered>,
    secrets: Secrets,
    /// The latest requests to each webhook, by its tenant and ID.
    recent: Arc<Mutex<BTreeMap<(Tenant, String), Recent>>>,
    /// The erasures that have changed journals.
    erased: tokio::sync::broadcast::Sender<Arc<longspan_proto::control::Erasure>>,
}

impl Webhooks {
    pub(crate) fn new(cx: &Context, tenants: &Tenants, secrets: Secrets) -> Webhooks {
        Webhooks {
            secrets,
            cx: cx.clone(),
            tenants: tenants.clone(),
            endpoints: cx.leader.collection(),
            undelivered: cx.leader.collection(),
            recent: Arc::default(),
            // A delivery that misses one is interrupted too.
            erased: tokio::sync::broadcast::Sender::new(64),
        }
    }

    /// The webhooks of one tenant, or of all.
    pub async fn list(&self, tenant: Option<&Tenant>) -> Result<Vec<api::Webhook>, Error> {
        let cipher = self.cx.cipher().await;
        let undelivered = self.count_undelivered(tenant).await?;
        let (endpoints, mut all) = (self.endpoints.read().await?, Vec::new());
        for (tenant, own) in endpoints.of_tenant(tenant) {
            for webhook in &own.webhooks {
                let (mut view, recent) = (webhook.view(tenant, &cipher), self.recent.lock());
                let last = recent
                    .get(&(tenant.clone(), view.id.clone()))
                    .and_then(Recent::back);
                view.error = view.error.or_else(|| last?.error.clone());
                view.undelivered = undelivered.get(&view.id).copied().unwrap_or(0);
                all.push(view);
            }
        }
        Ok(all)
    }

    /// The IDs of a tenant's enabled webhooks.
    pub(crate) fn ids(&self, tenant: &Tenant) -> Result<Vec<String>, Error> {
        let endpoints = self.endpoints.view()?;
        let own = endpoints
            .get(tenant)
            .into_iter()
            .flat_map(|own| &own.webhooks)
            .filter(|webhook| !webhook.is_disabled);
        Ok(own.map(|webhook| webhook.id.clone()).collect())
    }

    /// Registers a URL. Only the result has its secret.
    pub async fn create(
        &self,
        tenant: &Tenant,
        url: &str,
        livekit_key: Option<String>,
        author: &Author,
    ) -> Result<api::Webhook, Error> {
        self.tenants.get(tenant).await?;
        if let Some(key) = &livekit_key {
            self.check_livekit(tenant, key).await?;
        }
        let url = self.cx.settings.outbound.check(url).await?.to_string();
        let secret = new_secret()?;
        let cipher = self.cx.cipher().await?;
        let webhook = Webhook {
            id: format!("wh-{}", hex(&random::<8>()?)),
            url: StoredUrl::Sealed(cipher.seal(&url)?),
            secret: cipher.seal(&secret)?,
            created_ms: unix_ms(),
            is_disabled: false,
            livekit_key,
            redeliver_ms: None,
        };
        let created = self.cx.change(|tx| {
            self.tenants.require(tx, tenant)?;
            let mut own = self.endpoints.get(tx, tenant)?.unwrap_or_default();
            if own.webhooks.len() >= MAX_WEBHOOKS {
                let why = format!("the limit of {MAX_WEBHOOKS} webhooks per tenant is reached");
                return Err(Error::Refused(why));
            }
            own.webhooks.push(webhook.clone());
            tx.audit(author, Endpoints::KIND, &webhook.id, "created");
            Ok(self.endpoints.put(tx, tenant, &own)?)
        });
        created.await?;
        Ok(api::Webhook {
            secret: webhook.livekit_key.is_none().then_some(secret),
            ..webhook.view(tenant, &Ok(cipher))
        })
    }

    /// Removes a webhook of this tenant, or of any.
    pub async fn remove(
        &self,
        tenant: Option<&Tenant>,
        id: &str,
        author: &Author,
    ) -> Result<api::Webhook, Error> {
        let (tenant, webhook) = self.find(tenant, id).await?;
        let removed = self.cx.change(|tx| {
            let mut own = self.endpoints.get(tx, &tenant)?.unwrap_or_default();
            let at = own.webhooks.iter().position(|webhook| webhook.id == id);
            own.webhooks.remove(at.ok_or_else(|| not_found(id))?);
            tx.audit(author, Endpoints::KIND, id, "removed");
            match own.webhooks.is_empty() {
                true => drop(self.endpoints.delete(tx, &tenant)?),
                false => self.endpoints.put(tx, &tenant, &own)?,
            }
            Ok(())
        });
        removed.await?;
        self.recent.lock().remove(&(tenant.clone(), id.to_owned()));
        Ok(webhook.view(&tenant, &self.cx.cipher().await))
    }

    /// Disables or enables a webhook of this tenant, or of any.
    pub async fn set_disabled(
        &self,
        tenant: Option<&Tenant>,
        id: &str,
        is_disabled: bool,
        author: &Author,
    ) -> Result<api::Webhook, Error> {
        let (tenant, _) = self.find(tenant, id).await?;
        let changed = self.cx.change(|tx| {
            let mut own = self.endpoints.get(tx, &tenant)?.unwrap_or_default();
            let webhook = own.webhooks.iter_mut().find(|webhook| webhook.id == id);
            let webhook = webhook.ok_or_else(|| not_found(id))?;
            if std::mem::replace(&mut webhook.is_disabled, is_disabled) != is_disabled {
                let action = if is_disabled { "disabled" } else { "enabled" };
                tx.audit(author, Endpoints::KIND, id, action);
            }
            let changed = webhook.clone();
            self.endpoints.put(tx, &tenant, &own)?;
            Ok(changed)
        });
        let webhook = changed.await?;
        Ok(webhook.view(&tenant, &self.cx.cipher().await))
    }

    /// A webhook of this tenant or of any, with its owner.
    async fn find(&self, tenant: Option<&Tenant>, id: &str) -> Result<(Tenant, Webhook), Error> {
        let endpoints = self.endpoints.read().await?;
        let found = endpoints.of_tenant(tenant).find_map(|(tenant, own)| {
            let webhook = own.webhooks.iter().find(|webhook| webhook.id == id)?;
            Some((tenant.clone(), webhook.clone()))
        });
        found.ok_or_else(|| not_found(id))
    }
}

fn not_found(id: &str) -> Error {
    Error::NotFound(format!("webhook {}", id.escape_debug()))
}

pub(crate) fn count(result: &'static str, events: u64) {
    counter!("longspan_webhook_events_total", "result" => result).increment(events);
}

/// An event as the API and webhooks have it.
pub(crate) fn payload(room: &RoomName, event: RoomEvent) -> api::RoomEvent {
    let text = |text: String| Some(text).filter(|it| !it.is_empty());
    let mut participant = ParticipantInfo::decode(event.livekit)
        .ok()
        .filter(|it| !it.sid.is_empty());
    let (track, is_track) = (
        participant.as_mut().and_then(|it| it.tracks.pop()),
        event.stream.starts_with(TRACK_PREFIX),
    );
    let stream = if is_track {
        track.as_ref().map(|it| it.stream.clone())
    } else {
        text(event.stream)
    };
    let identity = text(event.identity);
    api::RoomEvent {
        id: format!("evt_{}_{}", &hashed(&room.to_string())[..16], event.seq),
        seq: event.seq,
        kind: match (&stream, &identity, event.ends) {
            (.., false) if is_track => api::RoomEventType::TrackPublished,
            (.., true) if is_track => api::RoomEventType::TrackUnpublished,
            (Some(_), _, false) => api::RoomEventType::StreamStarted,
            (Some(_), _, true) => api::RoomEventType::StreamEnded,
            (None, Some(_), false) => api::RoomEventType::ParticipantJoined,
            (None, Some(_), true) => api::RoomEventType::ParticipantLeft,
            (None, None, false) => api::RoomEventType::RoomStarted,
            (None, None, true) => api::RoomEventType::RoomEnded,
        },
        timestamp: format!("{:#}", Utc(event.at_ms)),
        data: api::RoomEventData {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            class: (event.class_ms > 0)
                .then(|| crate::classes::class::class_id(room, event.class_ms)),
            class_title: None,
            class_metadata: None,
            quality: None,
            participants: None,
            at_ms: event.at_ms,
            identity,
            name: text(event.name),
            stream,
            edge: text(event.edge),
            reason: text(event.reason),
            recording: None,
            is_complete: None,
            gaps: None,
            missing_ms: None,
            restream: None,
            livekit: WebhookEvent {
                room: Some(livekit_protocol::Room {
                    creation_time_ms: event.class_ms as i64,
                    ..Default::default()
                }),
                participant,
                track,
                ..WebhookEvent::default()
            }
            .encode_to_vec(),
        },
    }
}

/// The same for an event of a job, which is in no journal.
pub(crate) fn job_payload(
    room: &RoomName,
    id: String,
    kind: &api::RoomEventType,
    at_ms: u64,
) -> api::RoomEvent {
    let (event, kind) = (
        RoomEvent {
            at_ms,
            ..RoomEvent::default()
        },
        kind.clone(),
    );
    api::RoomEvent {
        id,
        kind,
        ..payload(room, event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in the tests of the specification's libraries.
    #[test]
    fn a_signature_matches_the_reference() {
        let (secret, id) = (
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
        );
        assert_eq!(
            sign(secret, id, 1_614_265_330, r#"{"test": 2432232314}"#).as_deref(),
            Ok("v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=")
        );
    }

    #[test]
    fn the_first_format_of_the_record_is_read() {
        let stored = r#"{"v":1,"webhooks":[{"id":"wh-1","url":"https://a.example/","secret":"c2VhbGVk","created_ms":7}]}"#;
        let endpoints: Endpoints = longspan_store::decode(stored).unwrap();
        let url = &endpoints.webhooks[0].url;
        assert!(matches!(url, StoredUrl::Plain(url) if url == "https://a.example/"));
        assert_eq!(longspan_store::encode(&endpoints), stored);
    }
}
