//! Copies this controller's key file (`auth.jwt_keys`) into the store, whether it leads or not.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::future::BoxFuture;
use longspan_proto::text;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use longspan_store::{Resource, Revision, Store};

use super::PLACEHOLDER;
use crate::{Error, Settings, vault::Sealed};

/// How often the file is read.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often an unchanged file is compared with the store, which may have been restored from a backup.
const RECHECK: Duration = Duration::from_secs(60);
/// Edges refuse a file with a shorter secret (RFC 7518 §3.2).
const MIN_SECRET: usize = 32;

/// One controller's file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct KeyFile {
    /// The file's modification time, Unix ms.
    pub changed_ms: u64,
    /// The secrets by key ID.
    pub keys: BTreeMap<String, Sealed>,
}

impl Resource for KeyFile {
    const KIND: &str = "key file";
    const KEYS: &[&str] = &["platform/keys/files/{}"];
    /// The controller's name.
    type Id = String;
}

/// The modification time in Unix ms, and the secrets by key ID.
type Content = (u64, BTreeMap<String, String>);

fn read(file: &Path) -> Result<Content, Box<dyn std::error::Error>> {
    let changed = fs::metadata(file)?.modified()?.duration_since(UNIX_EPOCH)?;
    let text = text::decode(&fs::read(file)?)?;
    // The parser's full message would quote a secret.
    let mut keys: BTreeMap<String, String> =
        toml::from_str(&text).map_err(|it| it.message().to_owned())?;
    keys.remove(PLACEHOLDER);
    match keys.iter().find(|(_, secret)| secret.len() < MIN_SECRET) {
        Some((id, _)) => {
            Err(format!("the secret of {id:?} is shorter than {MIN_SECRET} bytes").into())
        }
        None => Ok((changed.as_millis() as u64, keys)),
    }
}

/// Follows the file. While it is missing or invalid, its last keys stay in the store.
pub fn follow<'a>(settings: &'a Settings, store: &'a dyn Store) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let (mut imported, mut logged) = (None::<(Content, Instant)>, String::new());
        loop {
            let file = settings.key_file.as_deref().filter(|file| file.exists());
            let result = match file.map(|file| read(file).map_err(|why| why.to_string())) {
                None => Ok(()),
                Some(Ok(content)) => match &imported {
                    Some((before, at)) if *before == content && at.elapsed() < RECHECK => Ok(()),
                    _ => match import(settings, store, &content).await {
                        Ok(_) => {
                            imported = Some((content, Instant::now()));
                            Ok(())
                        }
                        Err(why) => Err(why.to_string()),
                    },
                },
                Some(Err(why)) => Err(why),
            };
            let why = result.err().unwrap_or_default();
            if !why.is_empty() && why != logged {
                tracing::warn!(why, "cannot import auth.jwt_keys; retrying");
            }
            logged = why;
            sleep(INTERVAL).await;
        }
    })
}

/// The error for a key that no file has, with the reason if this controller's file is not valid.
pub(super) fn not_found(settings: &Settings, id: &str) -> Error {
    match settings
        .key_file
        .as_deref()
        .filter(|file| file.exists())
        .map(read)
    {
        Some(Err(why)) => {
            Error::NotFound(format!("cannot import auth.jwt_keys: {why}; key {id:?}"))
        }
        _ => super::not_found(id),
    }
}

/// Imports the file at once, if it is valid. Returns the revision of its copy, or 0.
pub(super) async fn import_now(settings: &Settings, store: &dyn Store) -> Result<Revision, Error> {
    match settings
        .key_file
        .as_deref()
        .and_then(|file| read(file).ok())
    {
        Some(content) => import(settings, store, &content).await,
        None => Ok(0),
    }
}

async fn import(
    settings: &Settings,
    store: &dyn Store,
    (changed_ms, secrets): &Content,
) -> Result<Revision, Error> {
    let (cipher, id) = (settings.vault.open(store).await?, settings.id.to_string());
    let stored = store.update_unfenced(&id, |before: Option<KeyFile>| {
        let mut known = before.map(|it| it.keys).unwrap_or_default();
        let keys = secrets.iter().map(|(id, secret)| {
            let same = known
                .remove(id)
                .filter(|it| cipher.reveal(it).as_ref() == Ok(secret));
            Ok((id.clone(), same.map_or_else(|| cipher.seal(secret), Ok)?))
        });
        Ok::<_, Error>(KeyFile {
            changed_ms: *changed_ms,
            keys: keys.collect::<Result<_, Error>>()?,
        })
    });
    Ok(stored.await?.revision)
}
