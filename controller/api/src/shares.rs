//! Lasting links to the replay page.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A link to the replay page of one recording or class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Share {
    /// Its ID.
    pub id: String,
    /// Its room's tenant.
    pub tenant: String,
    /// Its room.
    pub room: String,
    /// The recording that it leads to. Null if it leads to a class.
    pub recording: Option<String>,
    /// The class whose recordings it leads to.
    pub class: Option<String>,
    /// It does not work while this identity is banned from the room.
    pub user: Option<String>,
    /// It includes the MP4 files.
    pub download: bool,
    /// It includes the chat.
    pub chat: bool,
    /// When it was created, Unix ms.
    pub created_ms: u64,
    /// Who created it.
    pub created_by: String,
    /// When it expires, Unix ms. Null: never.
    pub expires_ms: Option<u64>,
    /// Only in the response to its creation. Any edge has its page at `/classroom/ROOM?share=TOKEN`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// That page at one of the edges. Only with `token`, and if an edge is connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// One page of shares.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Shares {
    /// The newest first.
    pub shares: Vec<Share>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
}

/// Creates a share.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ShareRequest {
    /// The ID of a recording. Set either this or `class`.
    pub recording: Option<String>,
    /// The ID of a class, which may only be booked.
    pub class: Option<String>,
    /// Its lifetime in seconds; 0: it never expires. Default: 30 days.
    pub ttl_s: Option<f64>,
    /// Include the MP4 files.
    #[serde(default)]
    pub download: bool,
    /// Include the chat.
    #[serde(default)]
    pub chat: bool,
    /// An identity. The share does not work while that is banned from the room, and is deleted when it is erased.
    pub user: Option<String>,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// The path of a share.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct SharePath {
    /// The share's ID.
    pub id: String,
}

/// Filters shares.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SharesQuery {
    /// Only this tenant's; with `room`, that room's tenant.
    pub tenant: Option<String>,
    /// Only this room's.
    pub room: Option<String>,
}
