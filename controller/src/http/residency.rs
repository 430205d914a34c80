//! Where a room's data has been.

use axum::Json;
use longspan_api::{ResidencyAudit, ResidencyQuery, RoomPath, TenantQuery};

use super::{
    Reply,
    auth::Call,
    input::{NamedRoom, Query, within},
};

const DAY_MS: u64 = 86_400_000;

/// List the nodes and countries that carried or stored a room's data
///
/// Reads the records of all nodes, and names those whose records are missing. The room need not exist any more.
#[utoipa::path(get, path = "/rooms/{room}/residency", params(RoomPath, TenantQuery, ResidencyQuery),
    responses((status = OK, body = ResidencyAudit)))]
pub async fn audit_residency(
    app: Call,
    NamedRoom(room): NamedRoom,
    Query(query): Query<ResidencyQuery>,
) -> Reply<ResidencyAudit> {
    let window_ms = query.window_ms.unwrap_or(7 * DAY_MS);
    let window_ms = within("window_ms", window_ms, 60_000..=3_650 * DAY_MS)?;
    let services = app.services()?;
    Ok(Json(
        longspan_platform::residency::audit(&services, &room, window_ms).await?,
    ))
}
