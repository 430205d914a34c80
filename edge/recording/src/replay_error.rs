//! Why a replay fails.

use longspan_relay::node::ClaimError;

use crate::storage::StoreError;

/// Why a file cannot be served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The controller does not accept the link.
    #[error("{0}")]
    Refused(String),
    /// The link has expired.
    #[error("this link has expired; request a new one")]
    Expired,
    /// The link's share does not include the file.
    #[error("this link does not include {0}")]
    NotShared(&'static str),
    /// No controller or no store responds.
    #[error("{0}")]
    Unavailable(String),
    /// The recording has no such file.
    #[error("the recording has no such file; see its manifest.json")]
    UnknownFile,
    /// No copy of a segment is intact.
    #[error("this segment is missing or damaged in the store; the playlist now omits it")]
    Damaged,
    /// The store has nothing of a finished recording.
    #[error("the files of this recording are missing in its store")]
    Missing,
    /// Its export is not ready.
    #[error("the recording has not been exported; request that, and wait until it is ready")]
    NotExported,
    /// A download is not ready. Each request converts more of it.
    #[error("the stream is being converted to H.264 and AAC ({0} %); repeat the request")]
    Converting(usize),
    /// There is no H.264 or AAC of it.
    #[error("cannot convert the stream to H.264 and AAC: {0}")]
    NotConvertible(String),
    /// A download would span parts.
    #[error("the stream's codec changes in this time; download the parts that manifest.json lists")]
    SeveralCodecs,
}

impl From<StoreError> for ReplayError {
    fn from(error: StoreError) -> ReplayError {
        match error {
            StoreError::Missing(_) => ReplayError::Damaged,
            StoreError::Failed(why) => ReplayError::Unavailable(why),
        }
    }
}

impl From<ClaimError> for ReplayError {
    fn from(error: ClaimError) -> ReplayError {
        match error {
            ClaimError::Held { .. } => ReplayError::Expired,
            ClaimError::Refused { message } => ReplayError::Refused(message),
            ClaimError::Unavailable(why) => {
                ReplayError::Unavailable(format!("the control plane cannot provide it now: {why}"))
            }
        }
    }
}
