//! Errors.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ErrorResponse {
    /// A stable code for programs.
    pub error: ErrorCode,
    /// An explanation for people.
    pub message: String,
    /// The leader's URL, if this controller is a follower that cannot forward to it. Repeat the request there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

string_enum! {
    /// The kind of an error, with its HTTP status.
    ErrorCode {
        /// 400: the request is invalid. 413: its body is too large.
        BadRequest = "bad_request",
        /// 401: the token is missing, wrong or expired.
        Unauthorized = "unauthorized",
        /// 403: the token's role does not allow the operation, or it is for another tenant or room.
        Forbidden = "forbidden",
        /// 404: the route or the named object does not exist.
        NotFound = "not_found",
        /// 405: the route does not support the method.
        MethodNotAllowed = "method_not_allowed",
        /// 409: the request conflicts with the current state, or fails a safety check.
        Refused = "refused",
        /// 409: the controller has no certificate authority, so nodes cannot join.
        NoCaKey = "no_ca_key",
        /// 409: the embedded store supports only one controller.
        OneController = "one_controller",
        /// 409: the limit of stream keys is reached.
        TooManyStreamKeys = "too_many_stream_keys",
        /// 429: the API token has exceeded its rate limit. Retry after the seconds in `Retry-After`.
        RateLimited = "rate_limited",
        /// 503: the leader or the store is unreachable.
        Unavailable = "unavailable",
    }
}
