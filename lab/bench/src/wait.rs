//! Waits for a condition by polling it.

use std::time::{Duration, Instant};

use longspan_command::{Failure, Outcome};
use tokio::time::sleep;

/// Returns whether the condition was met within the limit.
pub async fn until(limit: Duration, pause: Duration, mut holds: impl AsyncFnMut() -> bool) -> bool {
    let began = Instant::now();
    while !holds().await {
        if began.elapsed() > limit {
            return false;
        }
        sleep(pause).await;
    }
    true
}

/// Repeats an attempt until it succeeds. Pauses are 2 % of the time so far, and at least `pause`.
pub async fn retry<T, E: std::fmt::Display>(
    limit: Duration,
    pause: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Outcome<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(result) => return Ok(result),
            Err(why) if began.elapsed() >= limit => {
                return Err(Failure::failed(format!(
                    "timed out after {limit:?} waiting until {what}: {why}"
                )));
            }
            Err(_) => sleep(pause.max(began.elapsed() / 50)).await,
        }
    }
}
