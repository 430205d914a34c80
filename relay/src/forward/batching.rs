//! Lets a busy node send the frames of rooms that are not interactive in batches. A wake-up, its system calls and an
//! acknowledgement cost more than the frame that causes them, at both ends of a link.
//!
//! Such a frame is queued like any other, and only [`Output::Ready`](super::Output::Ready) is delayed. So a frame of an interactive room
//! never waits, and takes along what is queued for its peer.

use std::time::Duration;

use longspan_proto::time::Time;

use super::{PeerKey, peer::Peer};

/// Batches leave a track's origin at multiples of this: a twentieth of a lecture's latency budget.
pub(super) const ORIGIN_INTERVAL: Duration = Duration::from_millis(20);
/// The same at each relay. It only keeps together the batches that arrive.
pub(super) const RELAY_INTERVAL: Duration = Duration::from_millis(5);
/// So many frames for one peer leave at once, about 250 KB of lessons. A larger burst would save little, and fill queues.
pub(super) const FULL: u32 = 64;
/// A node is busy after so many frames that may wait within [`WINDOW`]: seven lessons.
pub(super) const BUSY_FRAMES: u32 = 500;
pub(super) const WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Batching {
    /// When the next batch leaves.
    pub(super) due: Option<Time>,
    /// The peers that it is for, each once.
    peers: Vec<PeerKey>,
    window_began: Time,
    frames: u32,
    is_busy: bool,
}

impl Batching {
    /// Counts a frame that may wait, and returns whether it should.
    pub(super) fn delays(&mut self, now: Time) -> bool {
        let elapsed = now.saturating_since(self.window_began);
        if elapsed >= WINDOW {
            self.is_busy = self.frames >= BUSY_FRAMES && elapsed < 2 * WINDOW;
            (self.window_began, self.frames) = (now, 0);
        }
        self.frames = self.frames.saturating_add(1);
        self.is_busy
    }

    /// Adds a frame to a peer's next batch. Returns whether that is full.
    pub(super) fn add(
        &mut self,
        now: Time,
        key: PeerKey,
        peer: &mut Peer,
        is_origin: bool,
    ) -> bool {
        let interval = if is_origin {
            ORIGIN_INTERVAL
        } else {
            RELAY_INTERVAL
        };
        let next = Time::from_micros(
            now.as_micros()
                .next_multiple_of(interval.as_micros() as u64),
        );
        self.due = Some(self.due.map_or(next, |due| due.min(next)));
        if peer.batched == 0 {
            self.peers.push(key);
        }
        peer.batched += 1;
        peer.batched.is_multiple_of(FULL)
    }

    /// The peers of the batch, if it is due.
    pub(super) fn take_due(&mut self, now: Time) -> impl Iterator<Item = PeerKey> {
        let due = self.due.take_if(|due| *due <= now);
        due.map(|_| self.peers.drain(..)).into_iter().flatten()
    }
}
