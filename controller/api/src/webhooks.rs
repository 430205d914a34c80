//! Webhooks and their deliveries.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::RoomEvent;

/// Registers a URL that receives a tenant's events.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookRequest {
    /// An `https://` or `http://` URL that `controller.outbound_allow` allows.
    pub url: String,
    /// The tenant. Default: that of the `app` token, or `default`.
    pub tenant: Option<String>,
    /// Send events in LiveKit's format, signed with the tenant's signing key of this ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub livekit_key: Option<String>,
}

/// A URL that receives a tenant's events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Webhook {
    /// Its ID.
    pub id: String,
    /// Its tenant.
    pub tenant: String,
    /// Its URL.
    pub url: String,
    /// When it was created, Unix ms.
    pub created_ms: u64,
    /// Why the leader's last request to it failed. Null after a success.
    pub error: Option<String>,
    /// It has responded with 410 Gone, and gets no events until it is enabled.
    #[serde(default)]
    pub disabled: bool,
    /// The number of events that it has not accepted within a day, which are kept for a redelivery. Only in the list.
    #[serde(default)]
    pub undelivered: u64,
    /// The ID of the key that signs its events, if those are in LiveKit's format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub livekit_key: Option<String>,
    /// The signing secret, `whsec_…`. Only in the response that creates it, and not with `livekit_key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// The path of a webhook.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct WebhookPath {
    /// The webhook's ID.
    pub id: String,
}

/// One request to a webhook.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct WebhookDelivery {
    /// Its ID. Later deliveries sort after it.
    pub id: String,
    /// When it was sent, Unix ms.
    pub at_ms: u64,
    /// How long it took, in ms.
    pub duration_ms: u64,
    /// The HTTP status. Null without a response.
    pub status: Option<u16>,
    /// Why it failed. Null after a success.
    pub error: Option<String>,
    /// Its body.
    pub event: RoomEvent,
}

/// Sends an event again.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RedeliveryRequest {
    /// The event's ID.
    pub event: String,
    /// Its room. Required unless the event is among the webhook's recent deliveries.
    pub room: Option<String>,
}

/// The events of one room that a webhook has not accepted within a day.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct UndeliveredEvents {
    /// The room.
    pub room: String,
    /// Their number.
    pub events: u64,
    /// When the retries of the last one ended, Unix ms.
    pub failed_ms: u64,
    /// Until when they are kept, Unix ms.
    pub expires_ms: u64,
    /// Their redelivery is requested, and not finished yet.
    pub redelivering: bool,
}
