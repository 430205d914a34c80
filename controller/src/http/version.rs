//! The backbone version: `/api/v1/version`.

use axum::Json;
use longspan_api::{BackboneVersion, VersionRequest};

use super::{Failure, Reply, auth::Call, input::Body};

/// Get the backbone's version, and what holds it back
///
/// It rises 60 s after every known node and controller runs the leader's release, unless it is held.
#[utoipa::path(get, path = "/version", responses((status = OK, body = BackboneVersion)))]
pub async fn get_version(app: Call) -> Reply<BackboneVersion> {
    Ok(Json(app.services()?.versions.get().await?))
}

/// Keep the backbone's version from rising
///
/// A rollback is possible for as long as the version has not risen. An earlier hold stays as it is.
#[utoipa::path(post, path = "/version/hold",
    request_body = VersionRequest, responses((status = OK, body = BackboneVersion)))]
pub async fn hold_version(app: Call, Body(body): Body<VersionRequest>) -> Reply<BackboneVersion> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    if author.reason.is_empty() {
        return Err(Failure::bad("a hold needs a reason"));
    }
    Ok(Json(app.services()?.versions.hold(&author).await?))
}

/// Let the backbone's version rise
///
/// It rises at once if every known node and controller runs the leader's release. That cannot be undone.
#[utoipa::path(post, path = "/version/release",
    request_body = Option<VersionRequest>, responses((status = OK, body = BackboneVersion)))]
pub async fn release_version(
    app: Call,
    Body(body): Body<VersionRequest>,
) -> Reply<BackboneVersion> {
    let author = app.author(body.reason.as_deref(), body.owner.as_deref())?;
    Ok(Json(app.services()?.versions.release(&author).await?))
}
