//! The frames of one format, shared by the task that muxes them and the viewers.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use longspan_proto::time::Time;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    batch::Batch,
    format::Frame,
    ring::{Cursor, Limits, Ring},
};

/// How many bytes a viewer takes from the ring at a time. They stay in memory while the viewer stalls.
const BATCH: usize = 128 * 1024;

/// The same for a viewer that is [`BEHIND`]. Its video is paused only between two batches, and this one takes a second
/// at 130 kbit/s.
const SMALL_BATCH: usize = 16 * 1024;
const BEHIND: Duration = Duration::from_millis(500);

/// How many reads are kept for further viewers. Beyond it the oldest one is forgotten.
const MAX_READS: usize = 8;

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
    state: Mutex<State>,
    tail: watch::Sender<Tail>,
}

#[derive(Debug)]
struct State {
    ring: Ring,
    /// Since the last frame was pushed.
    reads: VecDeque<Read>,
    /// One for each group of pictures in the ring, the oldest first. Never empty.
    leases: VecDeque<Lease>,
}

/// Keeps the frames from this number on in the ring, within its limits. Without one, only the newest group of pictures
/// is kept.
#[derive(Debug, Clone)]
pub(super) struct Lease(Arc<u64>);

/// What a viewer at the position `from` has read.
#[derive(Debug)]
struct Read {
    from: Cursor,
    to: Cursor,
    batch: Arc<Batch>,
}

impl SharedRing {
    pub(super) fn new(limits: Limits) -> SharedRing {
        let (tail, _) = watch::channel(Tail {
            end: 0,
            closed: false,
        });
        SharedRing {
            state: Mutex::new(State {
                ring: Ring::new(limits),
                reads: VecDeque::new(),
                leases: [Lease(Arc::new(0))].into(),
            }),
            tail,
        }
    }

    pub(super) fn push(&self, frame: Frame) {
        let mut state = self.state.lock();
        let State {
            ring,
            reads,
            leases,
        } = &mut *state;
        // The first group has its lease already, and viewers may hold it.
        if frame.key && ring.end() > 0 {
            leases.push_back(Lease(Arc::new(ring.end())));
        }
        ring.push(frame);
        reads.clear();
        while let Some(next) = leases.get(1).map(|lease| *lease.0)
            && (Arc::strong_count(&leases[0].0) == 1 || next <= ring.newcomer().position())
        {
            leases.pop_front();
            ring.drop_before(next);
        }
    }

    /// A lease for the frames that a viewer has yet to read.
    pub(super) fn lease(&self, cursor: &Cursor) -> Lease {
        let leases = &self.state.lock().leases;
        let begun = leases.partition_point(|lease| *lease.0 <= cursor.position());
        leases[begun.saturating_sub(1)].clone()
    }

    /// Wakes the viewers if frames were pushed since the last call.
    pub(super) fn wake(&self) {
        let end = self.state.lock().ring.end();
        self.tail.send_if_modified(|tail| {
            let moved = tail.end != end;
            tail.end = end;
            moved
        });
    }

    /// No frame will follow. Viewers end when they have read the rest.
    pub(super) fn close(&self) {
        let end = self.state.lock().ring.end();
        self.tail.send_replace(Tail { end, closed: true });
    }

    /// The position of a new viewer.
    pub(super) fn newcomer(&self) -> Cursor {
        self.state.lock().ring.newcomer()
    }

    /// Changes when frames were pushed, and at the end.
    pub(super) fn tail(&self) -> watch::Receiver<Tail> {
        self.tail.subscribe()
    }

    /// The number of viewers.
    pub(super) fn viewers(&self) -> usize {
        self.tail.receiver_count()
    }

    /// A viewer's next frames, and how many it has skipped by falling behind. See [`Ring::read`].
    pub(super) fn read(&self, cursor: &mut Cursor, now: Time) -> (Option<Arc<Batch>>, u64) {
        let (mut state, from) = (self.state.lock(), *cursor);
        if let Some(read) = state.reads.iter().find(|read| read.from == from) {
            *cursor = read.to;
            return (Some(read.batch.clone()), 0);
        }
        let mut frames = VecDeque::new();
        let budget = match state.ring.is_behind(cursor, now, BEHIND) {
            true => SMALL_BATCH,
            false => BATCH,
        };
        let skipped = state.ring.read(cursor, now, budget, &mut frames);
        let has_first_header = |frame: &&Frame| Arc::ptr_eq(&frame.header, &frames[0].header);
        let len = frames.iter().take_while(has_first_header).count();
        cursor.unread(frames.len() - len);
        frames.truncate(len);
        let batch = Batch::new(frames.into()).map(Arc::new);
        if let Some(batch) = batch.clone().filter(|_| skipped == 0) {
            state.reads.truncate(MAX_READS - 1);
            let to = *cursor;
            state.reads.push_front(Read { from, to, batch });
        }
        (batch, skipped)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use longspan_media::Kind;

    use super::*;
    use crate::muxed::Header;

    fn header() -> Arc<Header> {
        Arc::new(Header {
            catalog: Arc::default(),
            file_start: Bytes::new(),
            update: Bytes::new(),
        })
    }

    /// Only frame 0 is a key frame.
    fn frame(header: &Arc<Header>, number: u64, size: usize) -> Frame {
        Frame {
            header: header.clone(),
            kind: Kind::Video,
            timestamp: number,
            key: number == 0,
            bytes: vec![0; size].into(),
            data: 0..0,
            muxed_at: Time::ZERO,
            offset: 0,
        }
    }

    fn read(ring: &SharedRing, cursor: &mut Cursor) -> Option<Arc<Batch>> {
        ring.read(cursor, Time::ZERO).0
    }

    fn numbers(batch: Option<Arc<Batch>>) -> Vec<u64> {
        let frames = batch.iter().flat_map(|batch| batch.frames());
        frames.map(|frame| frame.timestamp).collect()
    }

    #[test]
    fn viewers_at_one_position_share_a_batch_and_a_later_one_gets_all_frames() {
        let (ring, header) = (SharedRing::new(Limits::default()), header());
        let [mut first, mut second, mut late] = [ring.newcomer(); 3];
        (0..2).for_each(|number| ring.push(frame(&header, number, 10)));
        let batches = [&mut first, &mut second].map(|cursor| read(&ring, cursor).unwrap());
        let encoded = Bytes::from_static(b"once");
        assert_eq!(batches[0].encoded(|_| encoded.clone()), Some(&encoded));
        assert_eq!(batches[1].encoded(|_| Bytes::new()), Some(&encoded));
        assert!(read(&ring, &mut second).is_none());
        ring.push(frame(&header, 2, 10));
        assert_eq!(numbers(read(&ring, &mut second)), [2]);
        assert_eq!(numbers(read(&ring, &mut late)), [0, 1, 2]);
        assert_eq!(numbers(read(&ring, &mut first)), [2]);
    }

    #[test]
    fn a_batch_ends_before_another_header() {
        let (ring, old, new) = (SharedRing::new(Limits::default()), header(), header());
        let mut cursor = ring.newcomer();
        for (number, header) in (0..).zip([&old, &old, &new]) {
            ring.push(frame(header, number, 10));
        }
        assert_eq!(numbers(read(&ring, &mut cursor)), [0, 1]);
        assert_eq!(numbers(read(&ring, &mut cursor)), [2]);
    }

    #[test]
    fn a_group_of_pictures_stays_until_its_last_viewer_has_left_it_or_the_ring_is_full() {
        let limits = Limits {
            bytes: 10 * Frame::OVERHEAD,
            ..Limits::default()
        };
        let (ring, header) = (SharedRing::new(limits), header());
        let push = |numbers: std::ops::Range<u64>| {
            for number in numbers {
                let key = number.is_multiple_of(3);
                ring.push(Frame {
                    key,
                    ..frame(&header, number, 0)
                });
            }
            ring.state.lock().ring.bytes() / Frame::OVERHEAD
        };
        assert_eq!(push(0..4), 1);
        let mut slow = ring.newcomer();
        let lease = ring.lease(&slow);
        assert_eq!(numbers(read(&ring, &mut slow)), [3]);
        assert_eq!(push(4..11), 8);
        assert_eq!(numbers(read(&ring, &mut slow)), Vec::from_iter(4..11));
        let _stalled = ring.lease(&slow);
        drop(lease);
        assert_eq!(push(11..12), 3);
        assert_eq!(push(12..100), 1);
        assert_eq!(ring.state.lock().leases.len(), 1);
    }

    #[test]
    fn a_backlog_is_not_copied() {
        let (ring, header) = (SharedRing::new(Limits::default()), header());
        (0..3).for_each(|number| ring.push(frame(&header, number, 30_000)));
        let batch = read(&ring, &mut ring.newcomer()).unwrap();
        assert_eq!(batch.frames().len(), 3);
        assert_eq!(batch.encoded(|_| Bytes::new()), None);
    }
}
