//! Measures the process's CPU use, and tells its node how much new work to take (docs/operator/configuration.md, "Overload").

mod policy;

use std::{
    sync::mpsc,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use longspan_proto::wire::Role;
use longspan_relay::{forward::Headroom, node::Handle};
use longspan_task::ExitOnPanic;
use longspan_telemetry::{ChildWork, cores, cpu_quota, cpu_seconds};
use metrics::{describe_gauge, gauge};
use tokio::{runtime, task::yield_now};
use tokio_util::sync::CancellationToken;

pub use self::policy::Load;
use self::policy::Policy;

const INTERVAL: Duration = Duration::from_secs(1);
/// How often the delay is measured in an interval.
const PROBES: u32 = 10;

/// The limits of a node that does not run yet.
pub struct Monitor {
    /// None: the node takes all work.
    policy: Option<Policy>,
    role: Role,
}

impl Monitor {
    /// With a CPU limit of 0 the node takes all work.
    pub fn new(limit: Load, role: Role) -> Monitor {
        let policy = (limit.cpu > 0.0).then(|| Policy::new(limit));
        Monitor { policy, role }
    }

    /// Calls `apply` once a second until `shutdown`. A relay's work waits in its sockets, and an edge's in its tasks.
    pub fn start(
        self,
        shutdown: &CancellationToken,
        node: Handle,
        apply: impl Fn(Headroom) + Send + 'static,
    ) {
        describe_gauge!(
            "longspan_cpu_ratio",
            "CPU use of a relay or edge and its ffmpeg processes in the last second, as a ratio of what its affinity and its cgroup's quota allow"
        );
        describe_gauge!(
            "longspan_export_cpu_ratio",
            "The part of longspan_cpu_ratio that an export uses, and yields to classes"
        );
        describe_gauge!(
            "longspan_overloaded",
            "1 while a relay or edge limits new work because it is short of CPU, otherwise 0"
        );
        // A task would wait with the work that it measures, and take a sample only every few seconds when it matters.
        let (runtime, shutdown) = (runtime::Handle::current(), shutdown.clone());
        thread::spawn(move || {
            let _guards = (ExitOnPanic("overload monitor"), runtime.enter());
            self.run(&shutdown, &node, apply);
        });
    }

    fn run(mut self, shutdown: &CancellationToken, node: &Handle, apply: impl Fn(Headroom)) {
        let used = || {
            [
                cpu_seconds(),
                ChildWork::Live.cpu_seconds(),
                ChildWork::Batch.cpu_seconds(),
            ]
        };
        let mut before = (Instant::now(), used());
        let mut was_overloaded = false;
        loop {
            let needs_delay = self.policy.as_ref().is_some_and(Policy::needs_delay);
            let delay = if needs_delay && self.role == Role::Edge {
                task_delay()
            } else {
                sleep(INTERVAL);
                let relay = needs_delay.then_some(node);
                relay.map_or(Duration::ZERO, Handle::packet_delay)
            };
            if shutdown.is_cancelled() {
                return;
            }
            // A container's quota can change while it runs.
            let (now, cores) = ((Instant::now(), used()), cores());
            let allowed = (now.0 - before.0).as_secs_f64() * cores;
            let [own, transcodes, export] =
                [0, 1, 2].map(|at| (now.1[at] - before.1[at]) / allowed);
            // Under a quota, the lower priority of transcodes does not protect the node.
            let cpu = own + cpu_quota().map_or(0.0, |_| transcodes);
            before = now;
            let policy = self.policy.as_mut();
            let headroom = policy.map_or(Headroom::Unlimited, |it| it.sample(Load { cpu, delay }));
            apply(headroom);
            let is_overloaded = headroom != Headroom::Unlimited;
            node.set_overloaded(is_overloaded);
            node.set_cpu_percent((cpu * 100.0).round() as u32);
            gauge!("longspan_cpu_ratio").set(own + transcodes + export);
            if self.role == Role::Edge {
                gauge!("longspan_export_cpu_ratio").set(export);
            }
            gauge!("longspan_overloaded").set(u8::from(is_overloaded));
            tracing::debug!(cpu, ?delay, ?headroom, "CPU use");
            match (
                std::mem::replace(&mut was_overloaded, is_overloaded),
                is_overloaded,
            ) {
                (false, true) => tracing::warn!(
                    cpu_percent = (cpu * 100.0).round(),
                    cores,
                    "overloaded: limiting new work (see overload.cpu_percent)"
                ),
                (true, false) => tracing::info!("no longer overloaded"),
                _ => {}
            }
        }
    }
}

/// Measures for an interval how long a task waits to run.
fn task_delay() -> Duration {
    let (start, pause) = (Instant::now(), INTERVAL / PROBES);
    let mut probes = 0;
    while start.elapsed() < INTERVAL {
        sleep(pause);
        // The probe passes the runtime's shared queue, and then that of a worker.
        let (probe, ended) = mpsc::channel::<()>();
        tokio::spawn(async move {
            yield_now().await;
            drop(probe);
        });
        let _ = ended.recv_timeout(INTERVAL.saturating_sub(start.elapsed()).max(pause));
        probes += 1;
    }
    (start.elapsed() / probes.max(1)).saturating_sub(pause)
}
