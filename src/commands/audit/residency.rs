//! `longspan audit residency`

use std::{collections::BTreeSet, time::Duration};

use clap::Args;
use longspan_api::ResidencyAudit;
use longspan_command::{Context, Outcome, Watch, fields, http::escape, output, table};

use super::super::{changes::with_query, printable, room_policy::paths_text};

/// List the nodes and countries that carried or stored a room's data
///
/// Reads the records of all nodes, and says where records are missing. Nodes record every 10 s.
#[derive(Debug, Args)]
pub struct Residency {
    /// The room
    room: String,
    /// The room's tenant [default: default]
    #[arg(long)]
    tenant: Option<String>,
    /// How far back to look, such as 2h or 30d
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = output::duration)]
    since: Duration,
    #[command(flatten)]
    watch: Watch,
}

pub async fn run(options: Residency, context: &Context) -> Outcome {
    let window_ms = options.since.as_millis().to_string();
    let query = [
        ("tenant", options.tenant.as_deref()),
        ("window_ms", Some(&window_ms)),
    ];
    let path = with_query(
        &format!("/rooms/{}/residency", escape(&options.room)),
        &query,
    );
    if options.watch.watch {
        return printable::get(context, &path, options.watch, show).await;
    }
    let audit = context.api()?.get(&path).await?;
    printable::show_whole(context.format, audit, &["missing"], show)
}

fn show(audit: ResidencyAudit) -> String {
    let policy = audit.policy.as_ref();
    let mut parts = vec![fields! {
        "Room" => audit.room,
        "Result" => result(&audit),
        "Countries" => output::join(&audit.countries, ", "),
        "Policy" => paths_text(policy),
        "Policy set at" => policy.map(|it| output::utc_time(it.since_ms)),
        "Examined from" => output::utc_time(audit.from_ms),
    }];
    if !audit.places.is_empty() {
        parts.push(table! { place in &audit.places;
            "COUNTRY" => place.country,
            "PLACE" => place.name,
            "DATA" => place.data,
            "FIRST" => output::utc_time(place.first_ms),
            "LAST" => output::utc_time(place.last_ms),
            "POLICY" => place.outside.then_some("outside"),
        });
    }
    if !audit.missing.is_empty() {
        parts.push(table! { gap in &audit.missing;
            "MISSING RECORDS" => gap.node,
            "COUNTRY" => gap.country,
            "FROM" => output::utc_time(gap.from_ms),
            "TO" => output::utc_time(gap.to_ms),
            "REASON" => gap.reason,
        });
    }
    parts.join("\n")
}

fn result(audit: &ResidencyAudit) -> String {
    let paths = audit.policy.as_ref().and_then(|it| it.paths.as_ref());
    let outside = || audit.places.iter().filter(|it| it.outside);
    let countries = outside().map(|it| it.country.as_deref().unwrap_or("an unknown country"));
    let found = match outside().map(|it| it.last_ms).max() {
        Some(last_ms) => format!(
            "data was outside the current residency, in {}, last by {}",
            output::join(countries.collect::<BTreeSet<_>>(), ", "),
            output::utc_time(last_ms)
        ),
        None if audit.places.is_empty() => "no node has a record of this room".into(),
        None if paths.is_none_or(|it| it.residency.is_empty()) => {
            "the room has no residency".into()
        }
        None => "no record shows a violation of the residency".into(),
    };
    let nodes: BTreeSet<&str> = audit.missing.iter().map(|it| &*it.node).collect();
    match nodes.len() {
        0 => found,
        count => format!(
            "{found}; records of {} are incomplete",
            output::counted(count, "node")
        ),
    }
}
