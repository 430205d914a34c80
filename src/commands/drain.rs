//! `longspan node drain`: drains a relay or an edge, and waits until it is empty.

use std::{cell::Cell, time::Duration};

use clap::Args;
use longspan_api::{
    ClientCounts, EdgeDrainPlan, Node, NodeRequest, NodeState, OverrideKind, OverrideResult,
    RelayDrainPlan, Role,
};
use longspan_command::{
    Context, Failure, Outcome, fields,
    http::escape,
    output::{self, counted, frame_path},
    table,
};

use super::{
    overrides::{Owner, Ttl, change},
    wait::{Progress, Wait},
};

/// An edge closes the remaining connections at the deadline. It reports that within this time.
const CLOSE_TIME: Duration = Duration::from_secs(10);

/// Drain a node so that it can be stopped without interrupting streams
///
/// A relay's traffic moves to other relays, make before break. An edge rejects new users, redirects its members,
/// and disconnects the remaining members and viewers at the deadline. Publishers stay until they disconnect.
#[derive(Debug, Args)]
pub struct Drain {
    /// The relay or edge
    id: String,
    /// Reason for the audit log
    #[arg(long, value_name = "TEXT", required_unless_present = "dry_run")]
    reason: Option<String>,
    #[command(flatten)]
    owner: Owner,
    #[command(flatten)]
    ttl: Ttl,
    /// Time until the node should be empty
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = output::duration)]
    deadline: Duration,
    /// Show what would move, and change nothing
    #[arg(long, conflicts_with = "detach")]
    dry_run: bool,
    /// Return without waiting for the drain to finish
    #[arg(long)]
    detach: bool,
    /// Drain an edge even if no other edge can take its members
    #[arg(long)]
    force: bool,
}

pub async fn run(drain: Drain, context: &Context) -> Outcome {
    let (api, id) = (context.api()?, &drain.id);
    let node = format!("/nodes/{}", escape(id));
    let path = format!("{node}/drain");
    let dry_run = NodeRequest {
        dry_run: true,
        ..NodeRequest::default()
    };
    let planned = api.send(&path, &dry_run).await?;
    if drain.dry_run {
        return output::show(context.format, &planned, plan);
    }
    if let Ok(OverrideResult::RelayDrain(plan)) = output::decode(&planned) {
        for warning in plan.warnings {
            eprintln!("longspan: warning: {warning}");
        }
    }
    let body = NodeRequest {
        reason: drain.reason,
        owner: drain.owner.name(),
        ttl_s: drain.ttl.seconds(),
        dry_run: false,
        deadline_s: Some(drain.deadline.as_secs_f64()),
        force: drain.force,
    };
    if drain.detach {
        return change(context, &path, &body, "draining").await;
    }
    api.send(&path, &body).await?;
    let undrain = format!("longspan node undrain {id} --reason …");
    let wait = Wait {
        api: &api,
        format: context.format,
        path: node,
        advice: format!(
            "{id} is still draining: watch it with longspan node show {id} --watch, or cancel with {undrain}"
        ),
    };
    let deadline = Cell::new(drain.deadline);
    let check = |node: Node| {
        if node
            .set
            .as_ref()
            .is_none_or(|set| set.effect.kind != OverrideKind::Drain)
        {
            return Err(Failure::failed(format!("the drain of {id} was cancelled")));
        }
        if node.info.role == Role::Edge {
            deadline.set(drain.deadline + CLOSE_TIME);
        }
        Ok(match node.state {
            NodeState::Drained => Progress::Done(format!(
                "{id} is drained and can be stopped; after restarting it, run {undrain}"
            )),
            NodeState::Down => Progress::Running(format!("{id} is down")),
            _ => Progress::Running(remaining(&node)),
        })
    };
    wait.until(|| deadline.get(), check).await
}

fn remaining(node: &Node) -> String {
    let Some(status) = node.status else {
        return "waiting for the node's first report".into();
    };
    if node.info.role == Role::Edge {
        return remaining_clients(node.load, status.subscriptions);
    }
    format!(
        "{}, {}, {}, {} (leader of {})",
        counted(status.subscriptions, "subscription"),
        counted(status.tracks, "track"),
        counted(node.edges, "attached edge"),
        counted(node.groups.len(), "placement group"),
        node.leads
    )
}

fn remaining_clients(clients: ClientCounts, subscriptions: u32) -> String {
    let note = if clients.publishers > 0 {
        " (publishers stay until they disconnect)".to_owned()
    } else if subscriptions > 0 && clients == ClientCounts::default() {
        format!(
            ", {} (possibly HLS viewers)",
            counted(subscriptions, "subscription")
        )
    } else {
        String::new()
    };
    format!(
        "{}, {}, {}{note}",
        counted(clients.members, "member"),
        counted(clients.viewers, "viewer"),
        counted(clients.publishers, "publisher"),
    )
}

fn plan(result: OverrideResult) -> String {
    let plan = match result {
        OverrideResult::RelayDrain(plan) => relay_plan(&plan),
        OverrideResult::EdgeDrain(plan) => edge_plan(&plan),
        OverrideResult::Applied(_) | OverrideResult::Preview(_) => String::new(),
    };
    format!("{plan}\nDry run: nothing was changed.\n")
}

fn edge_plan(plan: &EdgeDrainPlan) -> String {
    let text = fields! {
        "Members to redirect" => plan.load.members,
        "Target edges, nearest first" => plan.takers,
        "Viewers that can stay until the deadline" => plan.load.viewers,
        "Streams that stay until their publishers disconnect" => plan.streams,
    };
    let refused = plan.refused.as_ref();
    text + &refused.map_or_else(String::new, |why| {
        format!("\nThe drain would be refused: {why}\n")
    })
}

fn relay_plan(plan: &RelayDrainPlan) -> String {
    let moved = plan.paths.iter().map(|path| ("move", path));
    let paths = table! { (action, path) in moved.chain(plan.stay.iter().map(|path| ("stay", path)));
        "ACTION" => action,
        "FROM" => path.to,
        "TO" => path.from,
        "CURRENT PATH" => frame_path(&path.before, &path.from),
        "NEW PATH" => frame_path(&path.after, &path.from),
    };
    let rest = fields! {
        "Edges to reattach" => plan.edges,
        "Placement groups to leave" => plan.groups.len(),
    };
    let warnings = plan.warnings.iter().map(|it| format!("\nWarning: {it}\n"));
    format!("{paths}\n{rest}{}", warnings.collect::<String>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_remaining_clients_of_an_edge_are_described() {
        for ((members, viewers, publishers), expected) in [
            ((12, 1, 0), "12 members, 1 viewer, 0 publishers"),
            (
                (1, 0, 2),
                "2 publishers (publishers stay until they disconnect)",
            ),
            (
                (0, 0, 0),
                "0 publishers, 1 subscription (possibly HLS viewers)",
            ),
        ] {
            let text = remaining_clients(
                ClientCounts {
                    members,
                    viewers,
                    publishers,
                },
                1,
            );
            assert!(text.ends_with(expected), "{text}");
        }
    }

    #[test]
    fn a_dry_run_of_an_edge_is_described() {
        let describe = |takers: &[&str], refused: Option<&str>| {
            let json = json!({
                "node": "hk-edge-1", "members": 12, "viewers": 1, "publishers": 1,
                "streams": ["default/class/teacher"], "takers": takers, "refused": refused,
            });
            plan(output::decode(&json).unwrap())
        };
        let text = describe(&["hk-edge-2", "sg-edge-1"], None);
        assert!(text.contains(" hk-edge-2, sg-edge-1\n"), "{text}");
        assert!(text.contains(" default/class/teacher\n"), "{text}");
        assert!(!text.contains("refused"), "{text}");
        let text = describe(&[], Some("it is the only edge"));
        assert!(text.contains("refused: it is the only edge\n"), "{text}");
    }
}
