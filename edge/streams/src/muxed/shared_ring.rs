//! The frames of one format, shared by the task that muxes them and the viewers.

use std::collections::VecDeque;

use longspan_proto::time::Time;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    format::Frame,
    ring::{Cursor, Limits, Ring},
};

/// How far a ring has been written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tail {
    /// The number of the next frame.
    end: u64,
    /// No frame will follow.
    pub(super) closed: bool,
}

/// A [`Ring`] whose readers can wait for frames.
#[derive(Debug)]
pub(super) struct SharedRing {
    ring: Mutex<Ring>,
    tail: watch::Sender<Tail>,
}

impl SharedRing {
    pub(super) fn new(limits: Limits) -> SharedRing {
        let (tail, _) = watch::channel(Tail {
            end: 0,
            closed: false,
        });
        SharedRing {
            ring: Mutex::new(Ring::new(limits)),
            tail,
        }
    }

    pub(super) fn push(&self, frame: Frame) {
        self.ring.lock().push(frame);
    }

    /// Wakes the viewers if frames were pushed since the last call.
    pub(super) fn wake(&self) {
        let end = self.ring.lock().end();
        self.tail.send_if_modified(|tail| {
            let moved = tail.end != end;
            tail.end = end;
            moved
        });
    }

    /// No frame will follow. Viewers end when they have read the rest.
    pub(super) fn close(&self) {
        let end = self.ring.lock().end();
        self.tail.send_replace(Tail { end, closed: true });
    }

    /// The position of a new viewer.
    pub(super) fn newcomer(&self) -> Cursor {
        self.ring.lock().newcomer()
    }

    /// Changes when frames were pushed, and at the end.
    pub(super) fn tail(&self) -> watch::Receiver<Tail> {
        self.tail.subscribe()
    }

    /// See [`Ring::read`].
    pub(super) fn read(
        &self,
        cursor: &mut Cursor,
        now: Time,
        budget: usize,
        out: &mut VecDeque<Frame>,
    ) -> u64 {
        self.ring.lock().read(cursor, now, budget, out)
    }
}
