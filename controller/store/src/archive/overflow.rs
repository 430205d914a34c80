//! The history of one kind in the leader's file: how it gets there, expires, and is erased.

use std::{
    collections::{BTreeMap, BinaryHeap, VecDeque},
    sync::Arc,
};

use longspan_proto::ids::NodeId;

use super::{
    Columns, Erasure, Historic, Query, Retention, Shelf, file::Filed, row::OUTBOX, time_id,
};
use crate::{
    Error, Revision,
    resource::{decode_up_to, encode_as},
};

/// The rows that one transaction of the file changes.
const STEP_ROWS: usize = 2_000;

impl<R: Historic> Shelf<R> {
    /// The other controllers whose files have rows that end at or after this time, each with the latest end. The leader
    /// cannot read those.
    pub async fn missing_parts(&self, from_ms: u64) -> Result<Vec<(NodeId, u64)>, Error> {
        let parts = self.shared.parts.read().await?;
        let others = (parts.all()).filter(|(owner, _)| **owner != self.shared.file.owner);
        let missing = others.filter_map(|(owner, part)| {
            let until_ms = *part.until_ms.get(R::KIND)?;
            (until_ms >= from_ms).then(|| (owner.clone(), until_ms))
        });
        Ok(missing.collect())
    }

    /// This controller, if it has lost a file with rows that end at or after this time.
    pub async fn lost_part(&self, from_ms: u64) -> Result<Option<NodeId>, Error> {
        let (file, parts) = (&self.shared.file, self.shared.parts.read().await?);
        let lost_ms = parts.get(&file.owner).and_then(|part| match file.bytes() {
            Some(_) => part.lost_ms.get(R::KIND).copied(),
            None => part.until_ms.get(R::KIND).copied(),
        });
        Ok(lost_ms
            .is_some_and(|ms| ms >= from_ms)
            .then(|| file.owner.clone()))
    }

    /// A page of IDs and values from the file. A value of a newer version is none.
    pub(super) async fn filed(
        &self,
        query: &Query,
        limit: usize,
    ) -> Result<Vec<(String, Option<Arc<R>>)>, Error> {
        if R::POOLS.is_empty() {
            return Ok(Vec::new());
        }
        let rows = self.shared.file.select(R::KIND, query, limit, |_| true);
        let decoded = |row: Filed| {
            let value = decode_up_to(R::VERSION, &row.value);
            (row.columns.id, value.map(Arc::new))
        };
        Ok(rows.await?.into_iter().map(decoded).collect())
    }

    /// The resources to take out of the store, so that it has at most `limit` of a pool.
    pub(super) fn excess(&self, pool: usize, limit: usize) -> Result<Vec<R::Id>, Error> {
        let table = self.view()?;
        let own = || (table.find(OUTBOX)).filter(|(_, value)| value.weight().0 == pool);
        let used: usize = own().map(|(_, value)| value.weight().1).sum();
        let mut ids = excess(own(), used.saturating_sub(limit));
        ids.retain(|id| !self.shared.leader.needs(&R::key(id)));
        Ok(ids)
    }

    /// Moves resources from the store to the file.
    pub(super) async fn move_to_file(&self, ids: &[R::Id]) -> Result<(), Error> {
        let (file, parts) = (&self.shared.file, &self.shared.parts);
        for ids in ids.chunks(STEP_ROWS) {
            let _moving = file.moving.lock().await;
            let (mut rows, mut moved) = (Vec::new(), Vec::<(R::Id, Option<Revision>)>::new());
            {
                let table = self.view()?;
                for (id, value) in ids.iter().filter_map(|id| Some((id, table.get(id)?))) {
                    rows.push(row(value.columns(id), R::key(id), &**value));
                    moved.push((id.clone(), table.revision(id)?));
                }
            }
            if file.bytes().is_none() {
                // A new file must not hide that an earlier one was lost.
                let noted = self.shared.leader.transact(|tx| {
                    let Some(mut part) = parts.get(tx, &file.owner)? else {
                        return Ok(());
                    };
                    part.lost_ms.clone_from(&part.until_ms);
                    parts.put(tx, &file.owner, &part)
                });
                noted.await?;
                // Before the announcement, so that a file that cannot be created does not count as lost.
                file.create().await?;
            }
            let announced = self.shared.leader.transact(|tx| {
                let part = parts.get(tx, &file.owner)?.unwrap_or_default();
                parts.put(tx, &file.owner, &part.with(&rows))
            });
            announced.await?;
            file.write(Vec::new(), rows).await?;
            self.delete_unchanged(&moved).await?;
        }
        Ok(())
    }

    pub(super) async fn expire_filed(
        &self,
        retention: &Retention,
        now_ms: u64,
    ) -> Result<(), Error> {
        // Where IDs sort by time, the young rows need not be read.
        let shortest_ms = retention.rules.values().filter(|ms| **ms > 0).min();
        let below = shortest_ms.map(|ms| time_id(retention.prefix, now_ms.saturating_sub(*ms) + 1));
        let retention = retention.clone();
        let is_over = move |row: &Columns| retention.expiry(row).is_some_and(|ms| ms <= now_ms);
        let query = Query::default().below(below.as_deref());
        self.revise_filed(query, is_over, |_| Revised::Deleted)
            .await
    }

    pub(super) async fn erase_filed(&self, erasure: &Erasure) -> Result<(), Error> {
        let named = (erasure.identity.as_deref()).map(|it| serde_json::Value::from(it).to_string());
        let erased = |filed: &Filed| match &named {
            Some(json) if !filed.value.contains(json) => Revised::Unchanged,
            _ => match decode_up_to::<R>(R::VERSION, &filed.value).map(|it| it.erased(erasure)) {
                Some(Some(rest)) => Revised::To(rest),
                None if named.is_some() => Revised::Unchanged,
                _ => Revised::Deleted,
            },
        };
        self.revise_filed(erasure.query(), |_| true, erased).await
    }

    async fn revise_filed(
        &self,
        mut query: Query,
        wanted: impl Fn(&Columns) -> bool + Clone + Send + 'static,
        revise: impl Fn(&Filed) -> Revised<R>,
    ) -> Result<(), Error> {
        let file = &self.shared.file;
        while !R::POOLS.is_empty() {
            let _moving = file.moving.lock().await;
            let rows = file.select(R::KIND, &query, STEP_ROWS, wanted.clone());
            let (rows, mut deleted, mut put) = (rows.await?, Vec::new(), Vec::new());
            let next = rows.get(STEP_ROWS - 1).map(|row| row.columns.id.clone());
            for filed in rows {
                match revise(&filed) {
                    Revised::Unchanged => {}
                    Revised::Deleted => deleted.push((filed.kind, filed.columns.id)),
                    Revised::To(rest) => put.push(row(filed.columns, filed.key, &rest)),
                }
            }
            file.write(deleted, put).await?;
            let Some(next) = next else { break };
            query.below = next;
        }
        Ok(())
    }
}

enum Revised<R> {
    Unchanged,
    Deleted,
    To(R),
}

fn row<R: Historic>(columns: Columns, key: String, value: &R) -> Filed {
    Filed {
        kind: R::KIND.into(),
        value: encode_as(R::VERSION, value),
        columns,
        key,
    }
}

/// The resources to take out so that their pool shrinks by `surplus`: always the oldest of the heaviest tenant and label.
fn excess<'a, R: Historic>(
    resources: impl Iterator<Item = (&'a R::Id, &'a Arc<R>)>,
    mut surplus: usize,
) -> Vec<R::Id> {
    let mut groups = BTreeMap::<_, VecDeque<_>>::new();
    for (id, value) in resources.take_while(|_| surplus > 0) {
        let row = value.columns(id);
        let group = groups.entry((row.tenant, row.label)).or_default();
        group.push_back((id, value.weight().1));
    }
    let mut groups = Vec::from_iter(groups.into_values());
    let weights = groups
        .iter()
        .map(|group| group.iter().map(|(_, weight)| weight).sum());
    let mut heaviest: BinaryHeap<(usize, usize)> = weights.zip(0..).collect();
    let mut ids = Vec::new();
    while surplus > 0
        && let Some((total, at)) = heaviest.pop()
        && let Some((id, weight)) = groups[at].pop_front()
    {
        ids.push(id.clone());
        surplus = surplus.saturating_sub(weight);
        heaviest.push((total - weight, at));
    }
    ids
}
