//! `longspan node drain`: drains a relay or an edge, and waits until it is empty.

use std::{cell::Cell, time::Duration};

use clap::Args;
use longspan_api::{
    ClientCounts, Node, NodeRequest, NodeState, OverrideKind, OverrideResult, Role,
};
use longspan_command::{
    Context, Failure, Outcome,
    output::{self, counted},
};

use super::{
    dry_run,
    overrides::{Intent, Scope, Ttl, change},
    wait::{Progress, Wait},
};

/// An edge closes the remaining connections at the deadline. It reports that within this time.
const CLOSE_TIME: Duration = Duration::from_secs(10);

/// Drain a node or a region so that it can be stopped without interrupting streams
///
/// A relay's traffic moves to other relays, make before break. An edge rejects new users, redirects its members,
/// and disconnects the remaining members and viewers at the deadline. Publishers stay until they disconnect.
#[derive(Debug, Args)]
pub struct Drain {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    why: Intent,
    #[command(flatten)]
    ttl: Ttl,
    /// Time until the node should be empty
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = output::duration)]
    deadline: Duration,
    /// Return without waiting for the drain to finish
    #[arg(long, conflicts_with = "dry_run")]
    detach: bool,
    /// Drain even if that stops running classes, or no other edge can take an edge's members
    #[arg(long)]
    force: bool,
}

impl Drain {
    /// One that is waited for, and has no expiry.
    pub fn new(scope: Scope, why: Intent, deadline: Duration, force: bool) -> Drain {
        let (ttl, detach) = (Ttl::default(), false);
        Drain {
            scope,
            why,
            ttl,
            deadline,
            detach,
            force,
        }
    }
}

pub async fn run(drain: Drain, context: &Context) -> Outcome {
    empty(drain, context, false).await
}

/// If the caller `continues`, nothing is printed at the end.
pub async fn empty(drain: Drain, context: &Context, continues: bool) -> Outcome {
    let (api, scope) = (context.api()?, &drain.scope);
    let path = scope.path("/drain");
    let preview = NodeRequest {
        dry_run: true,
        force: drain.force && scope.region.is_some(),
        ..NodeRequest::default()
    };
    let planned = api.send(&path, &preview).await?;
    if drain.why.dry_run {
        super::impact::warn(&planned);
        return output::show(context.format, &planned, dry_run::text);
    }
    let warnings = match output::decode(&planned) {
        Ok(OverrideResult::RelayDrain(plan)) => plan.warnings,
        Ok(OverrideResult::EdgeDrain(plan)) => plan.warnings,
        Ok(OverrideResult::Preview(plan)) => plan.warnings,
        _ => Vec::new(),
    };
    for warning in warnings {
        eprintln!("longspan: warning: {warning}");
    }
    let body = NodeRequest {
        reason: drain.why.reason,
        owner: drain.why.owner.name(),
        ttl_s: drain.ttl.seconds(),
        dry_run: false,
        deadline_s: Some(drain.deadline.as_secs_f64()),
        force: drain.force,
    };
    if drain.detach {
        return change(context, &path, &body, "draining").await;
    }
    super::impact::warn(&api.send(&path, &body).await?);
    let id = scope.id.as_deref().unwrap_or_default();
    let (name, argument, view, polled) = match &scope.region {
        Some(region) => (
            format!("region {region}"),
            format!("--region {region}"),
            "ls".into(),
            "/nodes".into(),
        ),
        None => (id.into(), id.into(), format!("show {id}"), scope.path("")),
    };
    let undrain = format!("longspan node undrain {argument} --reason …");
    let wait = Wait {
        api: &api,
        format: context.format,
        path: polled,
        advice: format!(
            "{name} is still draining: watch it with longspan node {view} --watch, or cancel with {undrain}"
        ),
    };
    let done = || match continues {
        true => Progress::Continues,
        false => Progress::Done(format!(
            "{name} is drained and can be stopped; after restarting it, run {undrain}"
        )),
    };
    let deadline = Cell::new(drain.deadline);
    // What remains on a node; `None` if it is drained.
    let check = |node: &Node| {
        if node
            .set
            .as_ref()
            .is_none_or(|set| set.effect.kind != OverrideKind::Drain)
        {
            return Err(Failure::failed(format!(
                "the drain of {name} was cancelled"
            )));
        }
        if node.info.role == Role::Edge {
            deadline.set(drain.deadline + CLOSE_TIME);
        }
        Ok(match node.state {
            NodeState::Drained => None,
            NodeState::Down => Some(format!("{} is down", node.info.id)),
            _ => Some(remaining(node)),
        })
    };
    let Some(region) = &scope.region else {
        let check = |node: Node| Ok(check(&node)?.map_or_else(done, Progress::Running));
        return wait.until(|| deadline.get(), check).await;
    };
    let check = |nodes: Vec<Node>| {
        let mut busy = Vec::new();
        // A node that is down for good must not keep the region from finishing.
        for node in nodes
            .iter()
            .filter(|it| it.info.region == *region && (it.up || it.links_up))
        {
            busy.extend(check(node)?.map(|left| format!("{}: {left}", node.info.id)));
        }
        Ok(if busy.is_empty() {
            done()
        } else {
            Progress::Running(busy.join("; "))
        })
    };
    wait.until(|| deadline.get(), check).await
}

fn remaining(node: &Node) -> String {
    let Some(status) = &node.status else {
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

#[cfg(test)]
mod tests {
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
}
