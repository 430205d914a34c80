//! `longspan audit …`

mod residency;

use clap::Subcommand;
use longspan_api::{AuditRecord, EventHeader};
use longspan_command::{Context, Outcome, Watch, output, table};

use super::{changes::with_query, event_text::describe, printable, usage::Period};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List audit records, the newest first
    Ls {
        /// List only the records that concern this tenant
        #[arg(long)]
        tenant: Option<String>,
        /// List only this actor's records, such as anna or token:backend
        #[arg(long)]
        actor: Option<String>,
        /// List only this action, such as key.revoked, or those on one kind of object, such as key
        #[arg(long)]
        action: Option<String>,
        #[command(flatten)]
        period: Period,
        /// List only the records before the one with this number
        #[arg(long, value_name = "SEQ")]
        after: Option<u64>,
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
        Verb::Ls {
            tenant,
            actor,
            action,
            period,
            after,
            limit,
            watch,
        } => {
            let ([from, to], after) = (period.parameters(), after.map(|seq| seq.to_string()));
            let filters = [
                ("tenant", tenant.as_deref()),
                ("actor", actor.as_deref()),
                ("action", action.as_deref()),
                ("from_ms", from.as_deref()),
                ("to_ms", to.as_deref()),
            ];
            let limit = limit.to_string();
            let page = [("after", after.as_deref()), ("limit", Some(&*limit))];
            let path = with_query("/audit", &[&filters[..], &page].concat());
            printable::get(context, &path, watch, list).await
        }
        Verb::Residency(options) => residency::run(options, context).await,
    }
}

fn list(records: Vec<AuditRecord>) -> String {
    let header =
        |record: &AuditRecord| output::decode::<EventHeader>(&record.what).unwrap_or_default();
    table! { (record, header) in records.iter().map(|record| (record, header(record)));
        "SEQ" => record.seq,
        "TIME" => output::utc_time(record.at_ms),
        "ACTOR" => record.actor,
        "TENANT" => record.tenant,
        "ACTION" => record.action.as_ref().unwrap_or(&header.t),
        "OBJECT" => output::decode(&record.what).ok().map(|event| describe(event).0),
        "CHANGE" => record.change,
        "REASON" => header.reason,
    }
}
