//! Tests that encode, convert and play in real time take turns. Each needs most of a core, and media that comes late
//! is dropped, so waiting longer does not help a machine that runs too many.

use std::{sync::LazyLock, thread::available_parallelism};

use tokio::sync::{Semaphore, SemaphorePermit};

/// One for two cores: other tests run beside them.
static TURNS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, |it| it.get().div_ceil(2))));

/// Waits for a turn, which lasts until it is dropped.
pub async fn take() -> SemaphorePermit<'static> {
    TURNS.acquire().await.expect("it is never closed")
}
