//! The way out of an edge: subscriptions, the feeds that share them, and the admission of viewers.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt;
use longspan_access::auth::Verb;
use longspan_clock::unix_ms;
use longspan_media::{Catalog, Player, Profile};
use longspan_proto::{
    ids::{RoomName, Stream, Track},
    time::Time,
    version::CURRENT,
};
use longspan_relay::pools::{Slot, User};
use longspan_rooms::{CountGuard, Permit, Room, metrics::Session};

use crate::{
    registry::{Feed, FeedRef, Watched},
    streams::Streams,
    subscribe::{Reader, Selection, StartAt, Viewers, WatchError},
};

/// An admitted viewer. It counts towards the edge's limit and in its room until dropped.
pub struct Seat {
    /// Counts its bytes.
    pub session: Session,
    _in_room: CountGuard,
    _slot: Slot,
}

/// The caches have at most this much of a stream, in ms.
const CACHED_MS: u64 = 12_000;

impl Selection {
    /// Selects the permitted stream, or one of its renditions.
    pub fn permitted(permit: &Permit, rendition: Option<Track>) -> Result<Selection, WatchError> {
        let stream = permit.stream(Verb::Watch)?.clone();
        Ok(Selection {
            rendition,
            class_ms: permit.class_ms(),
            viewers: match permit.meet.is_in_audience {
                true => Viewers::Checked,
                false => Viewers::Anybody,
            },
            ..Selection::new(permit.access.room.clone(), stream)
        })
    }

    /// The same for the permit's user alone, who may be in the audience of a private stream.
    pub(crate) fn only_for(&self, permit: &Permit) -> Selection {
        Selection {
            viewers: Viewers::Only(permit.access.identity.clone()),
            ..self.clone()
        }
    }

    /// What the permit's user gets in place of this, if the stream is private.
    fn private(&self, permit: &Permit, catalog: &Catalog) -> Result<Option<Selection>, WatchError> {
        if self.check_access(catalog) != Err(WatchError::Private) {
            return Ok(None);
        }
        let own = self.only_for(permit);
        own.check_access(catalog).map(|()| Some(own))
    }
}

impl Streams {
    /// Receives a stream from the backbone. Viewers share a subscription through a [`feed`](Streams::feed).
    pub fn subscribe(&self, selection: Selection, start: StartAt) -> Result<Reader, WatchError> {
        self.reader(selection, start, self.limits.budget)
    }

    /// Receives a stream as it is published: from the oldest cached group on, however late, and without transcoding.
    /// With `audio_track` it receives only that rendition.
    pub fn subscribe_all(
        &self,
        room: &RoomName,
        stream: &Stream,
        audio_track: Option<Track>,
    ) -> Result<Reader, WatchError> {
        let selection = Selection {
            audio: None,
            audio_alone: audio_track.is_some(),
            rendition: audio_track,
            // The previous release reads no VP8 in a recording (`release_0_9`).
            player: match self.node.backbone_version() >= CURRENT {
                true => Player::Recorder,
                false => Player::Container,
            },
            ..Selection::new(room.clone(), stream.clone())
        };
        self.reader(selection, StartAt::Oldest, Duration::ZERO)
    }

    fn reader(
        &self,
        selection: Selection,
        start: StartAt,
        budget: Duration,
    ) -> Result<Reader, WatchError> {
        if self.stop.is_cancelled() {
            return Err(WatchError::Stopping);
        }
        let room = self.rooms.get(&selection.room)?;
        let grace = self.limits.publisher_grace;
        let log = self.quality.feed(&selection.room, &selection.stream);
        Ok(Reader::new(
            self.node.clone(),
            room,
            selection,
            start,
            budget,
            grace,
            log,
        ))
    }

    /// The feed of this type for `selection`. If none runs, `create` makes one, which runs until its stream ends, it
    /// has been unused for `linger`, the deadline of a drain passes, or the edge stops. A stream counts for the share of
    /// the `user` who requests it first.
    pub fn feed<F: Feed>(
        self: &Arc<Self>,
        selection: &Selection,
        user: Option<User>,
        linger: Duration,
        create: impl FnOnce() -> F,
    ) -> Result<FeedRef<F>, WatchError> {
        // The caches may still have a rehearsal.
        let start = match unix_ms() < selection.class_ms + CACHED_MS {
            true => StartAt::Newest,
            false => F::START,
        };
        let create = || Ok((create(), self.subscribe(selection.clone(), start)?));
        let (shared, reader) = self.registry.get_or_insert(selection, user, create)?;
        if let Some(reader) = reader {
            let (streams, (feed, entry)) = (self.clone(), shared.parts());
            let Selection { room, stream, .. } = selection.clone();
            self.tasks.spawn(async move {
                tokio::select! {
                    // After a panic its viewers reconnect, to a new feed.
                    _ = AssertUnwindSafe(feed.run(reader)).catch_unwind() => {}
                    () = streams.registry.remove_when_unused(&entry, linger) => {}
                    () = streams.rooms.admission.wait_until_drain_expired() => {}
                    () = streams.stop.cancelled() => {}
                }
                // Viewers who reconnect learn from the current catalog why the feed has ended.
                streams.catalogs.forget(&room, &stream);
                streams.registry.remove(&entry);
                feed.close();
            });
        }
        Ok(shared)
    }

    /// The same for a viewer, who gets a feed of its own if the stream is private, and none unless it is in the audience.
    pub async fn feed_for<F: Feed>(
        self: &Arc<Self>,
        permit: &Permit,
        selection: &Selection,
        linger: Duration,
        create: impl Fn() -> F,
    ) -> Result<FeedRef<F>, WatchError> {
        // Most streams are public, and their media need not wait for the catalog.
        let shared = self.feed(selection, permit.user(), linger, &create)?;
        let room = self.rooms.get(&selection.room)?;
        let catalog = self.catalog(&room, &selection.stream).await;
        let private = catalog.map_or(Ok(None), |it| selection.private(permit, &it))?;
        private.map_or(Ok(shared), |own| {
            self.feed(&own, permit.user(), linger, create)
        })
    }

    /// Admits a viewer, unless the edge is full, overloaded or going away.
    pub fn admit_viewer(&self, permit: &Permit) -> Result<Seat, WatchError> {
        self.rooms.admission.admit(permit.protocol)?;
        let limit = self.limits.viewers;
        let slot = self.viewers.take(&permit.access.room.tenant, permit.user());
        let slot = slot.ok_or(WatchError::TooManyViewers { limit })?;
        self.admit_within_headroom(permit)?;
        let room = self.rooms.get(&permit.access.room)?;
        Ok(Seat {
            _in_room: room.viewer(),
            session: self.rooms.session(permit, room),
            _slot: slot,
        })
    }

    /// Checks that the selected stream is published, with the selected rendition. Any rendition is accepted while
    /// the catalog does not arrive: viewers get it as soon as it exists.
    pub async fn check_published(&self, selection: &Selection) -> Result<(), WatchError> {
        let Selection {
            room: name, stream, ..
        } = selection;
        let room = self.rooms.get(name)?;
        let Some(state) = room.known_for(stream, self.limits.room_wait).await else {
            let room = name.room.to_string();
            return Err(WatchError::Unavailable { room });
        };
        if room.origin(&state, stream).is_none() && !self.is_published_again(&room, stream).await {
            return Err(WatchError::unknown_stream(name, stream));
        }
        let Some(chosen) = &selection.rendition else {
            return Ok(());
        };
        let Some(catalog) = self.catalog(&room, stream).await else {
            return Ok(());
        };
        if selection.audio_alone && catalog.audio().is_some_and(|audio| audio.name == *chosen) {
            return Ok(());
        }
        let renditions = catalog.renditions.iter();
        let names: Vec<&str> = renditions.map(|it| it.track.name().as_str()).collect();
        if names.contains(&chosen.as_str()) {
            return Ok(());
        }
        let mut known = match &names[..] {
            [] => "none".to_owned(),
            names => names.join(", "),
        };
        if let Some(why) = Profile::from_name(chosen).and(catalog.transcoding_error.as_ref()) {
            known += &format!(" (it cannot be transcoded: {why})");
        }
        Err(WatchError::UnknownTrack {
            stream: stream.to_string(),
            track: chosen.to_string(),
            known,
        })
    }

    /// After a restart, a load balancer returns viewers sooner than the encoders reconnect that the stop has disconnected.
    async fn is_published_again(&self, room: &Room, stream: &Stream) -> bool {
        let running = self.clock.now().saturating_since(Time::ZERO);
        let left = self.limits.publisher_grace.saturating_sub(running);
        let wait = left.min(self.limits.first_frame);
        self.rooms.admission.has_balancer() && room.known_with(stream, wait).await.is_some()
    }

    /// A stream's catalog, from its publisher's edge. `None` if it is not published, or does not arrive in time.
    pub async fn catalog(&self, room: &Room, stream: &Stream) -> Option<Arc<Catalog>> {
        let state = room.known_for(stream, self.limits.room_wait).await?;
        let origin = room.origin(&state, stream)?;
        self.catalogs
            .get(&self.node, room.name(), stream, &origin)
            .await
    }

    /// What this edge knows about a stream from its viewers.
    pub fn watched(&self, room: &RoomName, stream: &Stream) -> Watched {
        self.registry.watched(room, stream)
    }
}
