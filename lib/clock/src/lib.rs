//! The wall clock, for drivers. Pure cores take the time as an argument.

use std::time::{Duration, UNIX_EPOCH};

/// The time since the Unix epoch; zero if the clock is set before it.
pub fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// [`unix_time`] in seconds.
pub fn unix_seconds() -> u64 {
    unix_time().as_secs()
}

/// [`unix_time`] in milliseconds.
pub fn unix_ms() -> u64 {
    unix_time().as_millis() as u64
}

/// [`unix_time`] in microseconds.
pub fn unix_micros() -> u64 {
    unix_time().as_micros() as u64
}
