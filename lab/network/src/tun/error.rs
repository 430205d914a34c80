//! Errors of a lab.

use std::io;

use longspan_proto::ids::NodeId;

/// Why a lab or one of its hosts failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The system lacks something; the text says what, and how to get it.
    #[error("{0}")]
    Missing(String),
    /// The world cannot be emulated.
    #[error("{0}")]
    World(String),
    /// An unknown host.
    #[error("host {name} not found; available hosts: {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The existing names.
        known: String,
    },
    /// A system call for a host failed.
    #[error("host {host}: {source}")]
    Host {
        /// Which.
        host: NodeId,
        /// Why.
        source: io::Error,
    },
    /// A program cannot be started.
    #[error("cannot start {program} in host {host}: {source}")]
    Program {
        /// Where.
        host: NodeId,
        /// Which.
        program: String,
        /// Why.
        source: io::Error,
    },
}

impl Error {
    pub(super) fn host(host: &NodeId, source: io::Error) -> Error {
        Error::Host {
            host: host.clone(),
            source,
        }
    }

    pub(super) fn program(host: &NodeId, program: &str, source: io::Error) -> Error {
        Error::Program {
            host: host.clone(),
            program: program.to_owned(),
            source,
        }
    }
}
