//! Waiting for rare events in a task that wakes for every frame.

use futures_util::{StreamExt, stream::FuturesUnordered};

/// Waits for `event`, but polls it only when it has woken the task. Each poll of a channel or a cancellation token
/// takes a lock that all viewers share.
pub async fn rare<F: Future>(event: F) -> F::Output {
    let output = FuturesUnordered::from_iter([event]).next().await;
    output.expect("the set has one future")
}
