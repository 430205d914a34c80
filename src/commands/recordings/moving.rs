//! `longspan recording move` and `longspan recording scan`

use std::time::Duration;

use clap::{ArgGroup, Args};
use longspan_api::{MoveRecordingRequest, RecordingScan, Recordings, ScanRecordingsRequest};
use longspan_command::{Context, Failure, Kind, Outcome, http::Api, output};
use longspan_proto::deck;
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use super::super::{
    changes::{Audit, with_query},
    printable,
};

/// The recordings that are moved at once, and the decks.
const BATCH: usize = 100;
const POLL: Duration = Duration::from_secs(1);
/// How often a step of a scan is tried.
const ATTEMPTS: u32 = 3;

/// Move finished recordings and decks of slides to another store, and wait until their old copies are deleted
///
/// They play throughout. If the command is interrupted, the moves that have begun continue.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["ids", "from_edge", "from_store", "from_directories"])))]
pub struct Move {
    /// The IDs, as listed by `longspan recording ls` or `longspan deck ls`
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Move those whose only copy is on this edge
    #[arg(long, value_name = "EDGE")]
    from_edge: Option<String>,
    /// Move all of this store
    #[arg(long, value_name = "STORE")]
    from_store: Option<String>,
    /// Move all that are in edges' directories
    #[arg(long)]
    from_directories: bool,
    /// The store, as listed by `longspan recording store ls`
    #[arg(long, value_name = "STORE")]
    to: String,
    #[command(flatten)]
    audit: Audit,
}

/// List the recordings again that a store has and the controllers have lost, as after a restore
#[derive(Debug, Args)]
pub struct Scan {
    /// The store [default: the directories of all connected edges]
    store: Option<String>,
    /// Continue a scan that has failed, from the position that it has printed
    #[arg(long, value_name = "POSITION")]
    after: Option<String>,
    #[command(flatten)]
    audit: Audit,
}

/// A recording or a deck.
#[derive(Deserialize)]
struct Stored {
    id: String,
    store: Option<String>,
    #[serde(default)]
    is_moving: bool,
    #[serde(default)]
    problems: Vec<String>,
}

fn path(id: &str, below: &str) -> String {
    match deck::is_id(id) {
        true => format!("/decks/{id}{below}"),
        false => super::path(id, below),
    }
}

pub async fn move_all(options: Move, context: &Context) -> Outcome {
    let api = context.api()?;
    let request = MoveRecordingRequest {
        store: options.to,
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    let from_store = (options.from_store.as_deref()).or(options.from_directories.then_some(""));
    let (mut ids, mut after, mut moved, mut asked) = (options.ids, None, Vec::new(), Vec::new());
    let mut has_more = ids.is_empty();
    let mut decks = match has_more {
        true => decks_in(&api, options.from_edge.as_deref(), from_store).await?,
        false => Vec::new(),
    };
    while has_more || !ids.is_empty() || !decks.is_empty() {
        if has_more {
            let query = [
                ("only_on", options.from_edge.as_deref()),
                ("store", from_store),
                ("limit", Some(&BATCH.to_string())),
                ("after", after.as_deref()),
            ];
            let page: Recordings = api.read(&with_query("/recordings", &query)).await?;
            ids = page.recordings.into_iter().map(|it| it.id).collect();
            (has_more, after) = (page.next.is_some(), page.next);
        }
        ids.extend(decks.drain(..decks.len().min(BATCH)));
        moved.extend(move_batch(&api, &ids, &request).await?);
        asked.append(&mut ids);
    }
    let (decks, recordings): (Vec<_>, Vec<_>) = moved.iter().partition(|id| deck::is_id(id));
    printable::show(
        context.format,
        json!({"moved": recordings, "moved_decks": decks}),
        |_: serde_json::Value| {
            format!(
                "moved {} to {}\n",
                counted(moved.len(), decks.len()),
                request.store
            )
        },
    )?;
    let asked_decks = asked.iter().filter(|id| deck::is_id(id)).count();
    match asked.len() - moved.len() {
        0 => Ok(()),
        left => Err(Failure::failed(format!(
            "could not move {}",
            counted(left, asked_decks - decks.len())
        ))),
    }
}

fn counted(all: usize, decks: usize) -> String {
    let recordings = output::counted(all - decks, "recording");
    match decks {
        0 => recordings,
        _ if decks == all => output::counted(decks, "deck"),
        _ => format!("{recordings} and {}", output::counted(decks, "deck")),
    }
}

async fn decks_in(api: &Api, edge: Option<&str>, store: Option<&str>) -> Outcome<Vec<String>> {
    // A controller that does not report `is_moving` can neither select nor move decks.
    if api.get("/decks?limit=1").await?[0]["is_moving"].is_null() {
        return Ok(Vec::new());
    }
    let query = [("only_on", edge), ("store", store)];
    let decks: Vec<Stored> = api.read(&with_query("/decks", &query)).await?;
    Ok(decks.into_iter().map(|deck| deck.id).collect())
}

/// Returns those that are in the new store. Says why the others are not.
async fn move_batch(
    api: &Api,
    ids: &[String],
    request: &MoveRecordingRequest,
) -> Outcome<Vec<String>> {
    let (mut moving, mut moved) = (Vec::new(), Vec::new());
    for id in ids {
        match api.send(&path(id, "/move"), request).await {
            Ok(_) => moving.push(id),
            Err(why) if why.kind == Kind::Refused => eprintln!("longspan: {why}"),
            Err(why) => return Err(why),
        }
    }
    for id in moving {
        let mut shown = String::new();
        loop {
            // The leader may be changing.
            let status = match api.read::<Stored>(&path(id, "")).await {
                Ok(it) if !it.is_moving && it.store.as_ref() == Some(&request.store) => {
                    eprintln!("longspan: {id} is moved");
                    break moved.push(it.id);
                }
                Ok(it) if !it.is_moving => {
                    break eprintln!(
                        "longspan: {id} is not moved: {}",
                        printable::escaped(&it.problems.join("; "))
                    );
                }
                Ok(it) => it.problems.into_iter().find(|why| why.contains("moved")),
                Err(why) if why.kind == Kind::NotFound => break eprintln!("longspan: {why}"),
                Err(why) => Some(why.to_string()),
            };
            if let Some(status) = status.filter(|status| *status != shown) {
                eprintln!(
                    "longspan: waiting for {id}: {}",
                    printable::escaped(&status)
                );
                shown = status;
            }
            sleep(POLL).await;
        }
    }
    Ok(moved)
}

pub async fn scan(options: Scan, context: &Context) -> Outcome {
    let (api, mut total) = (context.api()?, RecordingScan::default());
    let mut request = ScanRecordingsRequest {
        store: options.store,
        after: options.after,
        reason: options.audit.reason,
        owner: options.audit.owner.name(),
    };
    let mut attempt = 1;
    loop {
        let step: RecordingScan = match api.send("/recordings/scan", &request).await {
            Ok(step) => output::decode(&step)?,
            Err(why) if why.kind == Kind::Failed && attempt < ATTEMPTS => {
                attempt += 1;
                sleep(POLL).await;
                continue;
            }
            Err(why) => {
                if let Some(after) = &request.after {
                    eprintln!(
                        "longspan: continue with --after {}",
                        printable::escaped(after)
                    );
                }
                return Err(why);
            }
        };
        total.found += step.found;
        total.added.extend(step.added);
        (request.after, attempt) = (step.next, 1);
        if request.after.is_none() {
            break;
        }
    }
    printable::show(context.format, json!(total), |total: RecordingScan| {
        let added = String::from_iter(total.added.iter().map(|id| format!("{id}: added\n")));
        format!(
            "{added}found {}, of which {} were not listed\n",
            output::counted(total.found, "recording"),
            total.added.len()
        )
    })
}
