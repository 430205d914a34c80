//! Join tokens and stream keys. A secret is only returned when it is created.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Role;

/// Creates a join token. A region that Longspan does not know needs `country`, `lat` and `lon`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinTokenRequest {
    /// The role of the joining machine.
    pub role: Role,
    /// A cloud region, a city, or any name.
    pub region: String,
    /// ISO 3166-1 alpha-2.
    pub country: Option<String>,
    /// The city, for display.
    pub city: Option<String>,
    /// Latitude in degrees.
    pub lat: Option<f64>,
    /// Longitude in degrees.
    pub lon: Option<f64>,
    /// The seconds until it expires, at most 30 days. Default: 3600.
    pub ttl_s: Option<f64>,
    /// How many machines can use it, at most 1000. Default: 1.
    pub uses: Option<u32>,
    /// The edges that join with it leave the node list by themselves when they are gone. Default: false.
    pub ephemeral: Option<bool>,
    /// The seconds that an ephemeral edge is down before it is removed, at most 30 days. Default: 600.
    pub remove_after_s: Option<f64>,
    /// Confines the edges that join with it to this tenant. They are on no public list and hold no secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Up to 16 public addresses or CIDR blocks whose users of `tenant` are sent to those edges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serves: Vec<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// A new join token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewJoinToken {
    /// Its ID.
    pub id: String,
    /// The secret for `longspan join --token`.
    pub token: String,
    /// The controller's URL for `longspan join`.
    pub controller: String,
    /// The role of the joining machine.
    pub role: Role,
    /// The location of the joining machine.
    pub place: Place,
    /// How many machines can use it.
    pub uses: u32,
    /// The seconds until it expires.
    pub ttl_s: u64,
}

/// The location of a node.
// Also part of the stored records `join-tokens/{id}` and `members/{id}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Place {
    /// The region.
    pub region: String,
    /// ISO 3166-1 alpha-2.
    pub country: String,
    /// The city, for display.
    pub city: String,
    /// Latitude in degrees.
    pub lat: f64,
    /// Longitude in degrees.
    pub lon: f64,
}

/// A join token, without its secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JoinToken {
    /// Its ID.
    pub id: String,
    /// Whether it can be used.
    pub state: CredentialState,
    /// The role of the joining machine.
    pub role: Role,
    /// The region of the joining machine.
    pub region: String,
    /// How many more machines can use it.
    pub uses_left: u32,
    /// When it expires, Unix ms.
    pub ends_ms: u64,
    /// The nodes that joined with it.
    pub used_by: Vec<String>,
    /// Set if its edges are ephemeral: the seconds that they are down before they are removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove_after_s: Option<u64>,
    /// Set if its edges are confined to a tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The CIDR blocks whose users are sent to those edges.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serves: Vec<String>,
}

string_enum! {
    /// Whether a join token or a stream key can be used.
    CredentialState {
        /// Active.
        Active = "open",
        /// A join token with no uses left.
        Used = "used",
        /// Expired.
        Expired = "ended",
    }
}

/// Creates a stream key.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StreamKeyRequest {
    /// The room.
    pub room: String,
    /// The only stream that the key can publish.
    pub stream: String,
    /// The publisher's identity, at most 256 bytes.
    pub identity: String,
    /// The room's tenant. Default: `default`.
    pub tenant: Option<String>,
    /// The seconds until it expires. Default: it does not expire.
    pub ttl_s: Option<f64>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// What a stream key allows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamGrant {
    /// The room's tenant.
    pub tenant: String,
    /// The room.
    pub room: String,
    /// The stream.
    pub stream: String,
    /// The publisher's identity.
    pub identity: String,
}

/// A new stream key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewStreamKey {
    /// Its ID.
    pub id: String,
    /// The secret for the encoder.
    pub key: String,
    /// What it allows.
    #[serde(flatten)]
    pub grant: StreamGrant,
    /// The seconds until it expires. Null if it does not.
    pub ttl_s: Option<f64>,
}

/// A stream key, without its secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StreamKey {
    /// Its ID.
    pub id: String,
    /// Whether it can be used.
    pub state: CredentialState,
    /// What it allows.
    #[serde(flatten)]
    pub grant: StreamGrant,
    /// When it was created, Unix ms.
    pub made_ms: u64,
    /// When it expires, Unix ms. Null if it does not.
    pub ends_ms: Option<u64>,
}

/// Revokes a join token or a stream key.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RevokeRequest {
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// A join token or a stream key was revoked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Revoked {
    /// Its ID.
    pub id: String,
    /// Always true.
    pub revoked: bool,
}

/// Whom a token stands for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// Its role. That of the admin token is `admin`.
    pub role: String,
    /// The only tenant that it reaches. Null: all.
    pub tenant: Option<String>,
}
