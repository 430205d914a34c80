//! `longspan room move`: moves the log of a room to another placement group, and waits until it is there.

use std::time::{Duration, Instant};

use clap::Args;
use longspan_command::{Failure, Format, Outcome, failure::Kind, http::Api, output};
use serde_json::Value;

use super::{overrides::Reason, rooms::Name};

/// Relays report moves once per second.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Lets another placement group keep a room's log; its members go on talking.
#[derive(Debug, Args)]
pub struct Move {
    #[command(flatten)]
    name: Name,
    /// A group of this region; without it and --group the one with the fewest rooms
    #[arg(long, conflicts_with = "group")]
    region: Option<String>,
    /// This group, as `room groups` names it
    #[arg(long)]
    group: Option<String>,
    #[command(flatten)]
    why: Reason,
    /// How long to watch
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = output::duration)]
    deadline: Duration,
    /// Returns at once
    #[arg(long)]
    detach: bool,
}

pub async fn run(options: Move, api: &Api, format: Format) -> Outcome {
    let mut body = options.why.body();
    if let Some(region) = &options.region {
        body["region"] = region.as_str().into();
    }
    if let Some(group) = &options.group {
        body["group"] = group.as_str().into();
    }
    let started = api.post(&options.name.path("/move"), &body).await?;
    if options.detach {
        if format == Format::Json {
            return output::json(&started);
        }
        let (from, to) = (&started["from"], &started["to"]);
        let message = format!("{}: moves from group {from} to {to}\n", options.name);
        return output::print(&message.replace('"', ""));
    }
    let interrupted = async {
        // Without a signal handler we just go on.
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        moved = wait(&options, &started, api, format) => moved,
        () = interrupted => Err(Failure::failed(format!(
            "not watched any more; {name} goes on moving: longspan room show {name}",
            name = options.name
        ))),
    }
}

/// Waits until the move has succeeded or failed, or until the deadline.
async fn wait(options: &Move, started: &Value, api: &Api, format: Format) -> Outcome {
    let (began, name) = (Instant::now(), &options.name);
    let mut shown = String::new();
    loop {
        let late = began.elapsed() >= options.deadline;
        let progress = match api.get(&name.path("")).await {
            Ok(room) => match move_state(&room, &started["word"]) {
                MoveState::Moved if format == Format::Json => return output::json(&room),
                MoveState::Moved => {
                    let (from, to) = (text(&started["from"]), text(&started["to"]));
                    let message = format!("{name}: moved from group {from} to {to}\n");
                    return output::print(&message);
                }
                MoveState::Failed(why) => {
                    let group = text(&room["group"]);
                    return Err(Failure::failed(format!(
                        "{name} stays in group {group}: {why}; nothing is lost, ask again"
                    )));
                }
                MoveState::Running(how) => how,
            },
            // Another controller may be taking over. The move is in the store.
            Err(why) if why.kind == Kind::Failed => why.to_string(),
            Err(why) => return Err(why),
        };
        if late {
            return Err(Failure::failed(format!(
                "{name} is not there after {} s: {progress}; it goes on moving",
                options.deadline.as_secs()
            )));
        }
        if progress != shown {
            if format == Format::Table {
                let seconds = began.elapsed().as_secs_f64();
                output::print(&format!("{seconds:>5.1} s  {progress}\n"))?;
            }
            shown = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[derive(Debug, PartialEq)]
enum MoveState {
    Moved,
    Failed(String),
    Running(String),
}

/// The state of the move with this id.
fn move_state(room: &Value, transfer_id: &Value) -> MoveState {
    if room["move"]["word"] == *transfer_id {
        return MoveState::Running(progress_text(room).unwrap_or_default());
    }
    let last = &room["last_move"];
    match last["word"] == *transfer_id {
        true if last["failed"].is_null() => MoveState::Moved,
        true => MoveState::Failed(text(&last["failed"]).to_owned()),
        false => MoveState::Running("the controller does not know of the move yet".into()),
    }
}

/// Describes the progress of a move; `None` without one.
pub fn progress_text(room: &Value) -> Option<String> {
    let moving = room.get("move")?;
    let to = text(&moving["to"]);
    Some(match moving["stage"].as_str() {
        Some("closed") => format!("to group {to}: handed over, publishers are held"),
        _ => format!("to group {to}: its leader is called"),
    })
}

/// Describes the result of the last move.
pub fn last_move_text(room: &Value) -> Option<String> {
    let last = room.get("last_move")?;
    let (from, to) = (text(&last["from"]), text(&last["to"]));
    let at = last["ended_ms"].as_u64().map(output::utc_time);
    let at = at.unwrap_or_default();
    Some(match last["failed"].as_str() {
        None => format!("from group {from} to {to}, {at}"),
        Some(why) => format!("from group {from} to {to} failed, {at}: {why}"),
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("?")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_requested_move_counts() {
        let transfer_id = json!("1.40");
        let moving = json!({"move": {"word": "1.40", "to": "1.8", "stage": "closed"}});
        assert_eq!(
            move_state(&moving, &transfer_id),
            MoveState::Running("to group 1.8: handed over, publishers are held".into())
        );
        let last = |transfer_id: &str, failed: Value| json!({"last_move": {"word": transfer_id, "from": "1.7", "to": "1.8", "ended_ms": 0, "failed": failed}});
        assert_eq!(
            move_state(&last("1.40", Value::Null), &transfer_id),
            MoveState::Moved
        );
        assert_eq!(
            move_state(&last("1.40", json!("no answer")), &transfer_id),
            MoveState::Failed("no answer".into())
        );
        assert!(matches!(
            move_state(&last("1.39", Value::Null), &transfer_id),
            MoveState::Running(_)
        ));
        assert!(progress_text(&json!({})).is_none() && last_move_text(&json!({})).is_none());
        let message = last_move_text(&last("1.40", json!("no answer"))).unwrap();
        assert!(
            message.starts_with("from group 1.7 to 1.8 failed"),
            "{message}"
        );
    }
}
