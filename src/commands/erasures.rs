//! `longspan room rm`, `longspan participant erase` and `longspan erasure …`

use clap::{Args, Subcommand};
use longspan_api::{EraseParticipantRequest, Erased, ErasedStreams, Erasure, RemoveRoomRequest};
use longspan_command::{
    Context, Outcome, Watch,
    output::{self, counted},
    table,
};
use serde::Serialize;

use super::{
    changes::{self, Audit, with_query},
    printable::{self, escaped},
    room_name::Name,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List the erasures that are pending, and those that were completed within a day
    Ls {
        /// List only this tenant's erasures
        #[arg(long)]
        tenant: Option<String>,
        #[command(flatten)]
        watch: Watch,
    },
}

/// End a room, and erase its data and settings
///
/// Erases its messages, state, events, classes, recordings and session records, and removes its policies, restrictions, stream
/// keys, restreams and CDN setting. Nodes that are down erase their data when they return.
#[derive(Debug, Args)]
pub struct RemoveRoom {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    audit: Audit,
}

/// Erase one person in messages, state, events, attendance, session records and recordings
///
/// Recordings lose their messages, their streams unless they have taught, and their exports. Lists what it cannot change, such
/// as backups. It does not disconnect the person. Nodes that are down erase their data when they return.
#[derive(Debug, Args)]
pub struct EraseParticipant {
    /// The participant's identity (the subject of the token)
    identity: String,
    /// Only in this room [default: all rooms of the tenant]
    #[arg(long)]
    room: Option<String>,
    /// The tenant [default: that of the app token, or `default`]
    #[arg(long)]
    tenant: Option<String>,
    /// Also remove their streams from the recordings of classes that they have taught
    #[arg(long)]
    streams: bool,
    /// Change nothing, and list the recordings that would change
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    audit: Audit,
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let Verb::Ls { tenant, watch } = verb;
    let path = with_query("/erasures", &[("tenant", tenant.as_deref())]);
    printable::get(context, &path, watch, list).await
}

pub async fn remove_room(RemoveRoom { name, audit }: RemoveRoom, context: &Context) -> Outcome {
    let body = RemoveRoomRequest {
        reason: audit.reason,
        owner: audit.owner.name(),
    };
    let done = format!("{name}: removed");
    request(context, &name.path("/remove"), &body, &done).await
}

pub async fn erase_participant(options: EraseParticipant, context: &Context) -> Outcome {
    let place = options.room.as_deref().unwrap_or("all rooms");
    let done = match options.dry_run {
        true => format!("{} in {place}: nothing was changed", options.identity),
        false => format!("{} in {place}: erasure requested", options.identity),
    };
    let body = EraseParticipantRequest {
        identity: options.identity,
        room: options.room,
        tenant: options.tenant,
        streams: options.streams,
        dry_run: options.dry_run,
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    request(context, "/participants/erase", &body, &done).await
}

/// Sends a request that erases, and prints `done` and the report. A pending erasure is stored, so the command has
/// succeeded.
pub async fn request(context: &Context, path: &str, body: &impl Serialize, done: &str) -> Outcome {
    let json = context.api()?.send(path, body).await?;
    output::show(context.format, &json, |erased| {
        format!("{}\n{}", escaped(done), report(erased))
    })?;
    let erased: Erased = output::decode(&json)?;
    changes::warn_of_delay(&erased.unreached);
    if let Some(erasure) = erased.erasure.filter(|it| it.completed_ms.is_none()) {
        let warning = format!(
            "erasure {} waits for {}; follow it with longspan erasure ls",
            erasure.id,
            erasure.waits_for()
        );
        eprintln!("longspan: warning: {}", escaped(&warning));
    }
    Ok(())
}

fn report(erased: Erased) -> String {
    let kept = table! {
        kept in &erased.kept;
        "NOT ERASED" => escaped(&kept.kind),
        "DETAIL" => escaped(&kept.detail),
    };
    let Some(erasure) = &erased.erasure else {
        let recordings = table! {
            it in &erased.recordings;
            "RECORDING" => it.id,
            "ROOM" => it.room,
            "STARTED" => output::utc_time(it.started_ms),
            "MESSAGES" => if it.streams == ErasedStreams::Unknown { "erased, if any" } else { "erased" },
            "STREAMS" => it.streams,
            "EXPORT" => it.has_export.then_some("deleted"),
        };
        let count = counted(erased.recordings.len() as u64, "recording");
        return format!(
            "this would erase their messages, state, events, attendance, session records and shares, which were not searched, and change {count}\n\n\
             {recordings}\n{kept}"
        );
    };
    let (id, items) = (escaped(&erasure.id), counted(erased.items, "item"));
    format!(
        "erasure {id} is {}; {items} erased in room logs\n\n{kept}",
        state(erasure)
    )
}

fn state(erasure: &Erasure) -> &'static str {
    erasure.completed_ms.map_or("pending", |_| "complete")
}

fn list(erasures: Vec<Erasure>) -> String {
    table! {
        erasure in &erasures;
        "ID" => erasure.id,
        "KIND" => erasure.kind,
        "TENANT" => erasure.tenant,
        "ROOM" => erasure.room,
        "BEFORE" => output::utc_time(erasure.before_ms),
        "STATE" => state(erasure),
        "WAITS FOR" => erasure.completed_ms.is_none().then(|| erasure.waits_for()),
    }
}
