//! `longspan room move`: moves the log of a room to another placement group, and waits until it is there.

use std::time::Duration;

use clap::Args;
use longspan_api::{MoveRequest, MoveResult, MoveStage, MoveStarted, Room, RoomMove};
use longspan_command::{Context, Failure, Outcome, output};

use super::{
    overrides::Reason,
    room_name::Name,
    wait::{Progress, Wait},
};

/// Move a room's message log to another placement group without disconnecting its members
#[derive(Debug, Args)]
pub struct Move {
    #[command(flatten)]
    name: Name,
    /// Move it to a group in this region [default: the group with the fewest rooms]
    #[arg(long, conflicts_with = "group")]
    region: Option<String>,
    /// Move it to this group, as listed by `room groups`
    #[arg(long)]
    group: Option<String>,
    #[command(flatten)]
    why: Reason,
    /// Time to wait for the move to finish
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = output::duration)]
    deadline: Duration,
    /// Return without waiting for the move to finish
    #[arg(long)]
    detach: bool,
}

pub async fn run(options: Move, context: &Context) -> Outcome {
    let (api, name) = (context.api()?, &options.name);
    let body = MoveRequest {
        reason: options.why.reason,
        owner: options.why.owner.name(),
        region: options.region,
        group: options.group,
    };
    let json = api.send(&name.path("/move"), &body).await?;
    if options.detach {
        return output::show(context.format, &json, |MoveStarted { from, to, .. }| {
            format!("{name}: moving from group {from} to {to}\n")
        });
    }
    let started: MoveStarted = output::decode(&json)?;
    let wait = Wait {
        api: &api,
        format: context.format,
        path: name.path(""),
        advice: format!(
            "{name} is still moving: watch it with longspan room show {name} --tenant {} --watch",
            started.tenant
        ),
    };
    let check = |room| progress(room, &started.transfer_id);
    wait.until(|| options.deadline, check).await
}

/// The progress of the move with this ID.
fn progress(room: Room, id: &str) -> Outcome<Progress> {
    if let Some(moving) = room.moving.filter(|it| it.transfer_id == id) {
        return Ok(Progress::Running(progress_text(&moving)));
    }
    let Some(MoveResult {
        from, to, failed, ..
    }) = room.last_move.filter(|it| it.transfer_id == id)
    else {
        return Ok(Progress::Running("waiting for the move to start".into()));
    };
    let name = room.room;
    match failed {
        None => Ok(Progress::Done(format!(
            "{name}: moved from group {from} to {to}"
        ))),
        Some(why) => Err(Failure::failed(format!(
            "{name} stays in group {from}: {why}; no messages were lost, try again"
        ))),
    }
}

pub fn progress_text(RoomMove { to, stage, .. }: &RoomMove) -> String {
    let stage = match stage {
        MoveStage::Waiting => "contacting its leader",
        MoveStage::Closed => "transferring the log; new messages are held back",
        MoveStage::Other(stage) => stage,
    };
    format!("to group {to}: {stage}")
}

pub fn result_text(last: &MoveResult) -> String {
    let (from, to, at) = (&last.from, &last.to, output::utc_time(last.ended_ms));
    match &last.failed {
        None => format!("from group {from} to {to} at {at}"),
        Some(why) => format!("from group {from} to {to} failed at {at}: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_the_requested_move_counts() {
        let progress = |field: &str, value: Value| {
            let room = json!({"room": "math", "tenant": "default", "created_ms": 0, "streams": [],
                              "edges": [], field: value});
            progress(output::decode(&room).unwrap(), "1.40")
        };
        let moving = json!({"word": "1.40", "to": "1.8", "stage": "closed", "reason": "", "owner": "", "since_ms": 0});
        assert!(
            matches!(progress("move", moving), Ok(Progress::Running(text)) if text.contains("transferring"))
        );
        let last = |id: &str, failed: Option<&str>| {
            let last =
                json!({"word": id, "from": "1.7", "to": "1.8", "ended_ms": 0, "failed": failed});
            progress("last_move", last)
        };
        assert!(matches!(last("1.40", None), Ok(Progress::Done(_))));
        assert!(matches!(last("1.39", None), Ok(Progress::Running(_))));
        let failed = last("1.40", Some("no response")).unwrap_err().to_string();
        assert!(
            failed.contains("stays in group 1.7: no response"),
            "{failed}"
        );
    }
}
