//! Holds back the response to a change until relays have it in their snapshots, by which edges admit users.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use longspan_core::state::query;
use longspan_platform::{Error, backbone::Backbone};
use longspan_proto::control::{Confirm, query::Request as Query};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until, timeout},
};

/// A relay that takes longer gets the change after the response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How often the state is asked whether it has sent the change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The least time between two confirmations, so that the number of requests cannot fill a relay's queue.
const SPACING: Duration = Duration::from_millis(20);

/// When the relays were asked, and the wait for their answers.
type Confirmation = (Instant, Shared<BoxFuture<'static, ()>>);

/// Concurrent requests share a confirmation. None waits for the answers to an earlier one.
#[derive(Clone)]
pub struct Confirmations {
    backbone: Backbone,
    last: Arc<Mutex<Option<Confirmation>>>,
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
        let backbone = self.backbone.clone();
        let changes = backbone.inspect(query::snapshot_changes).await?;
        if changes == before {
            return Ok(());
        }
        let relays = loop {
            match backbone
                .inspect(move |state| query::snapshot_holders(state, changes))
                .await?
            {
                Some(relays) => break relays,
                None => sleep(POLL_INTERVAL).await,
            }
        };
        let sent = Instant::now();
        let mut last = self.last.lock().await;
        let answers = match &*last {
            Some((asked, answers)) if *asked > sent => answers.clone(),
            earlier => {
                sleep_until(earlier.as_ref().map_or(sent, |(asked, _)| *asked + SPACING)).await;
                let request = Query::Confirm(Confirm::default());
                let answers = async move { drop(backbone.broadcast(relays, request).await) };
                let (_, answers) = last.insert((Instant::now(), answers.boxed().shared()));
                answers.clone()
            }
        };
        drop(last);
        answers.await;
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
