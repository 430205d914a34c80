//! What tenants, links and nets have used: the leader collects it from the nodes and keeps the totals in the store.
//!
//! * `totals`: the sums of a period; `ledger`: adds to them exactly once; `table`: their form in the store;
//!   `calendar`: the names of periods.
//! * `report`: answers `longspan usage`; `metrics`: the totals for Prometheus.
//! * `spending`: what the month has cost; `budgets`: keeps tariffs, and routing within their budgets.

mod budgets;
mod calendar;
mod ledger;
mod metrics;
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
use longspan_core::state::{State, Tariff};
use longspan_proto::{
    control::{BacklogQuery, answer::Reply, query::Request},
    features::USAGE,
    ids::NodeId,
};
use longspan_store::Collection;
use longspan_telemetry::{INTERVAL, usage::HOUR_MS};
use tokio::{sync::Mutex, time::sleep};

use self::{
    budgets::{Budgets, Month},
    ledger::{Counted, Ledger, Page},
    metrics::TenantMetrics,
};
use crate::{Error, context::Context, recordings::Recordings};

/// Nodes record at the multiples of [`INTERVAL`] on their clocks. The leader collects this much later, in ms.
const DELAY_MS: u64 = 1_500;
/// How long a node has to answer. What it sends too late is requested again.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Nodes that are queried at once.
const CONCURRENT: usize = 256;
/// The pause between two rounds while nodes have more to send.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(500);

/// Like the counters that it sets, it lasts for all terms of the process.
static METRICS: LazyLock<parking_lot::Mutex<TenantMetrics>> =
    LazyLock::new(|| TenantMetrics::new().into());

/// See the [module](self).
pub struct Metering {
    cx: Context,
    recordings: Recordings,
    ledger: Ledger,
    tariffs: Collection<Tariff>,
    /// This month's usage, for budgets.
    month: Mutex<Month>,
}

impl Metering {
    pub(crate) fn new(cx: &Context, recordings: &Recordings) -> Metering {
        LazyLock::force(&METRICS);
        Metering {
            cx: cx.clone(),
            recordings: recordings.clone(),
            ledger: Ledger::new(&cx.leader),
            tariffs: cx.leader.collection(),
            month: Mutex::default(),
        }
    }

    /// What fails is tried again in the next round.
    pub(crate) async fn run(&self) {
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
                    self.sample_recordings(now_ms).await?;
                    self.ledger.compact(now_ms).await?;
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
        let mut nodes = self.cx.backbone.inspect(|state| state.view_nodes()).await?;
        nodes.retain(|node| why_uncollected(node).is_none());
        let (counted, _) = self.ledger.counted().await?;
        let queries = nodes
            .into_iter()
            .map(|it| self.backlog(it.info.id, &counted));
        let pages = stream::iter(queries.collect::<Vec<_>>()).buffer_unordered(CONCURRENT);
        let pages: Vec<_> = pages.collect().await;
        let prices = self.cx.backbone.inspect(State::router_overrides).await?;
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

    async fn sample_recordings(&self, now_ms: u64) -> Result<(), Error> {
        let mut tenants = BTreeMap::<String, u64>::new();
        for (room, bytes) in self.recordings.sizes().await? {
            let sum = tenants.entry(room.tenant.to_string()).or_default();
            *sum = sum.saturating_add(bytes);
        }
        self.ledger.add_sample(tenants, now_ms).await
    }
}

/// Why the leader gets no usage from a node.
fn why_uncollected(node: &api::Node) -> Option<&'static str> {
    if node.info.lacks.iter().any(|it| it == USAGE.name) {
        return Some("it runs an older release");
    }
    (!node.up).then_some("it is down; its last usage is counted when it returns")
}
