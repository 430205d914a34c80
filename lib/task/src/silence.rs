//! Timeouts for a peer that is silent. When a paused process continues, its timers fire before it has read what came
//! meanwhile. So the last part of such a wait begins only when the process runs.

use std::time::Duration;

use tokio::time::{self, error::Elapsed};

/// The last part of a wait of this length.
pub fn last_part(limit: Duration) -> Duration {
    (limit / 4).min(Duration::from_secs(1))
}

/// Like [`tokio::time::timeout`].
pub async fn timeout<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    let (mut work, last) = (std::pin::pin!(work), last_part(limit));
    if let Ok(done) = time::timeout(limit - last, work.as_mut()).await {
        return Ok(done);
    }
    time::timeout(last, work).await
}

#[cfg(test)]
mod tests {
    use tokio::{sync::oneshot, time::Instant};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn what_is_read_just_after_a_pause_is_in_time() {
        let began = Instant::now();
        assert!(timeout(LIMIT, std::future::pending::<()>()).await.is_err());
        assert_eq!(began.elapsed(), LIMIT);

        let (input, read) = oneshot::channel();
        let waiting = tokio::spawn(timeout(LIMIT, read));
        tokio::task::yield_now().await;
        time::advance(LIMIT * 2).await;
        time::sleep(LIMIT / 1_000).await;
        input.send(7).unwrap();
        assert_eq!(waiting.await.unwrap(), Ok(Ok(7)));
    }
}
