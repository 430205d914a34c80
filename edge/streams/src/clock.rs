//! The clocks whose time is passed to the pure parts.

use std::time::{SystemTime, UNIX_EPOCH};

use longspan_proto::time::Time;
use tokio::time::{Instant, sleep_until};

/// This process's monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);

impl Default for Clock {
    /// A clock that starts now.
    fn default() -> Clock {
        Clock(Instant::now())
    }
}

impl Clock {
    /// The current time.
    pub fn now(self) -> Time {
        Time::from_micros(self.0.elapsed().as_micros() as u64)
    }

    /// The instant at which the clock shows `time`.
    pub fn instant(self, time: Time) -> Instant {
        self.0 + time.saturating_since(Time::ZERO)
    }
}

/// Waits until `deadline`; for ever without one.
pub async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// The wall clock in µs since the Unix epoch; 0 before it.
pub fn wall_micros() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_micros() as u64)
}

/// The wall clock in seconds since the Unix epoch.
pub fn wall_seconds() -> u64 {
    wall_micros() / 1_000_000
}
