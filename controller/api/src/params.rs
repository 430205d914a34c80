//! Path and query parameters.

use serde::Deserialize;
use utoipa::IntoParams;

/// The path of a node.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct NodePath {
    /// The node's name.
    pub id: String,
}

/// The path of a node, or of all nodes of a region.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ScopePath {
    /// The node's name, or `region:NAME` for all present and future nodes of a region.
    pub id: String,
}

/// The path of one direction of a link.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct LinkPath {
    /// The sending node or region. `region:NAME` selects a region that has the name of a node.
    pub from: String,
    /// The receiving node or region.
    pub to: String,
}

/// The path of a room.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RoomPath {
    /// The room's name.
    pub room: String,
}

/// The path of a token or a key.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct CredentialPath {
    /// The ID, as listed.
    pub id: String,
}

/// Selects the tenant of a room.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TenantQuery {
    /// The room's tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
}

/// Filters a list by tenant.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TenantFilter {
    /// List only what belongs to this tenant.
    pub tenant: Option<String>,
}

/// Selects a route table.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TableQuery {
    /// The node's name.
    pub node: String,
}

/// Selects the paths to explain.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ExplainQuery {
    /// The room's name.
    pub room: String,
    /// The receiving node, or a region that has an edge.
    pub from: String,
}

/// Limits the audit log.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// List only the records that concern this tenant.
    pub tenant: Option<String>,
    /// List only this actor's records. `operator ` may be left out: `anna`, `token:backend`.
    pub actor: Option<String>,
    /// List only the records with this `action`, such as `key.revoked`, or of this kind of object, such as `key`.
    pub action: Option<String>,
    /// List only the records from this time on, Unix ms.
    pub from_ms: Option<u64>,
    /// List only the records before this time, Unix ms.
    pub to_ms: Option<u64>,
    /// List only records older than the one with this `seq`.
    pub after: Option<u64>,
    /// The maximum number of records, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// Selects events.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Send this many past events first, 1 to 500. Default: none.
    pub recent: Option<usize>,
    /// Keep the stream open for new events. Default: true.
    pub follow: Option<bool>,
}

/// Selects the format of a report.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct FormatQuery {
    /// `json` or `csv`. Default: `json`.
    pub format: Option<String>,
}
