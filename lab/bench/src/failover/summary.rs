//! The results of all trials of one fault.

use std::time::Duration;

use longspan_command::Failure;
use serde_json::{Value, json};

use super::{
    delays::Delays,
    trial::{LATE_MS, TrialResult},
};
use crate::report::Distribution;

/// How many failure messages the report keeps. All failures are counted.
const MAX_MESSAGES: usize = 20;

#[derive(Default)]
pub struct Summary {
    gap: Distribution,
    excess: Distribution,
    detect: Distribution,
    moved: Distribution,
    recover: Distribution,
    frames_lost: u64,
    frames_repeated: u64,
    delays: Delays<LATE_MS>,
    trials: u32,
    failed: u32,
    failures: Vec<String>,
    peer_system: super::peer_system::Summary,
    /// The largest gap less the unavoidable round trip, with its trial as JSON.
    worst: Option<(Duration, Value)>,
}

impl Summary {
    /// Adds a completed trial.
    pub fn add(&mut self, result: &TrialResult) {
        let excess = result.gap.saturating_sub(result.backup_rtt);
        self.trials += 1;
        self.gap.record(result.gap);
        self.excess.record(excess);
        self.moved.record(result.moved);
        self.recover.record(result.recover);
        if let Some(detect) = result.detect {
            self.detect.record(detect);
        }
        self.frames_lost += result.frames_lost;
        self.frames_repeated += result.frames_repeated;
        self.delays.add(&result.delays);
        if let Some(peer_system) = &result.peer_system {
            self.peer_system.add(peer_system);
        }
        if self.worst.as_ref().is_none_or(|(worst, _)| excess > *worst) {
            let json = json!({ "place": result.location, "story": result.timeline });
            self.worst = Some((excess, json));
        }
    }

    /// Adds a trial that failed.
    pub fn add_failure(&mut self, failure: &Failure) {
        self.failed += 1;
        if self.failures.len() < MAX_MESSAGES {
            self.failures.push(failure.to_string());
        }
    }

    /// The figures of the report; `peer_system` is the command of `--guest`.
    pub fn json(&self, peer_system: Option<&str>) -> Value {
        let mut json = json!({
            "trials": self.trials,
            "trials_failed": self.failed,
            "failures": self.failures,
            "gap_ms": self.gap.json(),
            "gap_minus_backup_rtt_ms": self.excess.json(),
            "detect_ms": self.detect.json(),
            "moved_ms": self.moved.json(),
            "recover_ms": self.recover.json(),
            "frames_lost": self.frames_lost,
            "frames_repeated": self.frames_repeated,
            "since_the_fault": self.delays.json(),
            "worst": self.worst.as_ref().map(|(_, json)| json),
        });
        if let Some(command) = peer_system {
            json["guest"] = self.peer_system.json(command);
        }
        json
    }

    /// The most important figures for the terminal.
    pub fn line(&self) -> String {
        format!(
            "{} trials, gap minus backup RTT {} / {} ms (median, max), {} frames lost, {} more than {LATE_MS} ms beyond their path delay (worst {:.0?}), {} failed",
            self.trials,
            self.excess.json()["p50"],
            self.excess.json()["max"],
            self.frames_lost,
            self.delays.late(),
            self.delays.max(),
            self.failed
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(gap_ms: u64, place: &str) -> TrialResult {
        TrialResult {
            location: place.to_owned(),
            gap: Duration::from_millis(gap_ms),
            backup_rtt: Duration::from_millis(100),
            recover: Duration::from_millis(gap_ms),
            moved: Duration::from_millis(gap_ms),
            detect: None,
            frames_lost: 1,
            frames_repeated: 0,
            delays: Delays::default(),
            peer_system: None,
            timeline: vec![place.to_owned()],
        }
    }

    #[test]
    fn failed_trials_are_counted_apart() {
        let mut summary = Summary::default();
        summary.add(&result(300, "a"));
        summary.add(&result(700, "b"));
        summary.add_failure(&Failure::failed("it broke"));
        summary.add(&result(200, "c"));
        let json = summary.json(None);
        assert_eq!(
            (&json["trials"], &json["trials_failed"]),
            (&json!(3), &json!(1))
        );
        assert_eq!(json["failures"], json!(["it broke"]));
        assert_eq!(json["worst"]["place"], "b");
        assert_eq!(json["frames_lost"], 3);
        assert!(json["gap_minus_backup_rtt_ms"]["max"].as_f64() > Some(599.0));
    }
}
