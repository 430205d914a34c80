//! A webhook's URL in the store. Its path or query may be a credential, so it is encrypted.
//!
//! Controllers without [`HISTORY`] read only plain URLs. The leader keeps all URLs in the form that every controller reads.

use std::time::Duration;

use longspan_core::state::query;
use longspan_proto::{features::HISTORY, ids::Tenant};
use longspan_store::Resource;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Endpoints, Webhooks};
use crate::{
    Error,
    vault::{Cipher, Sealed},
};

/// How often the leader compares the stored URLs with the controllers' features.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum StoredUrl {
    #[serde(rename = "url")]
    Plain(String),
    #[serde(rename = "sealed_url")]
    Sealed(Sealed),
}

impl StoredUrl {
    pub fn new(url: String, cipher: &Cipher, is_sealed: bool) -> Result<StoredUrl, Error> {
        Ok(match is_sealed {
            true => StoredUrl::Sealed(cipher.seal(&url)?),
            false => StoredUrl::Plain(url),
        })
    }

    pub fn is_sealed(&self) -> bool {
        matches!(self, StoredUrl::Sealed(_))
    }

    pub fn reveal(&self, cipher: &Cipher) -> Result<String, Error> {
        match self {
            StoredUrl::Plain(url) => Ok(url.clone()),
            StoredUrl::Sealed(sealed) => cipher.reveal(sealed),
        }
    }
}

impl Webhooks {
    /// Whether every controller reads encrypted URLs.
    pub(super) async fn seals_urls(&self) -> Result<bool, Error> {
        let backbone = &self.cx.backbone;
        let older = backbone.inspect(|state| query::controller_without(state, HISTORY));
        Ok(older.await?.is_none())
    }

    /// Encrypts the URLs after an upgrade, and decrypts them when a controller is rolled back. Runs until it is dropped.
    pub(crate) async fn convert_urls(&self) {
        loop {
            if let Err(why) = self.convert_all().await {
                tracing::debug!(%why, "cannot read the webhooks");
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn convert_all(&self) -> Result<(), Error> {
        let is_sealed = self.seals_urls().await?;
        let differs = |own: &Endpoints| {
            let mut webhooks = own.webhooks.iter();
            webhooks.any(|webhook| webhook.url.is_sealed() != is_sealed)
        };
        let due: Vec<Tenant> = {
            let endpoints = self.endpoints.read().await?;
            let due = endpoints.all().filter(|(_, own)| differs(own));
            due.map(|(tenant, _)| tenant.clone()).collect()
        };
        for tenant in due {
            if let Err(why) = self.convert(&tenant, is_sealed).await {
                tracing::warn!(%tenant, %why, "cannot encrypt or decrypt the URLs of webhooks");
            }
        }
        Ok(())
    }

    async fn convert(&self, tenant: &Tenant, is_sealed: bool) -> Result<(), Error> {
        let (action, reason) = match is_sealed {
            true => ("encrypted", "all controllers read encrypted URLs"),
            false => ("decrypted", "a controller runs an older release"),
        };
        let (cipher, author) = (self.cx.cipher().await?, self.cx.author(reason));
        let converted = self.cx.change(|tx| {
            let Some(mut own) = self.endpoints.get(tx, tenant)? else {
                return Ok(());
            };
            for webhook in &mut own.webhooks {
                if webhook.url.is_sealed() != is_sealed {
                    webhook.url = StoredUrl::new(webhook.url.reveal(&cipher)?, &cipher, is_sealed)?;
                    tx.audit(&author, Endpoints::KIND, &webhook.id, action);
                }
            }
            Ok(self.endpoints.put(tx, tenant, &own)?)
        });
        converted.await
    }
}
