//! Notices a disk that hangs without an error. Its relay would keep leading groups whose messages it cannot commit.

use std::{io, time::Duration};

use tokio::{sync::watch, time::sleep};

use crate::disk::DiskError;

/// An operation hangs once it has lasted for so many checks. They are counted, so that a pause of the process is only one.
const CHECKS: u32 = 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How many checks the present operation has lasted; none: there is no operation.
#[derive(Clone, Default)]
pub(super) struct Watchdog(watch::Sender<Option<u32>>);

impl Watchdog {
    /// Runs a blocking operation. One that was reported as hanging fails, however it ends: later jobs were dropped.
    pub fn guard(
        &self,
        operation: impl FnOnce() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.0.send_replace(Some(0));
        let result = operation();
        match self.0.send_replace(None) {
            Some(CHECKS) => Err(timed_out()),
            _ => result,
        }
    }

    /// Reports each operation that hangs once, before it returns. Never ends.
    pub async fn run(self, report: impl Fn(DiskError)) {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.0.send_modify(|checks| {
                if let Some(checks) = checks.as_mut().filter(|checks| **checks < CHECKS) {
                    *checks += 1;
                    if *checks == CHECKS {
                        report(timed_out());
                    }
                }
            });
        }
    }

    /// Waits for something that depends on the disk; `None` if the disk hangs.
    pub async fn unless_hanging<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut checks = self.0.subscribe();
        let hangs = async { drop(checks.wait_for(|checks| *checks == Some(CHECKS)).await) };
        tokio::select! {
            biased;
            () = hangs => None,
            output = future => Some(output),
        }
    }
}

fn timed_out() -> DiskError {
    let why = format!(
        "the disk has not responded for {:?}",
        CHECKS * CHECK_INTERVAL
    );
    io::Error::new(io::ErrorKind::TimedOut, why).into()
}
