//! One generation of a stream, as received from the backbone.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::select_all;
use longspan_media::{AudioCodec, Catalog, Kind, TrackEvent, voices};
use longspan_proto::{
    ids::{NodeId, Position, Track, TrackId},
    wire::EndReason,
};
use longspan_relay::{forward::LocalEvent, node::Handle};
use longspan_rooms::Origin;

use super::{
    media_track::{MediaEvent, MediaTrack},
    selection::{Layers, Selection, StartAt},
    subscription::TrackSubscription,
};
use crate::quality::FeedLog;

/// A cache answers with the oldest group that it has.
const OLDEST: Position = Position { group: 0, frame: 0 };

/// An event of a [`Source`].
#[derive(Debug)]
pub(super) enum SourceEvent {
    /// The catalog came, or changed.
    Catalog(Arc<Catalog>),
    /// An event of a media track.
    Track(Kind, TrackEvent),
    /// An event of a lower simulcast layer.
    Layer(Track, TrackEvent),
    /// The media's path, from the publisher's edge to this node.
    Path(Vec<NodeId>),
    /// A subscription broke. It is made again.
    Lost,
    /// The publisher ended the generation.
    Finished,
}

/// The tracks of a generation. Those that it may need first are subscribed at once, which saves a round trip: audio and video
/// wait in their subscriptions until the catalog is here.
pub(super) struct Source {
    node: Handle,
    origin: Origin,
    start_at: StartAt,
    budget: Duration,
    selection: Selection,
    log: Arc<FeedLog>,
    catalog_track: TrackSubscription,
    /// For the selection, and as it is published.
    catalog: Option<Arc<Catalog>>,
    published: Option<Arc<Catalog>>,
    /// Unfinished groups of a video track that the catalog has replaced. They are reported as dropped.
    abandoned: BTreeSet<u64>,
    /// Indexed by [`Kind`]. Only the catalog's tracks remain once it is here.
    media: [Option<MediaTrack>; 2],
    /// It replaces the audio if the first catalog has it.
    voice: Option<MediaTrack>,
    /// Lower simulcast layers, the highest first.
    layers: Vec<MediaTrack>,
    /// Only these are wanted of the video.
    without_first_layer: bool,
    /// A subscription broke, and nothing came since.
    lost: bool,
}

impl Source {
    /// Media older than `budget` may be dropped on its way.
    pub(super) fn new(
        node: Handle,
        origin: Origin,
        selection: Selection,
        start_at: StartAt,
        budget: Duration,
        log: Arc<FeedLog>,
    ) -> Source {
        let id = |track| track_id(&selection, &origin, track);
        let start = (start_at == StartAt::Oldest).then_some(OLDEST);
        let subscribe = |kind, name| {
            let mut track = MediaTrack::new(kind, &node, id(name), &origin, start, budget, &log);
            track.subscription.takes_ahead = selection.reorders_audio();
            track.subscription.subscribe();
            track
        };
        let media = [
            Some(subscribe(Kind::Video, Kind::Video.track())),
            // Only the catalog tells the publisher's own codec.
            (selection.audio).map(|codec| subscribe(Kind::Audio, codec.track())),
        ];
        let voice = (selection.reorders_audio()).then(|| subscribe(Kind::Audio, voices::track()));
        let catalog = id(Track::new("catalog").expect("a constant of letters"));
        // A catalog is never too old.
        let never = Duration::ZERO;
        Source {
            catalog_track: TrackSubscription::new(&node, catalog, &origin, None, never),
            node,
            origin,
            start_at,
            budget,
            selection,
            log,
            catalog: None,
            published: None,
            abandoned: BTreeSet::new(),
            media,
            voice,
            layers: Vec::new(),
            without_first_layer: false,
            lost: false,
        }
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(super) fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.catalog.as_ref()
    }

    pub(super) fn published(&self) -> Option<Arc<Catalog>> {
        self.published.clone()
    }

    /// Whether a subscription broke and nothing came since.
    pub(super) fn is_lost(&self) -> bool {
        self.lost
    }

    /// The least time that its frames take on their path.
    pub(super) fn transit(&self) -> Duration {
        let tracks = self.media.iter().flatten();
        tracks
            .filter_map(|track| track.transit)
            .min()
            .unwrap_or_default()
    }

    /// The age of the live frame that came last; 0 if there was none since the last call.
    pub(super) fn take_age_us(&mut self) -> u64 {
        let tracks = self.media.iter_mut().flatten().chain(&mut self.layers);
        tracks.fold(0, |age_us, it| age_us.max(std::mem::take(&mut it.age_us)))
    }

    /// Receives these simulcast layers, and no others.
    pub(super) fn set_layers(&mut self, layers: &Layers) {
        let mut known = std::mem::take(&mut self.layers);
        for name in &layers.smaller {
            let id = track_id(&self.selection, &self.origin, name.clone());
            let at = known.iter().position(|it| *it.subscription.id() == id);
            self.layers.push(match at {
                Some(at) => known.swap_remove(at),
                None => self.media_track(Kind::Video, id),
            });
        }
        self.without_first_layer = !layers.first;
        if let Some(catalog) = self.catalog.clone() {
            self.subscribe_to(&catalog);
        }
    }

    /// To be called once a second. Whether the highest layer that is received exceeds the capacity of its path.
    pub(super) fn review_video(&mut self) -> bool {
        let tracks = self.media[Kind::Video as usize].iter_mut();
        let tracks = tracks.chain(&mut self.layers);
        let late: Vec<bool> = tracks
            .map(|it| it.lateness.review() || it.is_refused)
            .collect();
        late.first() == Some(&true)
    }

    /// The next event. Cancel-safe.
    pub(super) async fn next(&mut self) -> SourceEvent {
        loop {
            if let Some(group) = self.abandoned.pop_first() {
                return SourceEvent::Track(Kind::Video, TrackEvent::Dropped { group });
            }
            let [video, audio] = &mut self.media;
            let has_catalog = self.catalog.is_some();
            let event = tokio::select! {
                event = self.catalog_track.next() => self.catalog_event(event),
                event = next_of(video), if has_catalog => self.media_event(Kind::Video, event),
                event = next_of(audio), if has_catalog => self.media_event(Kind::Audio, event),
                event = next_layer(&mut self.layers) => event,
            };
            if let Some(event) = event {
                self.lost = matches!(event, SourceEvent::Lost);
                return event;
            }
        }
    }

    fn catalog_event(&mut self, event: LocalEvent) -> Option<SourceEvent> {
        // The media is not read without a catalog, so its absence is counted here.
        if let (None, LocalEvent::End { .. }, Some(video)) =
            (&self.catalog, &event, &mut self.media[Kind::Video as usize])
        {
            video.log.handle(&event);
        }
        match event {
            LocalEvent::End { reason, message } => self.ended(None, reason, &message),
            LocalEvent::Frame { frame, .. } => self.set_catalog(&frame.payload),
            _ => None,
        }
    }

    fn media_event(&mut self, kind: Kind, event: MediaEvent) -> Option<SourceEvent> {
        match event {
            MediaEvent::Track(event) => Some(SourceEvent::Track(kind, event)),
            // Both tracks take the same path. Report it once.
            MediaEvent::Path(path) => {
                (kind == Kind::Video || self.media[0].is_none()).then_some(SourceEvent::Path(path))
            }
            MediaEvent::End(EndReason::OverCapacity, message) if kind == Kind::Video => {
                tracing::debug!(message, stream = %self.selection.stream, "video refused; audio continues");
                None
            }
            MediaEvent::End(reason, message) => self.ended(Some(kind), reason, &message),
        }
    }

    fn set_catalog(&mut self, payload: &[u8]) -> Option<SourceEvent> {
        let published = match Catalog::decode(payload) {
            Ok(published) => published,
            Err(error) => {
                tracing::warn!(%error, stream = %self.selection.stream, "invalid catalog");
                return None;
            }
        };
        let mut catalog = published.for_player(self.selection.player);
        if let Some(name) = &self.selection.rendition {
            catalog = catalog.choose(name).unwrap_or(catalog);
            let is_audio = catalog.audio().is_some_and(|audio| audio.name == *name);
            if self.selection.audio_alone && is_audio {
                catalog.tracks.retain(|track| track.kind() == Kind::Audio);
            }
        }
        let catalog = Arc::new(catalog);
        self.published = Some(Arc::new(published));
        self.subscribe_to(&catalog);
        self.catalog = Some(catalog.clone());
        Some(SourceEvent::Catalog(catalog))
    }

    /// Subscribes to the tracks that the catalog adds, and leaves those that it does not name.
    fn subscribe_to(&mut self, catalog: &Catalog) {
        let mut voice = self.voice.take();
        for kind in Kind::ALL {
            let audio = self.selection.audio.unwrap_or(catalog.source_audio());
            let name = match (kind, audio) {
                (Kind::Audio, AudioCodec::Opus) if self.selection.reads_voice(catalog) => {
                    Some(voices::track())
                }
                (Kind::Audio, AudioCodec::Opus) => catalog.opus.map(|_| audio.track()),
                (Kind::Video, _) if self.without_first_layer => None,
                _ => catalog.track(kind).map(|named| named.name().clone()),
            };
            let is_listed = |name: &Track| self.published.as_ref().is_some_and(|it| it.lists(name));
            let name = name.filter(|name| kind == Kind::Audio || is_listed(name));
            let id = name.map(|name| track_id(&self.selection, &self.origin, name));
            let known = self.media[kind as usize].as_ref();
            if known.map(|track| track.subscription.id()) != id.as_ref() {
                let mut next = id.map(|id| {
                    let voice = voice.take_if(|voice| *voice.subscription.id() == id);
                    voice.unwrap_or_else(|| self.media_track(kind, id))
                });
                let replaced = self.media[kind as usize].take();
                if let Some(replaced) =
                    replaced.filter(|_| kind == Kind::Video && !self.without_first_layer)
                {
                    // Two tracks cannot share a group.
                    if let Some((next, newest)) = next.as_mut().zip(replaced.open.last()) {
                        next.subscription.resume_from(newest + 1, 0);
                    }
                    self.abandoned.extend(replaced.open);
                }
                self.media[kind as usize] = next;
            }
        }
    }

    /// A track that is added after the first catalog starts at its newest group, unless no frame is too old.
    fn media_track(&self, kind: Kind, id: TrackId) -> MediaTrack {
        let is_oldest = self.catalog.is_none() && self.start_at == StartAt::Oldest;
        let start = (is_oldest || self.budget.is_zero()).then_some(OLDEST);
        let (node, origin) = (&self.node, &self.origin);
        let mut track = MediaTrack::new(kind, node, id, origin, start, self.budget, &self.log);
        track.subscription.takes_ahead = self.selection.reorders_audio();
        track
    }

    /// A subscription ended: that of the catalog if `kind` is `None`.
    fn ended(
        &mut self,
        kind: Option<Kind>,
        reason: EndReason,
        message: &str,
    ) -> Option<SourceEvent> {
        if !matches!(reason, EndReason::Finished | EndReason::Superseded) {
            tracing::debug!(?reason, message, stream = %self.selection.stream, "subscription failed");
            return Some(SourceEvent::Lost);
        }
        let track = match kind {
            None => Some(&mut self.catalog_track),
            Some(kind) => {
                let track = self.media[kind as usize].as_mut();
                track.map(|track| &mut track.subscription)
            }
        };
        track?.finished = true;
        // Without a catalog the media cannot be decoded, so it is not waited for.
        let mut media = self.media.iter().flatten();
        let media_finished =
            self.catalog.is_none() || media.all(|track| track.subscription.finished);
        (self.catalog_track.finished && media_finished).then_some(SourceEvent::Finished)
    }
}

fn track_id(selection: &Selection, origin: &Origin, track: Track) -> TrackId {
    TrackId {
        room: selection.room.clone(),
        stream: selection.stream.clone(),
        track,
        generation: origin.generation,
    }
}

async fn next_of(track: &mut Option<MediaTrack>) -> MediaEvent {
    match track {
        Some(track) => track.next().await,
        None => std::future::pending().await,
    }
}

/// Cancel-safe. A broken subscription is made again: until then these viewers get another layer.
async fn next_layer(tracks: &mut [MediaTrack]) -> Option<SourceEvent> {
    if tracks.is_empty() {
        return std::future::pending().await;
    }
    let events = tracks.iter_mut().map(|track| Box::pin(track.next()));
    let (event, at, _) = select_all(events).await;
    let subscription = &mut tracks[at].subscription;
    match event {
        MediaEvent::Track(event) => {
            Some(SourceEvent::Layer(subscription.id().track.clone(), event))
        }
        MediaEvent::End(EndReason::Finished | EndReason::Superseded, _) => {
            subscription.finished = true;
            None
        }
        _ => None,
    }
}
