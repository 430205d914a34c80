//! `longspan webhook …`: URLs that receive a tenant's events.

use clap::Subcommand;
use longspan_api::{Webhook, WebhookRequest};
use longspan_command::{Context, Outcome, http::escape, output, table};
use serde_json::{Value, json};

use super::{changes::with_query, printable};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Send a tenant's events to a URL; the signing secret is shown only once
    Create {
        /// The URL, at an address that controller.outbound_allow allows
        url: String,
        /// The tenant [default: that of the app token, or `default`]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// List webhooks, without their secrets
    Ls {
        /// List only this tenant's webhooks
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Remove a webhook
    Rm {
        /// The ID, as listed by `longspan webhook ls`
        id: String,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Create { url, tenant } => {
            let json = api
                .send("/webhooks", &WebhookRequest { url, tenant })
                .await?;
            output::show(context.format, &json, |Webhook { id, secret, .. }| {
                eprintln!("longspan: the secret of webhook {id}; it is shown only once:");
                secret.unwrap_or_default() + "\n"
            })
        }
        Verb::Ls { tenant } => {
            let path = with_query("/webhooks", &[("tenant", tenant.as_deref())]);
            printable::show(context.format, api.get(&path).await?, list)
        }
        Verb::Rm { id } => {
            let path = format!("/webhooks/{}/remove", escape(&id));
            let json = api.post(&path, &json!({})).await?;
            output::show(context.format, &json, |_: Value| format!("{id}: removed\n"))
        }
    }
}

fn list(webhooks: Vec<Webhook>) -> String {
    table! { webhook in &webhooks;
        "ID" => webhook.id,
        "TENANT" => webhook.tenant,
        "CREATED" => output::utc_time(webhook.created_ms),
        "URL" => webhook.url,
        "ERROR" => webhook.error.as_deref().unwrap_or("-"),
    }
}
