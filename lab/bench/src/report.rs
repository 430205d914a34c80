//! The report of a bench: its figures, with everything that is needed to repeat the run.

use std::{sync::OnceLock, time::Duration};

use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// A distribution in ms, recorded in µs.
pub struct Distribution(Histogram<u64>);

impl Default for Distribution {
    fn default() -> Distribution {
        Distribution::new()
    }
}

impl Distribution {
    /// Values have three significant digits. Those above a minute count as a minute.
    pub fn new() -> Distribution {
        Distribution(Histogram::new_with_bounds(1, 60_000_000, 3).expect("fixed bounds are valid"))
    }

    pub fn record(&mut self, time: Duration) {
        self.record_us(time.as_micros() as u64);
    }

    pub fn record_us(&mut self, us: u64) {
        self.0.saturating_record(us.max(1));
    }

    pub fn add(&mut self, other: &Distribution) {
        self.0.add(&other.0).expect("the same bounds");
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    pub fn max(&self) -> Duration {
        Duration::from_micros(self.0.max())
    }

    /// `p50`, `p99`, `p999`, `max` in ms, and `n`.
    pub fn json(&self) -> Value {
        let ms = |us: u64| (us as f64 / 10.0).round() / 100.0;
        json!({
            "p50": ms(self.0.value_at_quantile(0.5)),
            "p99": ms(self.0.value_at_quantile(0.99)),
            "p999": ms(self.0.value_at_quantile(0.999)),
            "max": ms(self.0.max()),
            "n": self.0.len(),
        })
    }
}

/// [`cpu_times`] at the start of the run.
static CPU_AT_START: OnceLock<(u64, u64)> = OnceLock::new();

/// Begins to measure how much CPU time other virtual machines take.
pub fn start() {
    if let Some(cpu_times) = cpu_times() {
        CPU_AT_START.get_or_init(|| cpu_times);
    }
}

/// Adds the command line, the machine and the seed to the figures of a run.
pub fn report(seed: u64, figures: Value) -> Value {
    let command = std::env::args().collect::<Vec<_>>().join(" ");
    let run = json!({ "command": command, "machine": machine(), "seed": seed });
    merge(run, figures)
}

/// The fields of both objects.
pub fn merge(mut figures: Value, more: Value) -> Value {
    if let (Value::Object(figures), Value::Object(more)) = (&mut figures, more) {
        figures.extend(more);
    }
    figures
}

/// An exact quantile. NaN without values.
pub fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let found = sorted.get((sorted.len() as f64 * share) as usize);
    found.or(sorted.last()).copied().unwrap_or(f64::NAN)
}

/// Rounds to `digits` decimal places.
pub fn round(value: f64, digits: i32) -> f64 {
    let unit = 10f64.powi(digits);
    (value * unit).round() / unit
}

/// CPU seconds per gigabit of payload.
pub fn cpu_s_per_gbit(cpu_us: u64, frames: u64, size: u32) -> f64 {
    let gbit = frames as f64 * f64::from(size) * 8.0 / 1e9;
    round(cpu_us as f64 / 1e6 / gbit, 3)
}

fn machine() -> Value {
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let run = CPU_AT_START.get().copied().zip(cpu_times());
    json!({
        "cpu": model.trim_start_matches([' ', '\t', ':']),
        "cores": cores,
        "load": load_average(),
        "stolen_percent": run.and_then(|(began, now)| steal_percent(began, now)),
    })
}

/// Share of the time that other virtual machines took between two readings of [`cpu_times`], in percent. It
/// delays everything that is measured.
fn steal_percent(before: (u64, u64), now: (u64, u64)) -> Option<f64> {
    let all = now.1.checked_sub(before.1).filter(|all| *all > 0)?;
    let stolen = now.0.saturating_sub(before.0);
    Some(round(100.0 * stolen as f64 / all as f64, 1))
}

/// Stolen time and total time of all cores, in ticks since boot (proc(5)).
fn cpu_times() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    let all = text
        .lines()
        .next()?
        .strip_prefix("cpu ")?
        .split_whitespace();
    // User, nice, system, idle, iowait, irq, softirq, steal; guests are in the first two.
    let ticks: Vec<u64> = all.take(8).map_while(|field| field.parse().ok()).collect();
    Some((*ticks.get(7)?, ticks.iter().sum()))
}

/// Load average of the last minute (proc(5)). It includes the bench itself, and one for each core while a bench
/// keeps the cores awake.
fn load_average() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/loadavg").ok()?;
    text.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distributions_are_in_ms() {
        let mut distribution = Distribution::new();
        for us in 1..=1_000 {
            distribution.record_us(us * 1_000);
        }
        let json = distribution.json();
        assert_eq!(json["n"], 1_000);
        for (key, ms) in [("p50", 500.0), ("p99", 990.0), ("max", 1_000.0)] {
            let found = json[key].as_f64().unwrap();
            assert!((found / ms - 1.0).abs() < 0.002, "{key}: {found}");
        }
    }

    #[test]
    fn a_report_has_command_machine_and_seed() {
        let report = report(7, json!({ "lost": 0 }));
        assert_eq!((&report["seed"], &report["lost"]), (&json!(7), &json!(0)));
        assert!(report["machine"]["cores"].as_u64() > Some(0), "{report}");
        assert!(report["command"].is_string());
    }

    #[test]
    fn stolen_time_is_a_share_of_the_run() {
        let (taken, all) = cpu_times().unwrap();
        assert!(taken < all);
        assert_eq!(steal_percent((10, 1_000), (13, 1_200)), Some(1.5));
        assert_eq!(steal_percent((10, 1_000), (10, 1_000)), None);
    }

    #[test]
    fn a_gigabit_is_a_million_datagrams_of_125_bytes() {
        assert_eq!(cpu_s_per_gbit(2_000_000, 1_000_000, 125), 2.0);
        assert_eq!(round(1.237, 2), 1.24);
    }
}
