//! The keys that sign users' access tokens.
//!
//! A key that is created here belongs to one tenant. Keys in controllers' key files sign for any tenant, until a
//! record of the same ID binds or revokes them.
//!
//! * `files`: imports this controller's key file; `keyring`: sends the keys to edges.
//! * [`public`]: parses public keys; `key_sets`: fetches them from URLs.

mod files;
mod key_sets;
mod keyring;
pub mod public;

use std::collections::{BTreeMap, BTreeSet};

use longspan_api::{Applied, KeyKind, NewSigningKey, SigningKey};
use longspan_proto::{ids::Tenant, text::hex};
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::Instant};

use self::{files::KeyFile, public::PublicKey};
use super::{
    Author, Error, Platform, hashed,
    outbound::without_query,
    random, records,
    vault::{Cipher, Sealed},
};
use crate::{
    clock::unix_ms,
    state::{State, key::ROOT, record::read},
    store::Revision,
};

/// A token without a key ID is tried with all keys of its tenant.
const MAX_PER_TENANT: usize = 16;
/// All of them travel to each edge in one message.
const MAX_KEYS: usize = 10_000;

/// The ID of a key that nobody knows, in a key file that would otherwise be empty.
const PLACEHOLDER: &str = "_unused";

/// Orders this controller's work on keys.
#[derive(Default)]
pub struct Locks {
    /// Held from reading the keys until the state has them.
    publishing: Mutex<()>,
    /// When the key sets were last fetched.
    fetched: Mutex<Option<Instant>>,
}

/// `platform/keys/ids/{hash of the ID}`
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    id: String,
    /// None only for a key from a file that was revoked without being bound.
    tenant: Option<Tenant>,
    created_ms: u64,
    /// When it replaced the key of this ID in key files, Unix ms. Such a record is never deleted.
    superseded_ms: Option<u64>,
    material: Material,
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

/// All records of keys.
struct Stored {
    cipher: Cipher,
    /// The oldest first.
    records: Vec<Record>,
    /// By controller.
    files: BTreeMap<String, KeyFile>,
}

/// A key from key files that is neither bound nor revoked.
#[derive(Default)]
struct Unbound {
    /// Different secrets, that of the newest file last.
    secrets: Vec<String>,
    controllers: Vec<String>,
    changed_ms: u64,
}

fn prefix() -> String {
    format!("{ROOT}platform/keys/")
}

fn key(id: &str) -> String {
    format!("{}ids/{}", prefix(), hashed(id))
}

fn not_found(id: &str) -> Error {
    Error::NotFound(format!("key {id:?}"))
}

impl Stored {
    fn unbound(&self) -> Result<BTreeMap<&str, Unbound>, Error> {
        let superseded: BTreeSet<&str> = self.records.iter().map(|it| &*it.id).collect();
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

    fn view(&self, record: &Record) -> Result<SigningKey, Error> {
        let files = self
            .files
            .iter()
            .filter(|(_, file)| file.keys.contains_key(&record.id));
        let mut view = SigningKey {
            id: record.id.clone(),
            tenant: record.tenant.clone().map(Into::into),
            kind: KeyKind::Secret,
            created_ms: record.created_ms,
            kids: Vec::new(),
            jwks_url: None,
            files: files.map(|(controller, _)| controller.clone()).collect(),
            warnings: Vec::new(),
        };
        match &record.material {
            Material::Secrets(_) => view.kids.push(record.id.clone()),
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
    fn view(self, id: &str) -> SigningKey {
        let mut warnings = vec![format!(
            "signs for any tenant; bind it with: longspan key bind {id} --tenant TENANT"
        )];
        if self.secrets.len() > 1 {
            warnings.push(format!(
                "has different secrets in the key files of {}; all are accepted, but older edges get only the newest",
                self.controllers.join(", ")
            ));
        }
        SigningKey {
            id: id.to_owned(),
            tenant: None,
            kind: KeyKind::Secret,
            created_ms: self.changed_ms,
            kids: vec![id.to_owned()],
            jwks_url: None,
            files: self.controllers,
            warnings,
        }
    }
}

impl Platform {
    /// None while there are no keys: the vault is created with the first.
    async fn stored_keys(&self) -> Result<(Revision, Option<Stored>), Error> {
        let prefix = prefix();
        let snapshot = self.store().read(&prefix, None).await?;
        if snapshot.entries.is_empty() {
            return Ok((snapshot.revision, None));
        }
        let mut stored = Stored {
            cipher: self.vault.open(self.store()).await?,
            records: Vec::new(),
            files: BTreeMap::new(),
        };
        for entry in &snapshot.entries {
            match entry.key[prefix.len()..].split_once('/') {
                Some(("ids", _)) => stored.records.extend(read::<Record>(&entry.value)),
                Some(("files", id)) => stored
                    .files
                    .extend(read(&entry.value).map(|it| (id.to_owned(), it))),
                _ => {}
            }
        }
        stored.records.sort_by_key(|record| record.created_ms);
        Ok((snapshot.revision, Some(stored)))
    }

    /// The keys of one tenant, or all; ordered by ID.
    pub async fn signing_keys(&self, tenant: Option<&Tenant>) -> Result<Vec<SigningKey>, Error> {
        let Some(stored) = self.stored_keys().await?.1 else {
            return Ok(Vec::new());
        };
        let mut keys = Vec::new();
        for record in &stored.records {
            if tenant.is_none() || record.tenant.as_ref() == tenant {
                keys.push(stored.view(record)?);
            }
        }
        if tenant.is_none() {
            keys.extend(stored.unbound()?.into_iter().map(|(id, key)| key.view(id)));
        }
        keys.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(keys)
    }

    /// Creates a key. Without `id` it gets a random one.
    pub async fn create_key(
        &self,
        tenant: &Tenant,
        id: Option<String>,
        new: NewKey,
        author: &Author,
    ) -> Result<NewSigningKey, Error> {
        self.tenant(tenant).await?;
        let id = match id {
            Some(id) => id,
            None => format!("key-{}", hex(&random::<6>()?)),
        };
        let taken = || Error::Refused(format!("the key ID {id} is taken; choose another"));
        let all = self.signing_keys(None).await?;
        if all.iter().any(|key| key.id == id) {
            return Err(taken());
        }
        let own = all
            .iter()
            .filter(|key| key.tenant.as_deref() == Some(tenant));
        if own.filter(|key| key.kind != KeyKind::Revoked).count() >= MAX_PER_TENANT
            || all.len() >= MAX_KEYS
        {
            return Err(Error::Refused(format!(
                "the limit of {MAX_PER_TENANT} keys per tenant, or {MAX_KEYS} in all, is reached; revoke unused ones"
            )));
        }
        let cipher = self.vault.open(self.store()).await?;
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
                let url = self.outbound.check(&url).await?.to_string();
                let keys = self.fetch_key_set(&url).await;
                Material::KeySet {
                    keys: keys
                        .map_err(|why| Error::Invalid(format!("cannot use jwks_url: {why}")))?,
                    url: cipher.seal(&url)?,
                    error: None,
                }
            }
        };
        let record = Record {
            id: id.clone(),
            tenant: Some(tenant.clone()),
            created_ms: unix_ms(),
            superseded_ms: None,
            material,
        };
        records::update(self.store(), &key(&id), |before| match before {
            Some(_) => Err(taken()),
            None => Ok(Some(record.clone())),
        })
        .await?;
        self.audit(author, "key", &id, &format!("created for {tenant}"))
            .await;
        Ok(NewSigningKey {
            id,
            tenant: tenant.to_string(),
            secret,
            unreached: self.distribute_keys().await?.unreached,
        })
    }

    /// Confines a key from key files to one tenant. Older edges lose it.
    pub async fn bind_key(
        &self,
        id: &str,
        tenant: &Tenant,
        force: bool,
        author: &Author,
    ) -> Result<Applied, Error> {
        self.tenant(tenant).await?;
        let older = self.inspect(State::older_edges).await?;
        if !force && !older.is_empty() {
            return Err(Error::Refused(format!(
                "these edges cannot enforce a binding, and would refuse the key's tokens: {}; upgrade them, or use force",
                older.join(", ")
            )));
        }
        let stored = self.stored_keys().await?.1.ok_or_else(|| not_found(id))?;
        let unbound = stored.unbound()?.remove(id);
        records::update(self.store(), &key(id), |before: Option<Record>| {
            match (before, &unbound) {
                (
                    Some(Record {
                        material: Material::Revoked,
                        ..
                    }),
                    _,
                )
                | (None, None) => Err(not_found(id)),
                (Some(before), _) if before.tenant.as_ref() == Some(tenant) => Ok(Some(before)),
                (Some(_), _) => Err(Error::Refused(format!(
                    "key {id} already belongs to another tenant"
                ))),
                (None, Some(unbound)) => {
                    let secrets = unbound.secrets.iter().map(|it| stored.cipher.seal(it));
                    Ok(Some(Record {
                        id: id.to_owned(),
                        tenant: Some(tenant.clone()),
                        created_ms: unbound.changed_ms,
                        superseded_ms: Some(unix_ms()),
                        material: Material::Secrets(secrets.collect::<Result<_, _>>()?),
                    }))
                }
            }
        })
        .await?;
        self.audit(author, "key", id, &format!("bound to {tenant}"))
            .await;
        self.distribute_keys().await
    }

    /// Revokes a key; with `tenant`, only one of that tenant. Sessions that began with it continue.
    pub async fn revoke_key(
        &self,
        id: &str,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<Applied, Error> {
        let stored = self.stored_keys().await?.1.ok_or_else(|| not_found(id))?;
        let is_in_files = stored.files.values().any(|file| file.keys.contains_key(id));
        records::update(self.store(), &key(id), |before: Option<Record>| {
            let owner = before.as_ref().and_then(|it| it.tenant.clone());
            if (before.is_none() && !is_in_files) || (tenant.is_some() && owner.as_ref() != tenant)
            {
                return Err(not_found(id));
            }
            let is_kept =
                is_in_files || before.as_ref().is_some_and(|it| it.superseded_ms.is_some());
            Ok(is_kept.then(|| Record {
                id: id.to_owned(),
                tenant: owner,
                created_ms: before.map_or_else(unix_ms, |it| it.created_ms),
                superseded_ms: Some(unix_ms()),
                material: Material::Revoked,
            }))
        })
        .await?;
        self.audit(author, "key", id, "revoked").await;
        self.distribute_keys().await
    }
}
