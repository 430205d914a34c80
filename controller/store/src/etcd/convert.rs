//! Conversions between the store's types and those of the etcd client.

use std::sync::Arc;

use etcd_client::{CompareOp, KeyValue, PutOptions, TxnOp};

use crate::{Compare, Entry, Revision, Write};

/// The store's keys as they stand in etcd: behind the operator's prefix.
#[derive(Clone)]
pub struct Keys {
    prefix: Arc<str>,
}

impl Keys {
    /// Our keys begin with a slash, so one at the end of the prefix is left out.
    pub fn new(prefix: &str) -> Keys {
        Keys {
            prefix: prefix.trim_end_matches('/').into(),
        }
    }

    /// The key in etcd.
    pub fn full(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    /// The store's key. Keys outside the prefix are never asked for.
    pub fn own(&self, key: &[u8]) -> Arc<str> {
        text(key.strip_prefix(self.prefix.as_bytes()).unwrap_or(key))
    }

    pub fn entry(&self, kv: &KeyValue) -> Entry {
        Entry {
            key: self.own(kv.key()),
            value: text(kv.value()),
            revision: kv.mod_revision() as Revision,
            lease: (kv.lease() != 0).then(|| kv.lease()),
        }
    }

    pub fn compare(&self, compare: Compare) -> etcd_client::Compare {
        use etcd_client::Compare as C;
        let full = |key: String| self.full(&key);
        match compare {
            Compare::Absent(key) => C::create_revision(full(key), CompareOp::Equal, 0),
            Compare::Present(key) => C::create_revision(full(key), CompareOp::Greater, 0),
            Compare::Revision(key, revision) => {
                C::mod_revision(full(key), CompareOp::Equal, revision as i64)
            }
            Compare::Value(key, value) => C::value(full(key), CompareOp::Equal, value),
        }
    }

    pub fn operation(&self, write: Write) -> TxnOp {
        match write {
            Write::Put { key, value, lease } => {
                let options = lease.map(|id| PutOptions::new().with_lease(id));
                TxnOp::put(self.full(&key), value, options)
            }
            Write::Delete(key) => TxnOp::delete(self.full(&key), None),
        }
    }
}

/// Our keys and values are always text. Foreign bytes become replacement characters, which no parser accepts.
fn text(bytes: &[u8]) -> Arc<str> {
    String::from_utf8_lossy(bytes).into()
}

/// The first key after all that begin with `prefix` (etcd's range convention; `\0` for all).
pub fn range_end(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}
