//! `longspan audit …`

mod residency;

use clap::Subcommand;
use longspan_api::{AuditRecord, EventHeader};
use longspan_command::{Context, Outcome, Watch, output, table};

use super::{event_text::describe, printable};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List audit records, the newest first
    Ls {
        /// Maximum number of records, up to 1000
        #[arg(long, default_value_t = 100)]
        limit: u32,
        #[command(flatten)]
        watch: Watch,
    },
    Residency(residency::Residency),
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Ls { limit, watch } => {
            printable::get(context, &format!("/audit?limit={limit}"), watch, list).await
        }
        Verb::Residency(options) => residency::run(options, context).await,
    }
}

fn list(records: Vec<AuditRecord>) -> String {
    let header =
        |record: &AuditRecord| output::decode::<EventHeader>(&record.what).unwrap_or_default();
    table! { (record, header) in records.iter().map(|record| (record, header(record)));
        "TIME" => output::utc_time(record.at_ms),
        "ACTOR" => record.actor,
        "TYPE" => header.t,
        "OBJECT" => output::decode(&record.what).ok().map(|event| describe(event).0),
        "CHANGE" => record.change,
        "REASON" => header.reason,
    }
}
