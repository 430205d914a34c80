//! Error responses.

use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use longspan_api::{ErrorCode, ErrorResponse};

use longspan_core::state::RequestError;
use longspan_platform::{self as platform};

/// The result of a handler.
pub type Reply<T> = Result<Json<T>, Failure>;

/// An error response with its status.
#[derive(Debug)]
pub struct Failure {
    pub status: StatusCode,
    pub body: ErrorResponse,
}

impl Failure {
    pub fn new(status: StatusCode, error: ErrorCode, message: impl ToString) -> Failure {
        let (message, leader) = (message.to_string(), None);
        let body = ErrorResponse {
            error,
            message,
            leader,
        };
        Failure { status, body }
    }

    pub fn bad(message: impl ToString) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, ErrorCode::BadRequest, message)
    }

    pub fn not_found(message: impl ToString) -> Failure {
        Failure::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, message)
    }

    pub fn conflict(error: ErrorCode, message: impl ToString) -> Failure {
        Failure::new(StatusCode::CONFLICT, error, message)
    }

    pub fn unavailable(message: impl ToString) -> Failure {
        Failure::new(
            StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Unavailable,
            message,
        )
    }
}

impl From<RequestError> for Failure {
    fn from(why: RequestError) -> Failure {
        match why {
            RequestError::NotFound { what, near } => {
                let hint = near.map(|near| format!(" (did you mean {near}?)"));
                Failure::not_found(format!("{what}{}", hint.unwrap_or_default()))
            }
            RequestError::Refused(why) | RequestError::Conflict(why) => {
                Failure::conflict(ErrorCode::Refused, why)
            }
            RequestError::Unavailable(why) => Failure::unavailable(why),
        }
    }
}

impl From<platform::Error> for Failure {
    fn from(why: platform::Error) -> Failure {
        match why {
            platform::Error::Invalid(_) => Failure::bad(why),
            platform::Error::NotFound(_) => Failure::not_found(why),
            platform::Error::Refused(_) => Failure::conflict(ErrorCode::Refused, why),
            platform::Error::Unavailable(_) => Failure::unavailable(why),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.body)).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, scheme);
        } else if self.status == StatusCode::TOO_MANY_REQUESTS {
            // Every rate limit admits a request each second.
            response.headers_mut().insert(header::RETRY_AFTER, 1.into());
        }
        response
    }
}
