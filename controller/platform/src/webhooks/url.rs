//! A webhook's URL in the store. Its path or query may be a credential, so it is encrypted.

use std::time::Duration;

use longspan_proto::ids::Tenant;
use longspan_store::Resource;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Endpoints, Webhook, Webhooks};
use crate::{
    Error,
    vault::{Cipher, Sealed},
};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum StoredUrl {
    /// It is only read, and then encrypted.
    #[serde(rename = "url")]
    Plain(String),
    #[serde(rename = "sealed_url")]
    Sealed(Sealed),
}

impl StoredUrl {
    pub fn reveal(&self, cipher: &Cipher) -> Result<String, Error> {
        match self {
            StoredUrl::Plain(url) => Ok(url.clone()),
            StoredUrl::Sealed(sealed) => cipher.reveal(sealed),
        }
    }
}

impl Webhooks {
    /// Encrypts the plain URLs in the store, and returns when there are none.
    pub(crate) async fn encrypt_urls(&self) {
        while self.encrypt_all().await != Ok(true) {
            sleep(RETRY).await;
        }
    }

    /// Returns whether it has succeeded for all tenants.
    async fn encrypt_all(&self) -> Result<bool, Error> {
        let is_plain = |webhook: &Webhook| matches!(webhook.url, StoredUrl::Plain(_));
        let due: Vec<Tenant> = {
            let endpoints = self.endpoints.read().await?;
            let due = (endpoints.all()).filter(|(_, own)| own.webhooks.iter().any(is_plain));
            due.map(|(tenant, _)| tenant.clone()).collect()
        };
        let mut is_complete = true;
        for tenant in due {
            if let Err(why) = self.encrypt(&tenant).await {
                tracing::warn!(%tenant, %why, "cannot encrypt the URLs of webhooks");
                is_complete = false;
            }
        }
        Ok(is_complete)
    }

    async fn encrypt(&self, tenant: &Tenant) -> Result<(), Error> {
        let cipher = self.cx.cipher().await?;
        let author = self.cx.author("its URL was stored as plain text");
        let encrypted = self.cx.change(|tx| {
            let Some(mut own) = self.endpoints.get(tx, tenant)? else {
                return Ok(());
            };
            for webhook in &mut own.webhooks {
                if let StoredUrl::Plain(url) = &webhook.url {
                    webhook.url = StoredUrl::Sealed(cipher.seal(url)?);
                    tx.audit(&author, Endpoints::KIND, &webhook.id, "encrypted");
                }
            }
            Ok(self.endpoints.put(tx, tenant, &own)?)
        });
        encrypted.await
    }
}
