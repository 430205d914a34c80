//! `longspan stream …`

use std::time::Duration;

use clap::Subcommand;
use longspan_api::{EndRequest, RoomStream};
use longspan_command::{Context, Outcome, Watch, http::escape, output, table};

use super::{
    changes::{self, Audit},
    printable,
    room_name::Name,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List a room's streams
    Ls {
        #[command(flatten)]
        room: Name,
        #[command(flatten)]
        watch: Watch,
    },
    /// Disconnect a stream's publisher, and refuse publishers of that stream for a time
    Stop {
        #[command(flatten)]
        room: Name,
        /// The stream
        stream: String,
        /// Refuse publishers for this time; 0s lifts an earlier stop [default: 60s]
        #[arg(long, value_name = "TIME", value_parser = output::duration)]
        closed_for: Option<Duration>,
        #[command(flatten)]
        audit: Audit,
    },
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    match verb {
        Verb::Ls { room, watch } => {
            printable::get(context, &room.path("/streams"), watch, list).await
        }
        Verb::Stop {
            room,
            stream,
            closed_for,
            audit,
        } => {
            let body = EndRequest {
                closed_for_s: changes::seconds(closed_for),
                reason: audit.reason,
                owner: audit.owner.name(),
            };
            let path = room.path(&format!("/streams/{}/stop", escape(&stream)));
            changes::apply(context, &path, &body, &format!("{room}/{stream}: stopped")).await
        }
    }
}

fn list(streams: Vec<RoomStream>) -> String {
    table! { stream in &streams;
        "STREAM" => stream.stream,
        "IDENTITY" => stream.identity,
        "ORIGIN" => stream.origin,
        "STARTED" => output::utc_time(stream.claimed_ms),
    }
}
