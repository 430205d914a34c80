//! The authorization webhooks that edges call.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The URL at which edges ask the application whether a user may publish, play or join.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AuthWebhook {
    /// The country whose edges call it. Null: all edges whose country has none.
    pub country: Option<String>,
    /// Its URL, without the query.
    pub url: String,
    /// How long a response may take, in seconds.
    pub timeout_s: f64,
    /// Whether users are admitted while it does not respond.
    pub allow_unanswered: bool,
}

/// Creates or replaces an authorization webhook.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthWebhookRequest {
    /// An `https://` or `http://` URL that the edges can reach.
    pub url: String,
    /// The country whose edges call it (ISO 3166-1 alpha-2). Default: all edges whose country has none.
    pub country: Option<String>,
    /// How long a response may take, 0.05 to 10 seconds. Default: 2.
    pub timeout_s: Option<f64>,
    /// Admit users while it does not respond.
    #[serde(default)]
    pub allow_unanswered: bool,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}

/// Removes an authorization webhook.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveAuthWebhookRequest {
    /// Its country. Default: the webhook without one.
    pub country: Option<String>,
    /// The reason, for the audit log. At most 512 bytes.
    pub reason: Option<String>,
    /// The operator, for the audit log.
    pub owner: Option<String>,
}
