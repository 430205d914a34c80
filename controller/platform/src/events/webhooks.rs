//! Tenants' webhooks, and their requests as Standard Webhooks 1.0.0 specifies them.

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, header};
use longspan_api as api;
use longspan_proto::{ids::Tenant, text::hex};
use serde::{Deserialize, Serialize};

use super::super::{Author, Error, Platform, random, records, vault::Sealed};
use crate::{
    clock::unix_ms,
    state::key::{Key, PlatformKey},
};

/// Webhooks per tenant. Each has a cursor in every room's journal.
const MAX_WEBHOOKS: usize = 8;
const SECRET_PREFIX: &str = "whsec_";

/// `platform/tenants/{tenant}/webhooks`
#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    webhooks: Vec<Webhook>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Webhook {
    pub id: String,
    pub url: String,
    pub secret: Sealed,
    created_ms: u64,
}

impl Webhook {
    fn view(self, tenant: &Tenant, secret: Option<String>) -> api::Webhook {
        api::Webhook {
            id: self.id,
            tenant: tenant.to_string(),
            url: self.url,
            created_ms: self.created_ms,
            error: None,
            secret,
        }
    }

    /// The request that delivers an event.
    pub fn request(&self, secret: &str, event: &api::RoomEvent) -> Result<Request<Bytes>, String> {
        let body = serde_json::to_string(event).map_err(|why| why.to_string())?;
        let timestamp = unix_ms() / 1_000;
        let request = Request::post(&self.url)
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-id", &event.id)
            .header("webhook-timestamp", timestamp)
            .header(
                "webhook-signature",
                sign(secret, &event.id, timestamp, &body)?,
            );
        request.body(body.into()).map_err(|why| why.to_string())
    }
}

fn sign(secret: &str, id: &str, timestamp: u64, body: &str) -> Result<String, String> {
    let key = STANDARD.decode(secret.trim_start_matches(SECRET_PREFIX));
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key.map_err(|_| "invalid secret")?);
    let tag = hmac::sign(&key, format!("{id}.{timestamp}.{body}").as_bytes());
    Ok(format!("v1,{}", STANDARD.encode(tag)))
}

impl Platform {
    /// The webhooks of one tenant, or of all.
    pub async fn webhooks(&self, tenant: Option<Tenant>) -> Result<Vec<api::Webhook>, Error> {
        let tenants = match tenant {
            Some(tenant) => vec![tenant],
            None => (self.tenants().await?.iter())
                .filter_map(|it| it.tenant.parse().ok())
                .collect(),
        };
        let mut all = Vec::new();
        for tenant in tenants {
            let webhooks = self.webhooks_of(&tenant).await?;
            all.extend(webhooks.into_iter().map(|it| api::Webhook {
                error: self.webhook_errors.lock().get(&it.id).cloned(),
                ..it.view(&tenant, None)
            }));
        }
        Ok(all)
    }

    pub(super) async fn webhooks_of(&self, tenant: &Tenant) -> Result<Vec<Webhook>, Error> {
        let tenant = tenant.clone();
        let record = self.inspect(move |state| state.webhooks::<Record>(&tenant));
        Ok(record.await?.unwrap_or_default().webhooks)
    }

    /// Registers a URL. Only the result has its secret.
    pub async fn create_webhook(
        &self,
        tenant: &Tenant,
        url: &str,
        author: &Author,
    ) -> Result<api::Webhook, Error> {
        self.tenant(tenant).await?;
        let url = self.outbound.check(url).await?.to_string();
        let secret = format!("{SECRET_PREFIX}{}", STANDARD.encode(random::<32>()?));
        let webhook = Webhook {
            id: format!("wh-{}", hex(&random::<8>()?)),
            url,
            secret: self.vault.open(self.store()).await?.seal(&secret)?,
            created_ms: unix_ms(),
        };
        let add = |all: &mut Vec<Webhook>| {
            if all.len() >= MAX_WEBHOOKS {
                let why = format!("the limit of {MAX_WEBHOOKS} webhooks per tenant is reached");
                return Err(Error::Refused(why));
            }
            all.push(webhook.clone());
            Ok(())
        };
        self.change_webhooks(tenant, add).await?;
        self.audit(author, "webhook", &webhook.id, "created").await;
        Ok(webhook.view(tenant, Some(secret)))
    }

    /// Removes a webhook of this tenant, or of any.
    pub async fn remove_webhook(
        &self,
        tenant: Option<Tenant>,
        id: &str,
        author: &Author,
    ) -> Result<api::Webhook, Error> {
        let not_found = || Error::NotFound(format!("webhook {}", id.escape_debug()));
        let mut all = self.webhooks(tenant).await?.into_iter();
        let webhook = all.find(|it| it.id == id).ok_or_else(not_found)?;
        let tenant: Tenant = webhook.tenant.parse().map_err(|_| not_found())?;
        let remove = |all: &mut Vec<Webhook>| {
            all.retain(|it| it.id != id);
            Ok(())
        };
        self.change_webhooks(&tenant, remove).await?;
        self.audit(author, "webhook", id, "removed").await;
        Ok(webhook)
    }

    async fn change_webhooks(
        &self,
        tenant: &Tenant,
        change: impl Fn(&mut Vec<Webhook>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let key = Key::Platform(PlatformKey::Webhooks(tenant.clone())).to_string();
        let revision = records::update(self.store(), &key, |before: Option<Record>| {
            let mut record = before.unwrap_or_default();
            change(&mut record.webhooks)?;
            Ok(Some(record).filter(|it| !it.webhooks.is_empty()))
        });
        self.mirrored(revision.await?).await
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
        let record: Record = crate::state::record::read(stored).unwrap();
        assert_eq!(record.webhooks[0].url, "https://a.example/");
    }
}
