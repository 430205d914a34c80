//! `longspan override`, and what all commands that change something share.

use std::{env, time::Duration};

use clap::{Args, Subcommand};
use longspan_api::{Change, ListedOverride, OverrideEffect, OverrideKind, OverrideResult};
use longspan_command::{
    Context, Outcome, Watch,
    http::escape,
    output::{self, utc_time},
    table,
};
use serde::Serialize;
use serde_json::Value;

use super::dry_run;

/// The options for the audit record of a change.
#[derive(Debug, Args)]
pub struct Reason {
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    #[command(flatten)]
    pub owner: Owner,
}

/// A node or a region.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Scope {
    /// The relay or edge
    pub id: Option<String>,
    /// All nodes of this region, including those that join later
    #[arg(long)]
    pub region: Option<String>,
}

impl Scope {
    /// Its path in the API.
    pub fn path(&self, below: &str) -> String {
        let region = self
            .region
            .as_ref()
            .map(|region| format!("region:{region}"));
        let name = region.or(self.id.clone()).unwrap_or_default();
        format!("/nodes/{}{below}", escape(&name))
    }
}

/// The options of a request for an override, which may be a dry run.
#[derive(Debug, Args)]
pub struct Intent {
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    pub reason: Option<String>,
    #[command(flatten)]
    pub owner: Owner,
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// The option for the operator who makes a change.
#[derive(Debug, Args)]
pub struct Owner {
    /// Operator name for the audit log [default: your login name]
    #[arg(long, value_name = "NAME", env = "LONGSPAN_OPERATOR")]
    owner: Option<String>,
}

impl Owner {
    pub fn name(&self) -> Option<String> {
        let login = || login_name(|name| env::var(name).ok());
        self.owner.clone().or_else(login)
    }
}

/// The user who runs the command, also through sudo.
fn login_name(variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    match variable("USER").or_else(|| variable("LOGNAME")) {
        Some(user) if user != "root" => Some(user),
        root => variable("SUDO_USER").or(root),
    }
}

/// The option for the expiry of an override.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Ttl {
    /// Expire after this time, such as 30m or 8h [default: never]
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    ttl: Option<Duration>,
}

impl Ttl {
    pub fn seconds(self) -> Option<f64> {
        self.ttl.map(|ttl| ttl.as_secs_f64())
    }
}

/// Requests a change and prints its `result`, such as "cordoned", or the preview of a dry run.
pub async fn change(context: &Context, path: &str, body: &impl Serialize, result: &str) -> Outcome {
    show_change(context, &context.api()?.send(path, body).await?, result)
}

/// Prints the response to a request for a change.
pub fn show_change(context: &Context, json: &Value, result: &str) -> Outcome {
    super::impact::warn(json);
    output::show(context.format, json, |answer| match answer {
        OverrideResult::Applied(Change {
            target, changed, ..
        }) => {
            let note = if changed { "" } else { " (no change)" };
            format!("{target}: {result}{note}\n")
        }
        planned => dry_run::text(planned),
    })
}

/// The subcommands of `longspan override`.
#[derive(Debug, Subcommand)]
pub enum Override {
    /// List the cordons, drains, costs, prices and pins in effect
    Ls(Watch),
}

pub async fn run(Override::Ls(watch): Override, context: &Context) -> Outcome {
    context.show("/overrides", watch, list).await
}

fn list(overrides: Vec<ListedOverride>) -> String {
    table! { ListedOverride { target, set } in &overrides;
        "TARGET" => target,
        "KIND" => set.effect.kind,
        "VALUE" => value(&set.effect, target),
        "EXPIRES" => set.until_ms.map(utc_time),
        "OWNER" => set.owner,
        "REASON" => set.reason,
    }
}

/// The value of an override with its unit, if it has one.
fn value(effect: &OverrideEffect, target: &str) -> Option<String> {
    Some(match effect.kind {
        OverrideKind::CostAdded => format!("+{} ms", effect.added_us? as f64 / 1_000.0),
        OverrideKind::CostFactor => format!("× {}", effect.factor?),
        OverrideKind::Price => format!("{}/GB", effect.price?),
        OverrideKind::Drain => format!("deadline {}", utc_time(effect.deadline_ms?)),
        OverrideKind::Pin => effect.pinned_path(target)?,
        OverrideKind::Cordon | OverrideKind::Other(_) => return None,
    })
}

/// The kind of an override and its value.
pub fn summary(effect: &OverrideEffect, target: &str) -> String {
    let kind = match &effect.kind {
        OverrideKind::CostAdded | OverrideKind::CostFactor => "cost",
        kind => kind.as_str(),
    };
    value(effect, target).map_or_else(|| kind.to_owned(), |value| format!("{kind} {value}"))
}

/// Everything about an override of a node or a link.
pub fn details(set: &longspan_api::Override) -> String {
    let (what, since) = (summary(&set.effect, ""), utc_time(set.since_ms));
    let expires = set.until_ms.map(|ms| format!(", expires {}", utc_time(ms)));
    let expires = expires.unwrap_or_default();
    format!(
        "{what} (set by {} at {since}{expires}): {}",
        set.owner, set.reason
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_operator_is_the_user_behind_sudo() {
        for (variables, expected) in [
            (&[("USER", "root"), ("SUDO_USER", "ann")][..], Some("ann")),
            (&[("USER", "ben"), ("SUDO_USER", "ann")], Some("ben")),
            (&[("LOGNAME", "root")], Some("root")),
            (&[], None),
        ] {
            let name = login_name(|name| {
                let found = variables.iter().find(|(known, _)| *known == name)?;
                Some(found.1.to_owned())
            });
            assert_eq!(name.as_deref(), expected);
        }
    }

    #[test]
    fn values_have_their_unit() {
        for (effect, expected) in [
            (
                json!({"kind": "cost_added", "added_us": 20_500}),
                "cost +20.5 ms",
            ),
            (json!({"kind": "cost_factor", "factor": 2.0}), "cost × 2"),
            (json!({"kind": "price", "price": 0.05}), "price 0.05/GB"),
            (json!({"kind": "pin", "nodes": ["a", "b"]}), "pin b → a → c"),
            (json!({"kind": "cordon"}), "cordon"),
            (json!({"kind": "throttle", "mbps": 5}), "throttle"),
        ] {
            let effect = output::decode(&effect).unwrap();
            assert_eq!(summary(&effect, "path from c to b"), expected);
        }
    }
}
