//! Overrides: cordons, drains, costs, prices and pins. Each change has a reason and an audit record.

use std::{ops::RangeInclusive, time::Duration};

use axum::Json;
use longspan_api::{
    Change, LinkPath, LinkRequest, ListedOverride, NodeRequest, OverrideResult, PageQuery,
    PinRequest, ScopePath,
};
use tokio::time::{Instant, sleep};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path, parsed, seconds, within},
    page::Paging,
};
use longspan_clock::unix_ms;
use longspan_core::state::{
    OverrideAction::{self, Clear, Set},
    OverrideRequest,
    key::{Link, Scope, Target},
    query,
    resource::OverrideKind,
};

/// A shorter time is a typing error.
const MIN_TTL: Duration = Duration::from_secs(1);
/// What lasts longer belongs in the configuration.
const MAX_TTL: Duration = Duration::from_secs(90 * 24 * 3_600);
/// The default and the longest deadline of a drain.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(600);
const MAX_DEADLINE: Duration = Duration::from_secs(24 * 3_600);
/// What can be added to a link's cost: more than any path costs.
const ADDED_MS: RangeInclusive<f64> = 0.0..=10_000.0;
const FACTORS: RangeInclusive<f64> = 0.1..=100.0;
/// Prices per GB. Routing adds those of a path's links, at most four, in millionths in 32 bits.
pub(super) const PRICES: RangeInclusive<f64> = 0.0..=1_000.0;
/// The most nodes of a pinned path after the first. Routing allows fewer.
const MAX_PIN: usize = 16;
/// How long a request waits for the report of a link: less than a follower waits for the leader's response.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
const LINK_CHECK: Duration = Duration::from_millis(200);

type Outcome = Reply<OverrideResult>;

/// List the overrides in effect
///
/// The key for `after` is `target`.
#[utoipa::path(get, path = "/overrides", params(PageQuery), responses((status = OK, body = Vec<ListedOverride>)))]
pub async fn list_overrides(app: Call, paging: Paging) -> Reply<Vec<ListedOverride>> {
    let overrides = app.inspect(query::view_overrides);
    Ok(Json(
        paging.cut(overrides.await?, |listed| listed.target.clone()),
    ))
}

/// Cordon a node or a region
///
/// Routes no longer cross a cordoned relay, and no new users are sent to a cordoned edge.
#[utoipa::path(post, path = "/nodes/{id}/cordon", params(ScopePath),
    request_body = NodeRequest, responses((status = OK, body = OverrideResult)))]
pub async fn cordon_node(app: Call, id: Path<ScopePath>, body: Body<NodeRequest>) -> Outcome {
    node(&app, &id, Set(OverrideKind::Cordon), body.0).await
}

/// Uncordon a node or a region
#[utoipa::path(post, path = "/nodes/{id}/uncordon", params(ScopePath),
    request_body = NodeRequest, responses((status = OK, body = OverrideResult)))]
pub async fn uncordon_node(app: Call, id: Path<ScopePath>, body: Body<NodeRequest>) -> Outcome {
    node(&app, &id, OverrideAction::Uncordon, body.0).await
}

/// Drain a node or a region
///
/// Traffic moves off the relay or edge. Its `state` becomes `drained` when nothing is left.
#[utoipa::path(post, path = "/nodes/{id}/drain", params(ScopePath),
    request_body = NodeRequest, responses((status = OK, body = OverrideResult)))]
pub async fn drain_node(app: Call, id: Path<ScopePath>, body: Body<NodeRequest>) -> Outcome {
    if let (true, Scope::Node(id)) = (body.0.dry_run, parsed(&id.id)?) {
        let plan = app.inspect_routes(move |state| match query::is_edge(state, &id) {
            true => query::view_edge_drain(state, &id).map(OverrideResult::EdgeDrain),
            false => query::view_drain(state, &id).map(OverrideResult::RelayDrain),
        });
        let mut plan = plan.await??;
        if let OverrideResult::EdgeDrain(plan) = &mut plan {
            let loss = app
                .services()?
                .recordings
                .loss_with(&parsed(&plan.node)?)
                .await;
            let unknown = |why| {
                Some(format!(
                    "cannot tell whether it has the only copy of recordings: {why}"
                ))
            };
            plan.warnings.extend(loss.unwrap_or_else(unknown));
        }
        return Ok(Json(plan));
    }
    let deadline = match body.0.deadline_s {
        None => DEFAULT_DEADLINE,
        Some(s) => seconds("deadline_s", s, MIN_TTL, MAX_DEADLINE)?,
    };
    let deadline_ms = unix_ms() + deadline.as_millis() as u64;
    let mut result = node(&app, &id, Set(OverrideKind::Drain { deadline_ms }), body.0).await?;
    if let OverrideResult::Preview(plan) = &mut result.0 {
        for node in &plan.nodes {
            let loss = app.services()?.recordings.loss_with(node).await;
            plan.warnings.extend(loss.ok().flatten());
        }
    }
    Ok(result)
}

/// Cancel a drain
#[utoipa::path(post, path = "/nodes/{id}/undrain", params(ScopePath),
    request_body = NodeRequest, responses((status = OK, body = OverrideResult)))]
pub async fn undrain_node(app: Call, id: Path<ScopePath>, body: Body<NodeRequest>) -> Outcome {
    node(&app, &id, OverrideAction::Undrain, body.0).await
}

async fn node(app: &Call, node: &ScopePath, action: OverrideAction, body: NodeRequest) -> Outcome {
    let is_drain = matches!(action, Set(OverrideKind::Drain { .. }));
    if !is_drain && body.deadline_s.is_some() {
        return Err(Failure::bad("deadline_s only applies to drain"));
    }
    let target = match parsed(&node.id)? {
        Scope::Node(id) => Target::Node(id),
        Scope::Region(region) => Target::Region(region),
    };
    let author = author(app, body.reason, body.owner, body.dry_run)?;
    let request = request(target, action, author, body.ttl_s, body.force)?;
    submit(app, request, body.dry_run).await
}

/// Cordon links between nodes or regions
///
/// Route tables no longer use it. A node with no other path still falls back to it as a last resort.
#[utoipa::path(post, path = "/links/{from}/{to}/cordon", params(LinkPath),
    request_body = LinkRequest, responses((status = OK, body = OverrideResult)))]
pub async fn cordon_link(app: Call, ends: Path<LinkPath>, body: Body<LinkRequest>) -> Outcome {
    link(
        &app,
        &ends,
        Target::Cordon,
        Set(OverrideKind::Cordon),
        body.0,
    )
    .await
}

/// Uncordon links between nodes or regions
#[utoipa::path(post, path = "/links/{from}/{to}/uncordon", params(LinkPath),
    request_body = LinkRequest, responses((status = OK, body = OverrideResult)))]
pub async fn uncordon_link(app: Call, ends: Path<LinkPath>, body: Body<LinkRequest>) -> Outcome {
    link(
        &app,
        &ends,
        Target::Cordon,
        OverrideAction::Uncordon,
        body.0,
    )
    .await
}

/// Adjust the cost of links between nodes or regions
///
/// Without `added_ms` and `factor`, the adjustment is removed.
#[utoipa::path(post, path = "/links/{from}/{to}/cost", params(LinkPath),
    request_body = LinkRequest, responses((status = OK, body = OverrideResult)))]
pub async fn set_link_cost(app: Call, ends: Path<LinkPath>, body: Body<LinkRequest>) -> Outcome {
    let action = match (body.0.added_ms, body.0.factor) {
        (None, None) => Clear,
        (Some(ms), None) => Set(OverrideKind::CostAdded {
            added_us: (within("added_ms", ms, ADDED_MS)? * 1_000.0) as u64,
        }),
        (None, Some(factor)) => Set(OverrideKind::CostFactor {
            factor: within("factor", factor, FACTORS)?,
        }),
        _ => return Err(Failure::bad("added_ms and factor are mutually exclusive")),
    };
    link(&app, &ends, Target::Cost, action, body.0).await
}

/// Set the price of links between nodes or regions
///
/// The cheapest path that delivers a track on time is chosen. Without `price`, the network's tariff applies again.
#[utoipa::path(post, path = "/links/{from}/{to}/price", params(LinkPath),
    request_body = LinkRequest, responses((status = OK, body = OverrideResult)))]
pub async fn set_link_price(app: Call, ends: Path<LinkPath>, body: Body<LinkRequest>) -> Outcome {
    let price = body.0.price.map(|price| within("price", price, PRICES));
    let action = price
        .transpose()?
        .map_or(Clear, |price| Set(OverrideKind::Price { price }));
    link(&app, &ends, Target::Price, action, body.0).await
}

async fn link(
    app: &Call,
    ends: &LinkPath,
    target: fn(Link) -> Target,
    action: OverrideAction,
    body: LinkRequest,
) -> Outcome {
    let target = target(Link {
        from: scope(app, &ends.from).await?,
        to: scope(app, &ends.to).await?,
        net: body.net.as_deref().map(parsed).transpose()?,
    });
    if !matches!(target, Target::Cost(_)) && body.added_ms.or(body.factor).is_some() {
        return Err(Failure::bad("added_ms and factor only apply to cost"));
    }
    if !matches!(target, Target::Price(_)) && body.price.is_some() {
        return Err(Failure::bad("price only applies to the price operation"));
    }
    let author = author(app, body.reason, body.owner, body.dry_run)?;
    let mut request = request(target, action, author, body.ttl_s, body.force)?;
    request.both = body.both;
    submit(app, request, body.dry_run).await
}

/// Pin the path over which a node or region receives from a relay or region
#[utoipa::path(post, path = "/routes/pin",
    request_body = PinRequest, responses((status = OK, body = OverrideResult)))]
pub async fn pin_route(app: Call, Body(body): Body<PinRequest>) -> Outcome {
    within("the length of via", body.via.len(), 0..=MAX_PIN - 1)?;
    let mut nodes = Vec::new();
    for name in body.via.iter().chain([&body.to]) {
        nodes.push(scope(&app, name).await?);
    }
    route(&app, Set(OverrideKind::Pin { nodes }), body).await
}

/// Unpin a path
#[utoipa::path(post, path = "/routes/unpin",
    request_body = PinRequest, responses((status = OK, body = OverrideResult)))]
pub async fn unpin_route(app: Call, Body(body): Body<PinRequest>) -> Outcome {
    route(&app, Clear, body).await
}

async fn route(app: &Call, action: OverrideAction, body: PinRequest) -> Outcome {
    let target = Target::Pin(scope(app, &body.from).await?, scope(app, &body.to).await?);
    let author = author(app, body.reason, body.owner, body.dry_run)?;
    let request = request(target, action, author, body.ttl_s, body.force)?;
    submit(app, request, body.dry_run).await
}

/// The node of that name, or else the region.
async fn scope(app: &Call, name: &str) -> Result<Scope, Failure> {
    let named = parsed(name)?;
    app.inspect(|state| query::resolve(state, named)).await
}

/// Removes the overrides that name a node or a region. Returns whether there were any.
pub(super) async fn remove_naming(
    app: &Call,
    scope: Scope,
    author: (String, String),
) -> Result<bool, Failure> {
    let targets = app
        .inspect(move |state| query::overrides_naming(state, &scope))
        .await?;
    for target in &targets {
        let request = request(target.clone(), Clear, author.clone(), None, false)?;
        app.services()?.routing.set_override(request).await?;
    }
    Ok(!targets.is_empty())
}

/// A dry run is not audited, so it needs no reason.
fn author(
    app: &Call,
    reason: Option<String>,
    owner: Option<String>,
    dry_run: bool,
) -> Result<(String, String), Failure> {
    let default = if dry_run { "preview" } else { "" };
    app.reason_and_owner(reason.as_deref().unwrap_or(default), owner.as_deref())
}

fn request(
    target: Target,
    action: OverrideAction,
    (reason, owner): (String, String),
    ttl_s: Option<f64>,
    force: bool,
) -> Result<OverrideRequest, Failure> {
    use OverrideKind::{Cordon, Drain, Pin};
    if force && !matches!(action, Set(Cordon | Drain { .. } | Pin { .. })) {
        return Err(Failure::bad("force only applies to cordon, drain and pin"));
    }
    if ttl_s.is_some() && !matches!(action, Set(_)) {
        return Err(Failure::bad("ttl_s only applies when setting an override"));
    }
    let ttl = ttl_s.map(|s| seconds("ttl_s", s, MIN_TTL, MAX_TTL));
    Ok(OverrideRequest {
        target,
        action,
        reason,
        owner,
        ttl: ttl.transpose()?,
        force,
        both: false,
    })
}

/// Waits for the links that a request names. They are unknown for a moment after a node has joined or the leader has changed.
async fn await_links(app: &Call, request: &OverrideRequest) -> Result<(), Failure> {
    let deadline = Instant::now() + LINK_TIMEOUT;
    loop {
        let request = request.clone();
        let lacks_link = app.inspect(move |state| query::lacks_link(state, &request));
        if !lacks_link.await? || Instant::now() >= deadline {
            return Ok(());
        }
        sleep(LINK_CHECK).await;
    }
}

async fn submit(app: &Call, request: OverrideRequest, dry_run: bool) -> Outcome {
    await_links(app, &request).await?;
    if dry_run {
        let preview = app.inspect_routes(move |state| query::preview_override(state, &request));
        return Ok(Json(OverrideResult::Preview(preview.await??)));
    }
    let (target, planned) = (request.subject(), request.clone());
    let impact = app
        .inspect_routes(move |state| query::override_impact(state, &planned))
        .await?;
    query::check_impact(impact.as_ref(), request.force)?;
    let changed = app.services()?.routing.set_override(request).await?;
    Ok(Json(OverrideResult::Applied(Change {
        target,
        changed,
        impact,
    })))
}
