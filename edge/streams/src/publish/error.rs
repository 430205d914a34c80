//! Why a publisher is rejected or disconnected.

use std::time::Duration;

use longspan_access::auth::Denied;
use longspan_media::{CatalogError, IngestError, PayloadError, flv::BodyError};
use longspan_proto::ids::Generation;
use longspan_rooms::{TooMany, drain::GoingAway};

/// Why a stream cannot be claimed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Another identity publishes the stream.
    #[error("the stream is in use: {0}")]
    Held(String),
    /// The encoder was replaced, and reconnects while its successor publishes.
    #[error(
        "another encoder with the same identity took over the stream; stop it to publish from this one"
    )]
    Replaced,
    /// The controllers reject the claim.
    #[error("the controller rejected the stream: {0}")]
    Refused(String),
    /// No controller responds.
    #[error("cannot start publishing because no controller responds: {0}")]
    Unavailable(String),
    /// The name is reserved.
    #[error("the stream name {0:?} is reserved: names must not start with @")]
    Reserved(String),
    /// The limit on published streams is reached.
    #[error(
        "this edge has reached its limit of {limit} publishers (limits.publishers), or the user or the tenant has its share of it"
    )]
    TooMany {
        /// The limit.
        limit: usize,
    },
    /// The limit on rooms is reached.
    #[error(transparent)]
    TooManyRooms(#[from] TooMany),
    /// The edge is draining.
    #[error(transparent)]
    GoingAway(#[from] GoingAway),
    /// The permit is for something else.
    #[error(transparent)]
    Denied(#[from] Denied),
}

impl Refused {
    /// The error's code in responses and metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            Refused::Held(_) => "held",
            Refused::Replaced => "replaced",
            Refused::Refused(_) => "claim_refused",
            Refused::Unavailable(_) => "unavailable",
            Refused::Reserved(_) => "reserved_name",
            Refused::TooMany { .. } => "too_many_publishers",
            Refused::TooManyRooms(_) => "too_many_rooms",
            Refused::GoingAway(_) => "going_away",
            Refused::Denied(denied) => denied.slug(),
        }
    }
}

/// Why a publisher's media is rejected.
#[derive(Debug, thiserror::Error)]
pub enum MediaError {
    /// An FLV tag that cannot be parsed, or an unsupported codec.
    #[error(transparent)]
    Tag(#[from] BodyError),
    /// An invalid decoder config, or too many tracks.
    #[error(transparent)]
    Ingest(#[from] IngestError),
    /// A sample that is too large.
    #[error(transparent)]
    Payload(#[from] PayloadError),
    /// A catalog that is too large.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

/// Why a publisher must be disconnected.
#[derive(Debug, thiserror::Error)]
pub enum End {
    /// A later claim has started a newer generation.
    #[error(
        "another connection took over the stream (generation {newer}; this was generation {own})"
    )]
    Superseded {
        /// The publisher's generation.
        own: Generation,
        /// The one that replaces it.
        newer: Generation,
    },
    /// A later claim was rejected: that of a takeover, or one that replaces a claim which the controllers lost.
    #[error(transparent)]
    Refused(Refused),
    /// Its token or stream key has expired, or the room's control ends it.
    #[error(transparent)]
    Denied(Denied),
    /// Its stream key was revoked.
    #[error("{0}")]
    Revoked(String),
    /// It sent nothing for too long.
    #[error("the publisher sent nothing for {0:?}")]
    Idle(Duration),
    /// It sent invalid media.
    #[error(transparent)]
    Media(#[from] MediaError),
    /// The edge is stopping, or was revoked.
    #[error("this edge is stopping; publish to another one")]
    Stopping,
}

impl End {
    /// The reason's code in metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            End::Superseded { .. } => "superseded",
            End::Refused(refused) => refused.slug(),
            End::Denied(denied) => denied.slug(),
            End::Revoked(_) => "stream_key_revoked",
            End::Idle(_) => "publisher_idle",
            End::Media(_) => "media",
            End::Stopping => "stopping",
        }
    }
}
