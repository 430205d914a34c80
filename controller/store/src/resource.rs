//! What the store knows of a kind of resource: its keys, its encoding and its rules.
//!
//! A value is a JSON object with the version `v`. Fields may be added within a version. A value of a newer version is
//! neither listed nor overwritten.

use std::sync::Arc;

use longspan_proto::ids::{Net, NodeId, Room, RoomName, Tenant};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{Compare, Entry, Error, Order, Revision, Store, Txn, Write};

/// The prefix of all keys.
pub const ROOT: &str = "/longspan/v1/";

/// The most resources of one kind that a tenant may have of classes that are [over](Resource::is_over): those of
/// 40 days at 5,000 classes a day. At this number, new ones are refused until some have expired.
// limit: objects of one kind of classes that are over | tenant | New ones are refused until some have expired
pub const MAX_OVER: usize = 200_000;

/// How often an unfenced update is tried while others change the same key.
const ATTEMPTS: usize = 16;

/// A kind of value that no lease holds.
pub trait Resource: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// Its name in messages and in the audit log, in the singular.
    const KIND: &'static str;
    /// Its key below [`ROOT`], with `{}` for each part of the ID. Several if IDs differ in their number of parts.
    const KEYS: &'static [&'static str];
    /// The version in which it is written. All earlier ones are read.
    const VERSION: u32 = 1;
    /// How many there may be.
    const LIMIT: Limit = Limit::NONE;
    /// Whether the leader keeps all of them in memory. Limits, indexes,
    /// expiry and removal with the tenant apply to cached kinds.
    const IS_CACHED: bool = true;
    /// Whether it is removed after its owner's other kinds, because the leader writes it for as long as those exist.
    const IS_REMOVED_LAST: bool = false;

    /// Distinguishes the resources of this kind, and orders them in the cache.
    type Id: Id;

    /// Its owner, against whose limit it counts, and with whom it is removed.
    fn tenant(&self, _id: &Self::Id) -> Option<Tenant> {
        None
    }

    /// The room of that tenant with which it is removed.
    fn room(&self, _id: &Self::Id) -> Option<Room> {
        None
    }

    /// The labels by which [`Table::find`](crate::Table::find) finds it.
    fn indexes(&self, _id: &Self::Id) -> Vec<String> {
        Vec::new()
    }

    /// Whether it belongs to a class that is over. It then uses up no part of its tenant's [limit](Resource::LIMIT).
    fn is_over(&self) -> bool {
        false
    }

    /// Whether it has no effect any more. The leader then deletes it within a minute.
    fn has_expired(&self, _now_ms: u64) -> bool {
        false
    }

    /// If it keeps its tenant from being removed without force: its name and what happens to it, for the audit log.
    fn in_use(&self, _id: &Self::Id) -> Option<(String, &'static str)> {
        None
    }

    /// What remains of it when its tenant is removed, such as work that is still to be done. Applying this to the
    /// result must change nothing.
    fn without_tenant(self, _now_ms: u64) -> Option<Self> {
        None
    }

    /// The key in the store.
    fn key(id: &Self::Id) -> String {
        format_key(Self::KEYS, id)
    }

    /// The ID in a key; none if the key is of another kind.
    fn id(key: &str) -> Option<Self::Id> {
        parse_key(Self::KEYS, key)
    }

    /// What all its keys begin with.
    fn prefix() -> String {
        let start = Self::KEYS.iter().filter_map(|key| key.split("{}").next());
        format!("{ROOT}{}", start.min().unwrap_or_default())
    }
}

/// How many resources of a kind there may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// Of all tenants together.
    pub total: usize,
    /// Of one tenant.
    pub per_tenant: usize,
    /// What each tenant may have even when others have used up the total.
    pub guaranteed: usize,
    /// What is counted, in the plural, for the refusal.
    pub what: &'static str,
    /// What the user can do about it.
    pub advice: &'static str,
}

impl Limit {
    /// For kinds that something else bounds.
    pub const NONE: Limit = Limit::total(usize::MAX, "", "");

    /// A limit for all tenants together.
    pub const fn total(total: usize, what: &'static str, advice: &'static str) -> Limit {
        let per_tenant = usize::MAX;
        Limit {
            total,
            per_tenant,
            guaranteed: 0,
            what,
            advice,
        }
    }

    /// The same for what tenants create by themselves: each is guaranteed 1 % of it.
    pub const fn shared(total: usize, what: &'static str, advice: &'static str) -> Limit {
        Limit {
            guaranteed: total / 100,
            ..Limit::total(total, what, advice)
        }
    }

    /// A limit for each tenant.
    pub const fn per_tenant(per_tenant: usize, what: &'static str, advice: &'static str) -> Limit {
        Limit {
            per_tenant,
            ..Limit::total(usize::MAX, what, advice)
        }
    }
}

/// The variable parts of a key.
pub trait Id: Ord + Clone + Send + Sync + 'static {
    /// The parts, in their order in the key. Only a last one that ends the key may contain `/`.
    fn parts(&self) -> Vec<String>;
    /// The inverse of [`parts`](Id::parts).
    fn parse(parts: &[&str]) -> Option<Self>;
}

/// Implements [`Id`] by a pattern for each direction.
macro_rules! id {
    ($($type:ty: $($id:pat => [$($part:ident),*] => $parsed:expr),+;)+) => {$(
        impl Id for $type {
            fn parts(&self) -> Vec<String> {
                match self {
                    $($id => vec![$($part.to_string()),*],)+
                }
            }

            fn parse(parts: &[&str]) -> Option<Self> {
                match *parts {
                    $([$($part),*] => {
                        $(let $part = $part.parse().ok()?;)*
                        Some($parsed)
                    })+
                    _ => None,
                }
            }
        }
    )+};
}

id! {
    (): () => [] => ();
    u8: number => [number] => number;
    String: text => [text] => text;
    NodeId: node => [node] => node;
    Net: net => [net] => net;
    Tenant: tenant => [tenant] => tenant;
    RoomName: RoomName { tenant, room } => [tenant, room] => RoomName { tenant, room };
    (RoomName, String): (RoomName { tenant, room }, name) => [tenant, room, name] => (RoomName { tenant, room }, name);
    (Tenant, Option<Room>): (tenant, None) => [tenant] => (tenant, None), (tenant, Some(room)) => [tenant, room] => (tenant, Some(room));
}

/// The key of an ID, by the pattern that has its number of parts ([`Resource::KEYS`]).
pub fn format_key(patterns: &[&str], id: &impl Id) -> String {
    let parts = id.parts();
    let fits = |pattern: &&&str| pattern.matches("{}").count() == parts.len();
    let pattern = patterns.iter().find(fits).unwrap_or(&patterns[0]);
    let (mut key, mut parts) = (ROOT.to_owned(), parts.iter());
    for text in pattern.split("{}") {
        key.extend([text, parts.next().map_or("", |part| part)]);
    }
    key
}

/// The inverse of [`format_key`].
pub fn parse_key<I: Id>(patterns: &[&str], key: &str) -> Option<I> {
    patterns.iter().find_map(|pattern| {
        let mut texts = pattern.split("{}");
        let mut rest = key.strip_prefix(ROOT)?.strip_prefix(texts.next()?)?;
        let mut parts = Vec::new();
        for text in texts {
            let end = rest.find('/').filter(|_| !text.is_empty());
            let (part, after) = rest.split_at(end.unwrap_or(rest.len()));
            parts.push(part);
            rest = after.strip_prefix(text)?;
        }
        I::parse(&parts).filter(|_| rest.is_empty())
    })
}

/// Reads a value of version 1. `None`: malformed, or newer.
pub fn decode<T: DeserializeOwned>(value: &str) -> Option<T> {
    decode_up_to(1, value)
}

/// Writes a value of version 1.
pub fn encode<T: Serialize>(value: &T) -> String {
    encode_as(1, value)
}

pub(crate) fn decode_up_to<T: DeserializeOwned>(version: u32, value: &str) -> Option<T> {
    #[derive(Deserialize)]
    struct Versioned {
        v: u32,
    }
    let versioned: Versioned = serde_json::from_str(value).ok()?;
    (versioned.v <= version).then(|| serde_json::from_str(value).ok())?
}

pub(crate) fn encode_as<T: Serialize>(v: u32, value: &T) -> String {
    #[derive(Serialize)]
    struct Versioned<'a, T> {
        v: u32,
        #[serde(flatten)]
        value: &'a T,
    }
    // Plain structs of texts and numbers always serialise.
    serde_json::to_string(&Versioned { v, value }).unwrap_or_default()
}

/// A resource as it was read.
#[derive(Debug, Clone)]
pub struct Stored<R: Resource> {
    /// Its ID.
    pub id: R::Id,
    /// Its value.
    pub value: Arc<R>,
    /// The revision of its last change.
    pub revision: Revision,
}

impl<R: Resource> Stored<R> {
    /// Fails with [`Error::Unreadable`].
    pub fn decode(entry: &Entry) -> Result<Stored<R>, Error> {
        let decoded = R::id(&entry.key).and_then(|id| {
            let value = Arc::new(decode_up_to(R::VERSION, &entry.value)?);
            let revision = entry.revision;
            Some(Stored {
                id,
                value,
                revision,
            })
        });
        decoded.ok_or_else(|| Error::Unreadable(entry.key.to_string()))
    }
}

/// Resources straight from the store, for kinds that are not cached and for controllers that do not lead.
impl dyn Store {
    /// One resource.
    pub async fn fetch<R: Resource>(&self, id: &R::Id) -> Result<Option<Stored<R>>, Error> {
        let entry = self.get(&R::key(id)).await?;
        entry.as_ref().map(Stored::decode).transpose()
    }

    /// The readable ones among the first `limit` resources after `after`, by key.
    pub async fn page<R: Resource>(
        &self,
        order: Order,
        after: Option<&R::Id>,
        limit: usize,
    ) -> Result<Vec<Stored<R>>, Error> {
        let (prefix, after) = (R::prefix(), after.map(R::key));
        let range = self.range(&prefix, order, after.as_deref(), limit).await?;
        Ok(range.entries.iter().flat_map(Stored::decode).collect())
    }

    /// All readable resources of a kind, by key.
    pub async fn all<R: Resource>(&self) -> Result<Vec<Stored<R>>, Error> {
        let snapshot = self.read(&R::prefix(), None).await?;
        Ok(snapshot.entries.iter().flat_map(Stored::decode).collect())
    }

    /// Writes what a controller says about itself whether it leads or not: its key file, and its copy of the vault's
    /// key. Everything else is a [`Transaction`](crate::Transaction). Returns the resource as it is now.
    pub async fn update_unfenced<R: Resource, E: From<Error>>(
        &self,
        id: &R::Id,
        mut change: impl FnMut(Option<R>) -> Result<R, E>,
    ) -> Result<Stored<R>, E> {
        for _ in 0..ATTEMPTS {
            let before = self.fetch::<R>(id).await?;
            let value = change(before.as_ref().map(|before| R::clone(&before.value)))?;
            let (key, text) = (R::key(id), encode_as(R::VERSION, &value));
            let revision = match before {
                Some(same) if encode_as(R::VERSION, &*same.value) == text => {
                    return Ok(same);
                }
                before => before.map(|before| before.revision),
            };
            let txn = Txn {
                compares: vec![Compare::unchanged(key.clone(), revision)],
                writes: vec![Write::put(key, text)],
            };
            match self.commit(txn).await {
                Err(Error::Conflict) => {}
                committed => {
                    let (id, value, revision) = (id.clone(), Arc::new(value), committed?);
                    return Ok(Stored {
                        id,
                        value,
                        revision,
                    });
                }
            }
        }
        Err(Error::Conflict.into())
    }
}
