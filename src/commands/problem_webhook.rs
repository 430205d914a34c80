//! `longspan problem-webhook …`: the URL at which the leader announces problems.

use clap::Subcommand;
use longspan_api::{ProblemWebhook, ProblemWebhookRequest, RemoveProblemWebhookRequest};
use longspan_command::{Context, Outcome, fields};

use super::{changes::Audit, printable};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Set the URL that is told when a problem begins, worsens or ends, and print its secret
    Set {
        /// An HTTPS or HTTP URL that the controllers can reach
        url: String,
        #[command(flatten)]
        audit: Audit,
    },
    /// Show its host, and why its last request failed
    Show,
    /// Remove it
    Rm(Audit),
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Set { url, audit } => {
            let (owner, reason) = (audit.owner.name(), audit.reason);
            let body = ProblemWebhookRequest { url, reason, owner };
            printable::show(
                context.format,
                api.send("/problem-webhook", &body).await?,
                |it: ProblemWebhook| {
                    fields! { "Origin" => it.origin, "Secret" => it.secret, }
                },
            )
        }
        Verb::Show => printable::show(
            context.format,
            api.get("/problem-webhook").await?,
            |it: ProblemWebhook| {
                fields! { "Origin" => it.origin, "Last error" => it.error, }
            },
        ),
        Verb::Rm(audit) => {
            let (owner, reason) = (audit.owner.name(), audit.reason);
            let body = RemoveProblemWebhookRequest { reason, owner };
            let json = api.send("/problem-webhook/remove", &body).await?;
            printable::show(context.format, json, |_: ProblemWebhook| {
                "problem webhook: removed\n".into()
            })
        }
    }
}
