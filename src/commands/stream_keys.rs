//! `longspan key stream …`: keys that a teacher types into an encoder once. The controllers keep them.

use std::time::Duration;

use clap::Subcommand;
use longspan_command::{Context, Format, Outcome, http::escape, output};
use longspan_proto::ids::{Room, Stream, Tenant};
use serde_json::{Value, json};

/// Stream keys.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Makes a key with which an encoder publishes one stream, and prints it, once
    Create {
        /// The room
        #[arg(long)]
        room: Room,
        /// The stream
        #[arg(long)]
        stream: Stream,
        /// Who publishes with it; the same identity takes over its own stream
        #[arg(long)]
        identity: String,
        /// Whose room it is
        #[arg(long)]
        tenant: Option<Tenant>,
        /// How long it is good, such as 8h or 180d; until it is revoked if it is not told
        #[arg(long, value_parser = output::duration)]
        ttl: Option<Duration>,
    },
    /// Keys and what they open; never their secrets
    Ls,
    /// Takes a key back; who publishes with it is disconnected within a minute
    Revoke {
        /// As `longspan key stream ls` prints it
        id: String,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let api = context.api()?;
    match verb {
        Verb::Create {
            room,
            stream,
            identity,
            tenant,
            ttl,
        } => {
            let body = json!({
                "room": room,
                "stream": stream,
                "identity": identity,
                "tenant": tenant,
                "ttl_s": ttl.map(|ttl| ttl.as_secs_f64()),
                "owner": std::env::var("USER").ok(),
            });
            let answer = api.post("/stream-keys", &body).await?;
            match context.format {
                Format::Json => output::json(&answer),
                Format::Table => {
                    eprintln!(
                        "longspan: the stream key of {room}/{stream} for the server rtmp://EDGE/live; it is shown only now:"
                    );
                    let key = answer["key"].as_str().unwrap_or_default();
                    output::print(&format!("{key}\n"))
                }
            }
        }
        Verb::Ls => {
            let keys = output::items(api.get("/stream-keys").await?);
            let keys: Vec<Value> = keys
                .into_iter()
                .map(|mut key| {
                    let ends = key["ends_ms"].as_u64();
                    key["ends"] = ends
                        .map_or_else(|| "never".to_owned(), output::utc_time)
                        .into();
                    key
                })
                .collect();
            let columns = [
                ("ID", "/id"),
                ("STATE", "/state"),
                ("TENANT", "/tenant"),
                ("ROOM", "/room"),
                ("STREAM", "/stream"),
                ("IDENTITY", "/identity"),
                ("ENDS", "/ends"),
            ];
            output::list(context.format, &keys, &columns)
        }
        Verb::Revoke { id } => {
            let path = format!("/stream-keys/{}/revoke", escape(&id));
            let answer = api.post(&path, &json!({})).await?;
            match context.format {
                Format::Json => output::json(&answer),
                Format::Table => output::print(&format!("{id} opens nothing any more\n")),
            }
        }
    }
}
