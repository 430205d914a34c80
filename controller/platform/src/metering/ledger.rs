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
use longspan_records::usage::{HOUR_MS, MAX_AGE_MS, SLOT_MS};
use longspan_routing::Overrides;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{
    table::{self, Table},
    totals::{Row, Totals},
};
use crate::{
    platform::{Error, records},
    state::key::ROOT,
    store::{Store, Txn},
};

pub const DAY_MS: u64 = 24 * HOUR_MS;
/// Hours are kept for today and for this many days before.
const DAYS_WITH_HOURS: u64 = 3;
/// Days are kept for this month and for this many before.
const MONTHS: u64 = 13;
/// The months before those that are searched for expired days. A clock that is wrong by more deletes nothing.
const EXPIRED_MONTHS: u64 = 24;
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
#[derive(Serialize, Deserialize)]
struct CountedRow(NodeId, u64, u64, u64);

/// Which batches are in the totals. Each node's latest boot comes first.
pub struct Counted(BTreeMap<NodeId, Vec<(BatchId, u64)>>);

impl Counted {
    pub async fn read(store: &dyn Store) -> Result<(Counted, Table), Error> {
        let table = Table::read(store, format!("{ROOT}usage/counted/")).await?;
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for CountedRow(node, boot, number, day) in table.rows()? {
            (nodes.entry(node).or_default()).push((BatchId { boot, number }, day));
        }
        Ok((Counted(nodes), table))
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
    fn encode(self, now_ms: u64) -> Vec<String> {
        let first_day = now_ms.saturating_sub(MAX_AGE_MS + DAY_MS) / DAY_MS;
        let rows = self.0.into_iter().flat_map(|(node, boots)| {
            let row = move |(rank, (it, day)): (usize, (BatchId, u64))| {
                (rank, CountedRow(node.clone(), it.boot, it.number, day))
            };
            boots.into_iter().enumerate().map(row)
        });
        let mut rows: Vec<_> = rows.filter(|(_, row)| row.3 >= first_day).collect();
        rows.sort_by_key(|(rank, row)| (Reverse(row.3), *rank));
        let mut parts = table::encode(rows.into_iter().map(|(_, row)| row));
        parts.truncate(MAX_COUNTED_PARTS);
        parts
    }
}

/// `2026-12-26T15`
fn hour_name(at_ms: u64) -> String {
    Utc(at_ms).to_string()[..13].to_owned()
}

/// `2026-12-26`
fn day_name(at_ms: u64) -> String {
    Utc(at_ms).to_string()[..10].to_owned()
}

/// `2026-12`
fn month_name(at_ms: u64) -> String {
    Utc(at_ms).to_string()[..7].to_owned()
}

/// The start of the month (UTC) that is `back` months before that of `at_ms`.
pub fn month_start(at_ms: u64, back: u64) -> u64 {
    let day: u64 = day_name(at_ms)[8..].parse().unwrap_or(1);
    let start_ms = (at_ms / DAY_MS + 1).saturating_sub(day) * DAY_MS;
    match back {
        0 => start_ms,
        _ => month_start(start_ms.saturating_sub(1), back - 1),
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

async fn read_totals(store: &dyn Store, period: String) -> Result<(Totals, Table), Error> {
    let table = Table::read(store, format!("{ROOT}usage/{period}/")).await?;
    let mut totals = Totals::default();
    totals.extend(table.rows()?);
    Ok((totals, table))
}

async fn read_hour(store: &dyn Store, at_ms: u64) -> Result<(Totals, Table), Error> {
    read_totals(store, format!("hours/{}", hour_name(at_ms))).await
}

fn encode(mut totals: Totals) -> Vec<String> {
    totals.fold_links(MAX_LINKS);
    loop {
        let parts = table::encode(totals.rows());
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

/// Adds pages to an hour, and returns their sum. A page is skipped if another of its node was counted since its request.
pub async fn add(
    store: &dyn Store,
    hour_ms: u64,
    pages: &[Page],
    prices: &Overrides,
    now_ms: u64,
) -> Result<Totals, Error> {
    let (mut counted, counted_table) = Counted::read(store).await?;
    let (mut totals, table) = read_hour(store, hour_ms).await?;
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
    let mut txn = Txn::default();
    counted_table.replace(counted.encode(now_ms), &mut txn);
    table.replace(encode(totals), &mut txn);
    store.commit(txn).await?;
    Ok(added)
}

/// Stores the sizes of the tenants' recordings for the present hour, unless it has them.
pub async fn add_sample(
    store: &dyn Store,
    sizes: BTreeMap<String, u64>,
    now_ms: u64,
) -> Result<(), Error> {
    let (mut totals, table) = read_hour(store, now_ms).await?;
    if sizes.is_empty() && totals == Totals::default() {
        // Nothing is written for a backbone without nodes or recordings.
        return Ok(());
    }
    totals.add_sample(now_ms / HOUR_MS * HOUR_MS, sizes);
    let mut txn = Txn::default();
    table.replace(encode(totals), &mut txn);
    store.commit(txn).await?;
    Ok(())
}

/// Moves old hours into their days, and deletes expired days.
pub async fn compact(store: &dyn Store, now_ms: u64) -> Result<(), Error> {
    let (prefix, first_kept) = (format!("{ROOT}usage/hours/"), hour_name(first_hour(now_ms)));
    let entries = store.read(&prefix, None).await?.entries.into_iter();
    let hours = entries.filter_map(|it| Some(it.key.get(prefix.len()..)?.get(..13)?.to_owned()));
    for hour in hours.filter(|it| *it < first_kept).collect::<BTreeSet<_>>() {
        let date = hour.split('T').next().unwrap_or_default();
        let (moved, hour_table) = read_totals(store, format!("hours/{hour}")).await?;
        let (mut day, day_table) = read_totals(store, format!("days/{date}")).await?;
        day.extend(moved.rows());
        let mut txn = Txn::default();
        hour_table.replace(Vec::new(), &mut txn);
        day_table.replace(encode(day), &mut txn);
        store.commit(txn).await?;
    }
    for back in MONTHS + 1..=MONTHS + EXPIRED_MONTHS {
        let month = format!("{ROOT}usage/days/{}", month_name(month_start(now_ms, back)));
        let expired = store.read(&month, None).await?.entries;
        let keys: Vec<_> = expired.iter().map(|it| it.key.to_string()).collect();
        records::delete(store, &keys).await?;
    }
    Ok(())
}

/// The sum of the hours and days that start within a [`stored_period`].
pub async fn totals(store: &dyn Store, period: Range<u64>) -> Result<Totals, Error> {
    let hours = hour_name(period.start)..hour_name(period.end);
    let days = period.start.next_multiple_of(DAY_MS)..period.end.next_multiple_of(DAY_MS);
    let days = day_name(days.start)..day_name(days.end);
    let months: BTreeSet<_> = period.step_by(DAY_MS as usize).map(month_name).collect();
    let mut totals = Totals::default();
    // The month of the last hours may be after that of the last step.
    for month in &months | &BTreeSet::from([hours.end[..7].to_owned()]) {
        // At one revision, or an hour that is moved meanwhile would count twice.
        let mut revision = None;
        for (unit, names) in [("hours", hours.clone()), ("days", days.clone())] {
            let prefix = format!("{ROOT}usage/{unit}/");
            let snapshot = store.read(&format!("{prefix}{month}"), revision).await?;
            revision = Some(snapshot.revision);
            let sum = spawn_blocking(move || {
                for entry in &snapshot.entries {
                    let name = entry.key[prefix.len()..].split('/').next();
                    if name.is_some_and(|it| names.contains(&it.to_owned())) {
                        totals.extend(table::rows::<Row>(entry)?);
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
