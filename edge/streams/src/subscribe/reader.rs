//! Follows a stream from one generation to the next, never back.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use longspan_media::{Catalog, Kind, MAX_WAIT, TrackEvent, opus};
use longspan_proto::{
    control::RoomState,
    ids::{Generation, NodeId, Track},
};
use longspan_relay::node::Handle;
use longspan_rooms::{Arrivals, Origin, Room, clock::sleep_until_some, origin};
use longspan_telemetry::{STALL_MS, STILL_STALL_MS};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::{
    error::WatchError,
    selection::{Layers, Selection, StartAt},
    source::{Source, SourceEvent},
};
use crate::{key_frame, quality::FeedLog};

/// How many events of a newer generation are held until its first key frame. When full, the switch happens
/// without one; viewers still get the generation from its first key frame on.
const MAX_HELD: usize = 1_024;

/// How long a generation's audio is held for its first video key frame. A full link may admit only the audio.
const VIDEO_WAIT: Duration = Duration::from_secs(3);

/// How long to wait for a stream whose publisher left before any media came.
const GRACE_WITHOUT_MEDIA: Duration = Duration::from_millis(500);

/// How many round trips a lost packet may take: it is detected after one, and bursts hit retransmissions too.
const RECOVERY_ROUND_TRIPS: u32 = 3;

/// An event of the stream.
#[derive(Debug)]
pub enum Event {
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
    /// An event of a lower [simulcast layer](Reader::set_layers).
    Layer(Track, TrackEvent),
}

/// What a reader has learned about its stream.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// The media's path, from the publisher's edge to this node.
    pub path: Option<Vec<NodeId>>,
    /// The publisher's catalog.
    pub catalog: Option<Arc<Catalog>>,
    /// Why the reader has ended although the stream continues.
    pub refusal: Option<WatchError>,
}

/// Receives a stream. A newer generation is received beside the current one until its first key frame is
/// here; then it replaces the current one.
pub struct Reader {
    node: Handle,
    room: Arc<Room>,
    state: watch::Receiver<Option<Arc<RoomState>>>,
    selection: Selection,
    status: Arc<Mutex<Status>>,
    log: Arc<FeedLog>,
    start_at: StartAt,
    budget: Duration,
    /// How long to wait for another publisher.
    grace: Duration,
    current: Option<Source>,
    /// Of `current`.
    arrivals: Option<Arc<Arrivals>>,
    /// The room's, in the current generation.
    deadline: Duration,
    /// The latency budget of the room's mode, unless that is `interactive`.
    mode_budget: Option<Duration>,
    next: Option<Source>,
    /// The path of `next`.
    next_path: Option<Vec<NodeId>>,
    /// Events of `next`.
    held: VecDeque<Event>,
    /// When the first of them came.
    held_since: Instant,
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

impl Drop for Reader {
    /// Otherwise the time until its last row would count as a stall of the stream.
    fn drop(&mut self) {
        self.log.finished();
    }
}

impl Reader {
    pub(crate) fn new(
        node: Handle,
        room: Arc<Room>,
        selection: Selection,
        start_at: StartAt,
        budget: Duration,
        grace: Duration,
        log: Arc<FeedLog>,
    ) -> Reader {
        let mut state = room.state();
        state.mark_changed();
        Reader {
            node,
            room,
            state,
            selection,
            status: Arc::default(),
            log,
            next_path: None,
            start_at,
            budget,
            grace,
            current: None,
            arrivals: None,
            deadline: Duration::ZERO,
            mode_budget: None,
            next: None,
            held: VecDeque::new(),
            held_since: Instant::now(),
            newest: None,
            begun: false,
            published: true,
            waiting: Some(Instant::now()),
            ready: VecDeque::new(),
        }
    }

    /// Requests a key frame from the publisher's edge, without waiting for one.
    pub fn request_key_frame(&self) {
        if let Some(source) = &self.current {
            let (node, room) = (self.node.clone(), self.room.name().clone());
            let (stream, origin) = (self.selection.stream.clone(), source.origin().clone());
            tokio::spawn(async move {
                if let Err(error) = key_frame::request(&node, &room, &stream, &origin).await {
                    tracing::debug!(%error, %stream, "key frame request failed");
                }
            });
        }
    }

    /// Receives these simulcast layers of the current generation, and no others.
    pub fn set_layers(&mut self, layers: &Layers) {
        if let Some(source) = &mut self.current {
            source.set_layers(layers);
        }
    }

    /// Tells the publisher that it needs no video higher than this, until the next generation.
    pub fn set_wanted_height(&self, height: u32) {
        self.arrivals
            .iter()
            .for_each(|it| it.set_wanted_height(height));
    }

    /// To be called once a second. Whether the highest layer that is received exceeds the capacity of its path.
    pub fn review_video(&mut self) -> bool {
        self.current.as_mut().is_some_and(Source::review_video)
    }

    /// The age up to which the room's frames are on time.
    pub fn deadline(&self) -> Duration {
        self.deadline
    }

    /// The latency budget of the room's mode; `None` in an interactive room.
    pub(crate) fn mode_budget(&self) -> Option<Duration> {
        self.mode_budget
    }

    /// By how much packet loss may delay a frame on the current path.
    pub fn recovery_time(&self) -> Duration {
        let transit = self
            .current
            .as_ref()
            .map_or(Duration::ZERO, Source::transit);
        (transit * 2 * RECOVERY_ROUND_TRIPS + MAX_WAIT).min(self.budget)
    }

    /// What it receives.
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    /// The generation at which it has ended because that is end-to-end encrypted or private.
    pub fn withheld(&self) -> Option<Generation> {
        let refusal = &self.status.lock().refusal;
        self.newest
            .filter(|_| matches!(refusal, Some(WatchError::Encrypted | WatchError::Private)))
    }

    /// Whether a subscription has broken, and nothing has come since.
    pub fn is_cut_off(&self) -> bool {
        self.current.iter().chain(&self.next).any(Source::is_lost)
    }

    /// Updated while it is read.
    pub(crate) fn status(&self) -> Arc<Mutex<Status>> {
        self.status.clone()
    }

    /// The next event. `None` once nobody has published for longer than the grace period, or after a
    /// [refusal](Status::refusal). Cancel-safe.
    pub async fn next(&mut self) -> Option<Event> {
        let event = self.receive().await;
        if let Some(Event::Begin { catalog, .. } | Event::Catalog(catalog)) = &event
            && let Err(refusal) = self.selection.check(catalog)
        {
            (self.current, self.next, self.arrivals) = (None, None, None);
            *self.status.lock() = Status {
                refusal: Some(refusal),
                ..Status::default()
            };
            return None;
        }
        event
    }

    async fn receive(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            let grace = if self.begun || self.published || self.origin().is_some() {
                self.grace
            } else {
                GRACE_WITHOUT_MEDIA
            };
            let waiting = self.waiting.filter(|_| !self.selection.waits);
            let deadline = waiting.map(|since| since + grace);
            tokio::select! {
                changed = self.state.changed() => match changed {
                    Ok(()) => self.room_changed(),
                    // The node stops.
                    Err(_) => break,
                },
                event = next_of(&mut self.current) => {
                    if let Some(event) = self.current_event(event) {
                        return Some(event);
                    }
                }
                event = next_of(&mut self.next) => self.next_event(event),
                () = sleep_until_some(deadline) => break,
            }
        }
        *self.status.lock() = Status::default();
        None
    }

    /// The controllers' state of the room changed, or a subscription broke, whose ticket may be outdated.
    fn room_changed(&mut self) {
        let state = self.state.borrow_and_update().clone();
        self.published = state.is_some_and(|it| origin(&it, &self.selection.stream).is_some());
        self.drop_lost_sources();
        if let Some(named) = self.origin()
            && self.should_receive(named.generation)
        {
            tracing::info!(stream = %self.selection.stream, room = %self.room.name(),
                generation = %named.generation, origin = %named.node, "subscribing to a stream");
            self.newest = Some(named.generation);
            self.held.clear();
            self.next_path = None;
            self.next = Some(Source::new(
                self.node.clone(),
                named,
                self.selection.clone(),
                self.start_at,
                self.budget,
                self.log.clone(),
            ));
        }
    }

    fn origin(&self) -> Option<Origin> {
        let state = self.state.borrow().clone()?;
        self.room.origin(&state, &self.selection.stream)
    }

    /// Never an older generation. The newest one again only if it was dropped because the controllers did not
    /// name it for a while.
    fn should_receive(&self, generation: Generation) -> bool {
        let idle = self.current.is_none() && self.next.is_none();
        self.newest
            .is_none_or(|newest| newest < generation || (idle && newest == generation))
    }

    /// Broken subscriptions are made again only while the room has the generation.
    fn drop_lost_sources(&mut self) {
        let named = self.origin();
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
                self.room_changed();
                None
            }
            SourceEvent::Finished => {
                self.log.finished();
                (self.current, self.arrivals) = (None, None);
                self.waiting = Some(Instant::now());
                self.room.changed();
                None
            }
            SourceEvent::Catalog(catalog) => {
                self.status.lock().catalog = self.current.as_ref().and_then(Source::published);
                Some(Event::Catalog(catalog))
            }
            SourceEvent::Path(path) => {
                self.log.set_path(&path);
                self.status.lock().path = Some(path);
                self.room.changed();
                None
            }
            SourceEvent::Layer(track, event) => {
                self.arrived(None, &event);
                Some(Event::Layer(track, event))
            }
            SourceEvent::Track(kind, event) => {
                self.waiting = None;
                self.arrived(Some(kind), &event);
                Some(Event::Track(kind, event))
            }
        }
    }

    /// `kind`: none for a further layer of the video.
    fn arrived(&mut self, kind: Option<Kind>, event: &TrackEvent) {
        self.arrivals.iter().for_each(|it| it.record());
        match (event, &mut self.current) {
            (TrackEvent::Sample { sample, .. }, Some(source)) => {
                let has_audio = source.catalog().is_some_and(|it| it.has(Kind::Audio));
                let limit_ms = if has_audio { STALL_MS } else { STILL_STALL_MS };
                let pauses = sample.kind == Kind::Audio && opus::is_pause(&sample.data);
                self.log.frame(
                    source.take_age_us(),
                    if pauses { STILL_STALL_MS } else { limit_ms },
                );
                if kind == Some(if has_audio { Kind::Audio } else { Kind::Video }) {
                    self.log.played(sample.timestamp, limit_ms);
                }
            }
            (TrackEvent::Dropped { .. }, _) => self.log.dropped(),
            _ => {}
        }
    }

    /// Handles an event of the next generation.
    fn next_event(&mut self, event: SourceEvent) {
        match event {
            SourceEvent::Lost => self.room_changed(),
            SourceEvent::Finished => self.next = None,
            // `advance` takes it from the source.
            SourceEvent::Catalog(catalog) if self.selection.check_access(&catalog).is_ok() => {}
            // It is refused at once, because the tracks that it would begin with may never come.
            SourceEvent::Catalog(_) => self.advance(),
            // Asked for only of the current generation.
            SourceEvent::Layer(..) => {}
            SourceEvent::Path(path) => self.next_path = Some(path),
            SourceEvent::Track(kind, event) => {
                if self.held.is_empty() {
                    self.held_since = Instant::now();
                }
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
            Kind::Audio => {
                catalog.is_some_and(|catalog| !catalog.has(Kind::Video))
                    || self.held_since.elapsed() >= VIDEO_WAIT
            }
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
        self.log
            .set_path(self.next_path.as_deref().unwrap_or_default());
        *self.status.lock() = Status {
            path: self.next_path.take(),
            catalog: next.published(),
            refusal: None,
        };
        self.room.changed();
        self.ready.push_back(Event::Begin {
            generation,
            catalog,
        });
        self.ready.append(&mut self.held);
        (self.mode_budget, self.deadline) = (next.origin().mode_budget(), next.origin().deadline());
        self.arrivals = Some(self.room.arrivals(&self.selection.stream, next.origin()));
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
