//! The audit log: who changed what. Its records are numbered, and the oldest are deleted.

use longspan_api::AuditRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Error, Id, Order, Resource, Store, Stored};

/// The records that are kept.
pub const RECORDS: u64 = 10_000;

/// Who makes a change, and why.
#[derive(Debug, Clone)]
pub struct Author {
    /// The operator, `token:NAME`, `user:IDENTITY` or `controller:NAME`.
    pub owner: String,
    /// May be empty.
    pub reason: String,
}

impl Author {
    /// The actor of its audit records.
    pub fn actor(&self) -> String {
        format!("operator {}", self.owner)
    }
}

/// An audit record as it is stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub at_ms: u64,
    pub actor: String,
    /// An event, maybe of another release.
    pub what: Value,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Number(pub u64);

impl Id for Number {
    fn parts(&self) -> Vec<String> {
        // Padded, so that keys are ordered by number.
        vec![format!("{:012}", self.0)]
    }

    fn parse(parts: &[&str]) -> Option<Number> {
        parts.first()?.parse().ok().map(Number)
    }
}

impl Resource for Record {
    const KIND: &str = "audit record";
    const KEYS: &[&str] = &["audit/{}"];
    const IS_CACHED: bool = false;
    type Id = Number;
}

/// The number of the newest record; 0 if there is none.
pub async fn last_number(store: &dyn Store) -> Result<u64, Error> {
    let prefix = Record::prefix();
    let newest = store.range(&prefix, Order::Descending, None, 1).await?;
    let number = newest
        .entries
        .first()
        .and_then(|entry| Record::id(&entry.key));
    Ok(number.map_or(0, |number| number.0))
}

/// The newest `limit` records with a number below `before`, the newest first.
pub async fn read(
    store: &dyn Store,
    before: Option<u64>,
    limit: usize,
) -> Result<Vec<AuditRecord>, Error> {
    let before = before.map(Number);
    let page = store.page(Order::Descending, before.as_ref(), limit);
    let view = |Stored::<Record> { id, value, .. }| AuditRecord {
        seq: Some(id.0),
        v: Record::VERSION,
        at_ms: value.at_ms,
        actor: value.actor.clone(),
        what: value.what.clone(),
        change: None,
    };
    Ok(page.await?.into_iter().map(view).collect())
}
