//! `longspan restream …`: destinations to which streams are pushed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use longspan_api::{RemoveRestreamRequest, Restream, RestreamRequest};
use longspan_command::{Context, Failure, Outcome, Watch, http::escape, table};

use super::{
    changes::{Audit, with_query},
    printable,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Push a stream to an RTMP or RTMPS server until its class ends
    Add {
        /// The room
        room: String,
        /// The stream
        stream: String,
        /// The server, as rtmp://HOST/APP or rtmps://HOST/APP; without --key-file, followed by /KEY
        url: String,
        /// A file with the stream key, which keeps it off the command line; /dev/stdin reads it from a pipe
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Send the audio of this stream of the room instead, while it is published
        #[arg(long, value_name = "STREAM")]
        audio: Option<String>,
        /// Prefer an edge in this region, else in its country [default: an edge that serves the room]
        #[arg(long, conflicts_with = "country")]
        region: Option<String>,
        /// Prefer an edge in this country, such as US
        #[arg(long, value_name = "CODE")]
        country: Option<String>,
        /// Also send the stream in later classes; otherwise the destination is removed when its class is over
        #[arg(long)]
        permanent: bool,
        /// The room's tenant [default: that of the app token, or `default`]
        #[arg(long)]
        tenant: Option<String>,
        #[command(flatten)]
        audit: Audit,
    },
    /// List destinations with their status, without their keys
    Ls {
        /// List only this room's destinations
        room: Option<String>,
        /// List only this tenant's destinations; with a room, its tenant
        #[arg(long)]
        tenant: Option<String>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Stop pushing to a destination, and delete its key
    Rm {
        /// The ID, as listed by `longspan restream ls`
        id: String,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Add {
            room,
            stream,
            url,
            key_file,
            audio,
            region,
            country,
            permanent,
            tenant,
            audit,
        } => {
            let key = key_file.as_deref().map(read_key).transpose()?;
            let (reason, owner) = (audit.reason, audit.owner.name());
            let body = RestreamRequest {
                tenant,
                room,
                stream,
                audio_stream: audio,
                url,
                key,
                region,
                country,
                permanent,
                reason,
                owner,
            };
            let json = context.api()?.send("/restreams", &body).await?;
            printable::show(context.format, json, |it: Restream| {
                format!(
                    "{}: {}/{} is restreamed to {}\n",
                    it.id, it.room, it.stream, it.url
                )
            })
        }
        Verb::Ls {
            room,
            tenant,
            watch,
        } => {
            let query = [("room", room.as_deref()), ("tenant", tenant.as_deref())];
            printable::get(context, &with_query("/restreams", &query), watch, list).await
        }
        Verb::Rm { id, audit } => {
            let (reason, owner) = (audit.reason, audit.owner.name());
            let path = format!("/restreams/{}/remove", escape(&id));
            let json = context
                .api()?
                .send(&path, &RemoveRestreamRequest { reason, owner })
                .await?;
            printable::show(context.format, json, |it: Restream| {
                format!("{}: removed\n", it.id)
            })
        }
    }
}

/// The error does not name the file: a key that was passed in its place would be printed.
fn read_key(file: &Path) -> Outcome<String> {
    let unreadable =
        |why: &dyn std::fmt::Display| Failure::failed(format!("cannot read --key-file: {why}"));
    let bytes = fs::read(file).map_err(|why| unreadable(&why))?;
    let text = longspan_proto::text::decode(&bytes).map_err(|why| unreadable(&why))?;
    Ok(text.trim().into())
}

fn list(restreams: Vec<Restream>) -> String {
    table! { it in &restreams;
        "ID" => it.id,
        "TENANT" => it.tenant,
        "ROOM" => it.room,
        "STREAM" => it.stream,
        "URL" => it.url,
        "STATE" => it.state,
        "EDGE" => it.edge.as_deref().unwrap_or("-"),
        "SENT" => format!("{:.1} MB", it.sent_bytes as f64 / 1e6),
        "SKIPPED" => it.skipped_frames,
        "ERROR" => it.error.as_deref().unwrap_or("-"),
    }
}
