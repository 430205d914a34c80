//! Reports how much of each limit is used.

use std::{collections::BTreeMap, time::Duration};

use longspan_api::LimitUsage;
use longspan_core::state::query;
use metrics::{describe_gauge, gauge};
use tokio::time::sleep;

use crate::{Error, Services};

/// How often the gauges are set.
const INTERVAL: Duration = Duration::from_secs(15);

/// The highest ratio of each limit. The gauges return to 0 when this is dropped, also at the end of a term.
#[derive(Default)]
struct Gauges(BTreeMap<String, f64>);

impl Gauges {
    fn set(&mut self, limits: &[LimitUsage]) {
        self.0.values_mut().for_each(|ratio| *ratio = 0.0);
        for usage in limits {
            let highest = self.0.entry(usage.name.clone()).or_default();
            *highest = highest.max(usage.ratio());
        }
        for (name, ratio) in &self.0 {
            gauge!("longspan_limit_usage_ratio", "limit" => name.clone()).set(*ratio);
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.set(&[]);
    }
}

impl Services {
    /// The use of all limits, the fullest first.
    pub async fn limits(&self) -> Result<Vec<LimitUsage>, Error> {
        let mut all = self.cx.leader.limits().await?;
        all.extend(self.database.limits().await?);
        all.extend(self.cx.backbone.inspect(query::view_limits).await?);
        all.extend(self.board.limits());
        all.sort_by(|a, b| b.ratio().total_cmp(&a.ratio()));
        Ok(all)
    }

    /// Sets the gauges until it is dropped.
    pub(crate) async fn report_limits(&self) {
        describe_gauge!(
            "longspan_limit_usage_ratio",
            "The used share of a limit; for a limit per tenant, node or placement group, that of the fullest."
        );
        let mut gauges = Gauges::default();
        loop {
            sleep(INTERVAL).await;
            if let Ok(limits) = self.limits().await {
                gauges.set(&limits);
            }
        }
    }
}
