//! Tenants, their signing keys, and API tokens.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::{Mode, RequestedPolicy};

/// A customer of the operator, with its own rooms and keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Tenant {
    /// Its name.
    pub tenant: String,
    /// When it was created, Unix ms. 0 for `default`, which always exists.
    pub created_ms: u64,
    /// Its quotas.
    pub quotas: Quotas,
    /// The default policy of its rooms.
    pub policy: Option<RequestedPolicy>,
    /// Whether its classes begin without the messages and state of the class that has ended.
    #[serde(default)]
    pub start_empty: bool,
    /// Whether LiveKit's sessions continue after their tokens have expired.
    #[serde(default)]
    pub livekit_refresh: bool,
    /// Whether LiveKit's clients share public chat and captions with their rooms' messages, which are stored.
    #[serde(default)]
    pub livekit_chat: bool,
    /// The home region of its rooms. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// What it uses now. Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<TenantUsage>,
    /// The classes that the requested change stops. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<crate::Impact>,
}

/// What a tenant may use at the same time. Null: unlimited. A quota refuses new sessions, and ends none.
// Also part of a stored record, `platform/tenants/{tenant}/tenant`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Quotas {
    /// Rooms in use.
    pub rooms: Option<u32>,
    /// Published streams.
    pub publishers: Option<u32>,
    /// Participants in all rooms. Publishers and room administrators are admitted beyond it.
    pub viewers: Option<u32>,
    /// Mbit/s to and from users. Publishers and room administrators are admitted beyond it.
    pub mbps: Option<f64>,
    /// Video renditions that are being transcoded. Omitted if it is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transcodes: Option<u32>,
    /// The size of all slides, in MB. Omitted if it is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slides_mb: Option<u32>,
    /// Exports that run at once. Further ones wait; 0 refuses them. Omitted if it is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exports: Option<u32>,
}

/// What a tenant uses, in the units of its quotas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TenantUsage {
    /// Rooms in use.
    pub rooms: u32,
    /// Published streams.
    pub publishers: u32,
    /// Participants in all rooms.
    pub viewers: u32,
    /// Mbit/s to and from users.
    pub mbps: f64,
    /// Video renditions that are being transcoded.
    #[serde(default)]
    pub transcodes: u32,
    /// Exports that are running.
    #[serde(default)]
    pub exports: u32,
}

/// The path of a tenant.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct TenantPath {
    /// The tenant's name.
    pub tenant: String,
}

/// Creates or changes a tenant. Omitted settings keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantRequest {
    /// The name of a new tenant. Only for creation.
    pub tenant: Option<String>,
    /// The quotas to set.
    pub quotas: Option<QuotaChange>,
    /// The quotas to remove: `rooms`, `publishers`, `viewers`, `mbps`, `transcodes`, `slides_mb` or `exports`.
    pub unlimited: Option<Vec<String>>,
    /// Changes of the default policy of its rooms.
    pub policy: Option<PolicySettings>,
    /// Remove the default policy first.
    #[serde(default)]
    pub reset_policy: bool,
    /// The default of `start_empty` for its rooms. Classes start empty unless it is set to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_empty: Option<bool>,
    /// Whether LiveKit's sessions continue after their tokens have expired. A new tenant has `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub livekit_refresh: Option<bool>,
    /// Whether LiveKit's clients share public chat and captions with their rooms' messages, which are stored. A new tenant has `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub livekit_chat: Option<bool>,
    /// The region that gets the message logs of its rooms. Existing logs stay where they are. Empty removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
    /// Change nothing, and only report the `impact`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// New quotas. Omitted ones keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaChange {
    /// Rooms in use.
    pub rooms: Option<u32>,
    /// Published streams.
    pub publishers: Option<u32>,
    /// Participants in all rooms.
    pub viewers: Option<u32>,
    /// Mbit/s to and from users.
    pub mbps: Option<f64>,
    /// Video renditions that are being transcoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transcodes: Option<u32>,
    /// The size of all slides, in MB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slides_mb: Option<u32>,
    /// Exports that run at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exports: Option<u32>,
}

/// Message retention and routing. Omitted settings keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicySettings {
    /// Retain at most this many messages.
    pub messages: Option<u64>,
    /// Retain at most this many bytes of messages.
    pub bytes: Option<u64>,
    /// Retain messages for at most this many seconds.
    pub age_s: Option<f64>,
    /// The latency budget.
    pub mode: Option<Mode>,
    /// The only countries in which a room's data may be (ISO 3166-1 alpha-2). Empty allows all.
    pub residency: Option<Vec<String>>,
    /// What the residency applies to. Default in a request that names countries: `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub residency_scope: Option<crate::ResidencyScope>,
    /// Lock or unlock the residency. An `app` token can do neither, and cannot widen a locked one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_residency: Option<bool>,
    /// Accept a residency that stops running classes, or whose countries lack nodes: three relays and an edge, or with the
    /// scope `media` one relay.
    #[serde(default)]
    pub force: bool,
}

/// Removes a tenant.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveTenantRequest {
    /// Also if it has rooms in use, keys or API tokens. Its rooms are ended, and its credentials revoked.
    #[serde(default)]
    pub force: bool,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// A change that edges enforce.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Applied {
    /// The edges that have not confirmed it. They enforce it when they reach a controller again.
    pub unreached: Vec<UnreachedEdge>,
}

/// An edge that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnreachedEdge {
    /// Its name.
    pub edge: String,
    /// Why.
    pub reason: String,
}

/// A key that signs users' access tokens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SigningKey {
    /// Its ID.
    pub id: String,
    /// The only tenant that it signs for. Null: all tenants, unless it is revoked.
    pub tenant: Option<String>,
    /// What it consists of.
    pub kind: KeyKind,
    /// When it was created or its file was changed, Unix ms.
    pub created_ms: u64,
    /// What a token's `kid` or `iss` can name.
    pub kids: Vec<String>,
    /// The URL of a key set, without its query.
    pub jwks_url: Option<String>,
    /// The controllers whose key files contain it.
    pub files: Vec<String>,
    /// Whether its tokens may call LiveKit's server API.
    #[serde(default)]
    pub server_api: bool,
    /// What an operator should do about it.
    pub warnings: Vec<String>,
}

string_enum! {
    /// The kind of a signing key.
    KeyKind {
        /// A shared secret, for HS256.
        Secret = "secret",
        /// A public key, for RS256, ES256 or EdDSA.
        PublicKey = "public_key",
        /// Public keys that are fetched from a URL.
        Jwks = "jwks",
        /// A revoked key whose ID stays reserved, because key files may still contain it.
        Revoked = "revoked",
    }
}

/// Creates a signing key. Without `public_key` and `jwks_url` it is a new secret for HS256.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SigningKeyRequest {
    /// Its tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// Its ID, unique among all tenants; only administrators may choose it. Default: a random one.
    pub id: Option<String>,
    /// An RSA, P-256 or Ed25519 public key, as PEM (`BEGIN PUBLIC KEY`) or as a JWK.
    pub public_key: Option<String>,
    /// The `kid` in tokens of `public_key`. Default: the JWK's, or the key's ID.
    pub kid: Option<String>,
    /// The URL of a JSON Web Key Set.
    pub jwks_url: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// A new signing key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewSigningKey {
    /// Its ID.
    pub id: String,
    /// Its tenant.
    pub tenant: String,
    /// The secret for HS256, to be used as it is. It is shown only once.
    pub secret: Option<String>,
    /// The edges that do not have the key yet.
    pub unreached: Vec<UnreachedEdge>,
}

/// Binds a key from a key file to one tenant, or to all.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BindRequest {
    /// The only tenant that it signs for from now on. Required without `all_tenants`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// It signs for all tenants, until it is bound to one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_tenants: bool,
    /// It is accepted, and has no effect.
    #[serde(default)]
    pub force: bool,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Changes a signing key.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeySettings {
    /// Whether its tokens may call LiveKit's server API. Requires a secret that belongs to a tenant.
    pub server_api: bool,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

string_enum! {
    /// What an API token may do.
    ApiRole {
        /// Read nodes, links and capacity, but no data of users.
        Monitor = "monitor",
        /// Read the state of the backbone and of all tenants, including attendance.
        Viewer = "viewer",
        /// Also change nodes, links, routes and rooms.
        Operator = "operator",
        /// Everything, including tenants and credentials.
        Admin = "admin",
        /// Manage the rooms, keys and webhooks of one tenant.
        App = "app",
    }
}

/// A named token for this API.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ApiToken {
    /// Its name. The audit log records it as `token:NAME`.
    pub name: String,
    /// Its role.
    pub role: ApiRole,
    /// The tenant of an `app` token.
    pub tenant: Option<String>,
    /// When it was created, Unix ms.
    pub created_ms: u64,
    /// When it expires, Unix ms.
    pub expires_ms: Option<u64>,
    /// Its limit of requests per second. Null: none.
    pub rate_limit: Option<u32>,
    /// The token. Only in the response to its creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// Creates an API token.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiTokenRequest {
    /// Its name: lowercase letters, digits and hyphens.
    pub name: String,
    /// Its role.
    pub role: ApiRole,
    /// Its tenant. Required for `app`, and not allowed otherwise.
    pub tenant: Option<String>,
    /// It expires after this many seconds. Default: never.
    pub ttl_s: Option<f64>,
    /// Requests per second, 1 to 100000, averaged over 10 s. Further ones get 429. Default: no limit.
    pub rate_limit: Option<u32>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}
