//! The clocks whose time is passed to the pure parts.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use longspan_proto::time::Time;
use tokio::time::{Instant, sleep, sleep_until};

use crate::auth::Access;

/// This process's monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    /// A clock that starts now.
    pub(crate) fn new() -> Clock {
        Clock(Instant::now())
    }

    pub(crate) fn now(self) -> Time {
        Time::from_micros(self.0.elapsed().as_micros() as u64)
    }

    /// The instant at which the clock shows `time`.
    pub(crate) fn instant(self, time: Time) -> Instant {
        self.0 + time.saturating_since(Time::ZERO)
    }
}

/// Waits until `deadline`; for ever without one.
pub(crate) async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// The wall clock in µs since the Unix epoch; 0 before it.
pub(crate) fn wall_micros() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}

/// The wall clock in seconds since the Unix epoch.
pub(crate) fn wall_seconds() -> u64 {
    wall_micros() / 1_000_000
}

/// Returns when the token with which a session began has expired; never for a session without a token.
pub(crate) fn expired(access: &Access) -> impl Future<Output = ()> + Send + use<> {
    let left = access.time_left(Duration::from_micros(wall_micros()));
    async move {
        match left {
            Some(left) => sleep(left).await,
            None => std::future::pending().await,
        }
    }
}
