//! A publisher's claim on its stream: kept while controllers come and go, and released at the end.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use longspan_access::auth::Access;
use longspan_clock::unix_micros;
use longspan_proto::{
    control::RoomState,
    ids::{Generation, RoomName, Stream},
};
use longspan_relay::node::{self, ClaimError, FORGOTTEN_AFTER};
use longspan_rooms::{Room, clock::sleep_until_some, origin};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};

use super::{
    error::{End, Refused},
    generation::PublishedGeneration,
};
use crate::streams::Streams;

/// How long releasing a claim may take. After that the claim ends with the node's lease.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

type Claiming = BoxFuture<'static, Result<PublishedGeneration, Refused>>;

/// Released when dropped.
pub(super) struct Claim {
    owner: Arc<Owner>,
    pub(super) current: PublishedGeneration,
    state: watch::Receiver<Option<Arc<RoomState>>>,
    /// Since when the controllers omit the stream.
    forgotten_since: Option<Instant>,
    /// A new claim that is in flight. Media continues in the current generation meanwhile.
    reclaiming: Option<Claiming>,
    /// A generation that the controller has granted instead of a proposed one.
    granted: Generation,
    is_released: bool,
}

/// Who claims which stream.
struct Owner {
    streams: Arc<Streams>,
    room: RoomName,
    stream: Stream,
    access: Access,
}

impl Owner {
    async fn claim(
        self: Arc<Self>,
        answer: Option<Result<node::Claim, ClaimError>>,
    ) -> Result<PublishedGeneration, Refused> {
        let Streams {
            node,
            publications,
            rooms,
            ..
        } = &*self.streams;
        let claimed = PublishedGeneration::claim(
            node,
            publications,
            rooms.get(&self.room)?,
            &self.stream,
            &self.access.identity,
            answer,
        );
        let generation = claimed.await?;
        generation.extent.lock().set_publisher(&self.access);
        Ok(generation)
    }
}

impl Claim {
    /// Replaces a claim of the same identity, at any edge.
    pub(super) async fn new(
        streams: Arc<Streams>,
        room: &Room,
        stream: Stream,
        access: Access,
    ) -> Result<Claim, Refused> {
        let owner = Arc::new(Owner {
            streams,
            room: room.name().clone(),
            stream,
            access,
        });
        Ok(Claim {
            current: owner.clone().claim(None).await?,
            owner,
            state: room.state(),
            forgotten_since: None,
            reclaiming: None,
            granted: Generation(0),
            is_released: false,
        })
    }

    /// Keeps the claim until it is lost for good. If the controllers forget it or find it too low, continues in a new
    /// generation. Cancel-safe.
    pub(super) async fn keep(&mut self) -> End {
        loop {
            // The controllers may announce the new generation before they respond, so nothing else is watched.
            if let Some(reclaiming) = &mut self.reclaiming {
                let claimed = reclaiming.await;
                self.reclaiming = None;
                match claimed {
                    Ok(next) => self.continue_in(next),
                    Err(refused @ (Refused::Unavailable(_) | Refused::TooMany { .. })) => {
                        tracing::warn!(%refused, "could not reclaim the stream; will retry");
                    }
                    Err(refused) => return End::Refused(refused),
                }
            }
            let own = self.current.generation;
            let named = self.named_generation();
            let Owner {
                streams,
                room,
                stream,
                ..
            } = &*self.owner;
            if let Some(answer) = streams.node.take_overruled(room, stream, own) {
                self.granted = answer.as_ref().map_or(own, |claim| claim.generation);
                self.reclaiming = Some(self.owner.clone().claim(Some(answer)).boxed());
                continue;
            }
            if let Some(newer) = named.filter(|named| *named > own) {
                return End::Superseded { own, newer };
            }
            let is_forgotten = named.is_some_and(|named| named < own);
            self.forgotten_since =
                is_forgotten.then(|| self.forgotten_since.unwrap_or_else(Instant::now));
            tokio::select! {
                newer = self.current.registration.superseded() => return End::Superseded { own, newer },
                Ok(()) = self.state.changed() => {}
                () = self.current.transcoded.changed() => {
                    if let Err(error) = self.current.announce_transcoding(unix_micros()) {
                        return End::Media(error.into());
                    }
                }
                () = self.current.applicant.changed() => {
                    if let Err(error) = self.current.announce_transcoding(unix_micros()) {
                        return End::Media(error.into());
                    }
                }
                () = sleep_until_some(self.forgotten_since.map(|since| since + FORGOTTEN_AFTER)) => {
                    self.forgotten_since = None;
                    self.reclaiming = Some(self.owner.clone().claim(None).boxed());
                }
            }
        }
    }

    /// The stream's generation according to the controllers; 0 if they name none. `None` before they have sent the
    /// room's state.
    fn named_generation(&mut self) -> Option<Generation> {
        let state = self.state.borrow_and_update();
        let named = origin(state.as_deref()?, &self.owner.stream);
        Some(named.map_or(Generation(0), |named| named.generation))
    }

    fn continue_in(&mut self, next: PublishedGeneration) {
        let previous = std::mem::replace(&mut self.current, next);
        let Owner { room, stream, .. } = &*self.owner;
        tracing::warn!(%room, %stream, generation = %self.current.generation,
            "reclaimed a stream that the controllers had lost");
        if let Some(catalog) = previous.catalog()
            && let Err(error) = self.current.set_catalog(catalog.clone(), unix_micros())
        {
            tracing::warn!(%error, "could not publish the catalog in the new generation");
        }
    }

    /// Releases the claim in a task. `None` if that has happened already.
    pub(super) fn release(&mut self) -> Option<JoinHandle<()>> {
        if std::mem::replace(&mut self.is_released, true) {
            return None;
        }
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        let (owner, mut generation) = (
            self.owner.clone(),
            self.current.generation.max(self.granted),
        );
        let reclaiming = self.reclaiming.take();
        let release = async move {
            if let Some(reclaiming) = reclaiming
                && let Ok(next) = reclaiming.await
            {
                generation = next.generation;
            }
            let Owner {
                streams,
                room,
                stream,
                ..
            } = &*owner;
            match timeout(
                RELEASE_TIMEOUT,
                streams.node.release(room, stream, generation),
            )
            .await
            {
                Ok(Ok(())) => {}
                Ok(Err(why)) => {
                    tracing::warn!(%room, %stream, %why, "could not release the stream")
                }
                Err(_) => tracing::warn!(%room, %stream, "releasing the stream timed out"),
            }
        };
        Some(self.owner.streams.tasks.spawn_on(release, &runtime))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.release();
    }
}
