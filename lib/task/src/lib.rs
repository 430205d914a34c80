//! Supervision of the tasks and threads that a node needs.
//!
//! A panic ends only its own task. That is right for a connection, a session or a request. Without a listener or a
//! timer loop, a node would look healthy and serve nobody, so it exits: other nodes take over as after any crash, and
//! the service manager restarts it.

pub mod silence;

/// The exit code after such a panic: `EX_SOFTWARE` of `sysexits.h`.
pub const EXIT_CODE: i32 = 70;

/// Runs `task`. If it panics, the process exits. Dropping it is no failure.
pub async fn essential<T>(name: &'static str, task: impl Future<Output = T>) -> T {
    let _guard = ExitOnPanic(name);
    task.await
}

/// The same for a thread, which holds this while it runs. It has the thread's name.
#[derive(Debug)]
pub struct ExitOnPanic(pub &'static str);

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(task = self.0, "an essential task panicked; exiting");
            // Another thread writes the log.
            std::thread::sleep(std::time::Duration::from_millis(200));
            std::process::exit(EXIT_CODE);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{env, future::pending, process::Command};

    use super::*;

    const CHILD: &str = "PANICKING_CHILD";

    #[tokio::test]
    async fn a_panic_ends_the_process() {
        if env::var_os(CHILD).is_some() {
            let _ = tokio::spawn(essential("test", async { panic!("on purpose") })).await;
            return;
        }
        let mut child = Command::new(env::current_exe().unwrap());
        child.arg("a_panic_ends_the_process").env(CHILD, "1");
        assert_eq!(child.output().unwrap().status.code(), Some(EXIT_CODE));
    }

    #[tokio::test]
    async fn a_task_may_end_or_be_cancelled() {
        assert_eq!(essential("test", async { 7 }).await, 7);
        let task = tokio::spawn(essential("test", pending::<()>()));
        tokio::task::yield_now().await;
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
}
