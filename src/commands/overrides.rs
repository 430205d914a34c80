//! `longspan override` and `longspan audit`, and the options that all changing commands have.

use std::{env, time::Duration};

use clap::{Args, Subcommand};
use longspan_command::{Context, Format, Outcome, Watch, output};
use serde_json::{Value, json};

/// The options for the audit record of a change.
#[derive(Debug, Args)]
pub struct Reason {
    /// Why; it stands in the audit
    #[arg(long, value_name = "TEXT")]
    reason: String,
    #[command(flatten)]
    owner: Owner,
}

/// The option for the operator who makes a change.
#[derive(Debug, Args)]
pub struct Owner {
    /// Who asks; it stands in the audit. $USER if it is not told
    #[arg(long, value_name = "NAME", env = "LONGSPAN_OPERATOR")]
    owner: Option<String>,
}

impl Reason {
    /// The fields of a request.
    pub fn body(&self) -> Value {
        self.owner.body(Some(&self.reason))
    }
}

impl Owner {
    pub fn body(&self, reason: Option<&str>) -> Value {
        let owner = self.owner.clone().or_else(|| env::var("USER").ok());
        json!({ "reason": reason, "owner": owner })
    }
}

/// The option for the end of an override.
#[derive(Debug, Clone, Copy, Args)]
pub struct Ttl {
    /// It counts no more after this time, such as 30m or 8h; without it, until it is taken back
    #[arg(long, value_name = "TIME", value_parser = output::duration)]
    ttl: Option<Duration>,
}

impl Ttl {
    pub fn add_to(self, body: &mut Value) {
        if let Some(ttl) = self.ttl {
            body["ttl_s"] = ttl.as_secs_f64().into();
        }
    }
}

/// Prints the result of a change.
pub fn print_change(format: Format, answer: &Value, text: &str) -> Outcome {
    if format == Format::Json {
        return output::json(answer);
    }
    let target = output::cell(answer.get("target"));
    match answer["changed"] == false {
        true => output::print(&format!("{target}: {text} already\n")),
        false => output::print(&format!("{target}: {text}\n")),
    }
}

/// The subcommands of `longspan override`.
#[derive(Debug, Subcommand)]
pub enum Override {
    /// All cordons, drains, costs, prices and pins in force
    Ls(Watch),
}

/// The subcommands of `longspan audit`.
#[derive(Debug, Subcommand)]
pub enum Audit {
    /// The newest records first
    Ls {
        /// At most this many, up to 1000
        #[arg(long, default_value_t = 100)]
        limit: u32,
        #[command(flatten)]
        watch: Watch,
    },
}

pub async fn overrides(Override::Ls(watch): Override, context: &Context) -> Outcome {
    let api = context.api()?;
    let columns = [
        ("ABOUT", "/target"),
        ("KIND", "/kind"),
        ("ASKED", "/asked"),
        ("UNTIL", "/until"),
        ("OWNER", "/owner"),
        ("REASON", "/reason"),
    ];
    let show = async || {
        let mut items = output::items(api.get("/overrides").await?);
        if context.format == Format::Table {
            for item in &mut items {
                item["asked"] = override_value(item).into();
                item["until"] = item["until_ms"].as_u64().map(output::utc_time).into();
            }
        }
        output::list(context.format, &items, &columns)
    };
    watch.repeat(show).await
}

pub async fn audit(Audit::Ls { limit, watch }: Audit, context: &Context) -> Outcome {
    let api = context.api()?;
    let columns = [
        ("AT", "/at"),
        ("ACTOR", "/actor"),
        ("WHAT", "/t"),
        ("ABOUT", "/about"),
        ("CHANGE", "/change"),
        ("REASON", "/what/reason"),
    ];
    let show = async || {
        let mut items = output::items(api.get(&format!("/audit?limit={limit}")).await?);
        if context.format == Format::Table {
            for item in &mut items {
                let kind = item["what"]["what"]["kind"].as_str();
                let t = item["what"]["t"].as_str().unwrap_or("?");
                let t = kind.map_or_else(|| t.to_owned(), |kind| format!("{t} {kind}"));
                item["about"] = record_subject(&item["what"]).into();
                item["at"] = item["at_ms"].as_u64().map(output::utc_time).into();
                item["t"] = t.into();
            }
        }
        output::list(context.format, &items, &columns)
    };
    watch.repeat(show).await
}

/// The value of an override: a number or a path.
pub fn override_value(item: &Value) -> String {
    match item["kind"].as_str() {
        Some("cost_added") => {
            let us = item["added_us"].as_u64().unwrap_or_default();
            format!("+{} ms", us as f64 / 1_000.0)
        }
        Some("cost_factor") => format!("× {}", output::cell(item.get("factor"))),
        Some("price") => format!("{} a GB", output::cell(item.get("price"))),
        Some("pin") => {
            // The receiver is only in the target: "path from sg-relay-1 to hk-relay-1".
            let target = item["target"].as_str().unwrap_or_default();
            let receiver = target.split(' ').nth(2).unwrap_or("?");
            output::frame_path(&item["nodes"], &receiver.into())
        }
        Some("drain") => item["deadline_ms"].as_u64().map_or_else(String::new, |at| {
            format!("empty by {}", output::utc_time(at))
        }),
        _ => String::new(),
    }
}

/// The subject of an audit record.
fn record_subject(what: &Value) -> String {
    let names = [
        "target", "node", "room", "stream", "relay", "origin", "from", "to",
    ];
    let named = names.iter().filter_map(|name| what[*name].as_str());
    named.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_unit() {
        let added = json!({"kind": "cost_added", "added_us": 20_500});
        assert_eq!(override_value(&added), "+20.5 ms");
        assert_eq!(
            override_value(&json!({"kind": "cost_factor", "factor": 2.0})),
            "× 2"
        );
        assert_eq!(
            override_value(&json!({"kind": "price", "price": 0.05})),
            "0.05 a GB"
        );
        let pin = json!({"kind": "pin", "target": "path from c to b", "nodes": ["a", "b"]});
        assert_eq!(override_value(&pin), "b → a → c");
        assert_eq!(override_value(&json!({"kind": "cordon"})), "");
        assert_eq!(
            record_subject(&json!({"t": "override_set", "target": "node a"})),
            "node a"
        );
    }
}
