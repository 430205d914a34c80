//! Admits a publisher that has yet to connect. It must not replace a live publisher before it has media: it may never
//! connect.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_access::auth::Verb;
use longspan_rooms::{Permit, origin};
use longspan_task::silence;
use tokio::time::timeout;

use super::{
    error::{End, Refused},
    publisher::{Options, Publisher, rights},
};
use crate::{key_frame, streams::Streams};

/// How long the publisher's edge may take to confirm its identity: two round trips between continents. One that takes
/// longer has probably failed, so there is no publisher to protect.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// A publisher that has passed every check that is possible before it connects.
pub enum Admitted {
    /// The stream is claimed.
    Claimed(Box<Publisher>),
    /// The same identity publishes the stream, and continues for now.
    Takeover(Box<Takeover>),
}

/// A claim that waits for its publisher's media. Dropping it changes nothing.
pub struct Takeover {
    streams: Arc<Streams>,
    permit: Permit,
    options: Options,
}

impl Streams {
    /// Like [`publish`](Streams::publish), with the same refusals, but postpones the replacement of a live publisher.
    pub fn admit_publisher(
        self: &Arc<Self>,
        permit: Permit,
        options: Options,
    ) -> BoxFuture<'_, Result<Admitted, Refused>> {
        Box::pin(async move {
            // Without a controller or a snapshot the claim would fail later, when the client has left its old session.
            let can_claim = self.node.has_controller() || self.node.knowledge().check().is_ok();
            if !(can_claim && self.is_publishing(&permit).await?) {
                let publisher = self.publish(permit, options).await?;
                return Ok(Admitted::Claimed(Box::new(publisher)));
            }
            rights(&permit, options.source)?;
            self.rooms.admission.admit_publisher(permit.protocol)?;
            self.admit_unless_saturated(&permit)?;
            if options.reconnects {
                let (stream, room) = (
                    permit.stream(Verb::Publish)?,
                    self.rooms.get(&permit.access.room)?,
                );
                let (encoder, identity) = (
                    self.rivals.encoder(&permit, stream),
                    &permit.access.identity,
                );
                (self
                    .rivals
                    .admit(&encoder, &self.node, &room, stream, identity))
                .await?;
            }
            drop(
                self.publications
                    .reserve(&permit.access.room.tenant, permit.user())?,
            );
            Ok(Admitted::Takeover(Box::new(Takeover {
                streams: self.clone(),
                permit,
                options,
            })))
        })
    }

    /// Whether the permit's identity is known to publish its stream. A room's state names only the publisher's edge.
    async fn is_publishing(&self, permit: &Permit) -> Result<bool, Refused> {
        let (room, identity) = (&permit.access.room, &permit.access.identity);
        let stream = (room.clone(), permit.stream(Verb::Publish)?.clone());
        let state = self.rooms.get(room)?.state().borrow().clone();
        Ok(match state.and_then(|state| origin(&state, &stream.1)) {
            Some(origin) if origin.node != *self.node.id() => {
                let confirmed = key_frame::is_published_by(&self.node, &stream, &origin, identity);
                matches!(timeout(CONFIRM_TIMEOUT, confirmed).await, Ok(Ok(true)))
            }
            _ => self.publications.is_published_by(&stream, identity),
        })
    }
}

impl Takeover {
    /// Claims the stream when `media` yields its first item, and returns both. `None` if the client leaves before that.
    pub async fn complete<T>(
        self,
        media: impl Future<Output = Option<T>>,
    ) -> Result<Option<(Publisher, T)>, End> {
        let idle_limit = self.streams.limits.publisher_idle;
        let first = tokio::select! {
            biased;
            denied = self.permit.ended() => return Err(End::Denied(denied)),
            first = silence::timeout(idle_limit, media) => first.map_err(|_| End::Idle(idle_limit))?,
        };
        let Some(first) = first else {
            return Ok(None);
        };
        let publisher = self.streams.publish(self.permit, self.options).await;
        Ok(Some((publisher.map_err(End::Refused)?, first)))
    }
}
