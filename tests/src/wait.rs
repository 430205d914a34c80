//! Waiting on a real clock. `dev/timed-out` recognises the messages of these panics.

use std::{fmt::Display, thread, time::Duration};

use tokio::time::{Instant, sleep, timeout};

/// How long a test waits for anything that must happen, in a debug build on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A check is repeated after this many times its own duration, so that one that reads memory sees short-lived states, and
/// one that starts a process does not load the machine.
const INTERVAL_FACTOR: u32 = 50;
const MIN_INTERVAL: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(100);

/// Awaits `future`. Panics with `what` after [`TIMEOUT`].
pub async fn within<T>(what: &str, future: impl IntoFuture<Output = T>) -> T {
    let result = timeout(TIMEOUT, future).await;
    result.unwrap_or_else(|_| panic!("not within {TIMEOUT:?}: {what}"))
}

/// Repeats `check` until it succeeds, and returns its value. Panics with `what` if it still fails after [`TIMEOUT`].
pub async fn eventually<C: Check>(what: &str, check: impl AsyncFnMut() -> C) -> C::Value {
    eventually_within(TIMEOUT, what, check).await
}

/// [`eventually`] with a deadline that the test asserts, or with a multiple of [`TIMEOUT`].
pub async fn eventually_within<C: Check>(
    bound: Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> C,
) -> C::Value {
    let first = Instant::now();
    loop {
        let latest = Instant::now();
        let why = match check().await.result() {
            Ok(value) => return value,
            Err(why) => why,
        };
        assert!(first.elapsed() < bound, "not within {bound:?}: {what}{why}");
        sleep(pause_after(latest.elapsed())).await;
    }
}

/// [`eventually`] for synchronous code.
pub fn eventually_blocking<C: Check>(what: &str, mut check: impl FnMut() -> C) -> C::Value {
    let first = Instant::now();
    loop {
        let latest = Instant::now();
        let why = match check().result() {
            Ok(value) => return value,
            Err(why) => why,
        };
        assert!(
            first.elapsed() < TIMEOUT,
            "not within {TIMEOUT:?}: {what}{why}"
        );
        thread::park_timeout(pause_after(latest.elapsed()));
    }
}

fn pause_after(check: Duration) -> Duration {
    let interval = (check * INTERVAL_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
    interval.saturating_sub(check)
}

/// The result of a check in [`eventually`]: `false`, `None` and an error mean "not yet".
pub trait Check {
    /// What the caller waits for.
    type Value;

    /// The value, or what to append to the message of a timeout.
    fn result(self) -> Result<Self::Value, String>;
}

impl Check for bool {
    type Value = ();

    fn result(self) -> Result<(), String> {
        self.then_some(()).result()
    }
}

impl<T> Check for Option<T> {
    type Value = T;

    fn result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Check for Result<T, E> {
    type Value = T;

    fn result(self) -> Result<T, String> {
        self.map_err(|error| format!(": {error}"))
    }
}

/// Whether tests on a real clock also assert that nothing is late. Only `dev/soak punctuality` asks for that, on a quiet machine:
/// any process can be paused, and nodes then drop what has missed its deadline, as they should.
pub fn asserts_punctuality() -> bool {
    std::env::var_os("LONGSPAN_TEST_PUNCTUAL").is_some()
}
