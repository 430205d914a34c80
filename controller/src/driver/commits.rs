//! Joins the transactions that wait for the store. etcd's cost is mostly per transaction, and each room that opens has three.
//!
//! Calls on the store have no order, so transactions of which neither writes a key of the other may be one.

use std::collections::{HashSet, VecDeque};

use futures_util::future::join_all;
use longspan_store::{Compare, Error, MAX_OPERATIONS, Revision, Store, Txn, Write};

/// The bytes of values after which no further transaction joins.
const FULL_BYTES: usize = 64 << 10;

/// Transactions that are committed together, each with what identifies it.
pub(super) struct Batch<T> {
    parts: Vec<(T, Txn)>,
    joined: Txn,
}

impl<T> Batch<T> {
    /// Takes the first transactions that can be one; none: there is none.
    pub fn take(waiting: &mut VecDeque<(T, Txn)>) -> Option<Batch<T>> {
        let (mut parts, mut joined, mut bytes) = (Vec::new(), Txn::default(), 0);
        let (mut written, mut compared) = (HashSet::new(), HashSet::new());
        while let Some((_, txn)) = waiting.front() {
            let new = txn
                .compares
                .iter()
                .filter(|it| !joined.compares.contains(it));
            let new: Vec<Compare> = new.cloned().collect();
            let fits = bytes < FULL_BYTES
                && joined.writes.len() + txn.writes.len() <= MAX_OPERATIONS
                && joined.compares.len() + new.len() <= MAX_OPERATIONS;
            let is_taken = |key: &str| written.contains(key) || compared.contains(key);
            let overlaps = txn.writes.iter().any(|it| is_taken(it.key()))
                || txn.compares.iter().any(|it| written.contains(key(it)));
            if !parts.is_empty() && (overlaps || !fits) {
                break;
            }
            for write in &txn.writes {
                written.insert(write.key().to_owned());
                if let Write::Put { value, .. } = write {
                    bytes += value.len();
                }
            }
            compared.extend(new.iter().map(|it| key(it).to_owned()));
            joined.compares.extend(new);
            joined.writes.extend_from_slice(&txn.writes);
            parts.extend(waiting.pop_front());
        }
        (!parts.is_empty()).then_some(Batch { parts, joined })
    }

    /// Returns each one's result. If the store refuses them together, each is committed alone.
    pub async fn commit(self, store: &dyn Store) -> Vec<(T, Result<Revision, Error>)> {
        let result = store.commit(self.joined).await;
        let is_final =
            self.parts.len() == 1 || matches!(result, Ok(_) | Err(Error::Unavailable(_)));
        if is_final {
            return Vec::from_iter(self.parts.into_iter().map(|(id, _)| (id, result.clone())));
        }
        let alone = |(id, txn)| async move { (id, store.commit(txn).await) };
        join_all(Vec::from_iter(self.parts.into_iter().map(alone))).await
    }
}

fn key(compare: &Compare) -> &str {
    use Compare::{Absent, Present, Revision, Value};
    let (Absent(key) | Present(key) | Revision(key, _) | Value(key, _)) = compare;
    key
}

#[cfg(test)]
mod tests {
    use longspan_store::embedded::Embedded;

    use super::*;

    fn create(key: &str) -> Txn {
        Txn {
            compares: vec![
                Compare::Absent("/fence".into()),
                Compare::Absent(key.into()),
            ],
            writes: vec![Write::put(key.into(), "{}".into())],
        }
    }

    #[tokio::test]
    async fn each_transaction_gets_the_result_that_it_would_get_alone() {
        let folder = tempfile::tempdir().unwrap();
        let store = Embedded::open(&folder.path().join("store")).await.unwrap();
        let keys = ["/a", "/b", "/a", "/c"];
        let mut waiting = VecDeque::from_iter(keys.map(|key| (key, create(key))));
        let first = Batch::take(&mut waiting).unwrap().commit(&store).await;
        assert!(matches!(first[..], [("/a", Ok(a)), ("/b", Ok(b))] if a == b));
        let second = Batch::take(&mut waiting).unwrap().commit(&store).await;
        assert!(matches!(
            second[..],
            [("/a", Err(Error::Conflict)), ("/c", Ok(_))]
        ));
        assert!(Batch::take(&mut waiting).is_none());
    }

    #[test]
    fn a_batch_stays_within_the_stores_limit() {
        let mut waiting = VecDeque::from_iter((0..150).map(|n| (n, create(&format!("/{n}")))));
        let batch = Batch::take(&mut waiting).unwrap();
        assert_eq!(
            (batch.joined.check(), batch.parts.len()),
            (Ok(()), MAX_OPERATIONS - 1)
        );
    }
}
