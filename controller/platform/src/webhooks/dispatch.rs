//! Runs the deliveries of all sources of events: rooms' journals, and jobs.
//!
//! Events wait at their source, which also keeps what each webhook has received. It offers a delivery at every poll until
//! that is done, so whatever fails is found again, by this leader or the next.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{BoxStream, FuturesUnordered, select_all},
};

use crate::Error;

/// Concurrent deliveries to one webhook, including those that wait for a retry. Further ones wait for their turn.
// limit: deliveries at once to a webhook | tenant | Further rooms' events wait. Other webhooks are not delayed
pub(super) const MAX_DELIVERIES: usize = 256;

/// Sends the waiting events of one subject to one webhook, in order.
pub(crate) struct Delivery<'a> {
    /// The webhook's ID.
    pub webhook: String,
    /// A room, or the ID of a job's resource.
    pub subject: String,
    /// It is dropped unpolled while another one of this webhook and subject runs.
    pub run: BoxFuture<'a, Result<(), Error>>,
}

/// The deliveries that are due at each poll, the most urgent first.
pub(crate) type Source<'a> = BoxStream<'a, Vec<Delivery<'a>>>;

/// Runs until it is dropped.
pub(crate) async fn dispatch<const N: usize>(sources: [Source<'_>; N]) {
    let (mut polls, mut deliveries) = (select_all(sources), FuturesUnordered::new());
    let mut running: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    loop {
        tokio::select! {
            Some(due) = polls.next() => for Delivery { webhook, subject, run } in due {
                let subjects = running.entry(webhook.clone()).or_default();
                if subjects.len() < MAX_DELIVERIES && subjects.insert(subject.clone()) {
                    deliveries.push(run.map(|result| (webhook, subject, result)));
                }
            },
            Some((webhook, subject, result)) = deliveries.next() => {
                let subjects = running.get_mut(&webhook);
                if subjects.is_some_and(|subjects| subjects.remove(&subject) && subjects.is_empty()) {
                    running.remove(&webhook);
                }
                if let Err(why) = result {
                    tracing::debug!(webhook, subject, %why, "webhook delivery interrupted");
                }
            }
        }
    }
}
