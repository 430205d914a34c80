//! The monotonic clock whose time is passed to the pure parts.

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
