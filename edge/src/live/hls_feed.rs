//! One stream's HLS segments and parts, made while somebody requests them.
//!
//! Separate from the [hub](super::hub) because a segment is a complete group. Both receive the stream from
//! this node's cache, so it crosses the backbone once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, Track},
    time::Time,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::{MissedTickBehavior, interval, timeout},
};

use super::follower::{Event, Follower};
use crate::{
    clock::Clock,
    gzip::SharedText,
    hls::{
        Availability, BitRate, Directives, Name, PlaylistOptions, Segmenter, SegmenterOutput,
        Window, multivariant,
    },
    media::{Catalog, Kind},
    metrics::rejected,
};

/// How often a feed checks whether it is still requested.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// The most requests of a stream that wait for something new. A player has two.
const MAX_WAITING: usize = 10_000;

/// The least time for which a request may wait for something new. hls.js gives up after three requests that fail or
/// wait 10 s, and the publisher may be gone for [30 s](crate::config::Limits::publisher_grace).
const LEAST_WAIT: Duration = Duration::from_secs(9);

/// The same in target durations (RFC 8216bis §6.2.5.2).
const WAIT_TARGETS: u64 = 3;

/// How long a new feed may be behind what players know from other edges. Until then no request is too far ahead.
const CATCH_UP: Duration = Duration::from_secs(5);

/// How long answers to requests that name a part or segment stay valid, in target durations: as long as a player may
/// ask.
const LIFETIME_TARGETS: u64 = 6;

/// Why a playlist does not come.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaylistError {
    /// No segment came in time.
    #[error("no segment came in time")]
    Silent,
    /// The segment or part that was asked for is too far ahead.
    #[error(
        "the playlist is far from what _HLS_msn and _HLS_part ask for; request it without them"
    )]
    TooFar,
    /// Nothing new came in time.
    #[error("nothing new came within {seconds} s; request the playlist again")]
    NothingNew {
        /// How long the request waited.
        seconds: u64,
    },
    /// Too many requests wait.
    #[error("{limit} requests wait for this stream already, which is the limit")]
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
    /// When the last request came, in µs of the clock.
    last_request: AtomicU64,
    /// Counts changes of the content.
    changes: watch::Sender<u64>,
    waiting: Semaphore,
    /// Of a rendition that was chosen: a sound has no picture.
    chosen: bool,
    /// From the publisher's edge to this node.
    path: Mutex<Option<Vec<NodeId>>>,
}

#[derive(Debug, Default)]
struct Content {
    window: Window,
    /// Of the newest segment.
    catalog: Option<Catalog>,
    /// The current playlist and its delta update, without a query.
    rendered: [Option<Arc<SharedText>>; 2],
}

impl Content {
    fn add(&mut self, output: SegmenterOutput, catalog: Option<&Catalog>) {
        match output {
            SegmenterOutput::Part(part) => {
                self.window.push_part(part);
            }
            SegmenterOutput::Segment(segment) => {
                let (generation, sequence) = (segment.generation, segment.sequence);
                self.catalog = catalog.cloned();
                if !self.window.push(segment) {
                    rejected("hls_number");
                    tracing::warn!(%generation, sequence, "an HLS segment's number was used before");
                }
            }
        }
    }

    fn playlist(&mut self, options: PlaylistOptions<'_>) -> Option<Arc<SharedText>> {
        let shared = |text: String| Arc::new(SharedText::new(text.into()));
        if !options.query.is_empty() {
            return self.window.playlist_with(options).map(shared);
        }
        let rendered = &mut self.rendered[usize::from(options.skip)];
        if rendered.is_none() {
            *rendered = self.window.playlist_with(options).map(shared);
        }
        rendered.clone()
    }
}

impl HlsFeed {
    /// `chosen`: of a rendition, not of the first tracks.
    pub(super) fn new(clock: Clock, chosen: bool) -> HlsFeed {
        HlsFeed {
            clock,
            chosen,
            began: clock.now(),
            content: Mutex::default(),
            last_request: AtomicU64::new(clock.now().as_micros()),
            changes: watch::channel(0).0,
            waiting: Semaphore::new(MAX_WAITING),
            path: Mutex::default(),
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
        let is_listed = match directives.wait_for {
            Some((sequence, part)) => self.wait_for(sequence, part).await?,
            None => {
                self.wait_until_startable(first_segment).await;
                false
            }
        };
        let mut content = self.lock();
        let target = content.window.target();
        let skip = directives.skip;
        let text = content.playlist(PlaylistOptions { query, skip });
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
        let (catalog, own) = {
            let content = self.lock();
            (content.catalog.clone()?, content.window.bit_rate()?)
        };
        Some(multivariant(&catalog, own, bit_rate, query))
    }

    /// Of its segments.
    pub fn bit_rate(&self) -> Option<BitRate> {
        self.lock().window.bit_rate()
    }

    /// After a timeout the playlist has fewer segments than a player needs to start without a pause, or none.
    async fn wait_until_startable(&self, wait: Duration) {
        self.touch();
        let mut changes = self.changes.subscribe();
        let startable = changes.wait_for(|_| self.lock().window.is_startable());
        let _ = timeout(wait, startable).await;
        self.touch();
    }

    /// Waits until the playlist has this segment, or this part of it. Returns `false` if it never will.
    async fn wait_for(&self, sequence: u64, part: Option<usize>) -> Result<bool, PlaylistError> {
        self.touch();
        let _waiting = self.waits()?;
        let availability = || self.lock().window.availability(sequence, part);
        let mut changes = self.changes.subscribe();
        let answered = changes.wait_for(|_| match availability() {
            Availability::Listed | Availability::Never => true,
            Availability::Soon => false,
            Availability::TooFar => self.age() >= CATCH_UP,
        });
        let longest = self.longest_wait();
        let answered = timeout(longest, answered).await.is_ok();
        self.touch();
        match availability() {
            Availability::Listed => Ok(true),
            Availability::Never => Ok(false),
            Availability::TooFar if answered => Err(PlaylistError::TooFar),
            _ => Err(PlaylistError::NothingNew {
                seconds: longest.as_secs(),
            }),
        }
    }

    /// Whether the stream has ended.
    pub fn has_ended(&self) -> bool {
        self.lock().window.has_ended()
    }

    /// A segment, a part or an init segment, while it is held. Waits for the part that comes next, and a new feed for
    /// anything: the player may know it from another edge.
    pub async fn get(&self, name: &Name) -> Result<Option<Bytes>, PlaylistError> {
        self.touch();
        let is_next = self.lock().window.is_next(name);
        let wait = if is_next {
            self.longest_wait()
        } else {
            CATCH_UP.saturating_sub(self.age())
        };
        let held = self.lock().window.get(name);
        if held.is_some() || wait.is_zero() {
            return Ok(held);
        }
        let _waiting = self.waits()?;
        let mut changes = self.changes.subscribe();
        let answered = changes.wait_for(|_| {
            let content = self.lock();
            let window = &content.window;
            window.get(name).is_some() || window.has_ended() || (is_next && !window.is_next(name))
        });
        let _ = timeout(wait, answered).await;
        self.touch();
        Ok(self.lock().window.get(name))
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
        let target = self.lock().window.target();
        Duration::from_secs(WAIT_TARGETS * target).max(LEAST_WAIT)
    }

    /// The media's path, from the publisher's edge to this node, once it is known.
    pub fn path(&self) -> Option<Vec<NodeId>> {
        self.path.lock().clone()
    }

    /// Makes segments until no request has come for `linger`. After the stream has ended, the playlist says so
    /// until then.
    pub(super) async fn run(&self, mut follower: Follower, linger: Duration) {
        let mut housekeeping = interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut segmenter: Option<Segmenter> = None;
        loop {
            tokio::select! {
                event = follower.next(), if !self.has_ended() => match event {
                    Event::Begin { generation, catalog } => {
                        self.finish(segmenter.take());
                        let new = Segmenter::new(generation, &catalog);
                        let sound_only = self.chosen && !catalog.has(Kind::Video);
                        segmenter = Some(if sound_only { new.sound_only() } else { new });
                    }
                    Event::Track(kind, event) => {
                        if let Some(segmenter) = &mut segmenter {
                            segmenter.handle(self.clock.now(), kind, event);
                            self.add(segmenter);
                        }
                    }
                    Event::Layer(..) => {} // asked for by nobody here
                    Event::Path(path) => {
                        *self.path.lock() = Some(path);
                        follower.room().changed();
                    }
                    Event::Catalog(catalog) => {
                        if let Some(segmenter) = &mut segmenter {
                            segmenter.set_catalog(&catalog);
                            self.add(segmenter);
                        }
                    }
                    Event::Ended => {
                        self.finish(segmenter.take());
                        self.change(|content| content.window.end());
                    }
                },
                _ = housekeeping.tick() => {
                    let last_request = Time::from_micros(self.last_request.load(Ordering::Relaxed));
                    if self.clock.now().saturating_since(last_request) >= linger {
                        break;
                    }
                }
            }
        }
        self.finish(segmenter);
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
        let outputs: Vec<_> = std::iter::from_fn(|| segmenter.poll()).collect();
        if outputs.is_empty() {
            return;
        }
        self.change(|content| {
            for output in outputs {
                content.add(output, segmenter.catalog());
            }
        });
    }

    /// Changes the content, and wakes the requests that wait.
    fn change(&self, change: impl FnOnce(&mut Content)) {
        let mut content = self.lock();
        content.rendered = Default::default();
        change(&mut content);
        drop(content);
        self.changes.send_modify(|count| *count += 1);
    }

    fn touch(&self) {
        let now = self.clock.now().as_micros();
        self.last_request.store(now, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }
}
