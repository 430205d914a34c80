//! Asks all services how they are, for the list of [problems](crate::problems).

use std::time::Duration;

use futures_util::future::BoxFuture;
use longspan_api::Controllers;
use longspan_core::problems::Upkeep;
use longspan_store::archive::Query;
use tokio::time::timeout;

use crate::{Error, Services, capacity::LEAD};

/// How long a service has for its check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

impl Services {
    /// Checks all services for the next computation of the list.
    pub fn check_upkeep(&self, controllers: Controllers) -> BoxFuture<'_, ()> {
        async fn checked<T>(check: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
            let result = timeout(CHECK_TIMEOUT, Box::pin(check)).await;
            result
                .map_err(|_| format!("no answer within {CHECK_TIMEOUT:?}"))?
                .map_err(|why| why.to_string())
        }
        Box::pin(async move {
            let (
                version,
                keys,
                webhooks,
                problem_webhook,
                limits,
                capacity,
                database,
                erasures,
                tariffs,
                recordings,
            ) = tokio::join!(
                checked(self.versions.get()),
                checked(self.keys.list(None)),
                checked(self.webhooks.list(None)),
                checked(self.problems.webhook.get()),
                checked(self.limits()),
                checked(self.capacity.forecast(None, LEAD, Duration::ZERO)),
                checked(self.database.status()),
                checked(self.erasures.list(None, 0)),
                checked(self.metering.spending()),
                checked(self.recordings.list_in_progress(Query::default(), 1_000)),
            );
            let wrong_clocks = controllers.controllers.iter().filter_map(|it| {
                Some((
                    it.id.clone(),
                    longspan_clock::describe_offset(it.clock_offset_ms?)?,
                ))
            });
            self.problems.set_upkeep(Upkeep {
                wrong_clocks: wrong_clocks.collect(),
                controllers,
                version,
                keys,
                webhooks,
                problem_webhook,
                limits,
                capacity,
                database,
                erasures,
                tariffs,
                recordings,
            });
        })
    }
}
