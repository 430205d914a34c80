//! Threads with low priority for the members, and an exact timer.

use std::time::Duration;

use longspan_command::{Failure, Outcome};
use rustix::process::setpriority_process;
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// The lowest priority (setpriority(2)).
const LOWEST: i32 = 19;
/// Timers of tokio can be more than 1 ms late, which would count as delay of the message. So the task wakes this
/// much earlier and then uses the timer of the kernel, which is exact to 50 µs.
const TIMER_MARGIN: Duration = Duration::from_millis(3);

/// Lowers the priority of the calling thread: the members share the cores with the nodes, while real members have
/// their own.
pub fn lower_priority() {
    // Linux applies this to the thread. If it fails, the figures are worse but valid.
    let _ = setpriority_process(None, LOWEST);
}

/// A runtime with low priority, in which members join.
pub struct LowPriorityRuntime(Option<Runtime>);

impl LowPriorityRuntime {
    pub fn start() -> Outcome<LowPriorityRuntime> {
        let threads = Builder::new_multi_thread()
            .enable_all()
            .thread_name("members")
            .on_thread_start(lower_priority)
            .build();
        Ok(LowPriorityRuntime(Some(threads.map_err(Failure::failed)?)))
    }

    /// Starts a task as one of `tasks`.
    pub fn spawn<T: Send + 'static>(
        &self,
        tasks: &mut JoinSet<T>,
        task: impl Future<Output = T> + Send + 'static,
    ) {
        if let Some(threads) = &self.0 {
            tasks.spawn_on(task, threads.handle());
        }
    }
}

impl Drop for LowPriorityRuntime {
    fn drop(&mut self) {
        // Does not wait: blocking is not allowed inside another runtime.
        if let Some(threads) = self.0.take() {
            threads.shutdown_background();
        }
    }
}

/// Sleeps until `time`. Blocks the thread for the last milliseconds.
pub async fn sleep_exactly_until(time: Instant) {
    sleep_until(time - TIMER_MARGIN).await;
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}
