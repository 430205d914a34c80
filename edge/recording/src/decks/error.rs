//! Why slides cannot be added or read.

use longspan_relay::node::ClaimError;

use crate::storage::StoreError;

/// See the [module](super).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeckError {
    /// The room has no such deck, or the deck no such page.
    #[error("the room has no such slides")]
    Unknown,
    /// The upload is malformed.
    #[error("{0}")]
    Invalid(String),
    /// A page is no image that is accepted.
    #[error("page {0} {1}")]
    Image(u32, String),
    /// The upload exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The controller refuses it.
    #[error("{0}")]
    Refused(String),
    /// Only the edge with this URL can store it.
    #[error("this edge cannot store slides; send them to {0}")]
    Elsewhere(String),
    /// The edge receives too many uploads.
    #[error(
        "this edge has reached its limit of {0} uploads at once, or the user or the tenant has its share of it; retry later"
    )]
    Busy(usize),
    /// No controller, store or other edge responds.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ClaimError> for DeckError {
    fn from(error: ClaimError) -> DeckError {
        match error {
            ClaimError::Refused { message } => DeckError::Refused(message),
            ClaimError::Unavailable(why) => DeckError::Unavailable(why),
            error => DeckError::Unavailable(error.to_string()),
        }
    }
}

impl From<StoreError> for DeckError {
    fn from(error: StoreError) -> DeckError {
        match error {
            StoreError::Missing(_) => DeckError::Unknown,
            StoreError::Failed(why) => DeckError::Unavailable(why),
        }
    }
}
