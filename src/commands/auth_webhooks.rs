//! `longspan auth-webhook …`: the URLs at which edges ask the application whether to admit a user.

use std::time::Duration;

use clap::Subcommand;
use longspan_api::{AuthWebhook, AuthWebhookRequest, RemoveAuthWebhookRequest};
use longspan_command::{Context, Outcome, output, table};

use super::{
    changes::{Audit, apply, seconds},
    printable,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Set the authorization webhook of all edges, or of a country's
    ///
    /// It also applies to edges that join later. An edge's own auth.webhook takes precedence, and a tenant's edge does
    /// not get the URL.
    Set {
        /// An HTTPS or HTTP URL that the edges can reach
        url: String,
        /// Only for the edges in this country, such as CN [default: all edges whose country has none]
        #[arg(long)]
        country: Option<String>,
        /// Time that a response may take, 50ms to 10s [default: 2s]
        #[arg(long, value_name = "TIME", value_parser = output::duration)]
        response_timeout: Option<Duration>,
        /// Admit users while it does not respond
        #[arg(long)]
        allow_unanswered: bool,
        #[command(flatten)]
        audit: Audit,
    },
    /// List the authorization webhooks, without their queries
    Ls,
    /// Remove an authorization webhook
    Rm {
        /// Its country [default: the webhook without one]
        #[arg(long)]
        country: Option<String>,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Set {
            url,
            country,
            response_timeout,
            allow_unanswered,
            audit,
        } => {
            let body = AuthWebhookRequest {
                url,
                country,
                timeout_s: seconds(response_timeout),
                allow_unanswered,
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            apply(
                context,
                "/auth-webhooks",
                &body,
                "authorization webhook: set",
            )
            .await
        }
        Verb::Ls => {
            let json = context.api()?.get("/auth-webhooks").await?;
            printable::show(context.format, json, list)
        }
        Verb::Rm { country, audit } => {
            let body = RemoveAuthWebhookRequest {
                country,
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let done = "authorization webhook: removed";
            apply(context, "/auth-webhooks/remove", &body, done).await
        }
    }
}

fn list(webhooks: Vec<AuthWebhook>) -> String {
    table! { webhook in &webhooks;
        "COUNTRY" => webhook.country.as_deref().unwrap_or("default"),
        "URL" => webhook.url,
        "TIMEOUT" => format!("{} s", webhook.timeout_s),
        "UNANSWERED" => if webhook.allow_unanswered { "allow" } else { "deny" },
    }
}
