//! `longspan deck …`

use clap::Subcommand;
use longspan_api::{Deck, RecordingRequest};
use longspan_command::{Context, Outcome, Watch, http::escape, output, table};

use super::{
    changes::{Audit, with_query},
    printable,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List decks of slides
    Ls {
        /// List only this room's decks
        room: Option<String>,
        /// List only this tenant's decks; with a room, its tenant
        #[arg(long)]
        tenant: Option<String>,
        /// List only those whose only copy is in this edge's directory
        #[arg(long, value_name = "EDGE")]
        only_on: Option<String>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Delete a deck; recordings keep the pages that they show
    Rm {
        /// The ID, as listed by `longspan deck ls`
        id: String,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Ls {
            room,
            tenant,
            only_on,
            watch,
        } => {
            let query = [
                ("room", room.as_deref()),
                ("tenant", tenant.as_deref()),
                ("only_on", only_on.as_deref()),
            ];
            printable::get(context, &with_query("/decks", &query), watch, list).await
        }
        Verb::Rm { id, audit } => {
            let (reason, owner) = (audit.reason, audit.owner.name());
            let path = format!("/decks/{}/remove", escape(&id));
            let json = context
                .api()?
                .send(&path, &RecordingRequest { reason, owner })
                .await?;
            printable::show(context.format, json, |deck: Deck| {
                format!("{}: deleted\n", deck.id)
            })
        }
    }
}

fn list(decks: Vec<Deck>) -> String {
    table! { deck in &decks;
        "ID" => deck.id,
        "TENANT" => deck.tenant,
        "ROOM" => deck.room,
        "PAGES" => deck.pages,
        "SIZE" => format!("{:.1} MB", deck.bytes as f64 / 1e6),
        "STORE" => deck.store.as_deref().unwrap_or("directory"),
        "EXPIRES" => output::utc_time(deck.expires_ms),
        "TITLE" => deck.title,
        "PROBLEM" => deck.problems.join("; "),
    }
}
