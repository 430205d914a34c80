//! Streams that are published at this edge: claims them with a controller, and publishes their groups on
//! the node inside the edge.

mod conversion;
mod generation;
mod publications;
mod renditions;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    control::RoomState,
    ids::{Generation, Stream},
};
use longspan_relay::node::{FORGOTTEN_AFTER, Handle};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use self::generation::PublishedGeneration;
pub use self::publications::Publications;
use crate::{
    clock::wall_micros,
    drain::GoingAway,
    flv::{Ingest, IngestError, Ingested, Packet},
    media::{CatalogError, Kind, PayloadError},
    metrics::Session,
    rooms::{Room, TooMany, origin},
};

/// How long releasing a claim may take. After it the claim ends with the node's lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a publisher is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Another identity publishes the stream.
    #[error("the stream is taken: {0}")]
    Held(String),
    /// The controllers reject the claim.
    #[error("the stream is refused: {0}")]
    Refused(String),
    /// No controller answers.
    #[error("no controller answers, so nobody can begin to publish now: {0}")]
    Unavailable(String),
    /// The name is reserved.
    #[error("the stream name {0:?} is reserved: names that begin with @ are Longspan's own")]
    Reserved(String),
    /// The limit on published streams is reached.
    #[error("{limit} streams are published at this edge already, which is its limit")]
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
}

impl Refused {
    /// The reason's code in metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            Refused::Held(_) => "held",
            Refused::Refused(_) => "claim_refused",
            Refused::Unavailable(_) => "unavailable",
            Refused::Reserved(_) => "reserved_name",
            Refused::TooMany { .. } => "too_many_publishers",
            Refused::TooManyRooms(_) => "too_many_rooms",
            Refused::GoingAway(_) => "going_away",
        }
    }
}

/// Why a publisher's media is rejected. The publisher has to be disconnected.
#[derive(Debug, thiserror::Error)]
pub enum MediaError {
    /// A tag that cannot be parsed, or an unsupported codec.
    #[error(transparent)]
    Ingest(#[from] IngestError),
    /// A sample that is too large.
    #[error(transparent)]
    Payload(#[from] PayloadError),
    /// A catalog that is too large.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

/// Why a publication cannot continue unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// A newer generation has replaced it.
    Superseded(Generation),
    /// The controllers have lost it: [claim it again](Publication::reclaim).
    Forgotten,
}

/// A stream that is published at this edge, until dropped.
pub struct Publication {
    node: Handle,
    publications: Arc<Publications>,
    room: Arc<Room>,
    stream: Stream,
    identity: String,
    ingest: Ingest,
    current: PublishedGeneration,
    state: watch::Receiver<Option<Arc<RoomState>>>,
    /// Since when the controllers omit the stream.
    forgotten_since: Option<Instant>,
    released: bool,
    _session: Session,
}

impl Publication {
    /// Claims a stream for `identity`. Replaces a publication of the same identity, at any edge.
    pub async fn claim(
        node: &Handle,
        publications: &Arc<Publications>,
        room: Arc<Room>,
        stream: Stream,
        identity: &str,
        protocol: &'static str,
    ) -> Result<Publication, Refused> {
        let name = room.name();
        let current =
            PublishedGeneration::claim(node, publications, name, &stream, identity).await?;
        tracing::info!(room = %name, %stream, generation = %current.generation, protocol,
            "publishing");
        Ok(Publication {
            node: node.clone(),
            publications: publications.clone(),
            state: room.state(),
            room,
            stream,
            identity: identity.to_owned(),
            ingest: Ingest::new(),
            current,
            forgotten_since: None,
            released: false,
            _session: Session::new(protocol),
        })
    }

    /// Claims the stream again. Its media continues in the new generation.
    pub async fn reclaim(&mut self) -> Result<(), Refused> {
        let (node, room) = (&self.node, self.room.name());
        let (stream, identity) = (&self.stream, &self.identity);
        self.forgotten_since = None;
        let catalog = self.current.catalog().cloned();
        self.current =
            PublishedGeneration::claim(node, &self.publications, room, stream, identity).await?;
        tracing::warn!(%room, %stream, generation = %self.current.generation,
            "the controllers had forgotten the stream; published anew");
        if let Some(catalog) = catalog
            && let Err(error) = self.current.set_catalog(catalog, wall_micros())
        {
            tracing::warn!(%error, "a catalog that was good before is not");
        }
        Ok(())
    }

    /// Whether a newer generation is published at this edge.
    pub fn is_replaced_here(&self) -> bool {
        self.current.registration.is_superseded()
    }

    /// The current generation.
    pub fn generation(&self) -> Generation {
        self.current.generation
    }

    /// The publisher's video tracks after the first are its picture in smaller sizes.
    pub fn set_simulcast(&mut self) {
        self.ingest.set_simulcast();
    }

    /// Takes the publisher's `onMetaData`.
    pub fn metadata(&mut self, metadata: serde_json::Map<String, serde_json::Value>) {
        self.ingest.metadata(metadata);
    }

    /// Publishes a tag body. `timestamp` is in ms and wraps at 2^32; `wall` is the wall clock in µs since the
    /// Unix epoch.
    pub fn media(
        &mut self,
        kind: Kind,
        timestamp: u32,
        body: Bytes,
        wall: u64,
    ) -> Result<(), MediaError> {
        let ingested = self.ingest.media(kind, timestamp, body, wall)?;
        self.publish(ingested, wall)
    }

    /// Publishes a packet of a publisher that sends no tags. Times are as for [`media`](Publication::media).
    pub fn packet(&mut self, timestamp: u32, packet: Packet, wall: u64) -> Result<(), MediaError> {
        let ingested = self.ingest.packet(timestamp, packet, wall)?;
        self.publish(ingested, wall)
    }

    fn publish(&mut self, ingested: Vec<Ingested>, wall: u64) -> Result<(), MediaError> {
        for item in ingested {
            match item {
                Ingested::Catalog(catalog) => self.current.set_catalog(catalog, wall)?,
                Ingested::Sample(sample) => self.current.publish(sample, wall)?,
                Ingested::Rendition(name, sample) => {
                    self.current.publish_rendition(&name, sample, wall)?;
                }
            }
        }
        Ok(())
    }

    /// Waits until the publication is interrupted. Meanwhile repeats the last key frame of a camera that is
    /// off. Cancel-safe.
    pub async fn interrupted(&mut self) -> Interruption {
        loop {
            let repeat_at = self.ingest.repeat_at();
            let wait = repeat_at.map(|at| Duration::from_micros(at.saturating_sub(wall_micros())));
            tokio::select! {
                interruption = self.claim_lost() => return interruption,
                () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
            }
            let wall = wall_micros();
            if let Some(frame) = self.ingest.repeat_video(wall)
                && let Err(error) = self.current.publish(frame, wall)
            {
                tracing::warn!(%error, "a picture that was good before is not");
            }
        }
    }

    async fn claim_lost(&mut self) -> Interruption {
        let (stream, own) = (&self.stream, self.current.generation);
        let (state, forgotten_since) = (&mut self.state, &mut self.forgotten_since);
        let by_controllers = async {
            loop {
                let named = named_generation(&state.borrow_and_update(), stream);
                match named {
                    Some(newer) if newer > own => return Interruption::Superseded(newer),
                    Some(older) if older < own => {
                        let since = *forgotten_since.get_or_insert_with(Instant::now);
                        let deadline = sleep_until(since + FORGOTTEN_AFTER);
                        tokio::select! {
                            Ok(()) = state.changed() => {}
                            () = deadline => return Interruption::Forgotten,
                        }
                    }
                    _ => {
                        *forgotten_since = None;
                        if state.changed().await.is_err() {
                            // The node stops, and this edge will, too.
                            return std::future::pending().await;
                        }
                    }
                }
            }
        };
        tokio::select! {
            newest = self.current.registration.superseded() => Interruption::Superseded(newest),
            interruption = by_controllers => interruption,
        }
    }

    /// Releases the claim.
    pub async fn release(mut self) {
        self.released = true;
        let (room, generation) = (self.room.name(), self.current.generation);
        let released = self.node.release(room, &self.stream, generation);
        // Otherwise the claim ends with the node's lease.
        match timeout(RELEASE_TIMEOUT, released).await {
            Ok(Ok(())) => {}
            Ok(Err(why)) => tracing::warn!(stream = %self.stream, %why, "not given back"),
            Err(_) => tracing::warn!(stream = %self.stream, "not given back in time"),
        }
    }
}

/// The stream's generation according to the controllers; 0 if they name none. `None` before they have sent
/// the room's state.
fn named_generation(state: &Option<Arc<RoomState>>, stream: &Stream) -> Option<Generation> {
    let state = state.as_deref()?;
    Some(origin(state, stream).map_or(Generation(0), |named| named.generation))
}

impl Drop for Publication {
    fn drop(&mut self) {
        if self.released {
            return;
        }
        let (node, room, stream) = (
            self.node.clone(),
            self.room.name().clone(),
            self.stream.clone(),
        );
        let generation = self.current.generation;
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                let released = node.release(&room, &stream, generation);
                let _ = timeout(RELEASE_TIMEOUT, released).await;
            });
        }
    }
}
