//! Hands the days that can no longer change from the ledger to the [archive](longspan_store::archive).
//! A part keeps its ID, such as `days/2026-12-26/00`.

use std::{ops::Range, sync::Arc};

use longspan_store::{
    Resource, Stored,
    archive::{Columns, Historic, Query, Shelf},
};
use longspan_telemetry::usage::MAX_AGE_MS;
use serde::{Deserialize, Serialize};
use tokio::sync::RwLock;

use super::{
    calendar::{DAY_MS, day_name, month_start, start_of},
    ledger::Ledger,
    table::Part,
    totals::{Row, Totals},
};
use crate::{Error, context::Context};

/// Longer than the ledger's 13 months and the present one.
const KEPT_MS: u64 = 430 * DAY_MS;
/// The parts that are read at once, up to 64 KiB each.
const PAGE: usize = 64;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OldPart {
    rows: Vec<Row>,
}

impl Resource for OldPart {
    const KIND: &str = "usage of a day";
    const KEYS: &[&str] = &["old-usage/{}"];
    type Id = String;

    fn indexes(&self, id: &String) -> Vec<String> {
        self.labels(id)
    }
}

impl Historic for OldPart {
    fn columns(&self, id: &String) -> Columns {
        let from_ms = day_of(id).unwrap_or(0);
        Columns {
            id: id.clone(),
            from_ms,
            to_ms: from_ms + DAY_MS,
            expires_ms: Some(from_ms + KEPT_MS),
            ..Columns::default()
        }
    }
}

fn day_of(id: &str) -> Option<u64> {
    start_of(id.strip_prefix("days/")?.split('/').next()?)
}

/// Days before this one are old: budgets do not need them, and no node can add to them.
fn first_recent_day(now_ms: u64) -> u64 {
    let unchanging_ms = now_ms.saturating_sub(MAX_AGE_MS + 3 * DAY_MS) / DAY_MS * DAY_MS;
    month_start(now_ms, 0).min(unchanging_ms)
}

/// See the [module](self).
pub(super) struct OldDays {
    cx: Context,
    shelf: Shelf<OldPart>,
    /// A report must not see a day in both places, or in neither.
    moving: RwLock<()>,
}

impl OldDays {
    pub fn new(cx: &Context) -> OldDays {
        OldDays {
            cx: cx.clone(),
            shelf: cx.archive.shelf(),
            moving: RwLock::default(),
        }
    }

    /// The ledger's totals of a period, with those of its old days.
    pub async fn totals(
        &self,
        ledger: &Ledger,
        period: Range<u64>,
        now_ms: u64,
    ) -> Result<Totals, Error> {
        let _still = self.moving.read().await;
        let mut totals = ledger.totals(period.clone()).await?;
        let first_day = |at_ms: u64| format!("days/{}", day_name(at_ms.next_multiple_of(DAY_MS)));
        let mut query = Query {
            first: first_day(period.start),
            below: first_day(period.end.min(first_recent_day(now_ms))),
            ..Query::default()
        };
        while query.first < query.below {
            let parts = self.shelf.list(query.clone(), PAGE, |_| true).await?;
            query.below = parts
                .get(PAGE - 1)
                .map(|(id, _)| id.clone())
                .unwrap_or_default();
            totals.extend(
                parts
                    .into_iter()
                    .flat_map(|(_, part)| Arc::unwrap_or_clone(part).rows),
            );
        }
        Ok(totals)
    }

    /// Moves old days to the archive.
    pub async fn hand_over(&self, ledger: &Ledger, now_ms: u64) -> Result<(), Error> {
        let prefix = Part::<Row>::key(&"days/".to_owned());
        // After a long outage an old day may still lack some of its hours. They are read first, because they move into it.
        let oldest_hour_ms = ledger.hours().await?.pop_first().unwrap_or(now_ms);
        let end_ms = first_recent_day(now_ms).min(oldest_hour_ms / DAY_MS * DAY_MS);
        let is_old = |part: &Stored<Part<Row>>| day_of(&part.id) < Some(end_ms);
        let entries = self.cx.leader.store().read(&prefix, None).await?.entries;
        for part in entries.iter().flat_map(Stored::decode).take_while(is_old) {
            let _moving = self.moving.write().await;
            // It is only there if the store was restored, or the clock was wrong. The archived one is the complete one.
            let is_archived = self.shelf.find(&part.id, "").await?.is_some();
            let moved = self.cx.change(|tx| {
                ledger.totals.expect(tx, &part.id, Some(part.revision));
                ledger.totals.delete(tx, &part.id)?;
                let rows = part.value.rows.clone();
                match is_archived {
                    true => Ok(()),
                    false => Ok(self.shelf.put(tx, &part.id, &OldPart { rows })?),
                }
            });
            moved.await?;
        }
        Ok(())
    }

    /// Deletes the old days that have expired.
    pub async fn delete_expired(&self) -> Result<(), Error> {
        let now_ms = self.cx.retention_ms().await?;
        Ok(self
            .shelf
            .delete_expired(&Default::default(), now_ms)
            .await?)
    }
}
