//! `longspan store …` and `longspan room recover`

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use longspan_api::{
    AcceptStoreRequest, Group, GroupRecovery, KEPT_BY_NODE, Node, Outages, RecoverGroupRequest,
    text::listed,
};
use longspan_command::{
    Context, Failure, Outcome, failure::Kind, fields, http::escape, output, table,
};

use super::{
    nodes,
    overrides::{Intent, Reason, show_change},
    printable::escaped,
    wait::POLL_INTERVAL,
};

/// Enough for an election, and for the new leader's grace period.
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub enum Store {
    /// Show whether the store has lost changes, and what stays in force until that is accepted
    Show,
    /// Accept a store that came back empty or was restored: the keys, bans, revocations and residencies that it has lost end
    Accept(Reason),
}

/// Recover a placement group that has lost its quorum for good
///
/// The group continues from its surviving copy under a new log ID, and gets new replicas. The lost members' copies are never
/// used again, so do not recover a group that is only cut off.
#[derive(Debug, Args)]
pub struct Recover {
    /// The group, as `room groups` lists it
    group: String,
    #[command(flatten)]
    why: Intent,
}

pub async fn store(verb: Store, context: &Context) -> Outcome {
    let api = context.api()?;
    let Store::Accept(why) = verb else {
        let nodes: Vec<Node> = api.read("/nodes").await?;
        let mut response = api.get("/outages").await?;
        if let Some(loss) = response["store_loss"].as_object_mut() {
            let kept =
                kept_by(&nodes).map(|(node, kept)| serde_json::json!({"node": node, "kept": kept}));
            loss.insert("kept_by_nodes".into(), kept.collect());
        }
        return output::show(context.format, &response, |outages| loss(outages, &nodes));
    };
    let body = AcceptStoreRequest {
        reason: why.reason,
        owner: why.owner.name(),
    };
    let deadline = Instant::now() + PATIENCE;
    loop {
        match api.send("/store/accept", &body).await {
            Err(why) if why.kind == Kind::Failed && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            response => return show_change(context, &response?, "accepted"),
        }
    }
}

fn kept_by(nodes: &[Node]) -> impl Iterator<Item = (&str, &str)> {
    nodes.iter().flat_map(|node| {
        nodes::warnings(node).iter().filter_map(|warning| {
            Some((node.info.id.as_str(), warning.strip_prefix(KEPT_BY_NODE)?))
        })
    })
}

fn loss(outages: Outages, nodes: &[Node]) -> String {
    let Some(loss) = outages.store_loss else {
        return "The store has no loss to accept.\n".into();
    };
    let mut rows = Vec::from_iter(loss.kept.iter().map(|kept| ("the leader", kept.as_str())));
    rows.extend(kept_by(nodes));
    if rows.is_empty() {
        return format!(
            "The store may have lost changes; noticed at {}. No key, ban, revocation or residency is missing.\nIf that is still so 30 s after that time, run longspan store accept.\n",
            output::utc_time(loss.since_ms)
        );
    }
    let kept = table! { (by, kept) in rows;
        "KEPT BY" => by,
        "ENDS WHEN THE STORE IS ACCEPTED" => escaped(kept),
    };
    format!(
        "The store has lost changes; noticed at {}. This list is complete about 30 s after that.\nSet again what should stay, then run longspan store accept.\n\n{kept}",
        output::utc_time(loss.since_ms)
    )
}

pub async fn group(Recover { group, why }: Recover, context: &Context) -> Outcome {
    let (api, dry_run) = (context.api()?, why.dry_run);
    let body = RecoverGroupRequest {
        reason: why.reason,
        owner: why.owner.name(),
        dry_run,
    };
    let response = api
        .send(&format!("/groups/{}/recover", escape(&group)), &body)
        .await?;
    output::show(context.format, &response, |plan: GroupRecovery| {
        let text = fields! {
            "Group" => plan.group,
            "Continues from" => plan.survivor,
            "Fenced" => plan.fenced,
            "Rooms" => listed(&plan.rooms),
            "May be lost" => plan.loss,
        };
        text + if dry_run {
            "\nDry run: nothing was changed.\n"
        } else {
            ""
        }
    })?;
    let deadline = Instant::now() + PATIENCE;
    let is_led = |known: &Group| response["group"] == known.group && known.leader.is_some();
    while !dry_run && !api.read::<Vec<Group>>("/groups").await?.iter().any(is_led) {
        if Instant::now() >= deadline {
            return Err(Failure::failed(format!(
                "group {group} is fenced, but has no leader yet; check longspan room groups and its relay's log"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if !dry_run {
        eprintln!("longspan: group {group} is recovered, and accepts messages");
    }
    Ok(())
}
