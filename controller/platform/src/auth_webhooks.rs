//! The authorization webhooks that edges call: one for the backbone, and one for each country that needs its own.
//! Edges get them with the [keys](crate::keys). A controller never calls one.

use std::{collections::BTreeMap, time::Duration};

use http::Uri;
use longspan_api as api;
use longspan_core::state::query;
use longspan_proto::{control, version::CURRENT};
use longspan_store::{Author, Collection, Resource};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{Error, context::Context, outbound::without_query, vault::Sealed};

/// The ID of the webhook for edges whose country has none.
const DEFAULT: &str = "default";
/// Each edge's keyring has one URL.
const LONGEST_URL: usize = 2_048;

#[derive(Clone, Serialize, Deserialize)]
struct AuthWebhook {
    url: Sealed,
    timeout_ms: u32,
    allow_unanswered: bool,
}

impl Resource for AuthWebhook {
    const KIND: &str = "authorization webhook";
    const KEYS: &[&str] = &["platform/auth-webhooks/{}"];
    /// A country's code, which bounds their number, or [`DEFAULT`].
    type Id = String;
}

/// See the [module](self).
pub struct AuthWebhooks {
    cx: Context,
    all: Collection<AuthWebhook>,
}

impl AuthWebhooks {
    pub(crate) fn new(cx: &Context) -> AuthWebhooks {
        AuthWebhooks {
            cx: cx.clone(),
            all: cx.leader.collection(),
        }
    }

    /// The default first, then by country.
    pub async fn list(&self) -> Result<Vec<api::AuthWebhook>, Error> {
        let all = self.for_edges().await?.into_iter();
        let views = all.map(|(country, webhook)| api::AuthWebhook {
            country,
            url: without_query(&webhook.url).to_owned(),
            timeout_s: f64::from(webhook.timeout_ms) / 1e3,
            allow_unanswered: webhook.allow_unanswered,
        });
        Ok(views.collect())
    }

    /// Creates or replaces the webhook of a country, or the default.
    pub async fn set(
        &self,
        country: Option<&str>,
        url: &str,
        timeout: Duration,
        allow_unanswered: bool,
        author: &Author,
    ) -> Result<(), Error> {
        check_url(url)?;
        // An edge of the previous release would ignore it, and admit everybody.
        let version = self.cx.backbone.inspect(query::backbone_version).await?;
        (version.require(CURRENT, "the backbone's authorization webhook"))
            .map_err(|why| Error::Refused(why.to_string()))?;
        let webhook = AuthWebhook {
            url: self.cx.cipher().await?.seal(url)?,
            timeout_ms: timeout.as_millis() as u32,
            allow_unanswered,
        };
        let id = country.unwrap_or(DEFAULT).to_owned();
        let set = self.cx.change(|tx| {
            tx.audit(author, AuthWebhook::KIND, &id, "set");
            Ok(self.all.put(tx, &id, &webhook)?)
        });
        set.await
    }

    /// Removes the webhook of a country, or the default.
    pub async fn remove(&self, country: Option<&str>, author: &Author) -> Result<(), Error> {
        let id = country.unwrap_or(DEFAULT).to_owned();
        let removed = self.cx.change(|tx| {
            tx.audit(author, AuthWebhook::KIND, &id, "removed");
            let before = self.all.delete(tx, &id)?.map(drop);
            before.ok_or_else(|| Error::NotFound(format!("authorization webhook {id}")))
        });
        removed.await
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.all.changes()
    }

    /// All of them with their whole URLs, by country.
    pub(crate) async fn for_edges(
        &self,
    ) -> Result<BTreeMap<Option<String>, control::AuthWebhook>, Error> {
        let stored = Vec::from_iter(
            (self.all.read().await?.all()).map(|(id, webhook)| (id.clone(), webhook.clone())),
        );
        let mut all = BTreeMap::new();
        for (id, webhook) in stored {
            let webhook = control::AuthWebhook {
                url: self.cx.cipher().await?.reveal(&webhook.url)?,
                timeout_ms: webhook.timeout_ms,
                allow_unanswered: webhook.allow_unanswered,
            };
            all.insert((id != DEFAULT).then_some(id), webhook);
        }
        Ok(all)
    }
}

/// The error does not repeat the URL, which may have a secret.
fn check_url(url: &str) -> Result<(), Error> {
    let is_usable = |uri: Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
    };
    match url.len() <= LONGEST_URL && url.parse().is_ok_and(is_usable) {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "invalid url: expected one like https://app.example.org/longspan, of at most {LONGEST_URL} bytes"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read() {
        let stored = r#"{"v":1,"url":"c2VhbGVk","timeout_ms":2000,"allow_unanswered":false}"#;
        let webhook: AuthWebhook = longspan_store::decode(stored).unwrap();
        assert_eq!(longspan_store::encode(&webhook), stored);
    }
}
