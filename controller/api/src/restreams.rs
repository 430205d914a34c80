//! Restreams: destinations to which a stream is pushed by RTMP or RTMPS.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Adds a destination to a stream, which need not be published yet.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestreamRequest {
    /// The room's tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// The room.
    pub room: String,
    /// The stream.
    pub stream: String,
    /// Another stream of the room, whose audio is sent instead while it is published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audio_stream: Option<String>,
    /// An `rtmp://` or `rtmps://` URL that `controller.outbound_allow` allows.
    pub url: String,
    /// The destination's stream key. It is never shown again. Default: the last segment of the URL's path.
    pub key: Option<String>,
    /// Prefer an edge in this region, else in its country. Default: the publisher's edge, or another that serves the room.
    pub region: Option<String>,
    /// Prefer an edge in this country (ISO 3166-1 alpha-2). Not together with `region`.
    pub country: Option<String>,
    /// Also send the stream in later classes. Otherwise the destination is removed when its class is over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub permanent: bool,
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

/// Removes a destination.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRestreamRequest {
    /// For the audit log.
    pub reason: Option<String>,
    /// Who makes the change. Only with the admin token.
    pub owner: Option<String>,
}

string_enum! {
    /// What happens at a destination.
    RestreamState {
        /// The stream is not published.
        Waiting = "waiting",
        /// An edge connects to it.
        Connecting = "connecting",
        /// It has been receiving the stream for at least 2 s.
        Live = "live",
        /// The push has failed, and is tried again. `error` has the reason.
        Retrying = "retrying",
        /// It has just been removed.
        Removed = "removed",
    }
}

/// A destination of a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Restream {
    /// Its ID.
    pub id: String,
    /// Its room's tenant.
    pub tenant: String,
    /// Its room.
    pub room: String,
    /// Its stream.
    pub stream: String,
    /// The stream whose audio it prefers. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audio_stream: Option<String>,
    /// Its URL up to the first path segment: without the stream key and the query.
    pub url: String,
    /// The preferred region.
    pub region: Option<String>,
    /// The preferred country.
    pub country: Option<String>,
    /// It also gets the stream in later classes.
    #[serde(default)]
    pub permanent: bool,
    /// When it was added, Unix ms.
    pub created_ms: u64,
    /// Who added it.
    pub created_by: String,
    /// What happens now.
    pub state: RestreamState,
    /// Why the push has failed, in the destination's own words if it gave any. Null once it is live again.
    pub error: Option<String>,
    /// The edge that pushes.
    pub edge: Option<String>,
    /// The connections on which the destination has accepted the stream from this edge.
    pub connections: u32,
    /// The bytes that this edge has sent.
    pub sent_bytes: u64,
    /// The frames that this edge has left out because the destination was too slow.
    pub skipped_frames: u64,
}

/// Selects destinations.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RestreamsQuery {
    /// List only this tenant's; with `room`, its tenant.
    pub tenant: Option<String>,
    /// List only this room's.
    pub room: Option<String>,
}

/// The path of a destination.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RestreamPath {
    /// The restream's ID.
    pub id: String,
}
