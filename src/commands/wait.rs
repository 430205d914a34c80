//! Waits for an operation that continues in the controller, and prints its progress.

use std::time::{Duration, Instant};

use longspan_command::{Failure, Format, Outcome, failure::Kind, http::Api, output};
use serde::de::DeserializeOwned;

/// Nodes report their progress once per second.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The state of an operation, as a line for people.
#[derive(Debug, PartialEq)]
pub enum Progress {
    Done(String),
    Running(String),
    /// It is done, and the command continues.
    Continues,
}

pub struct Wait<'a> {
    pub api: &'a Api,
    pub format: Format,
    /// The object to poll. With `-o json` it is printed at the end.
    pub path: String,
    /// What the user can do if the command stops waiting.
    pub advice: String,
}

impl Wait<'_> {
    /// Polls until the operation is done, `deadline` has passed, or the user presses Ctrl-C.
    pub async fn until<T: DeserializeOwned>(
        &self,
        deadline: impl Fn() -> Duration,
        check: impl Fn(T) -> Outcome<Progress>,
    ) -> Outcome {
        tokio::select! {
            result = self.poll(deadline, check) => result,
            Ok(()) = tokio::signal::ctrl_c() => {
                Err(Failure::failed(format!("stopped waiting; {}", self.advice)))
            }
        }
    }

    async fn poll<T: DeserializeOwned>(
        &self,
        deadline: impl Fn() -> Duration,
        check: impl Fn(T) -> Outcome<Progress>,
    ) -> Outcome {
        let (started, mut shown) = (Instant::now(), String::new());
        loop {
            let is_late = started.elapsed() >= deadline();
            let status = match self.api.get(&self.path).await {
                Ok(json) => match check(output::decode(&json)?)? {
                    Progress::Done(line) => {
                        return output::show(self.format, &json, |_: T| line + "\n");
                    }
                    Progress::Continues => return Ok(()),
                    Progress::Running(status) => status,
                },
                // Another controller may be taking over. The operation is in the store.
                Err(why) if why.kind == Kind::Failed => why.to_string(),
                Err(why) => return Err(why),
            };
            if is_late {
                let (seconds, advice) = (deadline().as_secs(), &self.advice);
                return Err(Failure::failed(format!(
                    "timed out after {seconds} s: {status}; {advice}"
                )));
            }
            if status != shown && self.format == Format::Table {
                let seconds = started.elapsed().as_secs_f64();
                output::print(&format!("{seconds:>5.1} s  {status}\n"))?;
            }
            shown = status;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
