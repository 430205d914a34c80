//! One stream that is watched at this edge: subscribes to it and muxes it, while it has viewers.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt;
use longspan_proto::ids::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::{
    follower::{Event, Follower},
    format::Format,
    muxing::Muxing,
    ring,
    shared_ring::SharedRing,
};
use crate::{
    clock::Clock,
    media::{Catalog, Interleaver, Kind},
};

/// How often a hub checks whether it has viewers.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// Shared by a stream's viewers and its task.
#[derive(Debug)]
pub(super) struct Hub {
    clock: Clock,
    viewers: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    muxing: Muxing,
    path: Option<Vec<NodeId>>,
    /// Takes no more viewers.
    closed: bool,
}

impl Hub {
    pub(super) fn new(clock: Clock, limits: ring::Limits) -> Hub {
        Hub {
            clock,
            viewers: AtomicUsize::new(0),
            state: Mutex::new(State {
                muxing: Muxing::new(limits),
                path: None,
                closed: false,
            }),
        }
    }

    /// Counts a viewer, and returns the frames of its format. `None` if the hub is closed.
    pub(super) fn join(&self, format: Format) -> Option<Arc<SharedRing>> {
        let mut state = self.lock();
        if state.closed {
            return None;
        }
        self.viewers.fetch_add(1, Ordering::Relaxed);
        Some(state.muxing.subscribe(self.clock.now(), format))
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

    /// The publisher's catalog, once it is known.
    pub(super) fn catalog(&self) -> Option<Arc<Catalog>> {
        self.lock().muxing.catalog().cloned()
    }

    /// Muxes the stream until it ends or has had no viewers for `linger`. Once `leave` is ready, it goes on up to
    /// the next key frame only.
    pub(super) async fn run(
        &self,
        mut follower: Follower,
        linger: Duration,
        leave: impl Future<Output = ()>,
    ) {
        let mut leave = pin!(leave.fuse());
        let mut housekeeping = interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut interleaver = Interleaver::new(true, true);
        let mut last_needed = Instant::now();
        loop {
            let due = interleaver.poll_timeout().map(|at| self.clock.instant(at));
            tokio::select! {
                event = follower.next() => match event {
                    Event::Ended => break,
                    event => {
                        let shown = event.changes_room_page();
                        self.apply(event, &mut interleaver);
                        if shown {
                            follower.room().changed();
                        }
                    }
                },
                () = &mut leave => self.lock().muxing.end_with_group(),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                _ = housekeeping.tick() => {
                    let mut state = self.lock();
                    state.muxing.prune();
                    if self.viewers() > 0 {
                        last_needed = Instant::now();
                    } else if last_needed.elapsed() >= linger {
                        state.closed = true;
                        break;
                    }
                }
            }
            self.mux(&mut interleaver);
        }
        self.close();
    }

    /// Takes no more viewers. Those who are here end when they have read the rest.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.muxing.close();
    }

    fn apply(&self, event: Event, interleaver: &mut Interleaver) {
        match event {
            Event::Begin { catalog, .. } => {
                *interleaver = Interleaver::new(catalog.has(Kind::Video), catalog.has(Kind::Audio));
                self.lock().muxing.begin(catalog);
            }
            Event::Catalog(catalog) => {
                interleaver.set_tracks(catalog.has(Kind::Video), catalog.has(Kind::Audio));
                self.lock().muxing.set_catalog(catalog);
            }
            Event::Track(kind, event) => interleaver.handle(self.clock.now(), kind, event),
            Event::Path(path) => self.lock().path = Some(path),
            Event::Layer(..) | Event::Ended => {}
        }
    }

    /// Muxes all samples that need not wait any longer.
    fn mux(&self, interleaver: &mut Interleaver) {
        let now = self.clock.now();
        let Some(first) = interleaver.poll(now) else {
            return;
        };
        let mut state = self.lock();
        state.muxing.push(now, first);
        while let Some(next) = interleaver.poll(now) {
            state.muxing.push(now, next);
        }
        state.muxing.wake();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
