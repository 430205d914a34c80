//! The keys that sign users' access tokens.
//!
//! A key that is created here belongs to one tenant. Keys in controllers' key files sign for `default`, until an
//! operator binds or revokes them.
//!
//! * `files`: imports this controller's key file; `binding`: chooses its keys' tenants; `keyring`: sends the keys to edges.
//! * `secret`: tenants' secrets, for LiveKit's server API and webhooks.
//! * [`public`]: parses public keys; `key_sets`: fetches them from URLs.

mod binding;
mod files;
mod key_sets;
mod keyring;
pub mod public;
mod secret;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_api::{Applied, KeyKind, NewSigningKey, SigningKey};
use longspan_clock::unix_ms;
use longspan_core::state::query;
use longspan_proto::{ids::Tenant, text::hex, user_token::tenant_of_file_key};
use longspan_store::{Author, Collection, Limit, Resource, Transaction};
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::Instant};

pub use self::files::follow as follow_key_file;
pub(crate) use self::secret::Secrets;
use self::{binding::Scope, files::KeyFile, public::PublicKey};
use crate::{
    Error,
    auth_webhooks::AuthWebhooks,
    context::Context,
    outbound::without_query,
    secrets::{hashed, random},
    tenants::Tenants,
    vault::{Cipher, Sealed},
};

/// The ID of a key that nobody knows, in a key file that would otherwise be empty.
const PLACEHOLDER: &str = "_unused";

/// See the [module](self).
pub struct SigningKeys {
    cx: Context,
    tenants: Tenants,
    keys: Collection<Key>,
    files: Collection<KeyFile>,
    scopes: Collection<Scope>,
    /// They travel with the keys, so that no edge has those without them.
    pub auth_webhooks: AuthWebhooks,
    /// Held from reading the keys until the state has them.
    publishing: Mutex<()>,
    /// When the key sets were last fetched.
    fetched: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Key {
    id: String,
    /// None only for a key from a file that was revoked without being bound.
    tenant: Option<Tenant>,
    created_ms: u64,
    /// When it replaced the key of this ID in key files, Unix ms. Such a key is never deleted.
    superseded_ms: Option<u64>,
    material: Material,
    /// Its tokens may call LiveKit's server API.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    server_api: bool,
}

impl Resource for Key {
    const KIND: &str = "key";
    const KEYS: &[&str] = &["platform/keys/ids/{}"];
    /// A token without a key ID is tried with all keys of its tenant, and all keys travel to each edge in one message.
    const LIMIT: Limit = Limit {
        per_tenant: 16,
        guaranteed: 2,
        ..Limit::total(10_000, "keys", "revoke unused ones")
    };
    /// The hash of its `id`.
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        self.tenant
            .clone()
            .filter(|_| !matches!(self.material, Material::Revoked))
    }

    fn in_use(&self, _: &String) -> Option<(String, &'static str)> {
        Some((self.id.clone(), "revoked"))
    }

    /// A key that has replaced one in key files stays as revoked, or that one would be accepted again.
    fn without_tenant(self, now_ms: u64) -> Option<Key> {
        self.superseded_ms.map(|_| Key {
            superseded_ms: Some(now_ms),
            material: Material::Revoked,
            server_api: false,
            ..self
        })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Material {
    /// More than one if key files disagreed.
    Secrets(Vec<Sealed>),
    Public(PublicKey),
    KeySet {
        url: Sealed,
        /// As last fetched.
        keys: Vec<PublicKey>,
        /// Why the last fetch failed.
        error: Option<String>,
    },
    Revoked,
}

/// What a new key consists of.
pub enum NewKey {
    /// A random secret.
    Secret,
    /// A public key. Without a `kid` it gets the key's ID.
    Public(PublicKey),
    /// The URL of a JWKS.
    KeySet(String),
}

/// All keys at one time.
struct Stored {
    cipher: Cipher,
    /// The oldest first.
    keys: Vec<Arc<Key>>,
    /// By controller.
    files: BTreeMap<String, Arc<KeyFile>>,
    scopes: Vec<Arc<Scope>>,
}

/// A key from key files that is neither bound to a tenant nor revoked.
#[derive(Default)]
struct Unbound {
    /// Different secrets, that of the newest file last.
    secrets: Vec<String>,
    controllers: Vec<String>,
    changed_ms: u64,
}

fn not_found(id: &str) -> Error {
    Error::NotFound(format!("key {id:?}"))
}

impl Stored {
    fn unbound(&self) -> Result<BTreeMap<&str, Unbound>, Error> {
        let superseded: BTreeSet<&str> = self.keys.iter().map(|it| &*it.id).collect();
        let mut files: Vec<_> = self.files.iter().collect();
        files.sort_by_key(|(_, file)| file.changed_ms);
        let mut unbound: BTreeMap<&str, Unbound> = BTreeMap::new();
        for (controller, file) in files {
            for (id, sealed) in file
                .keys
                .iter()
                .filter(|(id, _)| !superseded.contains(id.as_str()))
            {
                let (key, secret) = (unbound.entry(id).or_default(), self.cipher.reveal(sealed)?);
                key.secrets.retain(|it| *it != secret);
                key.secrets.push(secret);
                key.controllers.push(controller.clone());
                key.changed_ms = file.changed_ms;
            }
        }
        Ok(unbound)
    }

    /// The IDs of the keys that sign for all tenants.
    fn all_tenants(&self) -> Vec<String> {
        let scopes = self.scopes.iter().filter(|scope| scope.all_tenants);
        scopes.map(|scope| scope.id.clone()).collect()
    }

    fn view(&self, stored_key: &Key) -> Result<SigningKey, Error> {
        let files = self
            .files
            .iter()
            .filter(|(_, file)| file.keys.contains_key(&stored_key.id));
        let mut view = SigningKey {
            id: stored_key.id.clone(),
            tenant: stored_key.tenant.clone().map(Into::into),
            kind: KeyKind::Secret,
            created_ms: stored_key.created_ms,
            kids: Vec::new(),
            jwks_url: None,
            files: files.map(|(controller, _)| controller.clone()).collect(),
            server_api: stored_key.server_api,
            warnings: Vec::new(),
        };
        match &stored_key.material {
            Material::Secrets(_) => view.kids.push(stored_key.id.clone()),
            Material::Public(key) => {
                (view.kind, view.kids) = (KeyKind::PublicKey, vec![key.kid.clone()])
            }
            Material::KeySet { url, keys, error } => {
                view.kind = KeyKind::Jwks;
                view.kids = keys.iter().map(|key| key.kid.clone()).collect();
                view.jwks_url = Some(without_query(&self.cipher.reveal(url)?).to_owned());
                let warning =
                    |why| format!("cannot be refreshed, so its last keys stay in use: {why}");
                view.warnings.extend(error.as_ref().map(warning));
            }
            Material::Revoked => view.kind = KeyKind::Revoked,
        }
        Ok(view)
    }
}

impl Unbound {
    fn view(self, id: &str, tenant: Option<Tenant>) -> SigningKey {
        let mut warnings = Vec::new();
        if self.secrets.len() > 1 {
            warnings.push(format!(
                "has different secrets in the key files of {}; all are accepted",
                self.controllers.join(", ")
            ));
        }
        SigningKey {
            id: id.to_owned(),
            tenant: tenant.map(Into::into),
            kind: KeyKind::Secret,
            created_ms: self.changed_ms,
            kids: vec![id.to_owned()],
            jwks_url: None,
            files: self.controllers,
            server_api: false,
            warnings,
        }
    }
}

impl SigningKeys {
    pub(crate) fn new(cx: &Context, tenants: &Tenants) -> SigningKeys {
        SigningKeys {
            cx: cx.clone(),
            tenants: tenants.clone(),
            keys: cx.leader.collection(),
            files: cx.leader.collection(),
            scopes: cx.leader.collection(),
            auth_webhooks: AuthWebhooks::new(cx),
            publishing: Mutex::default(),
            fetched: Mutex::default(),
        }
    }

    /// None while there are no keys: the vault is created with the first.
    async fn stored(&self) -> Result<Option<Stored>, Error> {
        let mut keys: Vec<_> = self
            .keys
            .read()
            .await?
            .all()
            .map(|(_, key)| key.clone())
            .collect();
        let files: BTreeMap<_, _> = self
            .files
            .view()?
            .all()
            .map(|(id, file)| (id.clone(), file.clone()))
            .collect();
        let mut scopes = Vec::from_iter(self.scopes.view()?.all().map(|(_, scope)| scope.clone()));
        // A leader of `release_0_9` binds and revokes a key without deleting its scope.
        scopes.retain(|scope| keys.iter().all(|key| key.id != scope.id));
        if keys.is_empty() && files.is_empty() && scopes.is_empty() {
            return Ok(None);
        }
        keys.sort_by_key(|key| key.created_ms);
        let cipher = self.cx.cipher().await?;
        Ok(Some(Stored {
            cipher,
            keys,
            files,
            scopes,
        }))
    }

    /// A key in an edge's own file counts once it has a [`Scope`].
    fn is_in_files(&self, tx: &mut Transaction, id: &str) -> Result<bool, Error> {
        Ok(self.scopes.get(tx, &hashed(id))?.is_some()
            || self
                .files
                .scan(tx)?
                .all()
                .any(|(_, file)| file.keys.contains_key(id)))
    }

    /// The keys of one tenant, or all; ordered by ID.
    pub async fn list(&self, tenant: Option<&Tenant>) -> Result<Vec<SigningKey>, Error> {
        let Some(stored) = self.stored().await? else {
            return Ok(Vec::new());
        };
        let mut keys = Vec::new();
        for stored_key in &stored.keys {
            if tenant.is_none() || stored_key.tenant.as_ref() == tenant {
                keys.push(stored.view(stored_key)?);
            }
        }
        let mut unbound = stored.unbound()?;
        for scope in &stored.scopes {
            unbound.entry(&scope.id).or_insert_with(|| Unbound {
                changed_ms: scope.chosen_ms,
                ..Unbound::default()
            });
        }
        let backbone = self.cx.backbone.inspect(query::backbone_version).await?;
        let all_tenants = stored.all_tenants();
        for (id, key) in unbound {
            let own = tenant_of_file_key(id, &all_tenants, backbone);
            if tenant.is_none() || own.as_ref() == tenant {
                keys.push(key.view(id, own));
            }
        }
        keys.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(keys)
    }

    /// Creates a key. Without `id` it gets a random one.
    pub async fn create(
        &self,
        tenant: &Tenant,
        id: Option<String>,
        new: NewKey,
        author: &Author,
    ) -> Result<NewSigningKey, Error> {
        self.tenants.get(tenant).await?;
        let id = match id {
            Some(id) => id,
            None => format!("key-{}", hex(&random::<6>()?)),
        };
        let cipher = self.cx.cipher().await?;
        let mut secret = None;
        let material = match new {
            NewKey::Secret => {
                Material::Secrets(vec![cipher.seal(secret.insert(hex(&random::<32>()?)))?])
            }
            NewKey::Public(mut key) => {
                if key.kid.is_empty() {
                    key.kid.clone_from(&id);
                }
                Material::Public(key)
            }
            NewKey::KeySet(url) => {
                let url = self.cx.settings.outbound.check(&url).await?.to_string();
                let keys = self.fetch_key_set(&url).await;
                Material::KeySet {
                    keys: keys
                        .map_err(|why| Error::Invalid(format!("cannot use jwks_url: {why}")))?,
                    url: cipher.seal(&url)?,
                    error: None,
                }
            }
        };
        let key = Key {
            id: id.clone(),
            tenant: Some(tenant.clone()),
            created_ms: unix_ms(),
            superseded_ms: None,
            material,
            server_api: false,
        };
        let created = self.cx.change(|tx| {
            self.tenants.require(tx, tenant)?;
            if self.keys.get(tx, &hashed(&id))?.is_some() || self.is_in_files(tx, &id)? {
                return Err(Error::Refused(format!(
                    "the key ID {id} is taken; choose another"
                )));
            }
            tx.audit(author, Key::KIND, &id, &format!("created for {tenant}"));
            Ok(self.keys.put(tx, &hashed(&id), &key)?)
        });
        created.await?;
        Ok(NewSigningKey {
            id,
            tenant: tenant.to_string(),
            secret,
            unreached: self.distribute().await?.unreached,
        })
    }

    /// Revokes a key; with `tenant`, only one of that tenant.
    pub async fn revoke(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<Applied, Error> {
        let revoked = self.cx.change(|tx| {
            let (is_in_files, before) = (
                self.is_in_files(tx, id)?,
                self.keys.delete(tx, &hashed(id))?,
            );
            let owner = before.as_ref().and_then(|before| before.tenant.clone());
            if (before.is_none() && !is_in_files) || (tenant.is_some() && owner.as_ref() != tenant)
            {
                return Err(not_found(id));
            }
            if is_in_files
                || before
                    .as_ref()
                    .is_some_and(|before| before.superseded_ms.is_some())
            {
                let key = Key {
                    id: id.to_owned(),
                    tenant: owner,
                    created_ms: before.map_or_else(unix_ms, |before| before.created_ms),
                    superseded_ms: Some(unix_ms()),
                    material: Material::Revoked,
                    server_api: false,
                };
                self.keys.put_beyond_limit(tx, &hashed(id), &key)?;
                self.scopes.delete(tx, &hashed(id))?;
            }
            tx.audit(author, Key::KIND, id, "revoked");
            Ok(())
        });
        revoked.await?;
        self.distribute().await
    }
}
