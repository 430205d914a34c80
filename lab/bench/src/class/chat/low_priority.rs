//! Threads with low priority for the members, and an exact timer.

use std::time::Duration;

use longspan_command::Outcome;
use rustix::process::setpriority_process;
use tokio::{
    runtime::Builder,
    time::{Instant, sleep_until},
};

use crate::runtime::SideRuntime;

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
pub fn runtime() -> Outcome<SideRuntime> {
    let mut builder = Builder::new_multi_thread();
    SideRuntime::start(
        builder
            .thread_name("members")
            .on_thread_start(lower_priority),
    )
}

/// Sleeps until `time`. Blocks the thread for the last milliseconds.
pub async fn sleep_exactly_until(time: Instant) {
    sleep_until(time - TIMER_MARGIN).await;
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}
