//! Holds back the response to a change until relays have it in their snapshots, by which edges admit users.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use longspan_core::state::query;
use longspan_platform::{Error, backbone::Backbone};
use longspan_proto::control::{Confirm, query::Request as Query};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

/// A relay that takes longer gets the change after the response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How often the state is asked whether it has sent the change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Concurrent requests share one confirmation, so that their number cannot fill a relay's queue.
#[derive(Clone)]
pub struct Confirmations {
    backbone: Backbone,
    /// When the last one began.
    last: Arc<Mutex<Option<Instant>>>,
}

impl Confirmations {
    pub fn new(backbone: Backbone) -> Confirmations {
        Confirmations {
            backbone,
            last: Arc::default(),
        }
    }

    /// Waits for the relays if there have been more changes than `before`.
    async fn wait(&self, before: u64) -> Result<(), Error> {
        let (backbone, changed) = (&self.backbone, Instant::now());
        if backbone.inspect(query::snapshot_changes).await? == before {
            return Ok(());
        }
        let mut last = self.last.lock().await;
        if *last > Some(changed) {
            return Ok(());
        }
        let began = Instant::now();
        let changes = backbone.inspect(query::snapshot_changes).await?;
        let relays = loop {
            match backbone
                .inspect(move |state| query::snapshot_holders(state, changes))
                .await?
            {
                Some(relays) => break relays,
                None => sleep(POLL_INTERVAL).await,
            }
        };
        // Set first, so that a silent relay is not asked again by each request that has waited meanwhile.
        *last = Some(began);
        backbone
            .broadcast(relays, Query::Confirm(Confirm::default()))
            .await;
        Ok(())
    }
}

/// See the [module](self). The change is stored, so nothing here makes the request fail.
pub async fn confirm(
    State(confirmations): State<Confirmations>,
    request: Request,
    next: Next,
) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let before = confirmations
        .backbone
        .inspect(query::snapshot_changes)
        .await;
    let response = next.run(request).await;
    if let Ok(before) = before
        && response.status().is_success()
    {
        let _ = timeout(TIMEOUT, confirmations.wait(before)).await;
    }
    response
}
