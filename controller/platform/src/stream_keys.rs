//! Stream keys: `stream-keys/{id}` says who may publish which stream with a key that an encoder keeps.
//!
//! All on the store itself: nothing here depends on what the leader has in memory.

use std::time::Duration;

use aws_lc_rs::{constant_time::verify_slices_are_equal, rand};
use longspan_proto::{
    ids::{RoomName, Stream, Tenant},
    stream_key::{RANDOM, StreamKey},
};
use serde::{Deserialize, Serialize};

use crate::{
    enrolment::record::secret_hash,
    state::{
        key::ROOT,
        record::{read, write},
    },
    store::{Compare, Error as StoreError, Store, Txn, Write},
};

/// Keys at once; those that ended are removed when another is made.
const MAX_KEYS: usize = 10_000;
/// A key is kept for so long after its end, so that whoever uses it still is told why.
const KEPT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Ended keys that are removed at once.
const REMOVED: usize = 50;

/// `stream-keys/{id}`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// SHA-256 of the secret, in hex.
    pub secret: String,
    /// The room, in its tenant.
    #[serde(flatten)]
    pub room: RoomName,
    /// The only stream that it opens.
    pub stream: Stream,
    /// Who publishes with it.
    pub identity: String,
    /// When it was made, Unix ms.
    pub made_ms: u64,
    /// After this it opens nothing, Unix ms; never if it is not there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
}

/// What a new key is to open.
pub struct NewKey {
    /// The room, in its tenant.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// Who publishes with it.
    pub identity: String,
    /// How long it opens; `None`: until it is revoked.
    pub ttl: Option<Duration>,
}

/// Why a key opens nothing, or was not made.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Never made, or revoked.
    #[error("unknown stream key; it was revoked or never created")]
    Unknown,
    /// The id is right, the secret is not.
    #[error("invalid stream key; copy it again")]
    Secret,
    /// Its time is over.
    #[error("this stream key has expired; request a new one")]
    Ended,
    /// There are too many.
    #[error("the limit of {MAX_KEYS} stream keys is reached; revoke unused ones")]
    TooMany,
    /// The system gives no random numbers.
    #[error("the system's random number generator failed")]
    Random,
    /// The store did not do it.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Record {
    /// Whether its time is over.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.ends_ms.is_some_and(|ends| ends < now_ms)
    }

    fn check(&self, key: &StreamKey, now_ms: u64) -> Result<(), Error> {
        let given = secret_hash(key.secret().as_bytes());
        if verify_slices_are_equal(given.as_bytes(), self.secret.as_bytes()).is_err() {
            return Err(Error::Secret);
        }
        match self.has_ended(now_ms) {
            true => Err(Error::Ended),
            false => Ok(()),
        }
    }
}

fn prefix() -> String {
    format!("{ROOT}stream-keys/")
}

/// Makes a key. Its secret stands nowhere but in the answer.
pub async fn create(store: &dyn Store, wanted: NewKey, now_ms: u64) -> Result<StreamKey, Error> {
    let kept_ms = KEPT.as_millis() as u64;
    let (old, current): (Vec<_>, Vec<_>) = list(store)
        .await?
        .into_iter()
        .partition(|(_, record)| record.has_ended(now_ms.saturating_sub(kept_ms)));
    if current.len() >= MAX_KEYS {
        return Err(Error::TooMany);
    }
    let mut random = [0; RANDOM];
    rand::fill(&mut random).map_err(|_| Error::Random)?;
    let key = StreamKey::new(random);
    let record = Record {
        secret: secret_hash(key.secret().as_bytes()),
        room: wanted.room,
        stream: wanted.stream,
        identity: wanted.identity,
        made_ms: now_ms,
        ends_ms: wanted.ttl.map(|ttl| now_ms + ttl.as_millis() as u64),
    };
    let at = format!("{}{}", prefix(), key.id());
    let mut writes = vec![Write::Put {
        key: at.clone(),
        value: write(&record),
        lease: None,
    }];
    let old = old.iter().take(REMOVED);
    writes.extend(old.map(|(id, _)| Write::Delete(format!("{}{id}", prefix()))));
    let compares = vec![Compare::Absent(at)];
    store.commit(Txn { compares, writes }).await?;
    Ok(key)
}

/// All keys by id, also those that ended lately.
pub async fn list(store: &dyn Store) -> Result<Vec<(String, Record)>, Error> {
    let below = prefix();
    let snapshot = store.read(&below, None).await?;
    let keys = snapshot.entries.iter().filter_map(|entry| {
        let id = entry.key.strip_prefix(&*below)?.to_owned();
        Some((id, read(&entry.value)?))
    });
    Ok(keys.collect())
}

/// What a key opens now.
pub async fn check(store: &dyn Store, key: &StreamKey, now_ms: u64) -> Result<Record, Error> {
    // All ids have one length, so no other key begins with this one.
    let at = format!("{}{}", prefix(), key.id());
    let snapshot = store.read(&at, None).await?;
    let found = snapshot.entries.first();
    let record: Record = found
        .and_then(|entry| read(&entry.value))
        .ok_or(Error::Unknown)?;
    record.check(key, now_ms)?;
    Ok(record)
}

/// Revokes a key; with `tenant`, only one of that tenant. False: there is no such key.
pub async fn revoke(store: &dyn Store, id: &str, tenant: Option<&Tenant>) -> Result<bool, Error> {
    let at = format!("{}{id}", prefix());
    if let Some(tenant) = tenant {
        let entries = store.read(&at, None).await?.entries;
        let record = entries
            .first()
            .and_then(|entry| read::<Record>(&entry.value));
        if record.is_none_or(|record| record.room.tenant != *tenant) {
            return Ok(false);
        }
    }
    let txn = Txn {
        compares: vec![Compare::Present(at.clone())],
        writes: vec![Write::Delete(at)],
    };
    match store.commit(txn).await {
        Ok(_) => Ok(true),
        Err(StoreError::Conflict) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
