//! The totals in the store. They are below `usage/`, which no controller reads when it is elected.
//!
//! | [`Table`] | rows |
//! |---|---|
//! | `counted/` | the last counted batch of each node and boot |
//! | `hours/2026-12-26T15/` | [`Totals`] of an hour (UTC) |
//! | `days/2026-12-26/` | [`Totals`] of a day, into which its hours are moved |
//!
//! Every change is one transaction that compares what it has read, so it can be repeated by any controller.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use longspan_proto::{
    control::{BatchId, UsageBacklog, UsageBatch},
    ids::NodeId,
    time::Utc,
};
use longspan_routing::Overrides;
use longspan_store::{Collection, Leader, MAX_OPERATIONS, Resource, Stored, Transaction};
use longspan_telemetry::usage::{HOUR_MS, MAX_AGE_MS, SLOT_MS};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{
    calendar::{DAY_MS, day_name, hour_name, month_name, month_start, start_of},
    table::{self, Part, Table},
    totals::{Row, Totals},
};
use crate::Error;

/// Hours are kept for today and for this many days before.
const DAYS_WITH_HOURS: u64 = 3;
/// Days are kept for this month and for this many before.
const MONTHS: u32 = 13;
/// The months before those that are searched for expired days. A clock that is wrong by more deletes nothing.
const EXPIRED_MONTHS: u32 = 24;
/// Links with a row of their own in one period.
pub const MAX_LINKS: usize = 2_000;
/// The parts of a period's totals; beyond it the smallest tenants share a row. With [`MAX_COUNTED_PARTS`] a transaction
/// stays below etcd's 1.5 MB.
const MAX_PARTS: usize = 14;
/// The parts of `counted/`, for about 8,000 boots. Beyond it those that were counted longest ago are dropped.
const MAX_COUNTED_PARTS: usize = 7;
/// Boots of one node in `counted/`. An earlier one only matters if the node could not write its file since.
const MAX_BOOTS: usize = 3;

/// A node's reply.
#[derive(Debug, Clone)]
pub struct Page {
    pub node: NodeId,
    /// What was counted when it was requested.
    pub after: Vec<BatchId>,
    pub backlog: UsageBacklog,
}

/// Node, boot, number of the batch, and the day since 1970 on which it was counted.
#[derive(Clone, Serialize, Deserialize)]
pub struct CountedRow(NodeId, u64, u64, u64);

/// Which batches are in the totals. Each node's latest boot comes first.
pub struct Counted(BTreeMap<NodeId, Vec<(BatchId, u64)>>);

impl Counted {
    fn new(table: &Table<CountedRow>) -> Counted {
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for CountedRow(node, boot, number, day) in table.rows() {
            (nodes.entry(node).or_default()).push((BatchId { boot, number }, day));
        }
        Counted(nodes)
    }

    pub fn of(&self, node: &NodeId) -> Vec<BatchId> {
        self.0
            .get(node)
            .into_iter()
            .flatten()
            .map(|it| it.0)
            .collect()
    }

    fn insert(
        &mut self,
        node: &NodeId,
        &UsageBatch { boot, number, .. }: &UsageBatch,
        now_ms: u64,
    ) {
        let boots = self.0.entry(node.clone()).or_default();
        boots.retain(|(it, _)| it.boot != boot);
        boots.insert(0, (BatchId { boot, number }, now_ms / DAY_MS));
        boots.truncate(MAX_BOOTS);
    }

    /// Without the boots whose batches are too old for a node to send them again.
    fn parts(self, now_ms: u64) -> Vec<Part<CountedRow>> {
        let first_day = now_ms.saturating_sub(MAX_AGE_MS + DAY_MS) / DAY_MS;
        let rows = self.0.into_iter().flat_map(|(node, boots)| {
            let row = move |(rank, (it, day)): (usize, (BatchId, u64))| {
                (rank, CountedRow(node.clone(), it.boot, it.number, day))
            };
            boots.into_iter().enumerate().map(row)
        });
        let mut rows: Vec<_> = rows.filter(|(_, row)| row.3 >= first_day).collect();
        rows.sort_by_key(|(rank, row)| (Reverse(row.3), *rank));
        let mut parts = table::split(rows.into_iter().map(|(_, row)| row));
        parts.truncate(MAX_COUNTED_PARTS);
        parts
    }
}

/// Earlier hours are moved into their days.
fn first_hour(now_ms: u64) -> u64 {
    (now_ms / DAY_MS).saturating_sub(DAYS_WITH_HOURS) * DAY_MS
}

/// The shortest period that includes the kept part of `wanted` and consists of whole hours or days, as they are stored.
pub fn stored_period(wanted: Range<u64>, now_ms: u64) -> Range<u64> {
    let kept = |at_ms: u64| at_ms.clamp(month_start(now_ms, MONTHS), now_ms + 1);
    let unit = |at_ms| {
        if at_ms < first_hour(now_ms) {
            DAY_MS
        } else {
            HOUR_MS
        }
    };
    let (from_ms, to_ms) = (kept(wanted.start), kept(wanted.end));
    let to_ms = to_ms.next_multiple_of(unit(to_ms));
    match wanted.start > now_ms {
        true => to_ms..to_ms,
        false => from_ms - from_ms % unit(from_ms)..to_ms,
    }
}

/// Refuses a period from a calendar, such as a month in another time zone, that would be extended to whole days. It would
/// overlap the next one, and be billed twice.
pub fn check_boundaries(wanted: &Range<u64>, now_ms: u64) -> Result<(), Error> {
    // The offsets of all time zones are multiples of this.
    const QUARTER_MS: u64 = HOUR_MS / 4;
    let days = month_start(now_ms, MONTHS)..first_hour(now_ms);
    let splits_day = |at_ms: &u64| {
        days.contains(at_ms) && at_ms.is_multiple_of(QUARTER_MS) && !at_ms.is_multiple_of(DAY_MS)
    };
    match [wanted.start, wanted.end].into_iter().find(splits_day) {
        None => Ok(()),
        Some(at_ms) => Err(Error::Invalid(format!(
            "usage before {} is kept by day (UTC), so a period cannot start or end at {}; use midnight UTC",
            day_name(days.end),
            Utc(at_ms)
        ))),
    }
}

fn parts(mut totals: Totals) -> Vec<Part<Row>> {
    totals.fold_links(MAX_LINKS);
    loop {
        let parts = table::split(totals.rows());
        if parts.len() <= MAX_PARTS || !totals.fold_tenants() {
            return parts;
        }
    }
}

/// The hour in which a node's page of batches counts: its own, unless the node's clock is clearly wrong.
pub fn hour_of(batches: &[UsageBatch], now_ms: u64) -> u64 {
    let plausible = now_ms.saturating_sub(MAX_AGE_MS + DAY_MS)..=now_ms + SLOT_MS;
    let start_ms = batches.first().map(|it| it.start_ms);
    start_ms
        .filter(|it| plausible.contains(it))
        .unwrap_or(now_ms)
        / HOUR_MS
        * HOUR_MS
}

/// The start of the hour or day that a key is a part of.
fn period_of(key: &str) -> Option<u64> {
    start_of(Part::<Row>::id(key)?.split('/').nth(1)?)
}

/// See the [module](self).
pub struct Ledger {
    pub leader: Leader,
    counted: Collection<Part<CountedRow>>,
    pub totals: Collection<Part<Row>>,
}

impl Ledger {
    pub fn new(leader: &Leader) -> Ledger {
        Ledger {
            leader: leader.clone(),
            counted: leader.collection(),
            totals: leader.collection(),
        }
    }

    pub async fn counted(&self) -> Result<(Counted, Table<CountedRow>), Error> {
        let table = Table::read(self.leader.store(), "counted".into()).await?;
        Ok((Counted::new(&table), table))
    }

    async fn read(&self, period: String) -> Result<(Totals, Table<Row>), Error> {
        let (table, mut totals) = (
            Table::read(self.leader.store(), period).await?,
            Totals::default(),
        );
        totals.extend(table.rows());
        Ok((totals, table))
    }

    async fn read_hour(&self, at_ms: u64) -> Result<(Totals, Table<Row>), Error> {
        self.read(format!("hours/{}", hour_name(at_ms))).await
    }

    /// The keys of the parts whose IDs begin like this.
    async fn keys(&self, start: String) -> Result<Vec<String>, Error> {
        let snapshot = self
            .leader
            .store()
            .read(&Part::<Row>::key(&start), None)
            .await?;
        Ok(snapshot
            .entries
            .iter()
            .map(|entry| entry.key.to_string())
            .collect())
    }

    /// Adds pages to an hour, and returns their sum. A page is skipped if another of its node was counted since its request.
    pub async fn add(
        &self,
        hour_ms: u64,
        pages: &[Page],
        prices: &Overrides,
        now_ms: u64,
    ) -> Result<Totals, Error> {
        let (mut counted, counted_table) = self.counted().await?;
        let (mut totals, table) = self.read_hour(hour_ms).await?;
        let mut added = Totals::default();
        for Page {
            node,
            after,
            backlog,
        } in pages
        {
            if counted.of(node) != *after {
                continue;
            }
            for batch in &backlog.batches {
                added.add_batch(
                    &totals,
                    node,
                    batch,
                    hour_ms + batch.start_ms % HOUR_MS,
                    prices,
                );
                counted.insert(node, batch, now_ms);
            }
        }
        totals.extend(added.rows());
        let mut tx = Transaction::default();
        counted_table.replace(&self.counted, &mut tx, &counted.parts(now_ms))?;
        table.replace(&self.totals, &mut tx, &parts(totals))?;
        self.leader.commit(tx).await?;
        Ok(added)
    }

    /// Stores the sizes of the tenants' recordings for the present hour, unless it has them.
    pub async fn add_sample(&self, sizes: BTreeMap<String, u64>, now_ms: u64) -> Result<(), Error> {
        let (mut totals, table) = self.read_hour(now_ms).await?;
        if sizes.is_empty() && totals == Totals::default() {
            // Nothing is written for a backbone without nodes or recordings.
            return Ok(());
        }
        totals.add_sample(now_ms / HOUR_MS * HOUR_MS, sizes);
        let mut tx = Transaction::default();
        table.replace(&self.totals, &mut tx, &parts(totals))?;
        Ok(self.leader.commit(tx).await.map(drop)?)
    }

    /// The sizes of the tenants' recordings as of the hour before.
    pub async fn last_sample(&self, now_ms: u64) -> Result<BTreeMap<String, u64>, Error> {
        Ok(self
            .read_hour(now_ms.saturating_sub(HOUR_MS))
            .await?
            .0
            .stored)
    }

    /// The starts of the hours that have not been moved into their days.
    pub async fn hours(&self) -> Result<BTreeSet<u64>, Error> {
        let keys = self.keys("hours/".into()).await?;
        Ok(keys.iter().filter_map(|key| period_of(key)).collect())
    }

    /// Moves old hours into their days, and deletes expired days.
    pub async fn compact(&self, now_ms: u64) -> Result<(), Error> {
        let hours = self.hours().await?;
        for &hour_ms in hours.range(..first_hour(now_ms)) {
            let (moved, hour_table) = self.read_hour(hour_ms).await?;
            let (mut day, day_table) = self.read(format!("days/{}", day_name(hour_ms))).await?;
            day.extend(moved.rows());
            let mut tx = Transaction::default();
            hour_table.replace(&self.totals, &mut tx, &[])?;
            day_table.replace(&self.totals, &mut tx, &parts(day))?;
            self.leader.commit(tx).await?;
        }
        for back in MONTHS + 1..=MONTHS + EXPIRED_MONTHS {
            let expired = self.keys(format!("days/{}", month_name(month_start(now_ms, back))));
            for keys in expired.await?.chunks(MAX_OPERATIONS) {
                let mut tx = Transaction::default();
                for id in keys.iter().filter_map(|key| Part::<Row>::id(key)) {
                    self.totals.delete(&mut tx, &id)?;
                }
                self.leader.commit(tx).await?;
            }
        }
        Ok(())
    }

    /// The sum of the hours and days that start within a [`stored_period`].
    pub async fn totals(&self, period: Range<u64>) -> Result<Totals, Error> {
        // The month of the last hours may be after that of the last step.
        let days = period.clone().step_by(DAY_MS as usize).chain([period.end]);
        let mut totals = Totals::default();
        for month in days.map(month_name).collect::<BTreeSet<_>>() {
            // At one revision, or an hour that is moved meanwhile would count twice.
            let mut revision = None;
            for unit in ["hours", "days"] {
                let prefix = Part::<Row>::key(&format!("{unit}/{month}"));
                let snapshot = self.leader.store().read(&prefix, revision).await?;
                revision = Some(snapshot.revision);
                let period = period.clone();
                let sum = spawn_blocking(move || {
                    for entry in &snapshot.entries {
                        if period_of(&entry.key).is_some_and(|at_ms| period.contains(&at_ms)) {
                            totals.extend(
                                Stored::<Part<Row>>::decode(entry)?
                                    .value
                                    .rows
                                    .iter()
                                    .cloned(),
                            );
                        }
                    }
                    Ok::<_, Error>(totals)
                });
                totals = sum
                    .await
                    .map_err(|why| Error::Unavailable(why.to_string()))??;
            }
        }
        Ok(totals)
    }
}
