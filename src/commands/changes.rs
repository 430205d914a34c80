//! What the commands for tenants and their rooms share: options, and the report of edges that were not reached.

use std::time::Duration;

use clap::Args;
use longspan_api::{Applied, PolicySettings, UnreachedEdge};
use longspan_command::{Context, Failure, Outcome, http::escape, output};
use serde::Serialize;

use super::{overrides::Owner, printable::escaped};

/// The options for the audit record of a change that needs no reason.
#[derive(Debug, Args)]
pub struct Audit {
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    #[command(flatten)]
    pub owner: Owner,
}

/// The options of a room policy.
#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Room policy")]
#[command(group(clap::ArgGroup::new("confinement").multiple(true).args(["residency", "residency_scope", "lock_residency", "unlock_residency"])))]
pub struct PolicyOptions {
    /// Retain at most this many messages
    #[arg(long, value_name = "N")]
    messages: Option<u64>,
    /// Retain at most this many bytes of messages, such as 65536, 64k or 2M
    #[arg(long, value_name = "SIZE", value_parser = output::size)]
    bytes: Option<u64>,
    /// Retain messages for at most this time, such as 90s or 8h
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    age: Option<Duration>,
    /// Latency budget (150 ms, 400 ms or 2 s), within which the cheapest path that delivers on time is chosen
    #[arg(long, value_parser = ["interactive", "lecture", "broadcast"])]
    mode: Option<String>,
    /// Keep a room's data in these countries, such as CN,HK; `any` allows all
    #[arg(long, value_name = "COUNTRIES", value_delimiter = ',')]
    residency: Option<Vec<String>>,
    /// What the residency binds: the relays that carry media, or all nodes that carry or store the room's data
    /// [default with --residency: all]
    #[arg(long, value_name = "SCOPE", value_parser = ["media", "all"])]
    residency_scope: Option<String>,
    /// Keep app tokens from widening the residency
    #[arg(long)]
    lock_residency: bool,
    /// Let app tokens widen the residency again
    #[arg(long, conflicts_with = "lock_residency")]
    unlock_residency: bool,
    /// Set the residency even if it stops running classes, or its countries lack relays or an edge
    #[arg(long, requires = "confinement")]
    force: bool,
}

impl PolicyOptions {
    /// `None` if no option was given.
    pub fn settings(self) -> Option<PolicySettings> {
        let countries = |all: Vec<String>| all.into_iter().filter(|it| it != "any").collect();
        (self != PolicyOptions::default()).then(|| PolicySettings {
            messages: self.messages,
            bytes: self.bytes,
            age_s: seconds(self.age),
            mode: self.mode.as_deref().map(Into::into),
            residency: self.residency.map(countries),
            residency_scope: self.residency_scope.as_deref().map(Into::into),
            lock_residency: (self.lock_residency || self.unlock_residency)
                .then_some(self.lock_residency),
            force: self.force,
        })
    }
}

pub fn seconds(time: Option<Duration>) -> Option<f64> {
    time.map(|time| time.as_secs_f64())
}

/// `path` with those parameters that have a value.
pub fn with_query(path: &str, parameters: &[(&str, Option<&str>)]) -> String {
    let given = parameters
        .iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", escape((*value)?))));
    match output::join(given, "&") {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// Sends a change that edges enforce, and prints `done`.
pub async fn apply(context: &Context, path: &str, body: &impl Serialize, done: &str) -> Outcome {
    let json = context.api()?.send(path, body).await?;
    let Applied { unreached } = output::decode(&json)?;
    output::show(context.format, &json, |_: Applied| escaped(done) + "\n")?;
    warn_of_delay(&unreached);
    match unreached.is_empty() {
        true => Ok(()),
        false => Err(Failure::unconfirmed(
            "the change is stored, but not every edge has confirmed it",
        )),
    }
}

/// Names the edges that do not enforce a change yet.
pub fn warn_of_delay(unreached: &[UnreachedEdge]) {
    warn(unreached, "it applies the change when it reconnects");
}

pub fn warn(unreached: &[UnreachedEdge], consequence: &str) {
    for UnreachedEdge { edge, reason } in unreached {
        let text = format!("edge {edge} was not reached ({reason}); {consequence}");
        eprintln!("longspan: warning: {}", escaped(&text));
    }
}
