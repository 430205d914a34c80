//! The use of the controller's limits.

use axum::Json;
use longspan_api::{LimitUsage, PageQuery};

use super::{
    Reply,
    auth::Call,
    page::{Paging, scope_key},
};

/// List how much of each limit is used
///
/// The fullest first. The key for `after` is `NAME/TENANT`, or `NAME/` for a limit of the backbone.
#[utoipa::path(get, path = "/limits", params(PageQuery), responses((status = OK, body = Vec<LimitUsage>)))]
pub async fn list_limits(app: Call, paging: Paging) -> Reply<Vec<LimitUsage>> {
    let limits = app.services()?.limits().await?;
    Ok(Json(paging.cut(limits, |usage| {
        scope_key(&usage.name, &usage.tenant)
    })))
}
