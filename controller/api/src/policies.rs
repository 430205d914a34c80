//! Room policies: message retention and routing.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A room's policy, and what is in effect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoomPolicy {
    /// The room.
    pub room: String,
    /// Its tenant.
    pub tenant: String,
    /// Whether the policy is in effect.
    pub state: PolicyState,
    /// What it is waiting for, or which limit it exceeds.
    pub why: Option<String>,
    /// The retention in effect, as last reported by the leader of the room's placement group.
    #[serde(rename = "holds")]
    pub in_effect: Option<RetentionLimits>,
    /// The placement group's maximum retention, which is also the default.
    #[serde(rename = "most")]
    pub limits: Option<RetentionLimits>,
    /// The requested policy.
    #[serde(rename = "wished")]
    pub policy: Option<RequestedPolicy>,
    /// The classes that the requested change stops. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::Impact>,
}

string_enum! {
    /// Whether a room's policy is in effect.
    PolicyState {
        /// The room has no policy; the placement group's limits apply.
        Default = "default",
        /// In effect.
        InEffect = "holds",
        /// It exceeds the placement group's limits, which apply instead.
        Clamped = "clamped",
        /// It takes effect with the room's first message.
        NotOpen = "not_open",
        /// Not in effect yet.
        Pending = "waiting",
    }
}

/// A policy as an operator set it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RequestedPolicy {
    /// Increases with each change, `era.counter`.
    #[serde(rename = "word")]
    pub version: String,
    /// The message retention.
    #[serde(flatten)]
    pub retention: Retention,
    /// The routing policy. Omitted if any path is allowed.
    #[serde(rename = "ways", skip_serializing_if = "Option::is_none")]
    pub paths: Option<RoutingPolicy>,
    /// Whether the residency is locked, so that an `app` token cannot widen it. Omitted if it is not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub residency_locked: bool,
    /// The operator's reason.
    pub reason: String,
    /// The operator.
    pub owner: String,
    /// When it was set, Unix ms.
    pub since_ms: u64,
}

/// Requested message retention. Where a limit is omitted, the placement group's applies.
// Also part of a stored record, `…/rooms/{room}/policy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Retention {
    /// The maximum number of messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// Their maximum total size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Their maximum age, by the log's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
}

/// Message retention with all limits known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetentionLimits {
    /// The maximum number of messages.
    pub messages: u64,
    /// Their maximum total size.
    pub bytes: u64,
    /// Their maximum age, by the log's clock.
    pub age_ms: u64,
}

/// The paths that a room's tracks may take.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoutingPolicy {
    /// The number of its class in route tables and tickets.
    #[serde(rename = "class")]
    pub number: u8,
    /// The latency budget.
    pub mode: Mode,
    /// The countries that tracks may cross (ISO 3166-1 alpha-2). Omitted if all are allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub residency: Vec<String>,
    /// What the residency applies to. Omitted if it is `media`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub residency_scope: Option<ResidencyScope>,
}

string_enum! {
    /// What a residency applies to.
    ResidencyScope {
        /// The relays that carry the room's streams.
        Media = "media",
        /// All relays and edges that carry or store its streams, messages and events.
        All = "all",
    }
}

string_enum! {
    /// A latency budget, within which the cheapest path is chosen.
    Mode {
        /// 150 ms.
        Interactive = "interactive",
        /// 400 ms.
        Lecture = "lecture",
        /// 2 s.
        Broadcast = "broadcast",
    }
}

/// Changes a room's policy. Omitted settings keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyRequest {
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: String,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Retain at most this many messages.
    pub messages: Option<u64>,
    /// Retain at most this many bytes of messages.
    pub bytes: Option<u64>,
    /// Retain messages for at most this many seconds.
    pub age_s: Option<f64>,
    /// The latency budget.
    pub mode: Option<Mode>,
    /// The only countries in which the room's data may be (ISO 3166-1 alpha-2). Empty allows all.
    pub residency: Option<Vec<String>>,
    /// What the residency applies to. Default in a request that names countries: `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub residency_scope: Option<ResidencyScope>,
    /// Lock or unlock the residency. An `app` token can do neither, and cannot widen a locked one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_residency: Option<bool>,
    /// Remove the whole policy.
    #[serde(default)]
    pub reset: bool,
    /// Accept a residency that stops running classes, or whose countries lack nodes: three relays and an edge, or with the
    /// scope `media` one relay.
    #[serde(default)]
    pub force: bool,
    /// Change nothing, and only report the `impact`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}
