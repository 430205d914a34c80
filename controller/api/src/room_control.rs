//! Creating and ending rooms, and moderating their participants.

use std::collections::BTreeMap;

use longspan_proto::{control, ids::NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::{PolicySettings, UnreachedEdge};

/// Creates a room, reopens an ended one, or replaces the settings of an open one.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRoomRequest {
    /// Its name.
    pub room: String,
    /// Its tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// Any text that participants may read. At most 4096 bytes.
    pub metadata: Option<String>,
    /// Refuse further participants beyond this number, except room administrators.
    pub max_participants: Option<u32>,
    /// End it when it has been empty for this many seconds after somebody was in it.
    pub end_when_empty_s: Option<f64>,
    /// Book its next class for this time, Unix ms, or move the one that this request has booked before. At most 366 days ahead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_ms: Option<u64>,
    /// The participants to plan capacity for: in its home region, or without one in all regions. Requires `starts_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_participants: Option<u32>,
    /// Further participants, by region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_by_region: Option<BTreeMap<String, u32>>,
    /// The length of that class in seconds, at most a day. Without it, the class ends like one that nobody has booked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_duration_s: Option<f64>,
    /// Let viewers behind one public address share HLS segments. Requires the mode `broadcast`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub p2p: bool,
    /// When its video is transcoded. Default: `on_demand`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transcoding: Option<Transcoding>,
    /// `false`: the class inherits the messages and state of the one that has ended. `true` also clears a room that has opened
    /// by itself. Default: the tenant's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_empty: Option<bool>,
    /// The region that gets its message log, unless it has one. Default: the tenant's home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// Its message retention and routing. Default: the tenant's.
    pub policy: Option<PolicySettings>,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// How a room was created or ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomSettings {
    /// Whether it has ended and refuses participants.
    #[serde(default)]
    pub closed: bool,
    /// When it was ended last, Unix ms.
    pub ended_ms: Option<u64>,
    /// When an ended room opens again by itself, Unix ms.
    pub closed_until_ms: Option<u64>,
    /// Its metadata.
    pub metadata: Option<String>,
    /// Its participant limit.
    pub max_participants: Option<u32>,
    /// It ends when it has been empty for this many seconds.
    pub end_when_empty_s: Option<f64>,
    /// The start of its present or next booked class, Unix ms.
    pub starts_ms: Option<u64>,
    /// Its expected size.
    #[serde(flatten)]
    pub expected: crate::Expected,
    /// Whether P2P delivery is in effect: the room has opted in, and its mode is `broadcast`.
    #[serde(default)]
    pub p2p: bool,
    /// Its home region, or its tenant's. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// When its video is transcoded. Omitted for the default, `on_demand`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transcoding: Option<Transcoding>,
}

string_enum! {
    /// When the video renditions of a room's streams are transcoded.
    Transcoding {
        /// While somebody watches them.
        OnDemand = "on_demand",
        /// While the stream is published, so that their first viewer does not wait.
        Always = "always",
        /// Never.
        Off = "off",
    }
}

/// Ends a room, or stops a stream.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EndRequest {
    /// Refuse reconnecting clients for this many seconds. Default: 3600 for a room, 60 for a stream.
    pub closed_for_s: Option<f64>,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Removes a participant, or lifts a ban.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ParticipantRequest {
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Bans a participant.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BanRequest {
    /// Refuse all of the identity's tokens for this many seconds.
    pub ttl_s: f64,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Changes what a participant may publish. Omitted permissions keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PermissionsRequest {
    /// Allow or forbid audio.
    pub audio: Option<bool>,
    /// Allow or forbid video.
    pub video: Option<bool>,
    /// Allow or forbid messages.
    pub messages: Option<bool>,
    /// First return all three to what the token allows.
    #[serde(default)]
    pub reset: bool,
}

/// What a participant may publish. Null: what the token allows.
// Also part of a stored record, `platform/tenants/{tenant}/rooms/{room}/identities/…`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Permissions {
    /// Audio.
    pub audio: Option<bool>,
    /// Video.
    pub video: Option<bool>,
    /// Messages.
    pub messages: Option<bool>,
}

/// One page of a room's participants, ordered by identity.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Participants {
    /// The participants.
    pub participants: Vec<Participant>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
    /// The edges whose participants are missing.
    pub unreached: Vec<UnreachedEdge>,
}

impl Participants {
    /// One page, from each edge's first `limit + 1` participants.
    pub fn merge(
        pages: impl IntoIterator<Item = (NodeId, Vec<control::Participant>)>,
        limit: usize,
        permissions: impl Fn(&str) -> Permissions,
        unreached: Vec<UnreachedEdge>,
    ) -> Participants {
        let mut merged = BTreeMap::new();
        for (edge, page) in pages {
            for it in page {
                let all = merged.entry(it.identity.clone()).or_insert(Participant {
                    permissions: permissions(&it.identity),
                    identity: it.identity,
                    name: it.name,
                    joined_ms: it.joined_ms,
                    edges: Vec::new(),
                    protocols: Vec::new(),
                    streams: Vec::new(),
                });
                all.joined_ms = all.joined_ms.min(it.joined_ms);
                all.edges.push(edge.to_string());
                for (all, more) in [
                    (&mut all.protocols, it.protocols),
                    (&mut all.streams, it.streams),
                ] {
                    all.extend(more);
                    all.sort_unstable();
                    all.dedup();
                }
            }
        }
        let page = crate::Page::new(merged.into_values().collect(), limit, false, |last| {
            last.identity.clone()
        });
        Participants {
            participants: page.items,
            next: page.next,
            unreached,
        }
    }
}

/// An identity with at least one session in a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Participant {
    /// The subject of its tokens.
    pub identity: String,
    /// The `name` claim of its token. Empty without one.
    pub name: String,
    /// When it joined, Unix ms.
    pub joined_ms: u64,
    /// The edges that it is connected to.
    pub edges: Vec<String>,
    /// The protocols of its sessions.
    pub protocols: Vec<String>,
    /// The streams that it publishes.
    pub streams: Vec<String>,
    /// Its permissions.
    pub permissions: Permissions,
}

/// An identity that was removed or banned, or whose permissions were changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Restriction {
    /// The subject of its tokens.
    pub identity: String,
    /// Tokens that were issued before this time are refused, Unix ms.
    pub removed_ms: Option<u64>,
    /// When its ban expires, Unix ms.
    pub banned_until_ms: Option<u64>,
    /// Its permissions.
    pub permissions: Permissions,
}

/// The path of a participant.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ParticipantPath {
    /// The room's name.
    pub room: String,
    /// The subject of the participant's tokens, percent-encoded.
    pub identity: String,
}

/// The path of a stream.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct RoomStreamPath {
    /// The room's name.
    pub room: String,
    /// The stream's name.
    pub stream: String,
}

/// Selects a page of participants.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ParticipantsQuery {
    /// List only identities after this one.
    pub after: Option<String>,
    /// The maximum number, 1 to 1000. Default: 100.
    pub limit: Option<usize>,
}

/// Selects a page of rooms, which are ordered by tenant and name.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RoomsQuery {
    /// List only rooms after this one: `TENANT/ROOM`, or `ROOM` if the list is of one tenant.
    pub after: Option<String>,
    /// The maximum number. A shorter page is the last. Default: all.
    pub limit: Option<usize>,
}
