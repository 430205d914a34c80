//! One stream as WebRTC needs it: Annex B video and Opus, each frame as soon as it is here.
//!
//! Separate from the [hub](super::hub), which holds frames back to put both tracks in order, and fills gaps: WebRTC
//! players do both themselves.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use longspan_proto::ids::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, mpsc},
    time::{Instant, MissedTickBehavior, interval},
};

use super::{
    follower::{Event, Follower},
    layer_choice::LayerChoice,
    rtc_frame::{Converter, RtcFrame},
    source::Layers,
};
use crate::{media::Kind, metrics::rejected, rooms::CountGuard};

/// How often a feed checks whether it has viewers, and whether its video comes in time.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// The shortest time between two requests for a key frame. Those in between wait.
const KEY_FRAME_REQUESTS: Duration = Duration::from_secs(1);

/// The most bytes since the newest key frame that are kept for new viewers. Beyond it they wait for the next one.
const MAX_RECENT: usize = 16 << 20;

/// Identifies a feed in its listeners' queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FeedId(u64);

/// Where a listener gets frames. Frames that do not fit are lost to it.
pub type Frames = mpsc::Sender<(FeedId, Arc<RtcFrame>)>;

/// Shared by a stream's viewers and its task.
#[derive(Debug)]
pub struct RtcFeed {
    id: FeedId,
    viewers: AtomicUsize,
    /// The largest layer that the backbone brings in time. It always comes, and no larger one.
    largest: AtomicUsize,
    /// A viewer cannot decode until the next key frame.
    needs_key_frame: Notify,
    /// Viewers want other layers than before.
    layers_changed: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    converter: Converter,
    /// How many viewers want or are shown each layer. The first is not counted.
    wanted: Vec<usize>,
    /// Video of the largest layer since its newest key frame.
    recent: VecDeque<Arc<RtcFrame>>,
    recent_bytes: usize,
    listeners: Vec<Frames>,
    path: Option<Vec<NodeId>>,
    /// Takes no more viewers.
    closed: bool,
}

impl RtcFeed {
    pub(super) fn new() -> RtcFeed {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        RtcFeed {
            id: FeedId(NEXT.fetch_add(1, Ordering::Relaxed)),
            viewers: AtomicUsize::new(0),
            largest: AtomicUsize::new(0),
            needs_key_frame: Notify::new(),
            layers_changed: Notify::new(),
            state: Mutex::default(),
        }
    }

    /// Identifies its frames.
    pub fn id(&self) -> FeedId {
        self.id
    }

    /// Counts a viewer. `false` if the feed is closed.
    pub(super) fn join(&self) -> bool {
        let state = self.lock();
        if !state.closed {
            self.viewers.fetch_add(1, Ordering::Relaxed);
        }
        !state.closed
    }

    /// A viewer that joined has left.
    pub(super) fn leave(&self) {
        self.viewers.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn viewers(&self) -> usize {
        self.viewers.load(Ordering::Relaxed)
    }

    /// The media's path, from the publisher's edge to this node, once it is known.
    pub(super) fn path(&self) -> Option<Vec<NodeId>> {
        self.lock().path.clone()
    }

    /// Sends all frames from now on to `frames`, as long as that is open.
    pub fn listen(&self, frames: &Frames) {
        let mut state = self.lock();
        if !state
            .listeners
            .iter()
            .any(|known| known.same_channel(frames))
        {
            state.listeners.push(frames.clone());
        }
    }

    /// Ends [`listen`](RtcFeed::listen).
    pub fn ignore(&self, frames: &Frames) {
        self.lock()
            .listeners
            .retain(|known| !known.same_channel(frames));
    }

    /// Asks the publisher for a key frame. Requests of several viewers are one.
    pub fn need_key_frame(&self) {
        self.needs_key_frame.notify_one();
    }

    /// The bits a second of the video's layers, the largest first. Empty while they are not known.
    pub fn rates(&self) -> Vec<u64> {
        self.lock().converter.rates()
    }

    /// The largest layer that comes to this edge.
    pub fn largest(&self) -> usize {
        self.largest.load(Ordering::Relaxed)
    }

    /// A viewer needs the layer `to`, and no longer `from`.
    fn change_layer(&self, from: usize, to: usize) {
        if from == to {
            return;
        }
        let mut state = self.lock();
        if state.wanted.len() <= from.max(to) {
            state.wanted.resize(from.max(to) + 1, 0);
        }
        state.wanted[to] += 1;
        state.wanted[from] = state.wanted[from].saturating_sub(1);
        self.layers_changed.notify_one();
    }

    /// The video since the newest key frame: what a new viewer needs first.
    pub fn recent(&self) -> Vec<Arc<RtcFrame>> {
        self.lock().recent.iter().cloned().collect()
    }

    /// Receives the stream until it has had no viewers for `linger`.
    pub(super) async fn run(&self, mut follower: Follower, linger: Duration) {
        let mut housekeeping = interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_needed = Instant::now();
        let mut next_request = last_needed;
        let mut choice = LayerChoice::of_backbone();
        loop {
            tokio::select! {
                event = follower.next() => {
                    let announce = event.changes_room_page();
                    let other_tracks = matches!(event, Event::Begin { .. } | Event::Catalog(_));
                    if matches!(event, Event::Begin { .. }) {
                        choice = LayerChoice::of_backbone();
                    }
                    self.handle(event);
                    if other_tracks {
                        self.subscribe(&mut follower, &choice);
                    }
                    if announce {
                        follower.room().changed();
                    }
                }
                () = self.layers_changed.notified() => self.subscribe(&mut follower, &choice),
                () = self.needs_key_frame.notified(), if next_request <= Instant::now() => {
                    next_request = Instant::now() + KEY_FRAME_REQUESTS;
                    follower.request_key_frame();
                }
                now = housekeeping.tick() => {
                    self.review(&mut follower, &mut choice, now);
                    if self.viewers() > 0 {
                        last_needed = Instant::now();
                    }
                    if last_needed.elapsed() >= linger {
                        break;
                    }
                }
            }
        }
    }

    /// Steps down to a smaller picture while the backbone brings this one late, and tries a larger one from time to time.
    fn review(&self, follower: &mut Follower, choice: &mut LayerChoice, now: Instant) {
        let (is_late, layers) = (follower.review_video(), self.lock().converter.layers());
        let layer = choice.by_lateness(now.into_std(), is_late, layers);
        if layer == self.largest() {
            return;
        }
        let room = follower.room().name();
        tracing::info!(%room, layer, is_late, "WebRTC viewers get another size of the picture");
        if is_late {
            self.need_key_frame();
        }
        self.subscribe(follower, choice);
    }

    /// Receives the largest layer that the backbone carries, and the smaller ones that viewers need.
    fn subscribe(&self, follower: &mut Follower, choice: &LayerChoice) {
        let mut state = self.lock();
        let largest = choice.among(state.converter.layers());
        if self.largest.swap(largest, Ordering::Relaxed) != largest {
            state.recent.clear();
        }
        let is_needed = |layer: &usize| *layer == largest || state.wanted.get(*layer) > Some(&0);
        let smaller = (largest.max(1)..state.converter.layers()).filter(is_needed);
        follower.set_layers(&Layers {
            first: largest == 0,
            smaller: smaller
                .filter_map(|layer| state.converter.track(layer).cloned())
                .collect(),
        });
    }

    /// Takes no more viewers.
    pub(super) fn close(&self) {
        self.lock().closed = true;
    }

    fn handle(&self, event: Event) {
        let now = std::time::Instant::now();
        let mut state = self.lock();
        match event {
            Event::Begin { catalog, .. } => state.converter.begin(&catalog),
            Event::Catalog(catalog) => state.converter.set_catalog(&catalog),
            Event::Path(path) => state.path = Some(path),
            Event::Track(kind, event) => {
                let frame = state.converter.convert(kind, event, now);
                state.push(self.id, frame, self.largest());
            }
            Event::Layer(track, event) => {
                let frame = state.converter.convert_layer(&track, event, now);
                state.push(self.id, frame, self.largest());
            }
            Event::Ended => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn push(&mut self, id: FeedId, frame: Option<RtcFrame>, largest: usize) {
        let Some(frame) = frame.map(Arc::new) else {
            return;
        };
        if frame.kind == Kind::Video && frame.layer == largest {
            if frame.key {
                self.recent.clear();
                self.recent_bytes = 0;
            }
            self.recent_bytes += frame.data.len();
            if self.recent_bytes > MAX_RECENT {
                self.recent.clear();
            } else if frame.key || !self.recent.is_empty() {
                self.recent.push_back(frame.clone());
            }
        }
        self.listeners.retain(|listener| {
            let sent = listener.try_send((id, frame.clone()));
            if matches!(sent, Err(mpsc::error::TrySendError::Full(_))) {
                rejected("webrtc_overload");
            }
            !matches!(sent, Err(mpsc::error::TrySendError::Closed(_)))
        });
    }
}

/// A WebRTC viewer of a stream. Counted until it is dropped.
pub struct RtcViewer {
    feed: Arc<RtcFeed>,
    /// The size of the picture that it wants: 0 is the largest.
    layer: usize,
    /// The size that it is sent. That goes on until the wanted one has a key frame.
    shown: usize,
    _in_room: CountGuard,
    _permit: OwnedSemaphorePermit,
}

impl RtcViewer {
    /// `feed` has counted the viewer already.
    pub(super) fn new(
        feed: Arc<RtcFeed>,
        in_room: CountGuard,
        permit: OwnedSemaphorePermit,
    ) -> RtcViewer {
        RtcViewer {
            feed,
            layer: 0,
            shown: 0,
            _in_room: in_room,
            _permit: permit,
        }
    }

    /// The layer that it wants.
    pub fn layer(&self) -> usize {
        self.layer
    }

    /// Asks for another layer.
    pub fn set_layer(&mut self, layer: usize) {
        self.feed.change_layer(self.layer, layer);
        self.layer = layer;
    }

    /// It is sent this layer now.
    pub fn set_shown(&mut self, layer: usize) {
        self.feed.change_layer(self.shown, layer);
        self.shown = layer;
    }

    /// The stream's frames.
    pub fn feed(&self) -> &Arc<RtcFeed> {
        &self.feed
    }
}

impl Drop for RtcViewer {
    fn drop(&mut self) {
        self.set_layer(0);
        self.set_shown(0);
        self.feed.leave();
    }
}
