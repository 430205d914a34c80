//! `longspan recording …`

mod export;
mod moving;
mod settings;
mod shares;

use std::fmt::Write;

use clap::Subcommand;
use longspan_api::{
    ExportState, Recording, RecordingLink, RecordingRequest, RecordingState, Recordings,
};
use longspan_command::{Context, Outcome, Watch, http::escape, output, table};

pub use self::settings::{keep, keep_text};
use super::{
    changes::{Audit, with_query},
    printable,
    room_name::Name,
};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Start recording a room
    Start {
        #[command(flatten)]
        room: Name,
        #[command(flatten)]
        audit: Audit,
    },
    /// Stop recording a room
    Stop {
        #[command(flatten)]
        room: Name,
        #[command(flatten)]
        audit: Audit,
    },
    /// List recordings, the newest first
    Ls {
        /// List only this room's recordings
        room: Option<String>,
        /// List only this tenant's recordings; with a room, its tenant
        #[arg(long)]
        tenant: Option<String>,
        /// List only those whose only copy is in this edge's directory or spool
        #[arg(long, value_name = "EDGE")]
        only_on: Option<String>,
        /// List at most this many, up to 1000
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,
        /// List only those that are older than this recording
        #[arg(long, value_name = "ID")]
        after: Option<String>,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show a recording with its recorders and problems
    Show {
        /// The ID, as listed by `longspan recording ls`
        id: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Print the URL of a recording's files, for players; it needs no token, and lasts some hours
    Link {
        /// The ID, as listed by `longspan recording ls`
        id: String,
        #[command(flatten)]
        audit: Audit,
    },
    Share(shares::Create),
    Shares(shares::List),
    Unshare(shares::Revoke),
    /// Have an edge read all of a finished recording, and list what is damaged as gaps
    Verify {
        /// The ID, as listed by `longspan recording ls`
        id: String,
        #[command(flatten)]
        audit: Audit,
    },
    Move(moving::Move),
    Scan(moving::Scan),
    /// Delete a recording's objects and spools
    Rm {
        /// The ID, as listed by `longspan recording ls`
        id: String,
        #[command(flatten)]
        audit: Audit,
    },
    Export(export::Options),
    Policy(settings::Policy),
    /// Manage the S3-compatible stores for recordings
    #[command(subcommand)]
    Store(settings::StoreVerb),
}

fn request(audit: Audit) -> RecordingRequest {
    RecordingRequest {
        reason: audit.reason,
        owner: audit.owner.name(),
    }
}

fn path(id: &str, below: &str) -> String {
    format!("/recordings/{}{below}", escape(id))
}

pub async fn run(verb: Verb, context: &Context) -> Outcome {
    let change = async |path: String, audit: Audit| {
        let json = context.api()?.send(&path, &request(audit)).await?;
        printable::show(context.format, json, |it: Recording| {
            (it.problems.iter()).for_each(|why| eprintln!("longspan: warning: {why}"));
            format!("{}: {}\n", it.id, it.state)
        })
    };
    match verb {
        Verb::Start { room, audit } => change(room.path("/recordings/start"), audit).await,
        Verb::Stop { room, audit } => change(room.path("/recordings/stop"), audit).await,
        Verb::Rm { id, audit } => change(path(&id, "/remove"), audit).await,
        Verb::Verify { id, audit } => {
            let json = context
                .api()?
                .send(&path(&id, "/verify"), &request(audit))
                .await?;
            printable::show(context.format, json, |it: Recording| {
                format!(
                    "{0}: being verified; see the result with longspan recording show {0} --watch\n",
                    it.id
                )
            })
        }
        Verb::Move(options) => moving::move_all(options, context).await,
        Verb::Scan(options) => moving::scan(options, context).await,
        Verb::Ls {
            room,
            tenant,
            only_on,
            limit,
            after,
            watch,
        } => {
            let limit = limit.to_string();
            let query = [
                ("room", room.as_deref()),
                ("tenant", tenant.as_deref()),
                ("only_on", only_on.as_deref()),
                ("limit", Some(&*limit)),
                ("after", after.as_deref()),
            ];
            printable::get(context, &with_query("/recordings", &query), watch, list).await
        }
        Verb::Show { id, watch } if watch.is_on() => {
            printable::get(context, &path(&id, ""), watch, show).await
        }
        Verb::Show { id, .. } => {
            let json = context.api()?.get(&path(&id, "")).await?;
            printable::show_whole(context.format, json, &["missing"], show)
        }
        Verb::Link { id, audit } => {
            let json = context
                .api()?
                .send(&path(&id, "/link"), &request(audit))
                .await?;
            printable::show(context.format, json, |it: RecordingLink| {
                eprintln!(
                    "longspan: this is the folder of manifest.json; for a page, run longspan recording share {id}"
                );
                it.url + "\n"
            })
        }
        Verb::Share(options) => shares::create(options, context).await,
        Verb::Shares(options) => shares::list(options, context).await,
        Verb::Unshare(options) => shares::revoke(options, context).await,
        Verb::Export(options) => export::run(options, context).await,
        Verb::Policy(options) => settings::policy(options, context).await,
        Verb::Store(verb) => settings::store(verb, context).await,
    }
}

/// As hours, minutes and seconds.
fn clock(ms: u64) -> String {
    let seconds = ms / 1_000;
    format!(
        "{}:{:02}:{:02}",
        seconds / 3_600,
        seconds / 60 % 60,
        seconds % 60
    )
}

fn length(recording: &Recording) -> String {
    let length = |ended: u64| clock(ended.saturating_sub(recording.started_ms));
    recording.ended_ms.map_or("-".into(), length)
}

fn state(recording: &Recording) -> String {
    let notes = [
        (recording.is_complete, ", complete"),
        (
            recording.state == RecordingState::Ready && !recording.is_complete,
            ", incomplete",
        ),
        (recording.is_moving, ", being moved"),
        (recording.is_verifying, ", being verified"),
    ];
    let notes = notes
        .into_iter()
        .filter_map(|(applies, note)| applies.then_some(note));
    recording.state.to_string() + &String::from_iter(notes)
}

fn export_state(recording: &Recording) -> String {
    let Some(export) = &recording.export else {
        return "-".into();
    };
    let state = match export.state {
        ExportState::Running => format!("running, {} %", export.percent),
        ExportState::Ready if export.problem.is_some() => format!(
            "ready, {}; it is lesson.mp4 below a link, but incomplete",
            megabytes(export.bytes)
        ),
        ExportState::Ready => format!(
            "ready, {}; it is lesson.mp4 below a link",
            megabytes(export.bytes)
        ),
        _ => export.state.to_string(),
    };
    export
        .problem
        .iter()
        .fold(state, |state, why| format!("{state}: {why}"))
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

fn list(page: Recordings) -> String {
    if let Some(next) = &page.next {
        eprintln!("longspan: there are older recordings; list them with --after {next}");
    }
    table! { it in &page.recordings;
        "ID" => it.id,
        "TENANT" => it.tenant,
        "ROOM" => it.room,
        "STATE" => state(it),
        "STARTED" => output::utc_time(it.started_ms),
        "LENGTH" => length(it),
        "SIZE" => Some(it.bytes).filter(|it| *it > 0).map_or("-".into(), megabytes),
        "GAPS" => it.gaps,
        "PROBLEMS" => it.problems.len(),
    }
}

fn show(it: Recording) -> String {
    let time = |ms: Option<u64>, none: &str| ms.map_or(none.into(), output::utc_time);
    let country = Some(&*it.country).filter(|it| !it.is_empty());
    let country = country.unwrap_or("no country");
    let store = match (&it.store, &it.holders[..]) {
        (Some(store), _) => format!("{store} ({country})"),
        (None, []) => format!("the recorders' directory ({country})"),
        (None, edges) => format!("on {}", edges.join(", ")),
    };
    let content = [
        output::counted(it.streams, "stream"),
        output::counted(it.gaps, "gap"),
        megabytes(it.bytes),
    ];
    let fields = [
        ("recording", it.id.clone()),
        ("room", format!("{}/{}", it.tenant, it.room)),
        ("state", state(&it)),
        (
            "started",
            format!("{} by {}", output::utc_time(it.started_ms), it.started_by),
        ),
        ("ended", time(it.ended_ms, "-")),
        ("length", length(&it)),
        (
            "content",
            if it.bytes > 0 {
                content.join(", ")
            } else {
                "-".into()
            },
        ),
        ("store", store),
        ("expires", time(it.expires_ms, "-")),
        ("export", export_state(&it)),
    ];
    let mut text = output::table(&fields.map(|(name, value)| vec![name.into(), value])) + "\n";
    text += &table! { recorder in &it.recorders;
        "RECORDER" => recorder.edge,
        "COUNTRY" => recorder.country,
        "SINCE" => output::utc_time(recorder.since_ms),
        "UNTIL" => time(recorder.until_ms, "-"),
        "SPOOL" => if recorder.is_done { "uploaded".into() } else { megabytes(recorder.spool_bytes) },
    };
    for problem in &it.problems {
        let _ = writeln!(text, "problem: {problem}");
    }
    text
}
