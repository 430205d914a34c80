//! The feed that muxes a stream for its FLV, MP4 and RTMP viewers.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt;
use longspan_media::{AudioCodec, Catalog, Interleaver, Kind, opus};
use longspan_rooms::clock::{Clock, sleep_until_some};
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};

use super::{coalescing::Coalescing, format::Format, muxing::Muxing, shared_ring::SharedRing};
use crate::{
    metrics::dropped_by_feed,
    registry::Feed,
    streams::Streams,
    subscribe::{Event, Reader, Selection},
};

/// How often formats without viewers are removed.
const PRUNE: Duration = Duration::from_secs(1);

/// How often the silence of a static screen is continued.
const FILL: Duration = Duration::from_millis(100);

pub(super) struct MuxedFeed {
    clock: Clock,
    /// `None` once the feed is closed.
    muxing: Mutex<Option<Muxing>>,
    streams: Arc<Streams>,
}

impl MuxedFeed {
    pub(super) fn new(streams: &Arc<Streams>) -> MuxedFeed {
        MuxedFeed {
            clock: streams.clock,
            muxing: Mutex::new(Some(Muxing::new(streams.limits.ring))),
            streams: streams.clone(),
        }
    }

    /// The frames of a format. `None` if the feed is closed.
    pub(super) fn ring(&self, format: Format) -> Option<Arc<SharedRing>> {
        self.with(|muxing| muxing.subscribe(self.clock.now(), format))
    }

    fn apply(&self, event: Event, selection: &Selection, interleaver: &mut Interleaver) {
        let selected = |catalog: Arc<Catalog>| match selection.audio {
            Some(AudioCodec::Aac) => catalog,
            _ => Arc::new(opus::without_transcoding(&catalog)),
        };
        match event {
            Event::Begin { catalog, .. } => {
                *interleaver = Interleaver::new(catalog.has(Kind::Video), catalog.has(Kind::Audio));
                if selection.audio.is_none() || selection.needs_transcoding(&catalog) {
                    interleaver.await_audio(self.clock.now());
                }
                self.with(|muxing| muxing.begin(selected(catalog)));
            }
            Event::Catalog(catalog) => {
                interleaver.set_tracks(catalog.has(Kind::Video), catalog.has(Kind::Audio));
                self.with(|muxing| muxing.set_catalog(selected(catalog)));
            }
            Event::Track(kind, event) => interleaver.handle(self.clock.now(), kind, event),
            Event::Layer(..) => {}
        }
    }

    /// Muxes all samples that need not wait any longer, and wakes the viewers when that is due. `budget` is that of
    /// the room's mode.
    fn mux(
        &self,
        interleaver: &mut Interleaver,
        coalescing: &mut Coalescing,
        budget: Option<Duration>,
    ) {
        let now = self.clock.now();
        while let Some(sample) = interleaver.poll(now) {
            let (kind, timestamp) = (sample.kind, sample.timestamp);
            self.with(|muxing| {
                muxing.push(now, sample);
                if kind == Kind::Audio && interleaver.is_video_interrupted() {
                    muxing.hold_video(now, timestamp);
                }
                // Many small classes take as many writes as a large one.
                let viewers = match budget {
                    Some(_) => self.streams.viewers.used(),
                    None => muxing.viewers(),
                };
                coalescing.add(now, kind, viewers, budget);
            });
        }
        if coalescing.poll(now) {
            self.with(|muxing| muxing.wake());
        }
    }

    fn with<T>(&self, work: impl FnOnce(&mut Muxing) -> T) -> Option<T> {
        self.muxing.lock().as_mut().map(work)
    }
}

impl Feed for MuxedFeed {
    /// In a handover the stream ends before its next key frame, with which another edge starts for these viewers.
    async fn run(&self, mut reader: Reader) {
        let mut handover = pin!(self.streams.rooms.admission.wait_for_handover().fuse());
        let mut prune = interval(PRUNE);
        prune.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut fill = interval(FILL);
        fill.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut interleaver = Interleaver::new(true, true);
        let mut coalescing = Coalescing::default();
        loop {
            let due = interleaver
                .poll_timeout()
                .into_iter()
                .chain(coalescing.poll_timeout());
            let due = due.min().map(|at| self.clock.instant(at));
            let is_screen = self.with(|muxing| muxing.is_screen()) == Some(true);
            tokio::select! {
                event = reader.next() => match event {
                    Some(event) => self.apply(event, reader.selection(), &mut interleaver),
                    None => return,
                },
                () = &mut handover => self.with(Muxing::end_with_group).unwrap_or(()),
                () = sleep_until_some(due) => {}
                _ = fill.tick(), if is_screen => self.with(|muxing| muxing.fill(self.clock.now())).unwrap_or(()),
                _ = prune.tick() => self.with(Muxing::prune).unwrap_or(()),
            }
            interleaver.set_max_delay(reader.deadline().max(reader.recovery_time()));
            self.mux(&mut interleaver, &mut coalescing, reader.mode_budget());
            interleaver.take_dropped().for_each(dropped_by_feed);
        }
    }

    /// Viewers end when they have read the rest.
    fn close(&self) {
        if let Some(mut muxing) = self.muxing.lock().take() {
            muxing.close();
        }
    }
}
