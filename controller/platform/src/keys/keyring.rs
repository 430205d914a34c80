//! Sends the keys to edges.

use std::{collections::BTreeMap, time::Duration};

use longspan_api::Applied;
use longspan_proto::{
    control::{Confirm, Keyring, UserKey, UserKeys, query::Request, user_key},
    text::hex,
};
use tokio::time::{sleep, timeout};

use super::{
    super::{Error, Platform, random},
    Material, PLACEHOLDER, Record, Stored, prefix,
    public::PublicKey,
};
use crate::{
    driver::Message,
    state::{Keys, State},
    store::Revision,
};

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// The keys are read again after this time without a change, in case the store was replaced.
const RECHECK: Duration = Duration::from_secs(60);

impl Stored {
    fn for_edges(&self) -> Result<Keys, Error> {
        let mut keyring = Keyring::default();
        for record in &self.records {
            keyring.keys.extend(self.user_keys(record)?);
            keyring.superseded.push(record.id.clone());
            keyring.has_key_sets |= matches!(record.material, Material::KeySet { .. });
        }
        let unbound = self.unbound()?.into_iter().flat_map(|(id, key)| {
            key.secrets.into_iter().map(|secret| UserKey {
                id: id.to_owned(),
                tenant: String::new(),
                material: Some(user_key::Material::Secret(secret)),
            })
        });
        Ok(Keys {
            keyring,
            unbound: unbound.collect(),
            file: self.file()?,
        })
    }

    fn user_keys(&self, record: &Record) -> Result<Vec<UserKey>, Error> {
        let Some(tenant) = &record.tenant else {
            return Ok(Vec::new());
        };
        let key = |id: &str, material| UserKey {
            id: id.to_owned(),
            tenant: tenant.to_string(),
            material: Some(material),
        };
        let public = |it: &PublicKey| key(&it.kid, user_key::Material::Jwk(it.jwk.to_string()));
        match &record.material {
            Material::Secrets(secrets) => (secrets.iter())
                .map(|it| {
                    Ok(key(
                        &record.id,
                        user_key::Material::Secret(self.cipher.reveal(it)?),
                    ))
                })
                .collect(),
            Material::Public(it) => Ok(vec![public(it)]),
            Material::KeySet { keys, .. } => Ok(keys.iter().map(public).collect()),
            Material::Revoked => Ok(Vec::new()),
        }
    }

    /// The union of all key files, without bound and revoked keys. Edges take it only if it is newer than theirs, so
    /// the file of a controller that is not upgraded yet is not replaced by older ones.
    fn file(&self) -> Result<Option<UserKeys>, Error> {
        let Some(newest) = self.files.values().map(|file| file.changed_ms).max() else {
            return Ok(None);
        };
        let superseded = self
            .records
            .iter()
            .filter_map(|record| record.superseded_ms);
        let unbound = self.unbound()?.into_iter();
        let mut keys: BTreeMap<&str, String> = unbound
            .filter_map(|(id, mut key)| Some((id, key.secrets.pop()?)))
            .collect();
        if keys.is_empty() {
            // Older edges keep their keys rather than take an empty file.
            keys.insert(PLACEHOLDER, hex(&random::<32>()?));
        }
        Ok(Some(UserKeys {
            file: toml::to_string(&keys).map_err(|why| Error::Unavailable(why.to_string()))?,
            // One more file makes it newer, even if that file is older.
            changed_ms: superseded.fold(newest, u64::max) + self.files.len() as u64,
        }))
    }
}

impl Platform {
    /// The key file for a machine that joins; empty if no controller has one.
    pub async fn key_file_for_joining(&self) -> Result<String, Error> {
        self.import_now().await?;
        let file = self
            .stored_keys()
            .await?
            .1
            .map(|it| it.file())
            .transpose()?;
        Ok(file.flatten().map(|it| it.file).unwrap_or_default())
    }

    /// Gives the keys in the store to the state, which sends them to edges. Returns their revision.
    pub(in crate::platform) async fn publish_keys(&self) -> Result<Revision, Error> {
        let _in_order = self.keys.publishing.lock().await;
        let (revision, stored) = self.stored_keys().await?;
        let keys = stored.map(|it| it.for_edges()).transpose()?;
        // Fails only while the controller stops.
        let _ = self
            .handle
            .messages
            .send(Message::UserKeys(keys.unwrap_or_default()))
            .await;
        Ok(revision)
    }

    /// Publishes the keys, and waits until all edges have them.
    pub(super) async fn distribute_keys(&self) -> Result<Applied, Error> {
        self.publish_keys().await?;
        let edges = self.inspect(State::edges).await?.into_iter();
        let requests: Vec<_> = edges
            .map(|it| (it, Request::Confirm(Confirm::default())))
            .collect();
        Ok(self.query_edges(requests).await.1)
    }

    /// Publishes the keys whenever they change.
    pub(in crate::platform) async fn follow_keys(&self) {
        let (mut logged, mut warned) = (None, Vec::new());
        loop {
            match self.publish_keys().await {
                Ok(revision) => {
                    logged = None;
                    self.log_warnings(&mut warned).await;
                    let mut watch = self.store().watch(&prefix(), revision + 1);
                    let changed = async {
                        while watch.next().await?.events.is_empty() {}
                        Ok::<_, Error>(())
                    };
                    if let Ok(Err(_)) = timeout(RECHECK, changed).await {
                        sleep(RETRY).await;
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

    async fn log_warnings(&self, logged: &mut Vec<String>) {
        for key in self.signing_keys(None).await.unwrap_or_default() {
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
