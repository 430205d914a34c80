//! `longspan key stream …`: long-lived keys for encoders, stored by the controllers.

use std::time::Duration;

use clap::Subcommand;
use longspan_api::{NewStreamKey, StreamKey, StreamKeyRequest};
use longspan_command::{Context, Outcome, output, table};
use longspan_proto::ids::{Room, Stream, Tenant};

use super::{
    overrides::Owner,
    printable,
    tokens::{revoke, state, with_expiry},
};

/// Stream keys.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create a key with which an encoder publishes one stream; it is shown only once
    Create {
        /// The room
        #[arg(long)]
        room: Room,
        /// The stream
        #[arg(long)]
        stream: Stream,
        /// The publisher's identity; a new connection with the same identity takes over the stream
        #[arg(long)]
        identity: String,
        /// The room's tenant [default: that of the app token, or `default`]
        #[arg(long)]
        tenant: Option<Tenant>,
        /// Expire after this time, such as 8h or 180d [default: never]
        #[arg(long, value_parser = output::duration)]
        ttl: Option<Duration>,
        #[command(flatten)]
        owner: Owner,
    },
    /// List stream keys, without their secrets
    Ls,
    /// Revoke a stream key; a publisher that uses it is disconnected within a minute
    Revoke {
        /// The ID, as listed by `longspan key stream ls`
        id: String,
        #[command(flatten)]
        owner: Owner,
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
            owner,
        } => {
            let body = StreamKeyRequest {
                room: room.to_string(),
                stream: stream.to_string(),
                identity,
                tenant: tenant.map(Into::into),
                ttl_s: ttl.map(|ttl| ttl.as_secs_f64()),
                owner: owner.name(),
            };
            let json = api.send("/stream-keys", &body).await?;
            output::show(context.format, &json, |NewStreamKey { key, .. }| {
                eprintln!(
                    "longspan: stream key for {room}/{stream} (server: rtmp://EDGE/live); it is shown only once:"
                );
                key + "\n"
            })
        }
        Verb::Ls => {
            let expires = |key: &StreamKey| key.ends_ms.map_or("never".into(), output::utc_time);
            let json = with_expiry(api.read("/stream-keys").await?, expires)?;
            printable::show(context.format, json, |keys: Vec<StreamKey>| {
                table! { key in &keys;
                    "ID" => key.id,
                    "STATE" => state(&key.state),
                    "TENANT" => key.grant.tenant,
                    "ROOM" => key.grant.room,
                    "STREAM" => key.grant.stream,
                    "IDENTITY" => key.grant.identity,
                    "EXPIRES" => expires(key),
                }
            })
        }
        Verb::Revoke { id, owner } => revoke(context, "/stream-keys", &id, &owner).await,
    }
}
