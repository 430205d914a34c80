//! The backbone version: `/version`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Role;

/// The backbone's version, and what keeps it from rising.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackboneVersion {
    /// The version, such as `0.9`. It never falls, and older nodes are refused.
    pub version: String,
    /// The version of the leader's release, to which it will rise.
    pub target: String,
    /// Null unless an operator holds the version.
    pub hold: Option<VersionHold>,
    /// The controllers and nodes whose release is older than the target, also those that are down or were refused.
    pub behind: Vec<OlderNode>,
    /// The keys from key files that sign for all tenants now, and would sign only for `default` at the target. While there are
    /// several tenants, the version waits until each is bound. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unbound_keys: Vec<String>,
}

/// An operator keeps the backbone's version from rising.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VersionHold {
    /// Who holds it.
    pub owner: String,
    /// The operator's reason.
    pub reason: String,
    /// Since when, Unix ms.
    pub since_ms: u64,
}

/// A controller or node that has to be upgraded or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OlderNode {
    /// Its name.
    pub name: String,
    /// Its role.
    pub kind: Role,
    /// The release that it announced last.
    pub release: String,
    /// Whether it has a session with the leader. Null for a controller.
    pub is_up: Option<bool>,
}

/// Holds or releases the backbone's version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VersionRequest {
    /// The reason for the audit log. A hold needs one.
    pub reason: Option<String>,
    /// Who makes the change.
    pub owner: Option<String>,
}
