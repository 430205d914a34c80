//! One stream's HLS segments and parts, made while somebody requests them.
//!
//! Separate from [`muxed`](crate::muxed) because a segment is a complete group. Both receive the stream from this
//! node's cache, so it crosses the backbone once.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_http::gzip::SharedText;
use longspan_media::{
    Catalog, Kind,
    captions::Caption,
    hls::{
        AUDIO_ONLY, Availability, Backfill, BitRate, Directives, Name, PlaylistOptions, Segmenter,
        SegmenterOutput, Window, audio_variant, multivariant, other_playlists,
    },
};
use longspan_proto::{ids::Track, time::Time};
use longspan_rooms::{Permit, clock::Clock, metrics::rejected};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::timeout,
};

use crate::{
    digests::Digests,
    metrics::dropped_by_feed,
    registry::{Feed, FeedRef},
    streams::Streams,
    subscribe::{Event, Reader, Selection, StartAt, WatchError},
};

/// The most requests of a stream that wait for something new. A player has two.
// limit: blocking HLS requests per stream | room | A further one is refused
const MAX_WAITING: usize = 10_000;

/// The least time for which a request may wait for something new. hls.js gives up after three requests that fail or
/// wait 10 s, and the publisher may be gone for [30 s](crate::Limits::publisher_grace).
const LEAST_WAIT: Duration = Duration::from_secs(9);

/// The same in target durations (RFC 8216bis §6.2.5.2).
const WAIT_TARGETS: u64 = 3;

/// How long a new feed may be behind what players know from other edges. Until then no request is too far ahead.
const CATCH_UP: Duration = Duration::from_secs(5);

/// How long the first playlist waits for the newer groups of a cache. Without them its player starts seconds behind.
const REST_OF_CACHE: Duration = Duration::from_secs(1);

/// How long answers to requests that name a part or segment stay valid, in target durations: as long as a player may
/// ask.
const LIFETIME_TARGETS: u64 = 6;

/// Why a playlist does not come.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaylistError {
    /// No segment came in time.
    #[error("timed out waiting for a segment")]
    Silent,
    /// The segment or part that was asked for is too far ahead.
    #[error("_HLS_msn and _HLS_part are too far ahead of the playlist; request it without them")]
    TooFar,
    /// Nothing new came in time.
    #[error("no new segment or part within {seconds} s; request the playlist again")]
    NothingNew {
        /// How long the request waited.
        seconds: u64,
    },
    /// Too many requests wait.
    #[error("the limit of {limit} waiting requests for this stream is reached")]
    TooManyWaiting {
        /// The limit.
        limit: usize,
    },
}

/// A playlist.
#[derive(Debug, Clone)]
pub struct Playlist {
    /// Its text.
    pub text: Arc<SharedText>,
    /// For how many seconds its URL may have the same answer.
    pub lifetime: u64,
}

/// A stream's newest segments.
#[derive(Debug)]
pub struct HlsFeed {
    clock: Clock,
    began: Time,
    content: Mutex<Content>,
    /// Counts changes of the content.
    changes: watch::Sender<u64>,
    waiting: Semaphore,
    digests: Mutex<Digests>,
}

#[derive(Debug, Default)]
struct Content {
    window: Window,
    /// Of the newest segment.
    catalog: Option<Catalog>,
    /// The publisher sends audio. Segments have silence otherwise.
    has_audio: bool,
    /// The rendition that it is made of.
    rendition: Option<Track>,
    /// The current playlist and its delta update, without a query.
    rendered: [Option<Arc<SharedText>>; 2],
    /// A player has a playlist, so later ones must not begin earlier.
    is_served: bool,
    /// See [`Segmenter::is_behind`].
    is_behind: bool,
}

impl Content {
    fn add(&mut self, output: SegmenterOutput, segmenter: &Segmenter) {
        self.is_behind = segmenter.is_behind();
        match output {
            SegmenterOutput::Part(part) => {
                self.window.push_part(part);
            }
            SegmenterOutput::Segment(segment) => {
                let (generation, sequence) = (segment.generation, segment.sequence);
                self.catalog = segmenter.catalog().cloned();
                if !self.window.push(segment) {
                    rejected("hls_number");
                    tracing::warn!(%generation, sequence, "duplicate HLS media sequence number");
                }
            }
        }
    }

    fn playlist(&mut self, query: &str, skip: bool) -> Option<Arc<SharedText>> {
        let render = || {
            let others = &other_playlists(
                self.catalog.as_ref()?,
                self.rendition.as_ref(),
                self.has_audio,
            );
            let text = self.window.playlist_with(PlaylistOptions {
                query,
                skip,
                others,
                subtitles: None,
            })?;
            Some(Arc::new(SharedText::new(text.into())))
        };
        if !query.is_empty() {
            return render();
        }
        let rendered = &mut self.rendered[usize::from(skip)];
        if rendered.is_none() {
            *rendered = render();
        }
        rendered.clone()
    }
}

impl Streams {
    /// The segments of the permitted stream, or of one of its renditions, if it is published or ended recently.
    pub async fn hls(
        self: &Arc<Self>,
        permit: &Permit,
        rendition: Option<Track>,
    ) -> Result<FeedRef<HlsFeed>, WatchError> {
        let selection = select(permit, rendition)?;
        let known = match self.running_feed(permit, &selection) {
            // All edges give a segment the same number, so a player notices nothing when it is sent to another one.
            Some(feed) if !feed.has_ended() && !self.rooms.admission.hands_over() => {
                return Ok(feed);
            }
            known => known,
        };
        self.rooms.admission.admit(permit.protocol)?;
        match self.check_published(&selection).await {
            Ok(()) => {
                let create = || HlsFeed::new(self.clock);
                Box::pin(self.feed_for(permit, &selection, self.limits.hls_linger, create)).await
            }
            Err(error @ WatchError::UnknownTrack { .. }) => Err(error),
            // Its playlist says that the stream has ended.
            Err(error) => known.ok_or(error),
        }
    }

    /// The same, only if its playlist was requested recently. Also at an edge that admits nobody.
    pub fn running_hls(
        &self,
        permit: &Permit,
        rendition: Option<Track>,
    ) -> Option<FeedRef<HlsFeed>> {
        self.running_feed(permit, &select(permit, rendition).ok()?)
    }

    fn running_feed(&self, permit: &Permit, selection: &Selection) -> Option<FeedRef<HlsFeed>> {
        let shared = self.registry.get::<HlsFeed>(selection);
        if shared.as_ref().is_some_and(|feed| !feed.has_ended()) {
            return shared;
        }
        self.registry.get(&selection.only_for(permit)).or(shared)
    }
}

/// Players combine an audio rendition with the video of another playlist.
fn select(permit: &Permit, rendition: Option<Track>) -> Result<Selection, WatchError> {
    Ok(Selection {
        audio_alone: true,
        ..Selection::permitted(permit, rendition)?
    })
}

impl Feed for HlsFeed {
    const START: StartAt = StartAt::Oldest;
    const HAS_SESSIONS: bool = false;

    /// After the stream has ended, the playlist says so for as long as it is requested.
    async fn run(&self, mut reader: Reader) {
        let is_rendition = reader.selection().rendition.is_some();
        self.content.lock().rendition = reader.selection().rendition.clone();
        let mut current: Option<Segmenter> = None;
        let mut backfill: Option<Backfill> = None;
        while let Some(event) = reader.next().await {
            match (event, &mut current) {
                (
                    Event::Begin {
                        generation,
                        catalog,
                    },
                    _,
                ) => {
                    backfill = current.is_none().then(Backfill::default);
                    self.finish(current.take());
                    self.content.lock().has_audio = catalog.has(Kind::Audio);
                    let target = Some(self.content.lock().window.target()).filter(|it| *it > 0);
                    let new = Segmenter::new(generation, &catalog).continuing(target);
                    let audio_only = is_rendition && !catalog.has(Kind::Video);
                    current = Some(if audio_only { new.audio_only() } else { new });
                }
                (Event::Track(kind, event), Some(segmenter)) => {
                    backfill.take_if(|_| self.age() >= CATCH_UP);
                    if let Some(backfill) = &mut backfill {
                        backfill.push(kind, event.clone());
                    }
                    segmenter.handle(self.clock.now(), kind, event);
                    if let Some(backfill) = &mut backfill {
                        self.begin_earlier(backfill, segmenter);
                    }
                    self.add(segmenter);
                }
                (Event::Catalog(catalog), Some(segmenter)) => {
                    self.content.lock().has_audio = catalog.has(Kind::Audio);
                    segmenter.set_catalog(&catalog);
                    self.add(segmenter);
                }
                (Event::Layer(..), _) | (_, None) => {}
            }
        }
        self.finish(current);
        self.change(|content| content.window.end());
        std::future::pending().await
    }

    fn has_ended(&self) -> bool {
        self.content.lock().window.has_ended()
    }
}

impl HlsFeed {
    fn new(clock: Clock) -> HlsFeed {
        HlsFeed {
            clock,
            began: clock.now(),
            content: Mutex::default(),
            changes: watch::channel(0).0,
            waiting: Semaphore::new(MAX_WAITING),
            digests: Mutex::default(),
        }
    }

    /// The playlist, with `query` appended to each URI. Where the directives name a segment or a part, it waits for
    /// that; else at most `first_segment` until there are enough segments for a player to start.
    pub async fn playlist(
        &self,
        directives: Directives,
        query: &str,
        first_segment: Duration,
    ) -> Result<Playlist, PlaylistError> {
        let is_listed = self.wait_as_directed(directives, first_segment).await?;
        let mut content = self.content.lock();
        let target = content.window.target();
        let text = content.playlist(query, directives.skip);
        content.is_served |= text.is_some();
        Ok(Playlist {
            text: text.ok_or(PlaylistError::Silent)?,
            lifetime: if is_listed {
                LIFETIME_TARGETS * target
            } else {
                0
            },
        })
    }

    /// The multivariant playlist. Waits as [`playlist`](HlsFeed::playlist) does. `bit_rate`: of a rendition's segments,
    /// if there are any.
    pub async fn multivariant(
        &self,
        query: &str,
        first_segment: Duration,
        bit_rate: impl Fn(&Track) -> Option<BitRate>,
    ) -> Option<String> {
        self.wait_until_startable(first_segment).await;
        let (catalog, own, has_audio) = {
            let content = self.content.lock();
            (
                content.catalog.clone()?,
                content.window.bit_rate()?,
                content.has_audio,
            )
        };
        let mut playlist = multivariant(&catalog, own, &bit_rate, query);
        if has_audio && catalog.has(Kind::Video) {
            playlist += &audio_variant(&catalog, bit_rate(&Track::new(AUDIO_ONLY).ok()?), query);
        }
        Some(playlist)
    }

    /// The playlist of the subtitles in a language. Waits as [`playlist`](HlsFeed::playlist) does.
    pub async fn subtitle_playlist(
        &self,
        language: &str,
        directives: Directives,
        query: &str,
        first_segment: Duration,
    ) -> Result<String, PlaylistError> {
        let whole_segment = Directives {
            wait_for: directives.wait_for.map(|(sequence, _)| (sequence, None)),
            ..directives
        };
        self.wait_as_directed(whole_segment, first_segment).await?;
        let mut content = self.content.lock();
        let text = content.window.playlist_with(PlaylistOptions {
            query,
            skip: directives.skip,
            others: &[],
            subtitles: Some(language),
        });
        content.is_served |= text.is_some();
        text.ok_or(PlaylistError::Silent)
    }

    /// The subtitles of a segment, while it is held.
    pub fn subtitles<'a>(
        &self,
        segment: &Name,
        captions: impl Iterator<Item = &'a Caption>,
    ) -> Option<String> {
        self.content.lock().window.subtitles(segment, captions)
    }

    /// Of its segments.
    pub fn bit_rate(&self) -> Option<BitRate> {
        self.content.lock().window.bit_rate()
    }

    /// Returns whether the directives name a segment or part that the playlist now has.
    async fn wait_as_directed(
        &self,
        directives: Directives,
        first_segment: Duration,
    ) -> Result<bool, PlaylistError> {
        if let Some((sequence, part)) = directives.wait_for {
            return self.wait_for(sequence, part).await;
        }
        self.wait_until_startable(first_segment).await;
        Ok(false)
    }

    /// After a timeout the playlist has fewer segments than a player needs to start without a pause, or none.
    async fn wait_until_startable(&self, wait: Duration) {
        let mut changes = self.changes.subscribe();
        let startable = changes.wait_for(|_| self.content.lock().window.is_startable());
        let _ = timeout(wait, startable).await;
        let is_live = changes.wait_for(|_| {
            let content = self.content.lock();
            content.is_served || !content.is_behind
        });
        let _ = timeout(REST_OF_CACHE, is_live).await;
    }

    /// Waits until the playlist has this segment, or this part of it. Returns `false` if it never will.
    async fn wait_for(&self, sequence: u64, part: Option<usize>) -> Result<bool, PlaylistError> {
        let _waiting = self.waits()?;
        let availability = || self.content.lock().window.availability(sequence, part);
        let mut changes = self.changes.subscribe();
        let answered = changes.wait_for(|_| match availability() {
            Availability::Listed | Availability::Never => true,
            Availability::Soon => false,
            Availability::TooFar => self.age() >= CATCH_UP,
        });
        let longest = self.longest_wait();
        let answered = timeout(longest, answered).await.is_ok();
        match availability() {
            Availability::Listed => Ok(true),
            Availability::Never => Ok(false),
            Availability::TooFar if answered => Err(PlaylistError::TooFar),
            _ => Err(PlaylistError::NothingNew {
                seconds: longest.as_secs(),
            }),
        }
    }

    /// A segment, its hash, a part or an init segment, while it is held. Waits for the part that comes next, and a new
    /// feed for anything: the player may know it from another edge.
    pub async fn get(&self, name: &Name) -> Result<Option<Bytes>, PlaylistError> {
        let Name::Digest {
            generation,
            sequence,
        } = *name
        else {
            return self.media(name).await;
        };
        let segment = self
            .media(&Name::Segment {
                generation,
                sequence,
            })
            .await?;
        Ok(segment.map(|segment| self.digests.lock().get(*name, &segment)))
    }

    async fn media(&self, name: &Name) -> Result<Option<Bytes>, PlaylistError> {
        let is_next = self.content.lock().window.is_next(name);
        let wait = if is_next {
            self.longest_wait()
        } else {
            CATCH_UP.saturating_sub(self.age())
        };
        let held = self.content.lock().window.get(name);
        if held.is_some() || wait.is_zero() {
            return Ok(held);
        }
        let _waiting = self.waits()?;
        let mut changes = self.changes.subscribe();
        let answered = changes.wait_for(|_| {
            let content = self.content.lock();
            let window = &content.window;
            window.get(name).is_some() || window.has_ended() || (is_next && !window.is_next(name))
        });
        let _ = timeout(wait, answered).await;
        Ok(self.content.lock().window.get(name))
    }

    /// Waits for a segment or part that is still to come, as a request for the playlist that lists it would.
    pub async fn wait_until_made(&self, name: &Name) {
        let _ = match *name {
            Name::Segment { sequence, .. } => self.wait_for(sequence, None).await,
            Name::Part {
                sequence, index, ..
            } => self.wait_for(sequence, Some(index)).await,
            _ => return,
        };
    }

    fn age(&self) -> Duration {
        self.clock.now().saturating_since(self.began)
    }

    fn waits(&self) -> Result<SemaphorePermit<'_>, PlaylistError> {
        let limit = MAX_WAITING;
        let permit = self.waiting.try_acquire();
        permit.map_err(|_| PlaylistError::TooManyWaiting { limit })
    }

    fn longest_wait(&self) -> Duration {
        let target = self.content.lock().window.target();
        Duration::from_secs(WAIT_TARGETS * target).max(LEAST_WAIT)
    }

    /// Makes all segments again if older groups have arrived in time for the first playlist.
    fn begin_earlier(&self, backfill: &mut Backfill, segmenter: &mut Segmenter) {
        let Some(earlier) = backfill.replay(self.clock.now(), segmenter) else {
            return;
        };
        self.change(|content| {
            if !content.is_served {
                (content.window, *segmenter) = (Window::new(), earlier);
                while let Some(output) = segmenter.poll() {
                    content.add(output, segmenter);
                }
            }
        });
    }

    fn finish(&self, segmenter: Option<Segmenter>) {
        if let Some(mut segmenter) = segmenter {
            segmenter.finish();
            self.add(&mut segmenter);
        }
    }

    /// Adds the segments and parts that were made, all at once: between a segment's last part and the segment, a
    /// playlist would hint at a part that never comes.
    fn add(&self, segmenter: &mut Segmenter) {
        dropped_by_feed(segmenter.take_dropped());
        let outputs: Vec<_> = std::iter::from_fn(|| segmenter.poll()).collect();
        if outputs.is_empty() {
            return;
        }
        self.change(|content| {
            for output in outputs {
                content.add(output, segmenter);
            }
        });
    }

    /// Changes the content, and wakes the requests that wait.
    fn change(&self, change: impl FnOnce(&mut Content)) {
        let mut content = self.content.lock();
        content.rendered = Default::default();
        change(&mut content);
        drop(content);
        self.changes.send_modify(|count| *count += 1);
    }
}
