//! Waits until relays have a change in their snapshots, by which edges admit users.

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use longspan_core::state::query;
use longspan_proto::{
    control::{Confirm, query::Request},
    ids::NodeId,
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until},
};

use crate::{Error, backbone::Backbone};

/// How often the state is asked whether it has sent the change.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The least time between two confirmations, so that the number of requests cannot fill a relay's queue.
const SPACING: Duration = Duration::from_millis(20);
/// After this, relays are asked again although nothing has changed.
const VALID_FOR: Duration = Duration::from_secs(4);

/// The relays are asked whether they have so many changes.
struct Confirmation {
    asked: Instant,
    changes: u64,
    confirmed: Shared<BoxFuture<'static, Vec<NodeId>>>,
}

/// Concurrent requests share a confirmation. None waits for the answers to an earlier one.
#[derive(Clone)]
pub struct Snapshots {
    backbone: Backbone,
    last: Arc<Mutex<Option<Confirmation>>>,
}

impl Snapshots {
    pub(crate) fn new(backbone: Backbone) -> Snapshots {
        Snapshots {
            backbone,
            last: Arc::default(),
        }
    }

    /// How often their settings have changed.
    pub async fn changes(&self) -> Result<u64, Error> {
        self.backbone.inspect(query::snapshot_changes).await
    }

    /// Returns the relays that confirm all changes so far.
    pub async fn confirm(&self) -> Result<Vec<NodeId>, Error> {
        let (backbone, wanted) = (self.backbone.clone(), self.changes().await?);
        let sent = || backbone.inspect(move |state| query::snapshot_holders(state, wanted));
        let (changes, relays) = loop {
            match sent().await? {
                Some(sent) => break sent,
                None => sleep(POLL_INTERVAL).await,
            }
        };
        let mut last = self.last.lock().await;
        let confirmed = match &*last {
            Some(last) if last.changes >= wanted && last.asked.elapsed() < VALID_FOR => {
                last.confirmed.clone()
            }
            earlier => {
                sleep_until(
                    earlier
                        .as_ref()
                        .map_or_else(Instant::now, |it| it.asked + SPACING),
                )
                .await;
                let (changes, relays) = sent().await?.unwrap_or((changes, relays));
                let confirmed = async move {
                    let (replies, _) = backbone
                        .broadcast(relays, Request::Confirm(Confirm::default()))
                        .await;
                    Vec::from_iter(replies.into_iter().map(|(relay, _)| relay))
                };
                let (asked, confirmed) = (Instant::now(), confirmed.boxed().shared());
                last.insert(Confirmation {
                    asked,
                    changes,
                    confirmed,
                })
                .confirmed
                .clone()
            }
        };
        drop(last);
        Ok(confirmed.await)
    }
}
