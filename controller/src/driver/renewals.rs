//! Renews the election in its own task: reading a large store or computing the routes of a large mesh takes
//! longer than the lease lives.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval_at},
};

use longspan_core::state::key::Key;
use longspan_store::{Error, LeaseId, Store};

/// Renewals that the loop has not processed. At the limit the loop hangs, so the election is not renewed any
/// more and another controller leads. At one per second this is several times what taking over 262,144 rooms
/// takes.
// limit: results of election renewals | node: operator | Renewing waits
const MAX_UNPROCESSED: usize = 30;

/// Renewals under way. A slow one must not delay the next: its read waits for etcd's disk, while the lease runs out.
const CONCURRENT: usize = 3;

/// When a renewal was requested, and its result.
type Renewal = (Instant, Result<(), Error>);

/// Ends with the first renewal that fails, or when dropped.
pub struct Renewals(mpsc::Receiver<Renewal>);

impl Renewals {
    pub fn begin(store: Arc<dyn Store>, lease: LeaseId, every: Duration) -> Renewals {
        let (send, results) = mpsc::channel(MAX_UNPROCESSED);
        let mut due = interval_at(Instant::now() + every, every);
        due.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::spawn(async move {
            let ticks = stream::poll_fn(|cx| due.poll_tick(cx).map(Some));
            let renewals = ticks
                .map(|_| renew(store.clone(), lease))
                .buffered(CONCURRENT);
            let mut renewals = pin!(renewals.take_until(send.closed()));
            while let Some((at, renewed)) = renewals.next().await {
                let failed = renewed.is_err();
                if send.send((at, renewed)).await.is_err() || failed {
                    return;
                }
            }
        });
        Renewals(results)
    }

    /// The next result.
    pub async fn next(&mut self) -> Renewal {
        let ended = || {
            Err(Error::Unavailable(
                "leader lease renewal has stopped".into(),
            ))
        };
        let renewal = self.0.recv().await;
        renewal.unwrap_or_else(|| (Instant::now(), ended()))
    }
}

async fn renew(store: Arc<dyn Store>, lease: LeaseId) -> Renewal {
    let at = Instant::now();
    let renewed = match store.keep_alive(lease).await {
        // A store that went back to a backup may have the lease, and its watch is silent until it has
        // more revisions than before. A read fails.
        Ok(()) => store.read(&Key::Election.to_string(), None).await.map(drop),
        failed => failed,
    };
    (at, renewed)
}
