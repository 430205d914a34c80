//! Nodes and their membership in the backbone.

use axum::{Json, http::StatusCode};
use longspan_api::{self as api, Change, Node, NodePath, PageQuery, Scope, ScopePath};
use longspan_proto::ids::NodeId;

use super::{
    Reply,
    auth::Call,
    discovery::is_running_controller,
    input::{Body, Path, parsed},
    overrides::remove_naming,
    page::Paging,
};
use crate::driver::Message;
use longspan_core::state::{MembershipAction, MembershipRequest, RequestError, query};

/// List nodes, including those that are down
///
/// The key for `after` is `id`.
#[utoipa::path(get, path = "/nodes", params(PageQuery), responses((status = OK, body = Vec<Node>)))]
pub async fn list_nodes(app: Call, paging: Paging) -> Reply<Vec<Node>> {
    let mut nodes = app.inspect(query::view_members).await?;
    nodes.iter_mut().for_each(|node| add_refusal(&app, node));
    Ok(Json(paging.cut(nodes, |node| node.info.id.to_string())))
}

/// Get a node
#[utoipa::path(get, path = "/nodes/{id}", params(NodePath), responses((status = OK, body = Node)))]
pub async fn get_node(app: Call, Path(node): Path<NodePath>) -> Reply<Node> {
    let id = node.id;
    let node = app.inspect(move |state| {
        let mut nodes = query::view_members(state).into_iter();
        let node = nodes.find(|node| *node.info.id == *id);
        node.ok_or_else(|| query::no_node(state, &id))
    });
    let mut node = node.await??;
    add_refusal(&app, &mut node);
    Ok(Json(node))
}

/// A node whose certificate is not renewed cannot say so itself.
fn add_refusal(app: &Call, node: &mut Node) {
    if let (false, Ok(services)) = (node.up, app.services()) {
        node.certificate = (services.members.refusal(&node.info.id)).or(node.certificate.take());
    }
}

/// Revoke a node's certificates
///
/// The node is disconnected everywhere within seconds and cannot reconnect.
#[utoipa::path(post, path = "/nodes/{id}/revoke", params(NodePath),
    request_body = api::MembershipRequest, responses((status = OK, body = Change)))]
pub async fn revoke_node(app: Call, node: Path<NodePath>, body: Request) -> Reply<Change> {
    change(&app, &node, MembershipAction::Revoke, body).await
}

/// Accept a revoked node's certificates again
#[utoipa::path(post, path = "/nodes/{id}/unrevoke", params(NodePath),
    request_body = api::MembershipRequest, responses((status = OK, body = Change)))]
pub async fn unrevoke_node(app: Call, node: Path<NodePath>, body: Request) -> Reply<Change> {
    change(&app, &node, MembershipAction::Unrevoke, body).await
}

/// Remove a node or a controller that is down, or a region whose nodes are removed
///
/// A node's certificates are revoked too, and the overrides that name it are removed. An edge that has the only copy of
/// recordings or slides is refused without `force`. Of a region only its overrides remain to be removed.
#[utoipa::path(post, path = "/nodes/{id}/remove", params(ScopePath),
    request_body = api::MembershipRequest, responses((status = OK, body = Change)))]
pub async fn remove_node(
    app: Call,
    Path(ScopePath { id }): Path<ScopePath>,
    body: Request,
) -> Reply<Change> {
    let author = app.reason_and_owner(&body.0.reason, body.0.owner.as_deref())?;
    let (scope, dry_run) = (parsed(&id)?, body.0.dry_run);
    let Json(mut change) = match &scope {
        Scope::Node(_) => remove_member(&app, NodePath { id }, body).await?,
        Scope::Region(region) => {
            let mut nodes = app.inspect(query::view_members).await?.into_iter();
            if let Some(node) = nodes.find(|it| *it.info.region == **region) {
                let why = format!(
                    "{} is still in region {region}; longspan node retire removes both",
                    node.info.id
                );
                return Err(RequestError::Refused(why).into());
            }
            Json(Change {
                target: format!("region {region}"),
                changed: false,
                impact: None,
            })
        }
    };
    change.changed |= !dry_run && remove_naming(&app, scope, author).await?;
    Ok(Json(change))
}

async fn remove_member(app: &Call, node: NodePath, body: Request) -> Reply<Change> {
    let (services, id) = (app.services()?, parsed(&node.id)?);
    if is_running_controller(app, &node.id).await? {
        let why = format!("{} is a running controller: stop it first", node.id);
        return Err(RequestError::Refused(why).into());
    }
    if !body.0.force
        && let Some(loss) = match services.database.loss_with(&id).await? {
            None => services.recordings.loss_with(&id).await?,
            of_history => of_history,
        }
    {
        return Err(RequestError::Refused(format!("{loss}; or give them up with --force")).into());
    }
    let author = app.author(Some(&body.0.reason), body.0.owner.as_deref())?;
    let is_forced = body.0.force && !body.0.dry_run;
    let removed = change(app, &node, MembershipAction::Remove, body).await;
    // A file can outlast its controller's membership, as when the leader fails between these two steps.
    let is_gone = (removed.as_ref().err()).is_none_or(|why| why.status == StatusCode::NOT_FOUND);
    if is_forced && is_gone && services.database.forget(&id, &author).await? {
        return Ok(removed.unwrap_or_else(|_| {
            Json(Change {
                target: format!("node {id}"),
                changed: true,
                impact: None,
            })
        }));
    }
    let removed = removed?;
    if removed.changed {
        services.stores.forget_edge(&id).await?;
    }
    Ok(removed)
}

type Request = Body<api::MembershipRequest>;

async fn change(
    app: &Call,
    node: &NodePath,
    action: MembershipAction,
    Body(body): Request,
) -> Reply<Change> {
    let node: NodeId = parsed(&node.id)?;
    let (reason, owner) = app.reason_and_owner(&body.reason, body.owner.as_deref())?;
    let target = format!("node {node}");
    let request = MembershipRequest {
        node,
        action,
        reason,
        owner,
    };
    let planned = request.clone();
    let impact = app
        .inspect(move |state| query::membership_impact(state, &planned))
        .await??;
    // A stolen node must be revoked whatever that stops.
    if action == MembershipAction::Remove && !body.dry_run {
        query::check_impact(impact.as_ref(), body.force)?;
    }
    let changed = !body.dry_run
        && app
            .request(|reply| Message::Membership(request, reply))
            .await??;
    Ok(Json(Change {
        target,
        changed,
        impact,
    }))
}
