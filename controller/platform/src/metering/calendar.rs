//! The names and starts of hours, days and months in UTC. Times are Unix ms. Pure.

use chrono::{DateTime, Datelike, Months, NaiveDate, NaiveDateTime, NaiveTime};
use longspan_telemetry::usage::HOUR_MS;

pub const DAY_MS: u64 = 24 * HOUR_MS;

fn time(at_ms: u64) -> NaiveDateTime {
    let time = at_ms
        .try_into()
        .ok()
        .and_then(DateTime::from_timestamp_millis);
    time.map_or(NaiveDateTime::MAX, |time| time.naive_utc())
}

fn unix_ms(time: NaiveDateTime) -> u64 {
    time.and_utc().timestamp_millis().try_into().unwrap_or(0)
}

/// `2026-12-26T15`
pub fn hour_name(at_ms: u64) -> String {
    time(at_ms).format("%Y-%m-%dT%H").to_string()
}

/// `2026-12-26`
pub fn day_name(at_ms: u64) -> String {
    time(at_ms).format("%Y-%m-%d").to_string()
}

/// `2026-12`
pub fn month_name(at_ms: u64) -> String {
    time(at_ms).format("%Y-%m").to_string()
}

/// The start of the hour or day of this name.
pub fn start_of(name: &str) -> Option<u64> {
    let (date, rest) = NaiveDate::parse_and_remainder(name, "%Y-%m-%d").ok()?;
    let hour = rest.strip_prefix('T').map_or(Ok(0), str::parse).ok()?;
    date.and_hms_opt(hour, 0, 0).map(unix_ms)
}

/// The start of the month that is `back` months before that of `at_ms`.
pub fn month_start(at_ms: u64, back: u32) -> u64 {
    let first = time(at_ms).date().with_day(1);
    let first = first.and_then(|first| first.checked_sub_months(Months::new(back)));
    first.map_or(0, |first| unix_ms(first.and_time(NaiveTime::MIN)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_months_follow_the_calendar() {
        let leap_ms = start_of("2028-02-29T23").unwrap();
        assert_eq!(hour_name(leap_ms + HOUR_MS - 1), "2028-02-29T23");
        assert_eq!(day_name(leap_ms + HOUR_MS), "2028-03-01");
        assert_eq!(Some(month_start(leap_ms, 0)), start_of("2028-02-01"));
        assert_eq!(month_name(month_start(leap_ms, 14)), "2026-12");
        assert_eq!((month_start(DAY_MS, 2), start_of("2027-02-29")), (0, None));
    }
}
