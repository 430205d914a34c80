//! How a peer can break the protocol of fragments.

use longspan_proto::wire;

/// The connection must be closed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Bytes that are no datagram or no record.
    #[error(transparent)]
    Wire(#[from] wire::Error),
    /// Parts that do not fit together.
    #[error("{0}")]
    Contradiction(&'static str),
    /// Much was begun and not completed.
    #[error("more than {limit} bytes of incomplete {what}")]
    TooMuch {
        /// Blocks or groups.
        what: &'static str,
        /// In bytes.
        limit: usize,
    },
}
