//! Chooses the tenants for which a key from a key file signs.

use longspan_api::Applied;
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::ids::Tenant;
use longspan_store::{Author, Limit, Resource};
use serde::{Deserialize, Serialize};

use super::{Key, Material, SigningKeys, Stored, files};
use crate::{Error, secrets::hashed};

/// An operator's choice for a key that stays in its key files. A stored [`Key`] of the same ID takes precedence.
///
/// It is no `Key`, because the controllers lack the secrets in edges' own files, and `release_0_9` would refuse a stored key
/// that has no tenant.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Scope {
    pub id: String,
    /// False: the key signs for `default`, as it would without this choice.
    pub all_tenants: bool,
    /// Unix ms.
    pub chosen_ms: u64,
}

impl Resource for Scope {
    const KIND: &str = "key scope";
    const KEYS: &[&str] = &["platform/keys/scopes/{}"];
    const LIMIT: Limit = Limit::total(1_000, "scopes of keys in files", "revoke unused keys");
    /// The hash of its `id`.
    type Id = String;
}

impl SigningKeys {
    /// Lets a key from key files sign for one tenant; without `tenant`, for all.
    pub async fn bind(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<Applied, Error> {
        self.import_own_file().await?;
        let stored = self.stored().await?;
        let unbound = stored.as_ref().map(Stored::unbound).transpose()?;
        let unbound = unbound.and_then(|mut all| all.remove(id));
        let cipher = self.cx.cipher().await?;
        let name = id.to_owned();
        let is_at_edge =
            (self.cx.backbone).inspect(move |state| query::is_own_key_of_edge(state, &name));
        let is_at_edge = is_at_edge.await?;
        let bound = self.cx.change(|tx| {
            if let Some(tenant) = tenant {
                self.tenants.require(tx, tenant)?;
            }
            let action = format!("bound to {}", tenant.map_or("all tenants", |name| name));
            tx.audit(author, Key::KIND, id, &action);
            let not_found = || files::not_found(&self.cx.settings, id);
            if let Some(before) = self.keys.get(tx, &hashed(id))? {
                return match before.material {
                    Material::Revoked => Err(not_found()),
                    _ if before.tenant.as_ref() == tenant => Ok(()),
                    _ => Err(Error::Refused(format!(
                        "key {id} already belongs to another tenant"
                    ))),
                };
            }
            if !is_at_edge && !self.is_in_files(tx, id)? {
                return Err(not_found());
            }
            match (tenant, &unbound) {
                (Some(tenant), Some(unbound)) => {
                    let secrets = unbound.secrets.iter().map(|secret| cipher.seal(secret));
                    let key = Key {
                        id: id.to_owned(),
                        tenant: Some(tenant.clone()),
                        created_ms: unbound.changed_ms,
                        superseded_ms: Some(unix_ms()),
                        material: Material::Secrets(secrets.collect::<Result<_, _>>()?),
                        server_api: false,
                    };
                    self.scopes.delete(tx, &hashed(id))?;
                    Ok(self.keys.put_beyond_limit(tx, &hashed(id), &key)?)
                }
                (Some(tenant), None) if *tenant != Tenant::default_tenant() => {
                    Err(Error::Refused(format!(
                        "no controller has the secret of key {id}; add it to a controller's auth.jwt_keys to bind it to {tenant}"
                    )))
                }
                _ => {
                    let scope = Scope {
                        id: id.to_owned(),
                        all_tenants: tenant.is_none(),
                        chosen_ms: unix_ms(),
                    };
                    Ok(self.scopes.put(tx, &hashed(id), &scope)?)
                }
            }
        });
        bound.await?;
        self.distribute().await
    }
}
