//! Events and the audit log.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::{OverrideEffect, Retention, Role, RoutingPolicy, Switch};

/// An entry of the audit log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AuditRecord {
    /// Its number, which is its key for paging.
    pub seq: Option<u64>,
    /// The version of the record's format.
    pub v: u32,
    /// When it happened, Unix ms.
    pub at_ms: u64,
    /// `operator NAME` or `controller NAME`.
    pub actor: String,
    /// The tenant that it concerns, if there is one.
    pub tenant: Option<String>,
    /// The kind of object and what was done to it, such as `key.revoked`.
    pub action: Option<String>,
    /// What happened.
    // As stored, since another version may have written it.
    #[schema(value_type = Event)]
    pub what: Value,
    /// The values that were set, as text.
    pub change: Option<String>,
}

/// What can be read from any event, even one of an unknown type.
#[derive(Debug, Default, Deserialize)]
pub struct EventHeader {
    /// The type.
    pub t: String,
    /// When it happened, Unix ms. Only in the event stream.
    pub at_ms: Option<u64>,
    /// Its reason, if it has one.
    pub reason: Option<String>,
}

/// A control plane event, with its type in `t`. In the event stream it also has its time in `at_ms`. Rooms are
/// `tenant/room`, `owner` is the operator, and `word` is the ID of a move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "t", rename_all = "snake_case")]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Event {
    /// This controller became the leader, or regained the store. `election` is the election record's revision.
    Leading { election: u64, era: u16 },
    /// The store is unreachable. Nodes keep their current state.
    StoreLost,
    /// The store lost records, so its era was raised.
    EraRaised { era: u16 },
    /// A node connected.
    NodeJoined { node: String },
    /// A node disconnected. Its lease has not expired yet.
    NodeLeft { node: String },
    /// A node's lease expired, or the node restarted.
    NodeGone { node: String },
    /// A link that was up is down, as its receiver `to` reports.
    LinkDown {
        from: String,
        to: String,
        net: String,
    },
    /// It is up again.
    LinkUp {
        from: String,
        to: String,
        net: String,
    },
    /// An operator revoked a node's certificates.
    NodeRevoked {
        node: String,
        reason: String,
        owner: String,
    },
    /// An operator undid a revocation.
    NodeUnrevoked {
        node: String,
        reason: String,
        owner: String,
    },
    /// A revoked node tried to connect from `address`. Reported once per node.
    NodeRefused {
        node: String,
        address: String,
        reason: String,
    },
    /// A process at `refused` claimed the name of the node at `at`. Reported once per address.
    NodeNameInUse {
        node: String,
        at: String,
        refused: String,
    },
    /// An operator removed a node from the list, or the leader removed an ephemeral edge.
    NodeRemoved {
        node: String,
        reason: String,
        owner: String,
    },
    /// An operator created the join token with the ID `token`.
    JoinTokenMade {
        token: String,
        role: Role,
        region: String,
        uses: u32,
        owner: String,
    },
    /// An operator revoked a join token. `owner` is empty in records of earlier releases.
    JoinTokenRevoked {
        token: String,
        #[serde(default)]
        owner: String,
    },
    /// An operator created the stream key with the ID `key`.
    StreamKeyMade {
        key: String,
        room: String,
        stream: String,
        identity: String,
        owner: String,
    },
    /// An operator revoked a stream key. `owner` is empty in records of earlier releases.
    StreamKeyRevoked {
        key: String,
        #[serde(default)]
        owner: String,
    },
    /// A tenant, key, API token, webhook, room, stream or participant (`kind`) was changed. `action` says how.
    Changed {
        kind: String,
        name: String,
        action: String,
        reason: String,
        owner: String,
    },
    /// A machine at `address` joined with a token and received a certificate.
    NodeEnrolled {
        node: String,
        role: Role,
        token: String,
        address: String,
    },
    /// A publisher at the edge `origin` started a stream. `took_over` is the edge of the publisher it replaced.
    StreamClaimed {
        room: String,
        stream: String,
        origin: String,
        generation: String,
        took_over: Option<String>,
    },
    /// A stream is no longer published.
    StreamEnded {
        room: String,
        stream: String,
        generation: String,
    },
    /// Placement groups were created for a region.
    GroupsMade { region: String, groups: Vec<String> },
    /// The members of a placement group changed.
    GroupChanged {
        group: String,
        revision: u64,
        reason: String,
    },
    /// Placement groups were restored from a relay's disk, which was newer than the store.
    GroupsRestored {
        node: String,
        groups: usize,
        first: String,
    },
    /// Placement groups on a relay's disk were rejected.
    GroupsRefused {
        node: String,
        groups: usize,
        reason: String,
    },
    /// A relay has the same disk ID as the relay `of`, so it cannot join placement groups.
    DiskRefused {
        node: String,
        disk: String,
        of: String,
    },
    /// An operator started to move a room to another placement group.
    RoomMoveAsked {
        room: String,
        from: String,
        to: String,
        #[serde(rename = "word")]
        transfer_id: String,
        reason: String,
        owner: String,
    },
    /// A room moved to another placement group.
    RoomMoved {
        room: String,
        from: String,
        to: String,
        #[serde(rename = "word")]
        transfer_id: String,
    },
    /// A move failed, and the room stays in its placement group.
    RoomMoveFailed {
        room: String,
        from: String,
        to: String,
        #[serde(rename = "word")]
        transfer_id: String,
        reason: String,
    },
    /// An operator set a room's retention (`keep`) and routing policy (`ways`). `residency_locked` is set if the lock changed.
    RoomPolicySet {
        room: String,
        #[serde(rename = "keep")]
        retention: Retention,
        #[serde(rename = "ways", skip_serializing_if = "Option::is_none")]
        paths: Option<RoutingPolicy>,
        #[serde(skip_serializing_if = "Option::is_none")]
        residency_locked: Option<bool>,
        reason: String,
        owner: String,
    },
    /// An operator reset a room's policy. `residency_locked` is false if that removed a lock.
    RoomPolicyReset {
        room: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        residency_locked: Option<bool>,
        reason: String,
        owner: String,
    },
    /// An operator set an override, which expires at `until_ms`.
    OverrideSet {
        target: String,
        #[serde(rename = "what")]
        kind: OverrideEffect,
        reason: String,
        owner: String,
        until_ms: Option<u64>,
    },
    /// An override was removed, or expired (`owner` is empty).
    OverrideEnded {
        target: String,
        #[serde(rename = "was", skip_serializing_if = "Option::is_none")]
        kind: Option<OverrideEffect>,
        reason: String,
        owner: String,
    },
    /// A primary path changed.
    // Inlined, as openapi-python-client rejects an `allOf` with a reference inside a union.
    RouteSwitched(#[schema(inline)] Switch),
    /// New route tables were sent to `nodes` nodes. Not kept among the past events.
    TablesPushed { version: String, nodes: usize },
    /// A node rejected a route table.
    TableRefused {
        node: String,
        version: String,
        reason: String,
    },
    /// The reader was too slow and missed events. It has no `at_ms`.
    Lagged { missed: u64 },
}
