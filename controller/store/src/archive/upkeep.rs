//! The steps that the leader takes for each kind of history. Each is short, and can be repeated after any failure.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};

use super::{
    Erasure, Historic, Pool, Query, Setting, Shelf, Stage, Trimmed,
    row::{OUTBOX, scope_label},
    shelf::matching,
    sql::{self, Changes},
};
use crate::{
    BULK, Error, Id, Revision, Transaction,
    resource::{decode_up_to, encode_as},
};

/// A finished resource stays in the store this long, in ms: the next one of its room may depend on it.
const MIN_AGE_MS: u64 = 10_000;
/// What one step moves to the database.
const MOVED_ROWS: usize = 10 * BULK;
const MOVED_BYTES: usize = 4 << 20;
/// What one transaction puts into the store, below etcd's 1.5 MB.
const PUT_BYTES: usize = 1 << 20;
/// The rows that one step of an erasure examines.
const ERASED_ROWS: usize = 10 * BULK;
/// An erasure pauses while this many resources of a kind are live: it makes archived recordings live until edges have
/// deleted them.
const MAX_LIVE: usize = 10_000;
/// The same for its own tenant, so that one whose recordings cannot be deleted pauses no other's erasures.
// limit: live recordings, for an erasure | tenant | Its erasures pause until edges have deleted some
const TENANT_LIVE: usize = 8_000;

/// A [`Shelf`], whatever its kind.
pub(super) trait Upkeep: Send + Sync {
    fn kind(&self) -> &'static str;
    /// The number of resources that wait for the database.
    fn waiting(&self) -> Result<usize, Error>;
    /// How much of each pool is used.
    fn pools(&self) -> Result<Vec<(Pool, usize)>, Error>;
    /// Moves finished resources to the database. Returns whether there may be more.
    fn move_out(&self, now_ms: u64) -> BoxFuture<'_, Result<bool, Error>>;
    /// The same for those in the leader's file.
    fn import(&self) -> BoxFuture<'_, Result<bool, Error>>;
    /// Moves resources from the database to the store. Returns whether there may be more.
    fn move_back(&self) -> BoxFuture<'_, Result<bool, Error>>;
    /// Fails if the store could not hold what the database has.
    fn check_fit(&self) -> BoxFuture<'_, Result<(), Error>>;
    /// Moves what exceeds the pools to the file, or deletes it.
    fn trim<'a>(
        &'a self,
        setting: Option<&'a Setting>,
        trimmed: &'a mut Trimmed,
    ) -> BoxFuture<'a, Result<(), Error>>;
    /// Applies an erasure to the store and the file.
    fn erase_stored<'a>(&'a self, erasure: &'a Erasure) -> BoxFuture<'a, Result<(), Error>>;
    /// Applies it to the database's rows below an ID. Returns where to continue, if there may be more.
    fn erase_archived<'a>(
        &'a self,
        erasure: &'a Erasure,
        below: String,
    ) -> BoxFuture<'a, Result<Option<String>, Error>>;
}

impl<R: Historic> Upkeep for Shelf<R> {
    fn kind(&self) -> &'static str {
        R::KIND
    }

    fn waiting(&self) -> Result<usize, Error> {
        let (table, leader) = (self.view()?, &self.shared.leader);
        let waiting = table.find(OUTBOX);
        Ok(waiting.filter(|(id, _)| !leader.needs(&R::key(id))).count())
    }

    fn pools(&self) -> Result<Vec<(Pool, usize)>, Error> {
        let mut pools = Vec::from_iter(R::POOLS.iter().map(|pool| (*pool, 0)));
        for (_, value) in self
            .view()?
            .find(OUTBOX)
            .take_while(|_| !R::POOLS.is_empty())
        {
            let (pool, weight) = value.weight();
            pools[pool].1 += weight;
        }
        Ok(pools)
    }

    fn move_out(&self, now_ms: u64) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let (leader, mut changes, mut moved) =
                (&self.shared.leader, Changes::default(), Vec::new());
            let (mut bytes, mut kept) = (0, Vec::new());
            {
                let table = self.read().await?;
                for (id, value) in table.find(OUTBOX) {
                    let row = value.columns(id);
                    let (key, is_young) = (R::key(id), row.to_ms.abs_diff(now_ms) < MIN_AGE_MS);
                    if is_young || (leader.needs(&key) && self.shared.copied.lock().contains(&key))
                    {
                        continue;
                    } else if leader.needs(&key) {
                        changes.put(id, &**value);
                        kept.push(key);
                        continue;
                    }
                    match value.stage() {
                        Stage::Gone => changes.deleted.push(row.id.clone()),
                        _ => changes.put(id, &**value),
                    }
                    bytes += changes.put.get(&row.id).map_or(0, |(_, text)| text.len());
                    moved.push((id.clone(), table.revision(id)?));
                    if moved.len() >= MOVED_ROWS || bytes >= MOVED_BYTES {
                        break;
                    }
                }
            }
            let superseded = (changes.put.keys()).map(|id| (R::KIND.to_owned(), id.clone()));
            let superseded = Vec::from_iter(superseded);
            self.shared.write(changes.statements::<R>()).await?;
            {
                let mut copied = self.shared.copied.lock();
                copied.retain(|key| leader.needs(key));
                copied.extend(kept);
            }
            // The file may have earlier versions.
            self.shared.file.write(superseded, Vec::new()).await?;
            self.delete_unchanged(&moved).await?;
            Ok(moved.len() >= MOVED_ROWS || bytes >= MOVED_BYTES)
        }
        .boxed()
    }

    fn import(&self) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let (file, all) = (&self.shared.file, Query::default());
            let (mut changes, mut moved) = (Changes::default(), Vec::new());
            for row in file.select(R::KIND, &all, MOVED_ROWS, |_| true).await? {
                let decoded = R::id(&row.key).zip(decode_up_to::<R>(R::VERSION, &row.value));
                let (id, value) = decoded.ok_or(Error::Unreadable(row.key))?;
                changes.put(&id, &value);
                moved.push((row.kind, row.columns.id));
            }
            let has_moved = !moved.is_empty();
            self.shared.write(changes.statements::<R>()).await?;
            file.write(moved, Vec::new()).await.map(|()| has_moved)
        }
        .boxed()
    }

    fn move_back(&self) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            let statement = sql::page::<R>(&Query::default(), &[], MOVED_ROWS);
            let (mut changes, mut returned) = (Changes::default(), Vec::new());
            for (row, value) in sql::decode::<R>(&self.shared.scan(statement).await?) {
                let unreadable = || Error::Unreadable(format!("{} {row}", R::KIND));
                returned.push(R::Id::parse(&[&row]).zip(value).ok_or_else(unreadable)?);
                changes.deleted.push(row);
            }
            self.put_absent(&returned).await?;
            self.shared.write(changes.statements::<R>()).await?;
            Ok(!returned.is_empty())
        }
        .boxed()
    }

    fn check_fit(&self) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let statement = sql::count::<R>(&Query::default(), Vec::new());
            let Some(row) = self.shared.scan(statement).await?.pop() else {
                return Ok(());
            };
            let (count, bytes) = (sql::unsigned(&row, 0) as usize, sql::unsigned(&row, 1) as usize);
            let (what, used, limit) = match self.pools()?.pop() {
                Some((pool, used)) if pool.counts_bytes => (pool.name, used + bytes, pool.limit),
                Some((pool, used)) => (pool.name, used + count, pool.limit),
                None => (R::LIMIT.what, self.view()?.count(None) + count, R::LIMIT.total),
            };
            match used <= limit {
                true => Ok(()),
                false => Err(Error::Limit(format!(
                    "the history has {used} {what}, and the store holds {limit}; shorten the retention, or use force \
                     to leave all history in the database"
                ))),
            }
        }
        .boxed()
    }

    fn trim<'a>(
        &'a self,
        setting: Option<&'a Setting>,
        trimmed: &'a mut Trimmed,
    ) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            for (at, pool) in R::POOLS.iter().enumerate() {
                let mut limit = setting.map_or(pool.limit, |_| pool.outbox);
                // A controller may lie outside the countries that the operator has stated for attendance.
                if !R::HAS_IDENTITIES || setting.is_none_or(|it| it.countries.is_empty()) {
                    match self.move_to_file(&self.excess(at, limit)?).await {
                        Ok(()) => continue,
                        Err(Error::Database(why)) => trimmed.failure = Some(why),
                        Err(why) => return Err(why),
                    }
                    limit *= 2;
                }
                let dropped = self.excess(at, limit)?;
                self.delete_stored(&dropped).await?;
                trimmed.dropped.push((*pool, dropped.len()));
            }
            if setting.is_none() && R::POOLS.is_empty() {
                let gone: Vec<_> = (self.view()?.find(OUTBOX))
                    .filter(|(_, value)| value.stage() == Stage::Gone)
                    .map(|(id, _)| id.clone())
                    .collect();
                self.delete_stored(&gone).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn erase_stored<'a>(&'a self, erasure: &'a Erasure) -> BoxFuture<'a, Result<(), Error>> {
        async move {
            if !erasure.concerns::<R>() {
                return Ok(());
            }
            let query = erasure.query();
            let changed: Vec<_> = matching(&*self.read().await?, &query)
                .filter(|(_, value, _)| !is_unchanged(&***value, erasure))
                .map(|(id, value, _)| (id.clone(), value.clone()))
                .collect();
            for changed in transactions(&changed) {
                let plan = |tx: &mut Transaction| {
                    for (id, _) in changed {
                        match self.get(tx, id)?.and_then(|value| value.erased(erasure)) {
                            Some(rest) => self.put_beyond_limit(tx, id, &rest)?,
                            None => drop(self.delete(tx, id)?),
                        }
                    }
                    Ok::<_, Error>(())
                };
                self.shared.leader.transact(plan).await?;
            }
            self.erase_filed(erasure).await
        }
        .boxed()
    }

    fn erase_archived<'a>(
        &'a self,
        erasure: &'a Erasure,
        below: String,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        async move {
            if !erasure.concerns::<R>() {
                return Ok(None);
            }
            let live = self
                .read()
                .await?
                .count(None)
                .saturating_sub(self.waiting()?);
            let own = (self.view()?.find(&scope_label(erasure.tenant.as_str(), "")))
                .filter(|(_, value)| value.stage() == Stage::Live)
                .count();
            if live >= MAX_LIVE || own >= TENANT_LIVE {
                return Ok(Some(below));
            }
            let query = erasure.query().below(Some(&below));
            let statement = match &erasure.identity {
                Some(identity) => sql::mentions::<R>(&query, identity, ERASED_ROWS),
                None => sql::page::<R>(&query, &[], ERASED_ROWS),
            };
            let rows = sql::decode::<R>(&self.shared.scan(statement).await?);
            let next = rows.get(ERASED_ROWS - 1).map(|(row, _)| row.clone());
            let (mut changes, mut revived) = (Changes::default(), Vec::new());
            for (row, value) in rows {
                let Some((id, value)) = R::Id::parse(&[&row]).zip(value) else {
                    continue;
                };
                match Arc::unwrap_or_clone(value).erased(erasure) {
                    Some(rest) if rest.stage() == Stage::Live => revived.push((id, Arc::new(rest))),
                    Some(rest) if rest.stage() == Stage::Finished => changes.put(&id, &rest),
                    _ => changes.deleted.push(row),
                }
            }
            self.put_absent(&revived).await?;
            self.shared.write(changes.statements::<R>()).await?;
            Ok(next)
        }
        .boxed()
    }
}

impl<R: Historic> Shelf<R> {
    /// Deletes resources from the store that have been copied at these revisions. One that has changed is moved again.
    pub(super) async fn delete_unchanged(
        &self,
        copied: &[(R::Id, Option<Revision>)],
    ) -> Result<(), Error> {
        for copied in copied.chunks(2 * BULK) {
            let plan = |tx: &mut Transaction| {
                for (id, revision) in copied {
                    if self.scan(tx)?.revision(id)? == *revision {
                        self.delete(tx, id)?;
                    }
                }
                Ok::<_, Error>(())
            };
            self.shared.leader.transact(plan).await?;
        }
        Ok(())
    }

    /// Puts archived resources into the store, unless it has a version of them.
    async fn put_absent(&self, resources: &[(R::Id, Arc<R>)]) -> Result<(), Error> {
        for resources in transactions(resources) {
            let plan = |tx: &mut Transaction| {
                for (id, value) in resources {
                    if self.get(tx, id)?.is_none() {
                        self.save(tx, id, value)?;
                    }
                }
                Ok::<_, Error>(())
            };
            self.shared.leader.transact(plan).await?;
        }
        Ok(())
    }
}

fn is_unchanged<R: Historic>(value: &R, erasure: &Erasure) -> bool {
    let rest = value.clone().erased(erasure);
    rest.is_some_and(|rest| encode_as(0, &rest) == encode_as(0, value))
}

/// Splits resources into what one transaction can put.
fn transactions<R: Historic>(all: &[(R::Id, Arc<R>)]) -> std::slice::Chunks<'_, (R::Id, Arc<R>)> {
    let longest = all
        .iter()
        .map(|(_, value)| encode_as(0, &**value).len())
        .max();
    all.chunks((PUT_BYTES / longest.unwrap_or(1)).clamp(1, 2 * BULK))
}
