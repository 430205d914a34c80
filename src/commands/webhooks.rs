//! `longspan webhook …`: URLs that receive a tenant's events.

use clap::Subcommand;
use longspan_api::{
    RedeliveryRequest, UndeliveredEvents, Webhook, WebhookDelivery, WebhookRequest,
};
use longspan_command::{Context, Outcome, failure::Failure, http::escape, output, table};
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
        /// Send events in LiveKit's format, signed with this key of the tenant
        #[arg(long, value_name = "ID")]
        livekit_key: Option<String>,
    },
    /// List webhooks, without their secrets
    Ls {
        /// List only this tenant's webhooks
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Send a test event; exits with 1 unless the receiver accepts it
    Test {
        /// The webhook's ID
        id: String,
    },
    /// List the current leader's last 100 requests to a webhook
    Deliveries {
        /// The webhook's ID
        id: String,
    },
    /// List the rooms whose events a webhook has not accepted within a day
    Undelivered {
        /// The webhook's ID
        id: String,
    },
    /// Send one event again, or all undelivered ones
    ///
    /// For one event it exits with 1 unless the receiver accepts it.
    Redeliver {
        /// The webhook's ID
        id: String,
        /// The event's ID
        #[arg(required_unless_present = "undelivered")]
        event: Option<String>,
        /// Send all undelivered events, in the background
        #[arg(long, conflicts_with_all = ["event", "room"])]
        undelivered: bool,
        /// The event's room, if it is not among the recent deliveries
        #[arg(long)]
        room: Option<String>,
    },
    /// Enable a webhook that was disabled because it responded with 410 Gone
    Enable {
        /// The webhook's ID
        id: String,
    },
    /// Remove a webhook
    Rm {
        /// The ID, as listed by `longspan webhook ls`
        id: String,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    let path = |id: &str, action: &str| format!("/webhooks/{}/{action}", escape(id));
    match verb {
        Verb::Create {
            url,
            tenant,
            livekit_key,
        } => {
            let json = api
                .send(
                    "/webhooks",
                    &WebhookRequest {
                        url,
                        tenant,
                        livekit_key,
                    },
                )
                .await?;
            output::show(context.format, &json, |Webhook { id, secret, .. }| {
                let Some(secret) = secret else {
                    return format!("{id}: created\n");
                };
                eprintln!("longspan: the secret of webhook {id}; it is shown only once:");
                secret + "\n"
            })
        }
        Verb::Ls { tenant } => {
            let path = with_query("/webhooks", &[("tenant", tenant.as_deref())]);
            printable::show(context.format, api.get(&path).await?, list)
        }
        Verb::Test { id } => show_attempt(context, api.post(&path(&id, "test"), &json!({})).await?),
        Verb::Deliveries { id } => {
            let json = api.get(&path(&id, "deliveries")).await?;
            printable::show(context.format, json, deliveries)
        }
        Verb::Undelivered { id } => {
            let json = api.get(&path(&id, "undelivered")).await?;
            printable::show(context.format, json, undelivered)
        }
        Verb::Redeliver {
            id,
            event: Some(event),
            room,
            undelivered: false,
        } => {
            let body = RedeliveryRequest { event, room };
            show_attempt(context, api.send(&path(&id, "redeliver"), &body).await?)
        }
        Verb::Redeliver { id, .. } => {
            let json = api
                .post(&path(&id, "undelivered/redeliver"), &json!({}))
                .await?;
            output::show(context.format, &json, |rooms: Vec<UndeliveredEvents>| {
                let events: u64 = rooms.iter().map(|room| room.events).sum();
                format!(
                    "{id}: events to redeliver: {events}; follow it with longspan webhook undelivered {id}\n"
                )
            })
        }
        Verb::Enable { id } => {
            let json = api.post(&path(&id, "enable"), &json!({})).await?;
            output::show(context.format, &json, |_: Value| format!("{id}: enabled\n"))
        }
        Verb::Rm { id } => {
            let json = api.post(&path(&id, "remove"), &json!({})).await?;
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
        "UNDELIVERED" => webhook.undelivered,
        "ERROR" => webhook.error.as_deref().unwrap_or("-"),
    }
}

fn undelivered(rooms: Vec<UndeliveredEvents>) -> String {
    table! { room in &rooms;
        "ROOM" => room.room,
        "EVENTS" => room.events,
        "FAILED" => output::utc_time(room.failed_ms),
        "EXPIRES" => output::utc_time(room.expires_ms),
        "STATUS" => if room.redelivering { "redelivering" } else { "kept" },
    }
}

fn show_attempt(context: &Context, json: Value) -> Outcome {
    let WebhookDelivery { error, .. } = output::decode(&json)?;
    printable::show(context.format, json, |delivery| deliveries(vec![delivery]))?;
    match error.as_deref().map(printable::escaped) {
        Some(why) => Err(Failure::failed(format!("the delivery failed: {why}"))),
        None => Ok(()),
    }
}

fn deliveries(all: Vec<WebhookDelivery>) -> String {
    table! { delivery in &all;
        "TIME" => output::utc_time(delivery.at_ms),
        "EVENT" => delivery.event.id,
        "TYPE" => delivery.event.kind,
        "ROOM" => delivery.event.data.room,
        "MS" => delivery.duration_ms,
        "RESULT" => delivery.error.as_deref().unwrap_or("delivered"),
    }
}
