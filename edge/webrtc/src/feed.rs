//! One stream as WebRTC needs it: H.264 or VP8, and Opus, in RTP payloads, each frame as soon as it is here.
//!
//! Unlike the muxed formats it holds no frames back to interleave the tracks, and fills no gaps: WebRTC players do both.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use longspan_media::{Kind, TrackEvent};
use longspan_rooms::{
    clock::{Clock, sleep_until_some},
    metrics::rejected,
    sessions::SessionLog,
};
use longspan_streams::{
    Seat,
    metrics::dropped,
    registry::{Feed, FeedRef},
    subscribe::{Event, Layers, Reader},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, MissedTickBehavior, interval},
};

use super::{
    budget::{PAUSED, STARTING, View},
    frame::{Converter, RtcFrame},
    layer_choice::LayerChoice,
    layer_demand::{LayerDemand, Need, Supply},
    onset::Onset,
    playable::check_playable,
    player::catch_up,
    recent::{Recent, limit_burst},
    video_order::VideoOrder,
};

/// How often a feed checks whether its video arrives in time.
const REVIEW: Duration = Duration::from_secs(1);

/// The shortest time between two requests for a key frame. Those in between wait.
const KEY_FRAME_REQUESTS: Duration = Duration::from_secs(1);

/// Identifies a feed in its listeners' queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FeedId(u64);

/// Where a listener gets frames. Frames that do not fit are lost to it.
pub type Frames = mpsc::Sender<(FeedId, Arc<RtcFrame>)>;

/// Shared by a stream's viewers and its task.
#[derive(Debug)]
pub struct RtcFeed {
    id: FeedId,
    /// The largest layer that the backbone brings in time. No larger one comes.
    largest: AtomicUsize,
    /// A viewer cannot decode until the next key frame.
    needs_key_frame: Notify,
    /// Viewers want other layers than before.
    layers_changed: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    order: VideoOrder,
    converter: Converter,
    demand: LayerDemand,
    recent: Recent,
    onset: Onset,
    /// The generation has begun without audio, and has had none since.
    lacks_audio: bool,
    listeners: Vec<Frames>,
}

impl RtcFeed {
    pub(super) fn new() -> RtcFeed {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        RtcFeed {
            id: FeedId(NEXT.fetch_add(1, Ordering::Relaxed)),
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

    /// Sends all frames from now on to `frames`, as long as that is open.
    pub fn listen(&self, frames: &Frames) {
        let mut state = self.state.lock();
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
        self.state
            .lock()
            .listeners
            .retain(|known| !known.same_channel(frames));
    }

    /// Asks the publisher for a key frame. Requests of several viewers are one.
    pub fn need_key_frame(&self) {
        self.needs_key_frame.notify_one();
    }

    /// The largest layer that comes to this edge.
    fn largest(&self) -> usize {
        self.largest.load(Ordering::Relaxed)
    }

    /// A viewer comes, changes or leaves.
    fn change_need(&self, from: Option<Need>, to: Option<Need>) {
        if from != to {
            self.state.lock().demand.change(from, to);
            self.layers_changed.notify_one();
        }
    }

    /// Switches to a lower layer while the backbone delivers this one late, and tries a higher one from time to time.
    fn review(&self, reader: &mut Reader, choice: &mut LayerChoice, now: Instant) {
        let (is_late, layers) = (reader.review_video(), self.state.lock().converter.layers());
        let layer = choice.by_lateness(now.into_std(), is_late, layers);
        if layer != self.largest() {
            let room = &reader.selection().room;
            tracing::info!(%room, layer, is_late, "WebRTC viewers switch to another simulcast layer");
            if is_late {
                self.need_key_frame();
            }
        }
        self.subscribe(reader, choice);
    }

    /// Receives the layers that viewers need, as far as the backbone carries them.
    fn subscribe(&self, reader: &mut Reader, choice: &LayerChoice) {
        let state = &mut *self.state.lock();
        let largest = choice.among(state.converter.layers());
        self.largest.store(largest, Ordering::Relaxed);
        let height = state.demand.height();
        let fitting = state.converter.ladder().fitting(height);
        let needed = state.demand.needed(Supply {
            layers: state.converter.layers(),
            largest,
            smallest: state.converter.smallest(),
            fitting: (
                fitting,
                state.recent.arrives(fitting, Instant::now().into_std()),
            ),
        });
        state.recent.retain(|layer| needed.contains(layer));
        let smaller = needed.iter().filter(|layer| **layer > 0);
        let layers = Layers {
            first: needed.contains(&0),
            smaller: smaller
                .filter_map(|layer| state.converter.track(*layer).cloned())
                .collect(),
        };
        state.order.set_layers(&layers);
        reader.set_layers(&layers);
        reader.set_wanted_height(height);
    }

    /// Passes on the video that need not wait any longer. Returns when to call it again.
    fn release_video(&self, clock: Clock) -> Option<Instant> {
        let mut state = self.state.lock();
        while let Some(event) = state.order.poll(clock.now()) {
            self.handle(&mut state, event);
        }
        state.order.poll_timeout().map(|at| clock.instant(at))
    }

    fn handle(&self, state: &mut State, event: Event) {
        let now = std::time::Instant::now();
        match event {
            Event::Begin { catalog, .. } => {
                state.lacks_audio = !catalog.has(Kind::Audio);
                state.converter.begin(&catalog);
            }
            Event::Catalog(catalog) => state.converter.set_catalog(&catalog),
            Event::Track(kind, event) => {
                if let (Kind::Audio, TrackEvent::Group(start)) = (kind, &event)
                    && (std::mem::take(&mut state.lacks_audio) || start.group == 0)
                {
                    let age = longspan_clock::unix_micros().abs_diff(start.origin_time);
                    state.onset = Onset::new(Duration::from_micros(age), now);
                    state.converter.is_new = state.onset.lasts(now);
                }
                let frame = state.converter.convert(kind, event, now);
                state.push(self.id, frame, self.largest());
            }
            Event::Layer(track, event) => {
                let frame = state.converter.convert_layer(&track, event, now);
                state.push(self.id, frame, self.largest());
            }
        }
    }
}

impl Feed for RtcFeed {
    async fn run(&self, mut reader: Reader) {
        let mut review = interval(REVIEW);
        review.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_request = Instant::now();
        let mut choice = LayerChoice::of_backbone();
        let clock = Clock::default();
        loop {
            let due = self.release_video(clock);
            tokio::select! {
                event = reader.next() => {
                    let Some(event) = event else {
                        return;
                    };
                    // Viewers who came before the stream are disconnected, and told why when they come back.
                    if let Event::Begin { catalog, .. } | Event::Catalog(catalog) = &event
                        && check_playable(catalog, reader.selection().player).is_err()
                    {
                        return;
                    }
                    let other_tracks = matches!(event, Event::Begin { .. } | Event::Catalog(_));
                    if matches!(event, Event::Begin { .. }) {
                        choice = LayerChoice::of_backbone();
                    }
                    let mut state = self.state.lock();
                    if let Some(event) = state.order.handle(clock.now(), event, reader.deadline()) {
                        self.handle(&mut state, event);
                    }
                    drop(state);
                    if other_tracks {
                        self.subscribe(&mut reader, &choice);
                    }
                }
                () = sleep_until_some(due) => {}
                () = self.layers_changed.notified() => self.subscribe(&mut reader, &choice),
                () = self.needs_key_frame.notified(), if next_request <= Instant::now() => {
                    next_request = Instant::now() + KEY_FRAME_REQUESTS;
                    reader.request_key_frame();
                }
                now = review.tick() => self.review(&mut reader, &mut choice, now),
            }
        }
    }
}

impl State {
    fn push(&mut self, id: FeedId, frame: Option<RtcFrame>, largest: usize) {
        let Some(mut frame) = frame else {
            return;
        };
        frame.ladder.largest = largest;
        let frame = Arc::new(frame);
        match frame.kind {
            Kind::Video => self.recent.push(&frame),
            Kind::Audio => self.onset.push(&frame),
        }
        self.listeners.retain(|listener| {
            let sent = listener.try_send((id, frame.clone()));
            if matches!(sent, Err(mpsc::error::TrySendError::Full(_))) {
                rejected("webrtc_overload");
                dropped("webrtc_overload", 1);
            }
            !matches!(sent, Err(mpsc::error::TrySendError::Closed(_)))
        });
    }
}

/// A WebRTC viewer of a stream. Counted until it is dropped.
pub struct RtcViewer {
    feed: FeedRef<RtcFeed>,
    need: Need,
    seat: Seat,
}

impl RtcViewer {
    pub(super) fn new(feed: FeedRef<RtcFeed>, seat: Seat, view: View) -> RtcViewer {
        // The layer arrives while the client connects.
        let shown = if view.starts_small() { STARTING } else { 0 };
        let need = Need {
            wanted: shown,
            shown,
            height: view.needed_height(),
        };
        feed.change_need(None, Some(need));
        RtcViewer { feed, need, seat }
    }

    pub(super) fn set_view(&mut self, view: View) {
        let height = view.needed_height();
        self.set_need(Need {
            height,
            ..self.need
        });
    }

    fn set_need(&mut self, need: Need) {
        let before = std::mem::replace(&mut self.need, need);
        self.feed.change_need(Some(before), Some(need));
    }

    /// Subscribes to the layers that the viewer wants and is sent. Either may be [`PAUSED`].
    pub fn set_layers(&mut self, wanted: usize, shown: usize) {
        if shown != self.need.shown {
            self.log().set_rendition(&match shown {
                0 | STARTING => String::new(),
                PAUSED => "audio only".to_owned(),
                layer => format!("layer {layer}"),
            });
        }
        self.set_need(Need {
            wanted,
            shown,
            ..self.need
        });
    }

    /// The video since the newest key frame: what it needs first.
    pub(super) fn recent(&self) -> Vec<RtcFrame> {
        let (state, largest) = (self.feed.state.lock(), self.feed.largest());
        if self.need.shown != STARTING {
            return catch_up(&state.recent.frames(largest, largest));
        }
        let mut frames = catch_up(&state.recent.frames(state.converter.smallest(), largest));
        limit_burst(&mut frames);
        frames
    }

    /// All audio of a stream that has just begun.
    pub(super) fn onset(&self, now: std::time::Instant) -> Vec<RtcFrame> {
        self.feed.state.lock().onset.frames(now).collect()
    }

    /// Counts for the records of its session.
    fn log(&self) -> &SessionLog {
        self.seat.session.log()
    }

    /// Completes when the feed has ended.
    pub fn feed_closed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.feed.closed()
    }

    /// The stream's frames.
    pub fn feed(&self) -> &RtcFeed {
        &self.feed
    }
}

impl Drop for RtcViewer {
    fn drop(&mut self) {
        self.feed.change_need(Some(self.need), None);
    }
}
