//! Clock values. Pure cores never read a clock; they take the time as an argument.

use std::{
    fmt,
    ops::{Add, Sub},
    time::Duration,
};

/// A time on a node's monotonic clock: microseconds since an arbitrary epoch of its process.
///
/// Values of two nodes are not comparable. Their difference includes the offset of the clocks, and
/// is only used where that cancels (see `WIRE.md`, "Clocks").
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(u64);

impl Time {
    /// The epoch.
    pub const ZERO: Time = Time(0);

    /// The time `micros` microseconds after the epoch.
    pub const fn from_micros(micros: u64) -> Self {
        Time(micros)
    }

    /// Microseconds since the epoch.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// The time since `earlier`, or zero if that is later.
    pub fn saturating_since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;
    fn add(self, rhs: Duration) -> Time {
        Time(self.0.saturating_add(rhs.as_micros() as u64))
    }
}

impl Sub<Duration> for Time {
    type Output = Time;
    fn sub(self, rhs: Duration) -> Time {
        Time(self.0.saturating_sub(rhs.as_micros() as u64))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// A wall clock time in ms since the Unix epoch. Displays as RFC 3339 in UTC; `{:#}` adds the milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Utc(pub u64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // RFC 3339 has no year after 9999.
        const LATEST_MS: u64 = 253_402_300_799_999;
        let time = std::time::UNIX_EPOCH + Duration::from_millis(self.0.min(LATEST_MS));
        match f.alternate() {
            true => humantime::format_rfc3339_millis(time).fmt(f),
            false => humantime::format_rfc3339_seconds(time).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Utc;

    #[test]
    fn wall_clock_times_are_rfc_3339() {
        assert_eq!(Utc(951_782_400_999).to_string(), "2000-02-29T00:00:00Z");
        assert_eq!(
            format!("{:#}", Utc(1_795_527_420_250)),
            "2026-11-24T13:37:00.250Z"
        );
        assert_eq!(format!("{:#}", Utc(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }
}
