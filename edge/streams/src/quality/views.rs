//! How many views start quickly and how many stall, by their players' reports.

use std::collections::BTreeMap;

use longspan_proto::control::Views;
use metrics::counter;
use serde::Deserialize;

const FAST_START_MS: u32 = 1_000;
const HOUR_MS: u64 = 3_600_000;
/// The controller is told of so many hours, including the present one.
const HOURS: u64 = 24;

/// The transport of this name, if there is one.
pub(super) fn transport(name: &str) -> Option<&'static str> {
    ["webrtc", "mp4", "hls"].into_iter().find(|it| *it == name)
}

/// The part of a report that a player sends once for each view.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ViewReport {
    /// With which the view began.
    transport: String,
    start_ms: Option<u32>,
    first_stall: bool,
}

/// Views, fast starts and stalled views, by hour and transport.
#[derive(Default)]
pub(super) struct ViewCounts(BTreeMap<(u64, &'static str), [u64; 3]>);

impl ViewCounts {
    pub fn add(&mut self, now_ms: u64, report: &ViewReport) {
        let Some(transport) = transport(&report.transport) else {
            return;
        };
        let is_fast = report.start_ms.is_some_and(|ms| ms <= FAST_START_MS);
        let counts = [report.start_ms.is_some(), is_fast, report.first_stall].map(u64::from);
        counter!("longspan_views_total", "transport" => transport).increment(counts[0]);
        counter!("longspan_views_fast_start_total", "transport" => transport).increment(counts[1]);
        counter!("longspan_views_stalled_total", "transport" => transport).increment(counts[2]);
        let sums = self.0.entry((now_ms / HOUR_MS, transport)).or_default();
        *sums = std::array::from_fn(|at| sums[at] + counts[at]);
    }

    /// The last day. Forgets what is older.
    pub fn recent(&mut self, now_ms: u64) -> Vec<Views> {
        self.0
            .retain(|(hour, _), _| now_ms / HOUR_MS < hour + HOURS);
        let mut sums = BTreeMap::new();
        for ((_, transport), [views, fast_starts, stalled]) in &self.0 {
            let sum = sums.entry(transport).or_insert_with(|| Views {
                transport: transport.to_string(),
                ..Views::default()
            });
            sum.views += views;
            sum.fast_starts += fast_starts;
            sum.stalled += stalled;
        }
        sums.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_count_for_a_day_under_known_transports() {
        let mut counts = ViewCounts::default();
        for (hour, transport, start_ms, first_stall) in [
            (0, "webrtc", Some(1_000), false),
            (0, "other", Some(1), false),
            (1, "webrtc", Some(1_001), false),
            (2, "webrtc", None, true),
        ] {
            let transport = transport.to_owned();
            counts.add(
                hour * HOUR_MS,
                &ViewReport {
                    transport,
                    start_ms,
                    first_stall,
                },
            );
        }
        let mut after = |hours| {
            Vec::from_iter(
                counts
                    .recent(hours * HOUR_MS)
                    .iter()
                    .map(|it| [it.views, it.fast_starts, it.stalled]),
            )
        };
        assert_eq!(after(23), [[2, 1, 1]]);
        assert_eq!(after(24), [[1, 0, 1]]);
        assert!(after(26).is_empty());
    }
}
