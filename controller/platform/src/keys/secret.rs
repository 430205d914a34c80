//! Tenants' secrets, where the controller itself verifies or signs with them.

use longspan_api::SigningKey;
use longspan_proto::ids::Tenant;
use longspan_store::{Author, Collection, Resource};

use super::{Key, Material, SigningKeys, not_found};
use crate::{Error, context::Context, secrets::hashed};

/// A key for HS256 that belongs to a tenant.
pub(crate) struct Secret {
    pub tenant: Tenant,
    /// More than one if key files disagreed; the newest last.
    pub values: Vec<String>,
    pub server_api: bool,
}

/// Reads them.
#[derive(Clone)]
pub(crate) struct Secrets {
    cx: Context,
    keys: Collection<Key>,
}

impl Secrets {
    /// `None` if no such key has this ID.
    pub async fn get(&self, id: &str) -> Result<Option<Secret>, Error> {
        let key = self.keys.read().await?.get(&hashed(id)).cloned();
        let Some(Key {
            tenant: Some(tenant),
            material: Material::Secrets(sealed),
            server_api,
            ..
        }) = key.as_deref()
        else {
            return Ok(None);
        };
        let cipher = self.cx.cipher().await?;
        let values = sealed.iter().map(|secret| cipher.reveal(secret));
        Ok(Some(Secret {
            tenant: tenant.clone(),
            values: values.collect::<Result<_, _>>()?,
            server_api: *server_api,
        }))
    }
}

impl SigningKeys {
    pub(crate) fn secrets(&self) -> Secrets {
        Secrets {
            cx: self.cx.clone(),
            keys: self.keys.clone(),
        }
    }

    /// Allows or forbids a key to call LiveKit's server API; with `tenant`, only a key of that tenant.
    pub async fn set_server_api(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        is_allowed: bool,
        author: &Author,
    ) -> Result<SigningKey, Error> {
        let changed = self.cx.change(|tx| {
            let key = self.keys.get(tx, &hashed(id))?;
            let mut key = match key.filter(|key| tenant.is_none() || key.tenant.as_ref() == tenant) {
                Some(key) if matches!(key.material, Material::Secrets(_)) => key,
                Some(_) => return Err(Error::Refused(format!("key {id} is revoked, or not a secret"))),
                None if tenant.is_none() && self.is_in_files(tx, id)? => {
                    return Err(Error::Refused(format!(
                        "key {id} is only in key files; bind it first: longspan key bind {id} --tenant TENANT"
                    )));
                }
                None => return Err(not_found(id)),
            };
            key.server_api = is_allowed;
            let action = if is_allowed { "server API allowed" } else { "server API forbidden" };
            tx.audit(author, Key::KIND, id, action);
            Ok(self.keys.put_beyond_limit(tx, &hashed(id), &key)?)
        });
        changed.await?;
        let mut all = self.list(tenant).await?.into_iter();
        all.find(|key| key.id == id).ok_or_else(|| not_found(id))
    }
}
