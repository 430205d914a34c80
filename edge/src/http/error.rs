//! The JSON form of errors.

use axum::{
    Json,
    extract::rejection::PathRejection,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_access::auth::Denied;
use longspan_proto::ids::NameError;
use longspan_rooms::{TooMany, drain::GoingAway, metrics::rejected};
use longspan_streams::{publish::Refused, subscribe::WatchError};
use serde::Serialize;
use utoipa::{IntoResponses, ToSchema};

/// After how many seconds a client may ask again: an edge that restarts is back, or others know that it is gone.
const RETRY_AFTER_S: &str = "2";
/// The same at an overloaded edge: a refusal costs as much CPU time as serving a viewer for a second.
const RETRY_OVERLOADED_AFTER_S: &str = "10";

/// In the extensions of a response: the URL of the edge that serves what this one refuses.
#[derive(Debug, Clone)]
pub(super) struct Elsewhere(pub(super) String);

/// In the extensions of a response: this edge has reached a limit that another one may not have, or is outside the
/// room's residency.
#[derive(Debug, Clone)]
pub(super) struct Full;

/// The errors that are [`Full`]. Not `too_many_rooms`: the room's residency is unknown then.
const FULL: [&str; 6] = [
    "outside_residency",
    "overloaded",
    "too_many_viewers",
    "too_many_streams",
    "too_many_publishers",
    "too_many_connecting",
];

/// An error response. Counted by its slug when it is sent.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Error, description = "An error.")]
pub(crate) struct ApiError {
    #[serde(skip)]
    status: StatusCode,
    /// A stable code for programs.
    error: &'static str,
    /// An explanation for people.
    message: String,
    /// The limit that was exceeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<usize>,
    /// With `not_started`: the room's start time, Unix ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    starts_ms: Option<u64>,
    /// URLs of other edges to use instead, the nearest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    alternatives: Option<Vec<String>>,
}

/// The error responses of an operation in the OpenAPI document.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "only describes responses")]
pub(super) enum Errors {
    /// The request, its token or its stream key is rejected
    #[response(status = "4XX")]
    Client(ApiError),
    /// The edge is full or draining, or the stream or a controller does not respond
    #[response(status = "5XX")]
    Server(ApiError),
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, error: &'static str, message: String) -> ApiError {
        ApiError {
            status,
            error,
            message,
            limit: None,
            starts_ms: None,
            alternatives: None,
        }
    }

    pub(crate) fn slug(&self) -> &'static str {
        self.error
    }

    pub(crate) fn with_limit(self, limit: usize) -> ApiError {
        ApiError {
            limit: Some(limit),
            ..self
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        rejected(self.error);
        let nearest = self.alternatives.iter().flatten().next().cloned();
        let mut response = (self.status, Json(&self)).into_response();
        let headers = response.headers_mut();
        // A retry must not get a cached error.
        let no_store = HeaderValue::from_static("no-store");
        headers.insert(header::CACHE_CONTROL, no_store);
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            let seconds = match self.error {
                "overloaded" => RETRY_OVERLOADED_AFTER_S,
                _ => RETRY_AFTER_S,
            };
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static(seconds));
        }
        if FULL.contains(&self.error) {
            response.extensions_mut().insert(Full);
        }
        if let Some(nearest) = nearest {
            response.extensions_mut().insert(Elsewhere(nearest));
        }
        response
    }
}

impl From<NameError> for ApiError {
    fn from(error: NameError) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "invalid_name", error.to_string())
    }
}

impl From<PathRejection> for ApiError {
    fn from(rejection: PathRejection) -> ApiError {
        ApiError::new(
            StatusCode::BAD_REQUEST,
            "invalid_path",
            rejection.body_text(),
        )
    }
}

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> ApiError {
        let status = match denied {
            Denied::TooManyRooms(error) => return error.into(),
            Denied::Missing
            | Denied::UnknownKey
            | Denied::Expired
            | Denied::Invalid(_)
            | Denied::KeyInvalid(_) => StatusCode::UNAUTHORIZED,
            Denied::RoomEnded
            | Denied::NotStarted { .. }
            | Denied::PreviousClassRunning
            | Denied::UnscheduledClass
            | Denied::Removed
            | Denied::Banned { .. }
            | Denied::Muted
            | Denied::StreamStopped
            | Denied::Residency { .. }
            | Denied::Forbidden(_)
            | Denied::Refused(_)
            | Denied::KeyMismatch { .. } => StatusCode::FORBIDDEN,
            Denied::RoomFull { .. } | Denied::Quota { .. } => StatusCode::TOO_MANY_REQUESTS,
            Denied::Unanswered
            | Denied::Overloaded
            | Denied::TooManyConnections { .. }
            | Denied::KeysUnavailable
            | Denied::SettingsUnavailable(_)
            | Denied::KeyUnchecked(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        let mut error = ApiError::new(status, denied.slug(), denied.to_string());
        if let Denied::NotStarted { starts_ms, .. } = denied {
            error.starts_ms = Some(starts_ms);
        }
        error
    }
}

impl From<GoingAway> for ApiError {
    fn from(away: GoingAway) -> ApiError {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        let refused = ApiError::new(status, "going_away", away.to_string());
        ApiError {
            alternatives: Some(away.alternatives),
            ..refused
        }
    }
}

impl From<TooMany> for ApiError {
    fn from(error: TooMany) -> ApiError {
        WatchError::from(error).into()
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> ApiError {
        let status = match refused {
            Refused::Denied(denied) => return denied.into(),
            Refused::GoingAway(away) => return away.into(),
            Refused::TooManyRooms(error) => return error.into(),
            Refused::Held(_) | Refused::Replaced => StatusCode::CONFLICT,
            Refused::Refused(_) | Refused::Reserved(_) => StatusCode::FORBIDDEN,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError::new(status, refused.slug(), refused.to_string())
    }
}

impl From<WatchError> for ApiError {
    fn from(error: WatchError) -> ApiError {
        let (status, limit) = match error {
            WatchError::Denied(denied) => return denied.into(),
            WatchError::GoingAway(away) => return away.into(),
            WatchError::UnknownStream { .. } | WatchError::UnknownTrack { .. } => {
                (StatusCode::NOT_FOUND, None)
            }
            WatchError::Encrypted => (StatusCode::CONFLICT, None),
            WatchError::Private => (StatusCode::FORBIDDEN, None),
            WatchError::Silent { .. } => (StatusCode::GATEWAY_TIMEOUT, None),
            WatchError::Unavailable { .. } | WatchError::Stopping => {
                (StatusCode::SERVICE_UNAVAILABLE, None)
            }
            WatchError::TooManyViewers { limit }
            | WatchError::TooManyStreams { limit }
            | WatchError::TooManyTranscodes { limit }
            | WatchError::TooManyRooms(TooMany { limit }) => {
                (StatusCode::SERVICE_UNAVAILABLE, Some(limit))
            }
        };
        let refused = ApiError::new(status, error.slug(), error.to_string());
        ApiError { limit, ..refused }
    }
}
