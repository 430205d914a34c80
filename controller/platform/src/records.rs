//! Typed records in the store.

use serde::{Serialize, de::DeserializeOwned};

use super::Error;
use crate::{
    state::record::{read, write},
    store::{self, Compare, MAX_OPERATIONS, Revision, Store, Txn, Write},
};

/// How often a change is tried while others change the same record.
const ATTEMPTS: usize = 16;

/// The record of exactly this key, and the condition that it is unchanged.
async fn load<T: DeserializeOwned>(
    store: &dyn Store,
    key: &str,
) -> Result<(Option<T>, Compare), Error> {
    let entries = store.read(key, None).await?.entries;
    let Some(entry) = entries.iter().find(|entry| *entry.key == *key) else {
        return Ok((None, Compare::Absent(key.to_owned())));
    };
    let record = read(&entry.value).ok_or_else(|| {
        Error::Refused(format!(
            "{key} was written by a newer release; upgrade this controller"
        ))
    })?;
    Ok((
        Some(record),
        Compare::Revision(key.to_owned(), entry.revision),
    ))
}

/// The record of a key.
pub async fn get<T: DeserializeOwned>(store: &dyn Store, key: &str) -> Result<Option<T>, Error> {
    Ok(load(store, key).await?.0)
}

/// The records below a prefix, each with the rest of its key.
pub async fn list<T: DeserializeOwned>(
    store: &dyn Store,
    prefix: &str,
) -> Result<Vec<(String, T)>, Error> {
    let entries = store.read(prefix, None).await?.entries.into_iter();
    let records = entries.filter_map(|entry| {
        Some((
            entry.key.strip_prefix(prefix)?.to_owned(),
            read(&entry.value)?,
        ))
    });
    Ok(records.collect())
}

/// Replaces a record with what `change` makes of it; none deletes it. Returns the revision of the change, or 0 if the
/// record was like that already.
pub async fn update<T: Serialize + DeserializeOwned>(
    store: &dyn Store,
    key: &str,
    mut change: impl FnMut(Option<T>) -> Result<Option<T>, Error>,
) -> Result<Revision, Error> {
    for _ in 0..ATTEMPTS {
        let (before, unchanged) = load::<T>(store, key).await?;
        let text_before = before.as_ref().map(write);
        let text = change(before)?.as_ref().map(write);
        if text == text_before {
            return Ok(0);
        }
        let txn = Txn {
            compares: vec![unchanged],
            writes: vec![text.map_or_else(|| Write::Delete(key.to_owned()), |it| put(key, it))],
        };
        match store.commit(txn).await {
            Err(store::Error::Conflict) => {}
            result => return Ok(result?),
        }
    }
    Err(store::Error::Conflict.into())
}

/// The write of a record that no lease holds.
pub fn put(key: &str, value: String) -> Write {
    Write::Put {
        key: key.to_owned(),
        value,
        lease: None,
    }
}

/// Deletes records, in several transactions. Returns the revision of the last, or 0.
pub async fn delete(store: &dyn Store, keys: &[String]) -> Result<Revision, Error> {
    let mut revision = 0;
    for keys in keys.chunks(MAX_OPERATIONS) {
        let writes = keys.iter().cloned().map(Write::Delete).collect();
        let compares = Vec::new();
        revision = store.commit(Txn { compares, writes }).await?;
    }
    Ok(revision)
}
