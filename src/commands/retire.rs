//! `longspan node retire`: takes a node or a region out of the backbone for good.

use std::time::Duration;

use clap::Args;
use longspan_api::{CredentialState, JoinToken, MembershipRequest, Node, Role, Tenant};
use longspan_command::{Context, Failure, Outcome, output};
use serde_json::Value;

use super::{
    drain::{self, Drain},
    overrides::{Intent, Scope, show_change},
    wait::{Progress, Wait},
};

/// Drain a node or a region, wait until other edges have its recordings and slides, and remove it with its overrides
///
/// Its certificates are revoked, so its machines can be switched off afterwards. Repeat the command if it is interrupted.
#[derive(Debug, Args)]
pub struct Retire {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    why: Intent,
    /// Time for the drain, and again for the copies
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = output::duration)]
    deadline: Duration,
    /// Drain even if that stops running classes, or no other edge can take an edge's members
    #[arg(long)]
    force: bool,
}

pub async fn run(
    Retire {
        scope,
        why,
        deadline,
        force,
    }: Retire,
    context: &Context,
) -> Outcome {
    let api = context.api()?;
    let (removal, region) = (scope.path("/remove"), scope.region.clone());
    let nodes: Vec<Node> = match &region {
        Some(region) => {
            let all = api.read::<Vec<Node>>("/nodes").await?.into_iter();
            all.filter(|it| it.info.region == *region).collect()
        }
        None => vec![api.read(&scope.path("")).await?],
    };
    let body = MembershipRequest {
        reason: why.reason.clone().unwrap_or_default(),
        owner: why.owner.name(),
        force: false,
        dry_run: why.dry_run,
    };
    if body.dry_run || nodes.iter().any(|it| it.up) {
        drain::empty(Drain::new(scope, why, deadline, force), context, true).await?;
    }
    if body.dry_run {
        return Ok(());
    }
    let wait = |path| Wait {
        api: &api,
        format: context.format,
        path,
        advice: "repeat this command".into(),
    };
    for edge in nodes
        .iter()
        .filter(|it| it.up && it.info.role == Role::Edge)
        .map(|it| &it.info.id)
    {
        for kind in ["recording", "deck"] {
            let copied = |list: Value| {
                Ok(match list.get("recordings").unwrap_or(&list).get(0) {
                    None => Progress::Continues,
                    Some(_) => Progress::Running(format!(
                        "{edge} has {kind}s that need a copy at another edge within their residency (longspan {kind} ls --only-on {edge})"
                    )),
                })
            };
            wait(format!("/{kind}s?only_on={edge}&limit=1"))
                .until(|| deadline, copied)
                .await?;
        }
    }
    for id in nodes.iter().filter(|it| it.up).map(|it| &it.info.id) {
        api.send(&format!("/nodes/{id}/revoke"), &body).await?;
        let gone = |node: Node| {
            Ok(match node.up {
                true => Progress::Running(format!("{id} is still connected")),
                false => Progress::Continues,
            })
        };
        wait(format!("/nodes/{id}"))
            .until(|| deadline, gone)
            .await?;
    }
    if let Some(region) = &region {
        for node in &nodes {
            api.send(&format!("/nodes/{}/remove", node.info.id), &body)
                .await?;
        }
        let tokens: Vec<JoinToken> = api.read("/join-tokens").await?;
        for token in tokens
            .iter()
            .filter(|it| it.region == *region && it.state == CredentialState::Active)
        {
            eprintln!(
                "longspan: warning: machines can still join {region}; run longspan token revoke {}",
                token.id
            );
        }
        for Tenant { tenant, home, .. } in api.read::<Vec<Tenant>>("/tenants").await? {
            if home.as_ref() == Some(region) {
                eprintln!(
                    "longspan: warning: {region} is still the home of a tenant; run longspan tenant set {tenant} --home REGION"
                );
            }
        }
    }
    let removed = api.send(&removal, &body).await?;
    if let Some(region) = region.filter(|_| nodes.is_empty() && removed["changed"] == false) {
        return Err(Failure::not_found(format!("region {region} not found")));
    }
    show_change(
        context,
        &removed,
        "retired; its machines can be switched off",
    )
}
