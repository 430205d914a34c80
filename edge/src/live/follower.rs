//! Follows a stream from one generation to the next, never back.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use longspan_proto::{
    control::RoomState,
    ids::{Generation, NodeId, Stream, Track},
};
use longspan_relay::node::Handle;
use tokio::{sync::watch, time::Instant};

use super::{
    key_frame,
    source::{Layers, Selection, Source, SourceEvent, StartAt},
};
use crate::{
    clock::sleep_until_some,
    media::{AudioCodec, Catalog, Kind, TrackEvent},
    rooms::{Room, origin},
};

/// How many events of a newer generation are held until its first key frame. When full, the switch happens
/// without one; viewers still get the generation from its first key frame on.
const MAX_HELD: usize = 1_024;

/// How long to wait for a stream whose publisher left before any media came.
const GRACE_WITHOUT_MEDIA: Duration = Duration::from_millis(500);

/// An event of the stream.
#[derive(Debug)]
pub(super) enum Event {
    /// A generation begins. All later events belong to it.
    Begin {
        /// Higher than the generations before.
        generation: Generation,
        /// The generation's catalog.
        catalog: Arc<Catalog>,
    },
    /// The catalog changed.
    Catalog(Arc<Catalog>),
    /// An event of a media track.
    Track(Kind, TrackEvent),
    /// An event of a [smaller size](Follower::set_layers) of the video.
    Layer(Track, TrackEvent),
    /// The media's path, from the publisher's edge to this node.
    Path(Vec<NodeId>),
    /// Nobody has published for longer than the grace period.
    Ended,
}

impl Event {
    /// Whether it changes what `/rooms/ROOM` shows.
    pub(super) fn changes_room_page(&self) -> bool {
        matches!(self, Event::Begin { .. } | Event::Path(_))
    }
}

/// Receives a stream. A newer generation is received beside the current one until its first key frame is
/// here; then it replaces the current one.
pub(super) struct Follower {
    node: Handle,
    room: Arc<Room>,
    state: watch::Receiver<Option<Arc<RoomState>>>,
    stream: Stream,
    selection: Selection,
    start_at: StartAt,
    budget: Duration,
    /// How long to wait for another publisher.
    grace: Duration,
    /// Waits for a publisher as long as it runs.
    is_patient: bool,
    current: Option<Source>,
    next: Option<Source>,
    /// Events of `next`.
    held: VecDeque<Event>,
    /// The highest generation ever received.
    newest: Option<Generation>,
    /// A generation has begun.
    begun: bool,
    /// The controllers name a publisher's edge.
    published: bool,
    /// Since when no media comes.
    waiting: Option<Instant>,
    /// The first events of a generation that has just begun.
    ready: VecDeque<Event>,
}

impl Follower {
    pub(super) fn new(
        node: Handle,
        room: Arc<Room>,
        stream: Stream,
        chosen: Option<Track>,
        start_at: StartAt,
        budget: Duration,
        grace: Duration,
    ) -> Follower {
        let mut state = room.state();
        state.mark_changed();
        Follower {
            node,
            room,
            state,
            stream,
            selection: Selection {
                rendition: chosen,
                sound_alone: false,
                audio: AudioCodec::Aac,
            },
            start_at,
            budget,
            grace,
            is_patient: false,
            current: None,
            next: None,
            held: VecDeque::new(),
            newest: None,
            begun: false,
            published: true,
            waiting: Some(Instant::now()),
            ready: VecDeque::new(),
        }
    }

    /// The same for HLS: players take a chosen sound beside the picture of another playlist.
    pub(super) fn for_hls(mut self) -> Follower {
        self.selection.sound_alone = true;
        self
    }

    /// The same for WebRTC: with Opus, and without an end, as its viewers may come before the publisher.
    pub(super) fn for_webrtc(self) -> Follower {
        Follower {
            selection: Selection {
                audio: AudioCodec::Opus,
                ..self.selection
            },
            is_patient: true,
            ..self
        }
    }

    /// Asks the publisher's edge for a key frame, without waiting for one.
    pub(super) fn request_key_frame(&self) {
        if let Some(source) = &self.current {
            let (node, room) = (self.node.clone(), self.room.name().clone());
            let (stream, origin) = (self.stream.clone(), source.origin().clone());
            tokio::spawn(async move {
                if let Err(error) = key_frame::request(&node, &room, &stream, &origin).await {
                    tracing::debug!(%error, %stream, "no key frame asked for");
                }
            });
        }
    }

    /// Receives these sizes of the current generation's video, and no others.
    pub(super) fn set_layers(&mut self, layers: &Layers) {
        if let Some(source) = &mut self.current {
            source.set_layers(layers);
        }
    }

    /// See [`Source::review_video`].
    pub(super) fn review_video(&mut self) -> bool {
        self.current.as_mut().is_some_and(Source::review_video)
    }

    /// The stream's room.
    pub(super) fn room(&self) -> &Room {
        &self.room
    }

    /// The next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return event;
            }
            let grace = if self.begun || self.published {
                self.grace
            } else {
                GRACE_WITHOUT_MEDIA
            };
            let waiting = self.waiting.filter(|_| !self.is_patient);
            let deadline = waiting.map(|since| since + grace);
            tokio::select! {
                changed = self.state.changed() => match changed {
                    Ok(()) => self.room_changed(),
                    // The node stops.
                    Err(_) => return Event::Ended,
                },
                event = next_of(&mut self.current) => {
                    if let Some(event) = self.current_event(event) {
                        return event;
                    }
                }
                event = next_of(&mut self.next) => self.next_event(event),
                () = sleep_until_some(deadline) => return Event::Ended,
            }
        }
    }

    /// The controllers' state of the room changed.
    fn room_changed(&mut self) {
        let state = self.state.borrow_and_update().clone();
        let named = state.and_then(|state| origin(&state, &self.stream));
        self.published = named.is_some();
        if let Some(named) = &named
            && self.should_receive(named.generation)
        {
            tracing::info!(stream = %self.stream, room = %self.room.name(),
                generation = %named.generation, origin = %named.node, "following");
            self.newest = Some(named.generation);
            self.held.clear();
            self.next = Some(Source::new(
                self.node.clone(),
                self.room.name().clone(),
                self.stream.clone(),
                named.clone(),
                self.selection.clone(),
                self.start_at,
                self.budget,
            ));
        }
        self.drop_lost_sources();
    }

    /// Never an older generation. The newest one again only if it was dropped because the controllers did not
    /// name it for a while.
    fn should_receive(&self, generation: Generation) -> bool {
        let idle = self.current.is_none() && self.next.is_none();
        self.newest
            .is_none_or(|newest| newest < generation || (idle && newest == generation))
    }

    /// Broken subscriptions are made again only while the controllers name the generation.
    fn drop_lost_sources(&mut self) {
        let state = self.state.borrow().clone();
        let named = state.and_then(|state| origin(&state, &self.stream));
        let gone = |source: &Option<Source>| {
            source
                .as_ref()
                .is_some_and(|source| source.is_lost() && named.as_ref() != Some(source.origin()))
        };
        if gone(&self.next) {
            self.next = None;
        }
        if gone(&self.current) {
            self.current = None;
        }
        if self.current.is_none() {
            self.waiting.get_or_insert_with(Instant::now);
        }
    }

    /// Handles an event of the current generation. Returns what is passed on.
    fn current_event(&mut self, event: SourceEvent) -> Option<Event> {
        match event {
            SourceEvent::Lost => {
                self.waiting.get_or_insert_with(Instant::now);
                self.drop_lost_sources();
                None
            }
            SourceEvent::Finished => {
                self.current = None;
                self.waiting = Some(Instant::now());
                None
            }
            SourceEvent::Catalog(catalog) => Some(Event::Catalog(catalog)),
            SourceEvent::Path(path) => Some(Event::Path(path)),
            SourceEvent::Layer(track, event) => Some(Event::Layer(track, event)),
            SourceEvent::Track(kind, event) => {
                self.waiting = None;
                Some(Event::Track(kind, event))
            }
        }
    }

    /// Handles an event of the next generation.
    fn next_event(&mut self, event: SourceEvent) {
        match event {
            SourceEvent::Lost => self.drop_lost_sources(),
            SourceEvent::Finished => self.next = None,
            // `advance` takes it from the source.
            SourceEvent::Catalog(_) => {}
            // Asked for only of the current generation.
            SourceEvent::Layer(..) => {}
            SourceEvent::Path(path) => self.held.push_back(Event::Path(path)),
            SourceEvent::Track(kind, event) => {
                let begins = self.can_begin(kind, &event) || self.held.len() >= MAX_HELD;
                self.held.push_back(Event::Track(kind, event));
                if begins {
                    self.advance();
                }
            }
        }
    }

    /// Whether a viewer can start at this event of the next generation.
    fn can_begin(&self, kind: Kind, event: &TrackEvent) -> bool {
        let catalog = self.next.as_ref().and_then(Source::catalog);
        let is_leading = match kind {
            Kind::Video => true,
            Kind::Audio => catalog.is_some_and(|catalog| !catalog.has(Kind::Video)),
        };
        is_leading && matches!(event, TrackEvent::Sample { sample, .. } if sample.key)
    }

    /// Replaces the current generation by the next one.
    fn advance(&mut self) {
        let catalog = self.next.as_ref().and_then(Source::catalog).cloned();
        let Some(catalog) = catalog else {
            return;
        };
        let Some(next) = self.next.take() else {
            return;
        };
        let generation = next.origin().generation;
        self.ready.push_back(Event::Begin {
            generation,
            catalog,
        });
        self.ready.append(&mut self.held);
        self.current = Some(next);
        self.begun = true;
        self.waiting = None;
    }
}

async fn next_of(source: &mut Option<Source>) -> SourceEvent {
    match source {
        Some(source) => source.next().await,
        None => std::future::pending().await,
    }
}
