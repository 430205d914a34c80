//! Outages, their recovery, and the classes that a change interrupts.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Failures that concern more than one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Outages {
    /// Null if all regions reach the leader.
    pub partition: Option<Partition>,
    /// Null if the store is whole, or its loss was accepted.
    pub store_loss: Option<StoreLoss>,
}

/// The regions of which the leader hears nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Partition {
    /// Their names.
    pub regions: Vec<String>,
    /// Their relays and edges.
    pub nodes: Vec<String>,
    /// When the last of those was heard, Unix ms.
    pub since_ms: u64,
    /// The classes that had users there then, for up to 2 hours.
    pub classes: usize,
    /// The first 100 of their rooms, as `tenant/room`.
    pub rooms: Vec<String>,
}

/// The store came back empty, or was restored from a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StoreLoss {
    /// When that was noticed, Unix ms.
    pub since_ms: u64,
    /// Up to 1,000 lost restrictions that the leader still applies, for people. Nodes name theirs in their warnings.
    pub kept: Vec<String>,
}

/// Accepts a store that has lost changes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptStoreRequest {
    /// For the audit log.
    pub reason: String,
    /// Who asks.
    pub owner: Option<String>,
}

/// The path of a placement group.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct GroupPath {
    /// The group's ID, such as `0.1`.
    pub group: String,
}

/// Recovers a placement group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverGroupRequest {
    /// For the audit log. Required unless `dry_run` is set.
    pub reason: Option<String>,
    /// Who asks.
    pub owner: Option<String>,
    /// Change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// What the recovery of a placement group does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GroupRecovery {
    /// The group's ID.
    pub group: String,
    /// Its new era, which is part of its rooms' log ID.
    pub era: u16,
    /// The relay whose copy continues; null if there is none.
    pub survivor: Option<String>,
    /// The relays whose copies are given up.
    pub fenced: Vec<String>,
    /// Its rooms, as `tenant/room`.
    pub rooms: Vec<String>,
    /// What may be lost, for people.
    pub loss: String,
}

/// The running classes that a change stops, for all or some of their users. Except for a revocation, such a change needs `force`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Impact {
    /// Their number.
    pub classes: usize,
    /// The first 100 of their rooms, as `tenant/room`.
    pub rooms: Vec<String>,
    /// The same for people.
    pub warning: String,
    /// The command that takes the change back, if there is one.
    pub undo: Option<String>,
}
