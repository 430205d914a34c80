//! Keeps a batch process within the CPU time that live work leaves.
//!
//! A low priority does that unless the edge has a CPU quota: once the process has used that up, the kernel stops the edge
//! too. A service or container may not create cgroups, so the process is paused with signals.

use std::{io, process::ExitStatus, time::Duration};

use longspan_telemetry::{ChildCpu, ChildWork, cpu_quota, cpu_seconds};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::Child,
    time::{Instant, timeout},
};

/// Its share of what live work leaves of the quota. The rest is for bursts of both.
const SHARE: f64 = 0.5;
/// The time between checks of a process that runs under a quota, whose period is usually 100 ms.
const SHORTEST_STEP: Duration = Duration::from_millis(5);
const LONGEST_STEP: Duration = Duration::from_millis(100);
/// It can save up the quota of this time.
const BURST: Duration = Duration::from_millis(10);

/// Waits for a process to exit. It must be killed on drop, because it may be paused then.
pub async fn wait(child: &mut Child) -> io::Result<ExitStatus> {
    wait_within(child, cpu_quota()).await
}

async fn wait_within(child: &mut Child, quota: Option<f64>) -> io::Result<ExitStatus> {
    let Some(pid) = child.id().and_then(|id| Pid::from_raw(id as i32)) else {
        return child.wait().await;
    };
    let mut cpu = ChildCpu::new(pid.as_raw_pid() as u32, ChildWork::Batch);
    let mut budget = quota.map(|cores| Budget { cores, credit: 0.0 });
    let live = || cpu_seconds() + ChildWork::Live.cpu_seconds();
    let (mut before, mut is_paused) = ((Instant::now(), live()), false);
    loop {
        let step = budget.as_ref().map_or(LONGEST_STEP, Budget::step);
        // Until this has returned, no other process can have its ID.
        if let Ok(status) = timeout(step, child.wait()).await {
            return status;
        }
        let (used, now) = (cpu.sample(), (Instant::now(), live()));
        let Some(budget) = &mut budget else { continue };
        budget.update(now.0 - before.0, now.1 - before.1, used);
        before = now;
        match (is_paused, budget.is_spent()) {
            (false, true) => kill_process(pid, Signal::STOP)?,
            (true, false) => kill_process(pid, Signal::CONT)?,
            _ => {}
        }
        is_paused = budget.is_spent();
    }
}

/// A token bucket of CPU seconds. Pure.
struct Budget {
    /// The quota.
    cores: f64,
    credit: f64,
}

impl Budget {
    /// `live` and `batch`: the CPU seconds that each has used in that time.
    fn update(&mut self, elapsed: Duration, live: f64, batch: f64) {
        let earned = SHARE * (self.cores * elapsed.as_secs_f64() - live);
        self.credit = (self.credit + earned - batch).min(self.cores * BURST.as_secs_f64());
    }

    fn is_spent(&self) -> bool {
        self.credit < 0.0
    }

    /// The time until the next update.
    fn step(&self) -> Duration {
        let repaid = Duration::try_from_secs_f64(-self.credit / (SHARE * self.cores));
        repaid
            .unwrap_or_default()
            .clamp(SHORTEST_STEP, LONGEST_STEP)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{process::Command, time::sleep};

    use super::*;

    #[test]
    fn a_batch_gets_half_of_what_live_work_leaves_and_no_period_exceeds_the_quota() {
        for (cores, live, threads) in [(0.5, 0.0, 4.0), (2.0, 1.5, 4.0), (4.0, 1.0, 16.0)] {
            let (mut budget, mut each_ms) = (Budget { cores, credit: 0.0 }, Vec::new());
            while each_ms.len() < 10_000 {
                let step = Duration::from_millis(budget.step().as_millis() as u64);
                let batch = if budget.is_spent() { 0.0 } else { threads };
                budget.update(step, live * step.as_secs_f64(), batch * step.as_secs_f64());
                each_ms.extend(vec![batch; step.as_millis() as usize]);
            }
            let mean = |all: &[f64]| all.iter().sum::<f64>() / all.len() as f64;
            assert!((mean(&each_ms) - (cores - live) / 2.0).abs() < 0.02);
            assert!(each_ms.windows(100).all(|it| mean(it) + live < cores));
        }
    }

    #[tokio::test]
    async fn a_busy_process_is_measured_paused_and_continued() {
        let mut command = Command::new("sh");
        command.args(["-c", "while :; do :; done"]);
        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let stat = format!("/proc/{}/stat", child.id().unwrap());
        let observe = async {
            for state in [") T", ") R"] {
                while ChildWork::Batch.cpu_seconds() == 0.0
                    || !std::fs::read_to_string(&stat).unwrap().contains(state)
                {
                    sleep(SHORTEST_STEP).await;
                }
            }
        };
        tokio::select! {
            status = wait_within(&mut child, Some(0.1)) => panic!("{status:?}"),
            observed = timeout(Duration::from_secs(60), observe) => observed.unwrap(),
        }
    }
}
