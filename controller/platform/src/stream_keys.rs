//! Stream keys: who may publish which stream with a key that an encoder keeps.

use std::{sync::Arc, time::Duration};

use longspan_api::Event;
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{KnownStreamKey, SnapshotEntry, StreamKeyReply},
    ids::{Room, RoomName, Stream, Tenant},
    snapshot::STREAM_KEYS,
    stream_key::StreamKey,
};
use longspan_store::{self as store, Author, Collection, Limit, Resource, Store};
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::{
    context::Context,
    secrets::{has_hash, random, secret_hash},
};

/// A key is kept for so long after it has expired, so that its user learns why it is refused. In ms.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;
/// The pause after the keys could not be read.
const RETRY: Duration = Duration::from_secs(1);

/// What a key opens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Grant {
    /// The hash of the secret.
    secret: String,
    /// The room, in its tenant.
    #[serde(flatten)]
    pub room: RoomName,
    /// The only stream that it opens.
    pub stream: Stream,
    /// Who publishes with it.
    pub identity: String,
    /// When it was created, Unix ms.
    pub made_ms: u64,
    /// When it expires, Unix ms; none: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
}

impl Resource for Grant {
    const KIND: &str = "stream key";
    const KEYS: &[&str] = &["stream-keys/{}"];
    const LIMIT: Limit = Limit::shared(10_000, "stream keys", "revoke unused ones");
    type Id = String;

    fn tenant(&self, _: &String) -> Option<Tenant> {
        Some(self.room.tenant.clone())
    }

    fn room(&self, _: &String) -> Option<Room> {
        Some(self.room.room.clone())
    }

    fn has_expired(&self, now_ms: u64) -> bool {
        self.has_ended(now_ms.saturating_sub(KEPT_MS))
    }

    fn in_use(&self, id: &String) -> Option<(String, &'static str)> {
        Some((id.clone(), "revoked"))
    }
}

impl Grant {
    /// Whether the key is refused for its age.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.ends_ms.is_some_and(|ends| ends < now_ms)
    }

    /// As edges get it.
    pub fn message(&self) -> StreamKeyReply {
        StreamKeyReply {
            tenant: self.room.tenant.to_string(),
            room: self.room.room.to_string(),
            stream: self.stream.to_string(),
            identity: self.identity.clone(),
            ends_ms: self.ends_ms.unwrap_or_default(),
            made_ms: self.made_ms,
        }
    }

    /// The tenant's own edges may read it: the hash of 80 random bits does not give the key.
    fn entry(&self, id: &str) -> SnapshotEntry {
        let known = KnownStreamKey {
            secret_hash: self.secret.clone(),
            grant: Some(self.message()),
        };
        SnapshotEntry {
            key: format!("{STREAM_KEYS}{id}"),
            tenant: self.room.tenant.to_string(),
            value: known.encode_to_vec().into(),
        }
    }
}

/// What a new key is to open.
pub struct NewKey {
    /// The room, in its tenant.
    pub room: RoomName,
    /// The stream.
    pub stream: Stream,
    /// Who publishes with it.
    pub identity: String,
    /// How long it is valid; `None`: until it is revoked.
    pub ttl: Option<Duration>,
}

/// Why a key opens nothing, or was not created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Never created, or revoked.
    #[error("unknown stream key; it was revoked or never created")]
    Unknown,
    /// The ID is right, the secret is not.
    #[error("invalid stream key; copy it again")]
    Secret,
    /// It has expired.
    #[error("this stream key has expired; request a new one")]
    Ended,
    /// The system gives no random numbers.
    #[error(transparent)]
    Random(crate::Error),
    /// The store has failed, or the limit is reached.
    #[error(transparent)]
    Store(#[from] store::Error),
}

/// What a key opens now. Any controller can check that.
pub async fn check(store: &dyn Store, key: &StreamKey, now_ms: u64) -> Result<Arc<Grant>, Error> {
    let stored = store.fetch::<Grant>(&key.id().to_owned()).await?;
    match stored.ok_or(Error::Unknown)?.value {
        grant if !has_hash(key.secret().as_bytes(), &grant.secret) => Err(Error::Secret),
        grant if grant.has_ended(now_ms) => Err(Error::Ended),
        grant => Ok(grant),
    }
}

/// See the [module](self).
pub struct StreamKeys {
    cx: Context,
    grants: Collection<Grant>,
    publishing: Mutex<()>,
}

impl StreamKeys {
    pub(crate) fn new(cx: &Context) -> StreamKeys {
        let (cx, grants) = (cx.clone(), cx.leader.collection());
        StreamKeys {
            cx,
            grants,
            publishing: Mutex::default(),
        }
    }

    /// Keeps the keys in relays' snapshots up to date, until it is dropped.
    pub(crate) async fn follow(&self) {
        loop {
            let mut changes = self.grants.changes();
            match self.publish().await {
                Ok(()) => drop(changes.changed().await),
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    async fn publish(&self) -> Result<(), Error> {
        let _in_order = self.publishing.lock().await;
        let entries = (self.grants.read().await?.all())
            .map(|(id, grant)| grant.entry(id))
            .collect();
        self.cx
            .backbone
            .set_snapshot_entries(STREAM_KEYS, entries)
            .await;
        Ok(())
    }

    /// Creates a key. Only the result has its secret.
    pub async fn create(&self, new: NewKey, author: &Author) -> Result<StreamKey, Error> {
        let (key, now_ms) = (StreamKey::new(random().map_err(Error::Random)?), unix_ms());
        let id = key.id().to_owned();
        let event = Event::StreamKeyMade {
            key: id.clone(),
            room: new.room.to_string(),
            stream: new.stream.to_string(),
            identity: new.identity.clone(),
            owner: author.owner.clone(),
        };
        let grant = Grant {
            secret: secret_hash(key.secret().as_bytes()),
            room: new.room,
            stream: new.stream,
            identity: new.identity,
            made_ms: now_ms,
            ends_ms: new.ttl.map(|ttl| now_ms + ttl.as_millis() as u64),
        };
        let created = self.cx.leader.transact(|tx| {
            self.grants.expect(tx, &id, None);
            tx.audit_event(author.actor(), event.clone());
            self.grants.put(tx, &id, &grant)
        });
        created.await?;
        // `follow` repeats it after a failure.
        let _ = self.publish().await;
        Ok(key)
    }

    /// The keys of one tenant or of all, by ID; also those that have expired lately.
    pub async fn list(&self, tenant: Option<&Tenant>) -> Result<Vec<(String, Grant)>, Error> {
        let grants = self.grants.read().await?;
        let own = grants.of_tenant(tenant);
        Ok(own
            .map(|(id, grant)| (id.clone(), Grant::clone(grant)))
            .collect())
    }

    /// Revokes a key; with `tenant`, only one of that tenant.
    pub async fn revoke(
        &self,
        id: &String,
        tenant: Option<&Tenant>,
        author: &Author,
    ) -> Result<(), Error> {
        let revoked = self.cx.leader.transact(|tx| {
            let (key, owner) = (id.clone(), author.owner.clone());
            tx.audit_event(author.actor(), Event::StreamKeyRevoked { key, owner });
            let before = self.grants.delete(tx, id)?;
            let own = before.filter(|grant| tenant.is_none_or(|own| *own == grant.room.tenant));
            own.ok_or(Error::Unknown)
        });
        revoked.await?;
        let _ = self.publish().await;
        Ok(())
    }
}
