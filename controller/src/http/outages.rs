//! Partitions, a store that has lost changes, and groups that have lost their quorum.

use axum::Json;
use longspan_api::{
    AcceptStoreRequest, Change, GroupPath, GroupRecovery, Outages, RecoverGroupRequest,
};
use longspan_core::state::{Recovered, RecoveryRequest, key::parse_generation, query};

use super::{
    Failure, Reply,
    auth::Call,
    input::{Body, Path},
};
use crate::driver::Message;

/// Get the regions that are cut off, and what the store has lost
#[utoipa::path(get, path = "/outages", responses((status = OK, body = Outages)))]
pub async fn get_outages(app: Call) -> Reply<Outages> {
    let outages = app.inspect(|state| Outages {
        partition: query::view_partition(state),
        store_loss: query::view_store_loss(state),
    });
    Ok(Json(outages.await?))
}

/// Accept a store that has lost changes
///
/// The keys, bans, revocations and residencies that it has lost end. Does nothing if the store is whole.
#[utoipa::path(post, path = "/store/accept", request_body = AcceptStoreRequest, responses((status = OK, body = Change)))]
pub async fn accept_store(app: Call, Body(body): Body<AcceptStoreRequest>) -> Reply<Change> {
    let changed = recover(&app, Recovered::Store, &body.reason, body.owner).await?;
    Ok(Json(Change {
        target: "store".into(),
        changed,
        impact: None,
    }))
}

/// Recover a placement group that has lost its quorum for good
///
/// It continues from its surviving copy under a new log ID. The lost members' copies are never used again.
#[utoipa::path(post, path = "/groups/{group}/recover", params(GroupPath),
    request_body = RecoverGroupRequest, responses((status = OK, body = GroupRecovery)))]
pub async fn recover_group(
    app: Call,
    path: Path<GroupPath>,
    Body(body): Body<RecoverGroupRequest>,
) -> Reply<GroupRecovery> {
    let group = parse_generation(&path.group).ok_or_else(|| {
        Failure::bad(format!(
            "invalid group {:?}: expected an ID such as 0.1",
            path.group
        ))
    })?;
    let (plan, _) = app
        .inspect(move |state| query::plan_recovery(state, group))
        .await??;
    if !body.dry_run {
        recover(
            &app,
            Recovered::Group(group),
            &body.reason.unwrap_or_default(),
            body.owner,
        )
        .await?;
    }
    Ok(Json(plan))
}

async fn recover(
    app: &Call,
    subject: Recovered,
    reason: &str,
    owner: Option<String>,
) -> Result<bool, Failure> {
    let (reason, owner) = app.reason_and_owner(reason, owner.as_deref())?;
    let request = RecoveryRequest {
        subject,
        reason,
        owner,
    };
    Ok(app
        .request(|reply| Message::Recover(request, reply))
        .await??)
}
