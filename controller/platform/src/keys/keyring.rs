//! Sends the keys to edges.

use std::{collections::BTreeMap, time::Duration};

use longspan_api::Applied;
use longspan_clock::unix_ms;
use longspan_core::state::{Keys, query};
use longspan_proto::{
    control::{Confirm, Keyring, UserKey, UserKeys, query::Request, user_key},
    text::hex,
};
use tokio::time::sleep;

use super::{Key, Material, PLACEHOLDER, SigningKeys, Stored, files, public::PublicKey};
use crate::{
    Error, backbone,
    secrets::{hashed, random},
};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

impl Stored {
    fn for_edges(&self) -> Result<Keys, Error> {
        let mut keyring = Keyring {
            all_tenants: self.all_tenants(),
            ..Keyring::default()
        };
        let mut created_ms = BTreeMap::new();
        for stored_key in &self.keys {
            for key in self.user_keys(stored_key)? {
                created_ms.insert(key.id.clone(), stored_key.created_ms);
                keyring.keys.push(key);
            }
            keyring.superseded.push(stored_key.id.clone());
            keyring.has_key_sets |= matches!(stored_key.material, Material::KeySet { .. });
        }
        let unbound = self.unbound()?.into_iter().flat_map(|(id, key)| {
            key.secrets.into_iter().map(|secret| UserKey {
                id: id.to_owned(),
                tenant: String::new(),
                material: Some(user_key::Material::Secret(secret)),
                server_api: false,
            })
        });
        Ok(Keys {
            keyring,
            created_ms,
            unbound: unbound.collect(),
            file: self.file()?,
            chosen: self.scopes.iter().map(|scope| scope.id.clone()).collect(),
            ..Keys::default()
        })
    }

    fn user_keys(&self, stored_key: &Key) -> Result<Vec<UserKey>, Error> {
        let Some(tenant) = &stored_key.tenant else {
            return Ok(Vec::new());
        };
        let key = |id: &str, material| UserKey {
            id: id.to_owned(),
            tenant: tenant.to_string(),
            material: Some(material),
            server_api: stored_key.server_api,
        };
        let public = |it: &PublicKey| key(&it.kid, user_key::Material::Jwk(it.jwk.to_string()));
        match &stored_key.material {
            Material::Secrets(secrets) => (secrets.iter())
                .map(|it| {
                    Ok(key(
                        &stored_key.id,
                        user_key::Material::Secret(self.cipher.reveal(it)?),
                    ))
                })
                .collect(),
            Material::Public(it) => Ok(vec![public(it)]),
            Material::KeySet { keys, .. } => Ok(keys.iter().map(public).collect()),
            Material::Revoked => Ok(Vec::new()),
        }
    }

    /// The union of all key files, without bound and revoked keys. A controller that joins gets it, and so do edges of
    /// `release_0_9`, which take it only if it is newer than theirs.
    fn file(&self) -> Result<Option<UserKeys>, Error> {
        let Some(newest) = self.files.values().map(|file| file.changed_ms).max() else {
            return Ok(None);
        };
        let superseded = self
            .keys
            .iter()
            .filter_map(|stored_key| stored_key.superseded_ms);
        let unbound = self.unbound()?.into_iter();
        let mut keys: BTreeMap<&str, String> = unbound
            .filter_map(|(id, mut key)| Some((id, key.secrets.pop()?)))
            .collect();
        if keys.is_empty() {
            // Edges of `release_0_9` keep their keys rather than take an empty file.
            keys.insert(PLACEHOLDER, hex(&random::<32>()?));
        }
        Ok(Some(UserKeys {
            file: toml::to_string(&keys).map_err(|why| Error::Unavailable(why.to_string()))?,
            // One more file makes it newer, even if that file is older.
            changed_ms: superseded.fold(newest, u64::max) + self.files.len() as u64,
        }))
    }
}

impl SigningKeys {
    /// Returns once the keys that have just been added to this controller's file can be read.
    pub(super) async fn import_own_file(&self) -> Result<(), Error> {
        let imported = files::import_now(&self.cx.settings, self.cx.leader.store());
        self.files.catch_up(imported.await?).await;
        Ok(())
    }

    /// The key file for a machine that joins; empty if no controller has one.
    pub async fn file_for_joining(&self) -> Result<String, Error> {
        self.import_own_file().await?;
        let file = self
            .stored()
            .await?
            .map(|stored| stored.file())
            .transpose()?;
        Ok(file.flatten().map(|keys| keys.file).unwrap_or_default())
    }

    /// Gives the keys to the state, which sends them to edges.
    pub(super) async fn publish(&self) -> Result<(), Error> {
        let _in_order = self.publishing.lock().await;
        let keys = self
            .stored()
            .await?
            .map(|stored| stored.for_edges())
            .transpose()?;
        let keys = backbone::Request::UserKeys(Box::new(Keys {
            auth_webhooks: self.auth_webhooks.for_edges().await?,
            ..keys.unwrap_or_default()
        }));
        self.cx.backbone.send(keys).await;
        Ok(())
    }

    /// Publishes the keys, and waits until all edges have them.
    pub async fn distribute(&self) -> Result<Applied, Error> {
        self.publish().await?;
        let (backbone, confirm) = (&self.cx.backbone, Request::Confirm(Confirm::default()));
        Ok(backbone
            .broadcast(backbone.inspect(query::edges).await?, confirm)
            .await
            .1)
    }

    /// Publishes the keys whenever they change.
    pub(crate) async fn follow(&self) {
        let (mut logged, mut warned) = (None, Vec::new());
        loop {
            let (mut keys, mut files) = (self.keys.changes(), self.files.changes());
            let mut scopes = self.scopes.changes();
            let mut auth_webhooks = self.auth_webhooks.changes();
            let result = async { self.publish().await.and(self.supersede_files().await) };
            match result.await {
                Ok(()) => {
                    logged = None;
                    self.log_warnings(&mut warned).await;
                    tokio::select! {
                        _ = keys.changed() => {}
                        _ = files.changed() => {}
                        _ = scopes.changed() => {}
                        _ = auth_webhooks.changed() => {}
                    }
                }
                Err(why) => {
                    if logged.as_ref() != Some(&why) {
                        tracing::warn!(%why, "cannot read the users' keys; edges keep those that they have");
                    }
                    logged = Some(why);
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Marks the keys whose IDs have been added to a key file since their creation. See [`Key::superseded_ms`].
    async fn supersede_files(&self) -> Result<(), Error> {
        let files: Vec<_> = self
            .files
            .view()?
            .all()
            .map(|(_, file)| file.clone())
            .collect();
        for id in files.iter().flat_map(|file| file.keys.keys()) {
            let marked = self.cx.change(|tx| {
                if let Some(mut key) = self.keys.get(tx, &hashed(id))? {
                    key.superseded_ms.get_or_insert_with(unix_ms);
                    self.keys.put(tx, &hashed(id), &key)?;
                }
                Ok(())
            });
            marked.await?;
        }
        Ok(())
    }

    async fn log_warnings(&self, logged: &mut Vec<String>) {
        for key in self.list(None).await.unwrap_or_default() {
            for warning in key.warnings {
                let warning = format!("key {} {warning}", key.id);
                if !logged.contains(&warning) {
                    tracing::warn!("{warning}");
                    logged.push(warning);
                }
            }
        }
    }
}
