//! The operator's webhook, which is told of [problems](crate::problems). An administrator names it, so it may be at any address.

use std::time::Duration;

use http::Uri;
use http_body_util::Full;
use longspan_api::{self as api, Problem, ProblemNotice};
use longspan_core::{problems::Notices, state::query};
use longspan_http::{Client, Options};
use longspan_proto::version::CURRENT;
use longspan_store::{Author, Collection, Resource};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    Error,
    context::Context,
    outbound::parse_url,
    vault::Sealed,
    webhooks::{new_secret, signed_request},
};

/// The pause when nothing is due, and that after a failure.
const PAUSE: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE: usize = 256 << 10;

#[derive(Clone, Serialize, Deserialize)]
struct Endpoint {
    origin: String,
    url: Sealed,
    secret: Sealed,
}

impl Resource for Endpoint {
    const KIND: &str = "problem webhook";
    const KEYS: &[&str] = &["platform/problem-webhook"];
    type Id = ();
}

/// See the [module](self).
pub struct ProblemWebhook {
    cx: Context,
    stored: Collection<Endpoint>,
    notices: Mutex<Notices>,
    error: Mutex<Option<String>>,
}

impl ProblemWebhook {
    pub(crate) fn new(cx: &Context) -> ProblemWebhook {
        ProblemWebhook {
            cx: cx.clone(),
            stored: cx.leader.collection(),
            notices: Mutex::default(),
            error: Mutex::default(),
        }
    }

    /// None if it is not set.
    pub async fn get(&self) -> Result<Option<api::ProblemWebhook>, Error> {
        Ok(self.stored.read().await?.get(&()).map(|it| self.view(it)))
    }

    fn view(&self, endpoint: &Endpoint) -> api::ProblemWebhook {
        api::ProblemWebhook {
            origin: endpoint.origin.clone(),
            error: self.error.lock().clone(),
            secret: None,
        }
    }

    /// Sets or replaces it. It is then told of the present problems.
    pub async fn set(&self, url: &str, author: &Author) -> Result<api::ProblemWebhook, Error> {
        let uri: Uri = parse_url(url)?;
        // A leader of the previous release would tell it nothing.
        let version = self.cx.backbone.inspect(query::backbone_version).await?;
        (version.require(CURRENT, "the problem webhook"))
            .map_err(|why| Error::Refused(why.to_string()))?;
        let (cipher, secret) = (self.cx.cipher().await?, new_secret()?);
        let endpoint = Endpoint {
            origin: format!(
                "{}://{}",
                uri.scheme_str().unwrap_or_default(),
                uri.authority().map_or("", |it| it.as_str())
            ),
            url: cipher.seal(&uri.to_string())?,
            secret: cipher.seal(&secret)?,
        };
        let set = self.cx.change(|tx| {
            tx.audit(author, Endpoint::KIND, &endpoint.origin, "set");
            Ok(self.stored.put(tx, &(), &endpoint)?)
        });
        set.await?;
        (*self.notices.lock(), *self.error.lock()) = Default::default();
        Ok(api::ProblemWebhook {
            secret: Some(secret),
            ..self.view(&endpoint)
        })
    }

    /// Removes it.
    pub async fn remove(&self, author: &Author) -> Result<api::ProblemWebhook, Error> {
        let removed = self.cx.change(|tx| {
            let before = self.stored.delete(tx, &())?;
            let before = before.ok_or_else(|| Error::NotFound(Endpoint::KIND.into()))?;
            tx.audit(author, Endpoint::KIND, &before.origin, "removed");
            Ok(self.view(&before))
        });
        removed.await
    }

    /// Takes the records of the present and the just ended problems.
    pub(crate) fn update(&self, now_ms: u64, records: impl Iterator<Item = Problem>) {
        self.notices.lock().update(now_ms, records);
    }

    /// Sends the notices while this controller leads.
    pub(crate) async fn run(&self) {
        let client = Client::new(Options::default());
        loop {
            let Some(notice) = self.notices.lock().next() else {
                sleep(PAUSE).await;
                continue;
            };
            let error = self.send(&client, &notice).await.err();
            *self.error.lock() = error.as_ref().map(ToString::to_string);
            match error {
                None => self.notices.lock().sent(&notice),
                Some(_) => sleep(RETRY).await,
            }
        }
    }

    async fn send(&self, client: &Client, notice: &ProblemNotice) -> Result<(), Error> {
        let Some(endpoint) = self.stored.read().await?.get(&()).cloned() else {
            return Ok(());
        };
        let cipher = self.cx.cipher().await?;
        let (url, secret) = (
            cipher.reveal(&endpoint.url)?,
            cipher.reveal(&endpoint.secret)?,
        );
        let Problem {
            id,
            severity,
            ended_ms,
            ..
        } = &notice.data;
        let id = format!("{id}-{severity}-{}", ended_ms.unwrap_or(0));
        let request = signed_request(&url, &secret, &id, notice)?.map(Full::new);
        match client.fetch(request, MAX_RESPONSE, REQUEST_TIMEOUT).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(Error::Refused(format!("status {}", response.status()))),
            Err(why) => Err(Error::Refused(why.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read() {
        let stored = r#"{"v":1,"origin":"https://a.example","url":"c2VhbGVk","secret":"c2VhbGVk"}"#;
        let endpoint: Endpoint = longspan_store::decode(stored).unwrap();
        assert_eq!(longspan_store::encode(&endpoint), stored);
    }
}
