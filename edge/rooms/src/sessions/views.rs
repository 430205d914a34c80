//! How many views start quickly and how many stall, by their players' reports.

use std::collections::BTreeMap;

use longspan_proto::control::Views;
use metrics::counter;
use serde::Deserialize;

const TRANSPORTS: [&str; 3] = ["webrtc", "mp4", "hls"];
const FAST_START_MS: u32 = 1_000;
const HOUR_MS: u64 = 3_600_000;
/// The controller is told of so many hours, including the present one.
const HOURS: u64 = 24;

/// The transport of this name, if there is one.
pub(super) fn transport(name: &str) -> Option<&'static str> {
    TRANSPORTS.into_iter().find(|it| *it == name)
}

/// Starts every series at 0: Prometheus's `increase()` misses the value with which a series appears.
pub(crate) fn register_metrics() {
    for transport in TRANSPORTS {
        count(transport, [0; 3]);
    }
}

fn count(transport: &'static str, [views, fast_starts, stalled]: [u64; 3]) {
    counter!("longspan_views_total", "transport" => transport).increment(views);
    counter!("longspan_views_fast_start_total", "transport" => transport).increment(fast_starts);
    counter!("longspan_views_stalled_total", "transport" => transport).increment(stalled);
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
        count(transport, counts);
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
    use std::cell::Cell;

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };

    use super::*;

    /// Counts the registered series of views.
    struct Series(Cell<usize>);

    impl Recorder for Series {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn register_counter(&self, key: &Key, _: &Metadata) -> Counter {
            let is_of_views = key.name().starts_with("longspan_views_");
            self.0.set(self.0.get() + usize::from(is_of_views));
            Counter::noop()
        }
        fn register_gauge(&self, _: &Key, _: &Metadata) -> Gauge {
            Gauge::noop()
        }
        fn register_histogram(&self, _: &Key, _: &Metadata) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn all_series_exist_before_the_first_report() {
        let series = Series(Cell::new(0));
        metrics::with_local_recorder(&series, crate::metrics::describe);
        assert_eq!(series.0.get(), 9);
    }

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
