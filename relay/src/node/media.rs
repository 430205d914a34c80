//! Tracks that this node publishes or subscribes to.

use std::sync::Arc;

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, TrackId},
    wire::{Frame, Start},
};
use tokio::sync::watch;

use crate::{
    engine::Engine,
    forward::{Input, LocalEvent, LocalKey},
    inbox::{Arrival, Inbox},
};

/// The publisher of a track. Dropping it ends the track.
pub struct Publisher {
    engine: Arc<Engine>,
    track: TrackId,
    subscribed: watch::Receiver<bool>,
}

impl Publisher {
    pub(crate) fn new(engine: Arc<Engine>, track: TrackId) -> Publisher {
        let subscribed = engine.publish(track.clone());
        Publisher {
            engine,
            track,
            subscribed,
        }
    }

    /// Which track it is.
    pub fn id(&self) -> &TrackId {
        &self.track
    }

    /// Whether anybody subscribes to the track, here or at another node.
    pub fn subscribed(&self) -> watch::Receiver<bool> {
        self.subscribed.clone()
    }

    /// Begins a group; the one before is complete. `group` is one more than the last one, or higher: then subscribers
    /// are told that those between are lost (WIRE.md, "Groups"). `timestamp` is the media time of its first frame in
    /// µs, `origin_time` the wall clock in µs since the Unix epoch.
    pub fn group(&self, group: u64, timestamp: u64, origin_time: u64) {
        self.engine.handle(Input::PublishGroup {
            track: self.track.clone(),
            group,
            timestamp,
            origin_time,
        });
    }

    /// Adds a frame to the newest group.
    pub fn frame(&self, frame: Frame) {
        self.engine.handle(Input::PublishFrame {
            track: self.track.clone(),
            frame,
        });
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.engine.unpublish(self.track.clone());
    }
}

/// A subscription to a track. Dropping it ends it.
///
/// At most 4,096 events or 32 MB of payload wait in it. A subscriber that lags behind that loses whole groups, the
/// oldest first, each announced by `GroupDropped`.
pub struct Subscription {
    engine: Arc<Engine>,
    local: LocalKey,
    track: TrackId,
    inbox: Arc<Inbox>,
    path: Vec<NodeId>,
}

impl Subscription {
    pub(crate) fn new(engine: Arc<Engine>, track: TrackId, input: Subscribe) -> Subscription {
        let local = LocalKey(engine.next_id());
        let inbox = Arc::new(Inbox::default());
        engine.subscribe(
            local,
            inbox.clone(),
            Input::Subscribe {
                local,
                track: track.clone(),
                origin: input.origin,
                start: input.start,
                budget_ms: input.budget_ms,
                ticket: input.ticket,
            },
        );
        Subscription {
            engine,
            local,
            track,
            inbox,
            path: Vec::new(),
        }
    }

    /// Which track it is.
    pub fn id(&self) -> &TrackId {
        &self.track
    }

    /// The nodes that the track crosses as of the last event, from the origin to this node; empty before the first
    /// confirmation.
    pub fn path(&self) -> &[NodeId] {
        &self.path
    }

    /// The next event; `None` after `End`. Cancel safe.
    pub async fn next(&mut self) -> Option<LocalEvent> {
        loop {
            if let Arrival::InTurn(event) = self.next_arrival().await? {
                return Some(event);
            }
        }
    }

    /// Asks for frames of audio that have overtaken a missing one. Only [`next_arrival`](Self::next_arrival) returns them.
    pub fn take_ahead(&self) {
        self.inbox.take_ahead();
    }

    /// The next event, or a frame ahead of its turn. Cancel safe.
    pub async fn next_arrival(&mut self) -> Option<Arrival> {
        let arrival = self.inbox.next().await;
        if let Some(Arrival::InTurn(LocalEvent::Path(path))) = &arrival {
            self.path.clone_from(path);
        }
        arrival
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.engine.unsubscribe(self.local);
    }
}

/// The arguments of [`Subscription::new`] beside the track.
pub(crate) struct Subscribe {
    pub origin: NodeId,
    pub start: Start,
    pub budget_ms: u32,
    pub ticket: Bytes,
}
