//! What tenants, links and nets have used: the leader collects it from the nodes and keeps the totals in the store.
//!
//! * `totals`: the sums of a period; `ledger`: adds to them exactly once; `table`: their form in the store;
//!   `calendar`: the names of periods; `old_days`: those in the database.
//! * `report`: answers `longspan usage`; `metrics`: the totals for Prometheus.
//! * `spending`: what the month has cost; `budgets`: keeps tariffs, and routing within their budgets.

mod budgets;
mod calendar;
mod ledger;
mod metrics;
mod old_days;
mod report;
mod spending;
mod table;
#[cfg(test)]
mod tests;
mod totals;

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use futures_util::{StreamExt, stream};
use longspan_api as api;
use longspan_clock::unix_ms;
use longspan_core::state::{Tariff, query};
use longspan_proto::{
    control::{BacklogQuery, answer::Reply, query::Request},
    ids::NodeId,
};
use longspan_store::Collection;
use longspan_telemetry::{INTERVAL, usage::HOUR_MS};
use tokio::{sync::Mutex, time::sleep};

use self::{
    budgets::{Budgets, Month},
    ledger::{Counted, Ledger, Page},
    metrics::TenantMetrics,
    old_days::OldDays,
};
pub(crate) use self::{table::split_within, totals::Amounts};
use crate::{
    Error, context::Context, erasures::Erasures, recordings::Recordings, tenants::Tenants,
};

/// Nodes record at the multiples of [`INTERVAL`] on their clocks. The leader collects this much later, in ms.
const DELAY_MS: u64 = 1_500;
/// How long a node has to answer. What it sends too late is requested again.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Nodes that are queried at once.
const CONCURRENT: usize = 256;
/// The pause between two rounds while nodes have more to send.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(500);
/// The end of an hour in which it gets a sample of recordings in any case, in ms.
const LAST_CHANCE_MS: u64 = 300_000;

/// Like the counters that it sets, it lasts for all terms of the process.
static METRICS: LazyLock<parking_lot::Mutex<TenantMetrics>> =
    LazyLock::new(|| TenantMetrics::new().into());

/// See the [module](self).
pub struct Metering {
    cx: Context,
    erasures: Erasures,
    tenants: Tenants,
    recordings: Recordings,
    ledger: Ledger,
    old_days: OldDays,
    tariffs: Collection<Tariff>,
    /// This month's usage, for budgets.
    month: Mutex<Month>,
}

impl Metering {
    pub(crate) fn new(
        cx: &Context,
        erasures: &Erasures,
        tenants: &Tenants,
        recordings: &Recordings,
    ) -> Metering {
        LazyLock::force(&METRICS);
        Metering {
            cx: cx.clone(),
            erasures: erasures.clone(),
            recordings: recordings.clone(),
            tenants: tenants.clone(),
            ledger: Ledger::new(&cx.leader),
            old_days: OldDays::new(cx),
            tariffs: cx.leader.collection(),
            month: Mutex::default(),
        }
    }

    /// Runs while this controller leads. What fails is tried again in the next round.
    pub(crate) async fn run(&self) {
        tokio::join!(self.collect(), self.keep_history());
    }

    async fn collect(&self) {
        let (mut maintained_hour, mut has_more, mut is_failing) = (None, false, false);
        let mut budgets = Budgets::new();
        loop {
            let interval_ms = INTERVAL.as_millis() as u64;
            let until_next = interval_ms - unix_ms().saturating_sub(DELAY_MS) % interval_ms;
            let pause = Duration::from_millis(until_next);
            sleep(if has_more { CATCH_UP_PAUSE } else { pause }).await;
            has_more = false;
            let round = async {
                has_more = self.collect_usage().await?;
                self.review_budgets(&mut budgets).await?;
                let now_ms = unix_ms();
                if maintained_hour != Some(now_ms / HOUR_MS) {
                    self.ledger.compact(self.cx.retention_ms().await?).await?;
                    maintained_hour = Some(now_ms / HOUR_MS);
                }
                Ok::<_, Error>(())
            };
            let error = round.await.err();
            match error.as_ref().filter(|_| !is_failing) {
                // The controller logs the reason for a lost store itself, once.
                Some(Error::Unavailable(_)) => {
                    tracing::warn!("cannot store usage now; nodes keep it meanwhile")
                }
                Some(why) => tracing::warn!(%why, "cannot store usage; nodes keep it meanwhile"),
                None => {}
            }
            is_failing = error.is_some();
        }
    }

    /// Adds a page of each node's backlog to the totals. Returns whether any has more.
    async fn collect_usage(&self) -> Result<bool, Error> {
        let mut nodes = self.cx.backbone.inspect(query::view_nodes).await?;
        nodes.retain(|node| why_uncollected(node).is_none());
        let (counted, _) = self.ledger.counted().await?;
        let queries = nodes
            .into_iter()
            .map(|it| self.backlog(it.info.id, &counted));
        let pages = stream::iter(queries.collect::<Vec<_>>()).buffer_unordered(CONCURRENT);
        let pages: Vec<_> = pages.collect().await;
        let prices = self.cx.backbone.inspect(query::router_overrides).await?;
        let (now_ms, mut has_more) = (unix_ms(), false);
        let mut hours = BTreeMap::<u64, Vec<_>>::new();
        for page in pages.into_iter().flatten() {
            has_more |= page.backlog.has_more;
            let hour_ms = ledger::hour_of(&page.backlog.batches, now_ms);
            hours.entry(hour_ms).or_default().push(page);
        }
        for (hour_ms, pages) in hours {
            let mut month = self.month.lock().await;
            let added = self.ledger.add(hour_ms, &pages, &prices, now_ms).await?;
            month.add(hour_ms, &added);
            METRICS.lock().add(&added);
        }
        Ok(has_more)
    }

    /// `None` if the node has nothing, or does not answer.
    async fn backlog(&self, node: NodeId, counted: &Counted) -> Option<Page> {
        let after = counted.of(&node);
        let request = Request::Backlog(BacklogQuery {
            counted: after.clone(),
        });
        match self.cx.backbone.query(&node, request, QUERY_TIMEOUT).await {
            Ok(Reply::Backlog(backlog)) if !backlog.batches.is_empty() => Some(Page {
                node,
                after,
                backlog,
            }),
            _ => None,
        }
    }

    /// The hourly work that needs the database, which must not delay the collection.
    async fn keep_history(&self) {
        let (mut sampled_hour, mut archived) = (None, None);
        loop {
            sleep(INTERVAL).await;
            let now_ms = unix_ms();
            let hour = Some(now_ms / HOUR_MS);
            if sampled_hour != hour && self.sample_recordings(now_ms).await.is_ok() {
                sampled_hour = hour;
            }
            let round = async {
                let setting = self.cx.archive.setting().read().await?.get(&()).cloned();
                let due = Some((hour, setting.as_ref().map(|setting| setting.changed_ms)));
                if archived != due {
                    if setting.is_some_and(|setting| !setting.is_returning) {
                        self.old_days.hand_over(&self.ledger, now_ms).await?;
                    }
                    self.old_days.delete_expired().await?;
                    archived = due;
                }
                Ok::<_, Error>(())
            };
            if let Err(why) = round.await {
                tracing::debug!(%why, "cannot move the usage of old days");
            }
        }
    }

    /// If the database is down for a whole hour, that hour gets the sizes of the one before.
    async fn sample_recordings(&self, now_ms: u64) -> Result<(), Error> {
        let sizes = match self.recordings.sizes(None).await {
            Ok(sizes) => sizes
                .into_iter()
                .map(|((tenant, _), bytes)| (tenant, bytes))
                .collect(),
            Err(_) if now_ms % HOUR_MS >= HOUR_MS - LAST_CHANCE_MS => {
                self.ledger.last_sample(now_ms).await?
            }
            Err(why) => return Err(why),
        };
        self.ledger.add_sample(sizes, now_ms).await
    }
}

/// Why the leader gets no usage from a node.
fn why_uncollected(node: &api::Node) -> Option<&'static str> {
    (!node.up && node.revoked.is_none())
        .then_some("it is down; its last usage is counted when it returns")
}
