//! When the disk of the directory will be full. Pure.

use std::collections::VecDeque;

const HOUR_MS: u64 = 3_600_000;
/// Classes repeat weekly. Less than a day would overstate the rate.
const WEEK_HOURS: usize = 7 * 24;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Enough time to add a disk or a bucket.
const WARNED_DAYS: u64 = 30;
/// About an hour of one class, in bytes.
const NEARLY_FULL: u64 = 1 << 30;

/// The free bytes at each hour of the last week, with its time in Unix ms.
#[derive(Debug, Default)]
pub struct Filling(VecDeque<(u64, u64)>);

impl Filling {
    /// Takes a measurement, and returns the warning that is due.
    pub fn observe(&mut self, now_ms: u64, free: u64) -> Option<String> {
        if (self.0.back()).is_none_or(|(at_ms, _)| now_ms.abs_diff(*at_ms) >= HOUR_MS) {
            self.0.push_back((now_ms, free));
            self.0.drain(..self.0.len().saturating_sub(WEEK_HOURS + 1));
        }
        let (since_ms, before) = *self.0.front()?;
        let hours = Some(now_ms.saturating_sub(since_ms)).filter(|ms| *ms >= DAY_MS);
        let daily = hours.map_or(0, |ms| before.saturating_sub(free) * 24 / (ms / HOUR_MS));
        let when = match free.checked_div(daily) {
            _ if free < NEARLY_FULL => "is nearly full".to_owned(),
            Some(days) if days < WARNED_DAYS => format!("will be full within {} days", days + 1),
            _ => return None,
        };
        Some(format!(
            "the disk of recording.directory {when}; add space, shorten the retention, or set a store"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_comes_a_month_ahead_and_ends_with_new_space() {
        let (mut filling, full_at) = (Filling::default(), 60 * 24);
        let free = |hour: u64| (full_at - hour) << 30;
        let first = (0..full_at)
            .find_map(|hour| Some((hour, filling.observe(hour * HOUR_MS, free(hour))?)));
        let (hour, warning) = first.unwrap();
        assert_eq!(hour, 30 * 24 + 1);
        assert!(warning.contains("within 30 days"), "{warning}");
        assert_eq!(filling.observe(hour * HOUR_MS, free(0)), None);
        assert!(
            Filling::default()
                .observe(0, 1)
                .unwrap()
                .contains("nearly full")
        );
    }
}
