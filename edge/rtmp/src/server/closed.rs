//! Why the edge closes a connection.

use std::{io, time::Duration};

use crate::Error;

#[derive(Debug, thiserror::Error)]
pub(super) enum Closed {
    #[error("{0}")]
    Protocol(#[from] Error),
    #[error("connection: {0}")]
    Io(#[from] io::Error),
    #[error("the client sent no publish or play command in time")]
    Setup,
    #[error("the client accepted no data for {0:?}")]
    Stalled(Duration),
    #[error("rejected: {message}")]
    Rejected { slug: &'static str, message: String },
}

impl Closed {
    /// The reason in metrics. A lost connection is not counted.
    pub(super) fn slug(&self) -> Option<&'static str> {
        match self {
            Closed::Protocol(_) => Some("rtmp_protocol"),
            Closed::Io(_) => None,
            Closed::Setup => Some("rtmp_setup_timeout"),
            Closed::Stalled(_) => Some("stalled"),
            Closed::Rejected { slug, .. } => Some(slug),
        }
    }
}
