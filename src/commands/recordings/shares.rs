//! `longspan recording share`, `shares` and `unshare`

use std::time::Duration;

use clap::Args;
use longspan_api::{Share, ShareRequest, Shares};
use longspan_command::{Context, Outcome, Watch, http::escape, output, table};

use super::{
    super::{
        changes::{Audit, with_query},
        printable,
    },
    keep, request,
};

/// Print a link to the replay page of one recording or class, such as for a parent
///
/// It needs no token, works at any edge, and opens nothing else. The link is shown only once.
#[derive(Debug, Args)]
pub struct Create {
    /// The ID of a recording, or of a class for all its recordings
    id: String,
    /// Its lifetime, or `forever` [default: 30d]
    #[arg(long = "for", value_name = "TIME", value_parser = keep)]
    lifetime: Option<Duration>,
    /// Include the MP4 files
    #[arg(long)]
    download: bool,
    /// Include the chat
    #[arg(long)]
    chat: bool,
    /// Suspend it while this identity is banned from the room, and delete it when that is erased
    #[arg(long, value_name = "IDENTITY")]
    user: Option<String>,
    #[command(flatten)]
    audit: Audit,
}

/// List shares, the newest first
#[derive(Debug, Args)]
pub struct List {
    /// List only this room's shares
    room: Option<String>,
    /// List only this tenant's shares; with a room, its tenant
    #[arg(long)]
    tenant: Option<String>,
    /// List only those that are older than this share
    #[arg(long, value_name = "ID")]
    after: Option<String>,
    #[command(flatten)]
    watch: Watch,
}

/// Revoke a share
#[derive(Debug, Args)]
pub struct Revoke {
    /// The ID, as listed by `longspan recording shares`, or the link itself
    id: String,
    #[command(flatten)]
    audit: Audit,
}

pub async fn create(options: Create, context: &Context) -> Outcome {
    let is_recording = options.id.starts_with("rec-");
    let body = ShareRequest {
        recording: is_recording.then(|| options.id.clone()),
        class: (!is_recording).then_some(options.id),
        ttl_s: options.lifetime.map(|it| it.as_secs_f64()),
        download: options.download,
        chat: options.chat,
        user: options.user,
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    let json = context.api()?.send("/shares", &body).await?;
    printable::show(context.format, json, |it: Share| {
        eprintln!("longspan: share {} expires: {}", it.id, expiry(&it));
        let path = |token| format!("/classroom/{}?share={token}", it.room);
        it.url.or(it.token.map(path)).unwrap_or_default() + "\n"
    })
}

pub async fn list(options: List, context: &Context) -> Outcome {
    let is_id =
        |name: &String| name.len() > 20 && ["rec-", "cls-"].iter().any(|it| name.starts_with(it));
    if options.room.as_ref().is_some_and(is_id) {
        eprintln!("longspan: warning: the argument is a room, not a recording or class");
    }
    let query = [
        ("room", options.room.as_deref()),
        ("tenant", options.tenant.as_deref()),
        ("after", options.after.as_deref()),
    ];
    printable::get(context, &with_query("/shares", &query), options.watch, text).await
}

pub async fn revoke(Revoke { id, audit }: Revoke, context: &Context) -> Outcome {
    let token = id.rsplit("share=").next().unwrap_or_default();
    let id = token.split('.').next().unwrap_or_default();
    let path = format!("/shares/{}/revoke", escape(id));
    let json = context.api()?.send(&path, &request(audit)).await?;
    printable::show(context.format, json, |it: Share| {
        format!("{}: revoked\n", it.id)
    })
}

fn expiry(share: &Share) -> String {
    share.expires_ms.map_or("never".into(), output::utc_time)
}

fn text(page: Shares) -> String {
    if let Some(next) = &page.next {
        eprintln!("longspan: there are older shares; list them with --after {next}");
    }
    table! { it in &page.shares;
        "ID" => it.id,
        "TENANT" => it.tenant,
        "ROOM" => it.room,
        "FOR" => it.recording.clone().or_else(|| it.class.clone()),
        "USER" => it.user,
        "DOWNLOAD" => if it.download { "yes" } else { "no" },
        "CHAT" => if it.chat { "yes" } else { "no" },
        "EXPIRES" => expiry(it),
    }
}
