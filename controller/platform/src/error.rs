//! The error of all services.

use longspan_core::state::RequestError;
use longspan_store as store;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is malformed.
    #[error("{0}")]
    Invalid(String),
    /// It names something that does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// It conflicts with the current state, or exceeds a limit.
    #[error("{0}")]
    Refused(String),
    /// It may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Error {
        match error {
            store::Error::Invalid(_) | store::Error::Limit(_) | store::Error::Unreadable(_) => {
                Error::Refused(error.to_string())
            }
            _ => Error::Unavailable(error.to_string()),
        }
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Error {
        match error {
            RequestError::NotFound { what, .. }
            | RequestError::Refused(what)
            | RequestError::Conflict(what) => Error::Refused(what),
            RequestError::Unavailable(why) => Error::Unavailable(why),
        }
    }
}
