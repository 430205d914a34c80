//! The history of one kind, read from the store, the leader's file and the database as one list.

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use tokio_postgres::Row;

use super::{
    Columns, Erasure, Historic, Query, Retention, Shared, Stage,
    postgres::Purpose,
    row::scope_label,
    sql::{self, Changes, Statement},
};
use crate::{BULK, Collection, Error, Table, Transaction};

/// Rows that one statement deletes.
const DELETED_ROWS: usize = 2_000;

/// A service gets one from [`Archive::shelf`](super::Archive::shelf). As a [`Collection`] it is the part in the store,
/// through which all changes go: to change an archived resource, put it there.
///
/// A resource is deleted from the store only when the file or the database has it, and the store's version counts. So
/// every read begins with the store, and misses nothing that leaves it meanwhile.
#[derive(Clone)]
pub struct Shelf<R: Historic> {
    pub(super) shared: Arc<Shared>,
    pub(super) stored: Collection<R>,
}

impl<R: Historic> Deref for Shelf<R> {
    type Target = Collection<R>;

    fn deref(&self) -> &Collection<R> {
        &self.stored
    }
}

impl<R: Historic> Shelf<R> {
    /// The first `limit` resources that match and are `wanted`, with the IDs of their rows. While the database is down
    /// this fails, and never returns a part.
    pub async fn list(
        &self,
        mut query: Query,
        limit: usize,
        wanted: impl Fn(&R) -> bool,
    ) -> Result<Vec<(String, Arc<R>)>, Error> {
        let mut found = Vec::new();
        loop {
            let erasures = self.erasures(&query.tenant).await?;
            let stored = matching(&*self.read().await?, &query)
                .take(limit)
                .map(|(_, value, row)| (row.id, Some(value.clone())))
                .collect::<Vec<_>>();
            let filed = self.filed(&query, limit).await?;
            let mut whole = erasures.clone();
            whole.retain(|erasure| erasure.identity.is_none());
            let statement = sql::page::<R>(&query, &whole, limit);
            let archived = self.shared.request(&query.tenant, statement).await?;
            let page = sql::decode(&archived)
                .into_iter()
                .chain(filed)
                .chain(stored);
            let page = BTreeMap::from_iter(page);
            let is_last = page.len() < limit;
            for (id, value) in page.into_iter().rev().take(limit) {
                let value = value.and_then(|value| masked(&id, value, &erasures));
                let value = value.filter(|value| wanted(value));
                found.extend(value.map(|value| (id.clone(), value)));
                query.below = id;
            }
            if is_last || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
        }
    }

    /// Up to `limit` finished resources whose time is over.
    pub async fn expired(
        &self,
        retention: &Retention,
        now_ms: u64,
        limit: usize,
    ) -> Result<Vec<Arc<R>>, Error> {
        let statement = sql::expired::<R>(retention, now_ms, self.stored_ids().await?, limit);
        let rows = sql::decode(&self.shared.scan(statement).await?);
        Ok(rows.into_iter().filter_map(|(_, value)| value).collect())
    }

    /// Deletes the finished resources whose time is over, first in the store.
    pub async fn delete_expired(&self, retention: &Retention, now_ms: u64) -> Result<(), Error> {
        let is_over = |(id, value): &(&R::Id, &Arc<R>)| {
            let expiry = retention.expiry(&value.columns(id));
            value.stage() == Stage::Finished && expiry.is_some_and(|at_ms| at_ms <= now_ms)
        };
        let ids: Vec<_> = (self.read().await?.all().filter(is_over))
            .map(|(id, _)| id.clone())
            .collect();
        self.delete_stored(&ids).await?;
        self.expire_filed(retention, now_ms).await?;
        loop {
            let statement = sql::expired::<R>(retention, now_ms, Vec::new(), DELETED_ROWS);
            let rows = self.shared.scan(statement).await?;
            let deleted = rows.iter().map(|row| row.get(0)).collect();
            let changes = Changes {
                deleted,
                ..Changes::default()
            };
            self.shared.write(changes.statements::<R>()).await?;
            if rows.len() < DELETED_ROWS {
                return Ok(());
            }
        }
    }

    /// The number of matching resources that only the database has, also those that are being erased.
    pub async fn count_archived(&self, query: &Query) -> Result<u64, Error> {
        let statement = sql::count::<R>(query, self.stored_ids().await?);
        let rows = self.shared.scan(statement).await?;
        Ok(rows.first().map_or(0, |row| sql::unsigned(row, 0)))
    }

    /// The sums of [`Columns::bytes`] by tenant and room. With `rooms`: of these, and of all in the store, without what
    /// is being erased. Without: of all, under an empty room.
    pub async fn sizes(
        &self,
        rooms: Option<&[(String, String)]>,
    ) -> Result<BTreeMap<(String, String), u64>, Error> {
        let mut erased = self.erasures("").await?;
        erased.retain(|erasure| rooms.is_some() && erasure.identity.is_none());
        let mut cut_offs = BTreeMap::<String, u64>::new();
        for erasure in &erased {
            let Query { tenant, room, .. } = erasure.query();
            let cut_off = cut_offs.entry(scope_label(&tenant, &room)).or_default();
            *cut_off = erasure.before_ms.max(*cut_off);
        }
        let (mut sums, mut ids) = (BTreeMap::<_, u64>::new(), Vec::new());
        for (id, value) in self.read().await?.all() {
            let row = value.columns(id);
            let cut_off = |room: &str| cut_offs.get(&scope_label(&row.tenant, room)).copied();
            let is_erased = cut_off("").max(cut_off(&row.room)) >= Some(row.from_ms);
            if value.stage() != Stage::Gone && !is_erased {
                let room = rooms.map(|_| row.room).unwrap_or_default();
                *sums.entry((row.tenant, room)).or_default() += row.bytes;
            }
            ids.push(row.id);
        }
        let rooms = rooms.map(|rooms| {
            let all = std::collections::BTreeSet::from_iter(rooms.iter().chain(sums.keys()));
            Vec::from_iter(all.into_iter().cloned())
        });
        for row in self
            .shared
            .scan(sql::sizes::<R>(rooms.as_deref(), &erased, ids))
            .await?
        {
            *sums.entry((row.get(0), row.get(1))).or_default() += sql::unsigned(&row, 2);
        }
        Ok(sums)
    }

    /// Stores a resource, without what pending erasures cover. One that is [gone](Stage::Gone) is deleted, unless the
    /// database may have it.
    pub fn save(&self, tx: &mut Transaction, id: &R::Id, value: &R) -> Result<(), Error> {
        let (row, mut value) = (value.columns(id), Some(value.clone()));
        for (_, erasure) in self.shared.erasures.scan(tx)?.find(&row.tenant) {
            if erasure.concerns::<R>() && erasure.query().matches(&row) {
                value = value.and_then(|value| value.erased(erasure));
            }
        }
        let has_database = self.shared.setting.scan(tx)?.get(&()).is_some();
        match value.filter(|value| has_database || value.stage() != Stage::Gone) {
            Some(value) if value.stage() == Stage::Live && row.to_ms == u64::MAX => {
                self.put(tx, id, &value)
            }
            Some(value) => self.put_beyond_limit(tx, id, &value),
            None => self.delete(tx, id).map(drop),
        }
    }

    pub(super) async fn delete_stored(&self, ids: &[R::Id]) -> Result<(), Error> {
        let leader = &self.shared.leader;
        for ids in ids.chunks(2 * BULK) {
            let unneeded = || ids.iter().filter(|id| !leader.needs(&R::key(id)));
            let plan = |tx: &mut _| unneeded().try_for_each(|id| self.delete(tx, id).map(drop));
            leader.transact(plan).await?;
        }
        Ok(())
    }

    /// None without a database, which would not need them.
    async fn stored_ids(&self) -> Result<Vec<String>, Error> {
        let has_database = self.shared.setting.read().await?.get(&()).is_some();
        let table = self.read().await?;
        let all = table.all().take_while(|_| has_database);
        Ok(all.map(|(id, value)| value.columns(id).id).collect())
    }

    /// The pending erasures that concern this kind: those of one tenant, or all.
    async fn erasures(&self, tenant: &str) -> Result<Vec<Arc<Erasure>>, Error> {
        let table = self.shared.erasures.read().await?;
        let all = if tenant.is_empty() {
            table.all()
        } else {
            table.find(tenant)
        };
        let all = all.map(|(_, erasure)| erasure);
        Ok(all
            .filter(|erasure| erasure.concerns::<R>())
            .cloned()
            .collect())
    }
}

impl<R: Historic<Id = String>> Shelf<R> {
    /// One resource. `tenant`: who asks, if it is a tenant.
    pub async fn find(&self, id: &str, tenant: &str) -> Result<Option<Arc<R>>, Error> {
        let erasures = self.erasures(tenant).await?;
        let mut found = self.read().await?.get(&id.to_owned()).cloned();
        if found.is_none() {
            let query = Query {
                first: id.to_owned(),
                below: format!("{id}\u{1}"),
                ..Query::default()
            };
            let mut rows = self.filed(&query, 1).await?;
            if rows.is_empty() {
                let statement = sql::page::<R>(&query, &[], 1);
                rows = sql::decode(&self.shared.request(tenant, statement).await?);
            }
            found = rows.pop().and_then(|(_, value)| value);
        }
        let is_own = |value: &Arc<R>| ["", &value.columns(&id.to_owned()).tenant].contains(&tenant);
        Ok(found
            .filter(is_own)
            .and_then(|value| masked(id, value, &erasures)))
    }
}

/// The resources in the store that match, the highest ID first.
pub(super) fn matching<'a, R: Historic>(
    table: &'a Table<R>,
    query: &'a Query,
) -> impl Iterator<Item = (&'a R::Id, &'a Arc<R>, Columns)> {
    let scope = match query.tenant.as_str() {
        "" => table.all(),
        tenant => table.find(&scope_label(tenant, &query.room)),
    };
    let rows = scope
        .rev()
        .map(|(id, value)| (id, value, value.columns(id)));
    let rows = rows.take_while(|(_, _, row)| row.id >= query.first);
    rows.filter(|(_, _, row)| query.matches(row))
}

/// What readers get of a resource while these erasures are pending.
fn masked<R: Historic>(id: &str, value: Arc<R>, erasures: &[Arc<Erasure>]) -> Option<Arc<R>> {
    let Some(id) = erasures.first().and_then(|_| crate::Id::parse(&[id])) else {
        return Some(value);
    };
    let row = value.columns(&id);
    let mut covering = erasures
        .iter()
        .filter(|erasure| erasure.tenant.as_str() == row.tenant && erasure.query().matches(&row));
    covering.try_fold(value, |value, erasure| {
        erasure.identity.as_ref()?;
        Arc::unwrap_or_clone(value).erased(erasure).map(Arc::new)
    })
}

impl Shared {
    /// Answers a request. A tenant's requests take turns, so that they leave connections for other tenants.
    pub(super) async fn request(
        &self,
        tenant: &str,
        statement: Statement,
    ) -> Result<Vec<Row>, Error> {
        let Some(database) = self.database().await? else {
            return Ok(Vec::new());
        };
        let turns = {
            let mut all = self.turns.lock();
            all.retain(|_, turns| Arc::strong_count(turns) > 1);
            let new = || Arc::new(tokio::sync::Semaphore::new(super::TENANT_CONNECTIONS));
            all.entry(tenant.to_owned()).or_insert_with(new).clone()
        };
        let turn =
            tokio::time::timeout(super::postgres::REQUEST_TIMEOUT / 2, turns.acquire()).await;
        let _turn =
            turn.map_err(|_| Error::Database("too many requests are waiting for it".into()))?;
        let select = database.transact(Purpose::Request, move |client| {
            Box::pin(async move { statement.run(client).await })
        });
        select.await
    }

    /// Reads in the background. Without a database there are no rows.
    pub(super) async fn scan(&self, statement: Statement) -> Result<Vec<Row>, Error> {
        let Some(database) = self.database().await? else {
            return Ok(Vec::new());
        };
        let select = database.transact(Purpose::Scan, move |client| {
            Box::pin(async move { statement.run(client).await })
        });
        select.await
    }

    /// Applies statements together, unless another controller has been elected. That is checked under the writers' lock,
    /// so a deposed leader never overwrites what its successor has written.
    pub(super) async fn write(&self, statements: Vec<Statement>) -> Result<(), Error> {
        if statements.is_empty() {
            return Ok(());
        }
        let (database, leader) = (self.database().await?, self.leader.clone());
        let database = database.ok_or(Error::Conflict)?;
        let write = database.transact(Purpose::Write, move |client| {
            Box::pin(async move {
                leader.check_elected().await?;
                for statement in statements.iter().chain([&sql::raise_written()]) {
                    statement.run(client).await?;
                }
                Ok(())
            })
        });
        write.await
    }
}
