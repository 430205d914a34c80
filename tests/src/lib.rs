//! Helpers for the tests of every crate. The tests of the whole system are in `tests/main.rs`.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// A check is repeated after this many times its own duration, so that one that reads memory sees short-lived states, and
/// one that starts a process does not load the machine.
const INTERVAL_FACTOR: u32 = 50;
const MIN_INTERVAL: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a check in [`eventually`]: `false` and `None` mean "not yet".
pub trait Check {
    /// What the caller waits for.
    type Value;

    /// The value, if the check succeeded.
    fn value(self) -> Option<Self::Value>;
}

impl Check for bool {
    type Value = ();

    fn value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Check for Option<T> {
    type Value = T;

    fn value(self) -> Option<T> {
        self
    }
}

/// Repeats `check` until it succeeds, and returns its value. Panics with `what` if it still fails after `timeout`.
pub async fn eventually<C: Check>(
    what: &str,
    timeout: Duration,
    mut check: impl AsyncFnMut() -> C,
) -> C::Value {
    let deadline = Instant::now() + timeout;
    loop {
        let started = Instant::now();
        if let Some(value) = check().await.value() {
            return value;
        }
        assert!(Instant::now() < deadline, "not within {timeout:?}: {what}");
        let interval = started.elapsed() * INTERVAL_FACTOR;
        sleep_until(started + interval.clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}
