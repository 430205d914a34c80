//! The newest frames of one format, held once for all its viewers. Pure.
//!
//! A viewer is a [`Cursor`] and holds no frames. So a viewer that stalls costs no memory, and one that
//! falls behind loses only its own old frames.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::time::Time;

use super::format::Frame;

/// How much a [`Ring`] holds. The frames since the newest key frame are kept beyond `bytes` and `span`, so
/// that a new viewer can start at once, but never beyond `max_bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The most bytes, except for the frames since the newest key frame.
    pub bytes: usize,
    /// The longest time frames are held, with the same exception.
    pub span: Duration,
    /// The most bytes in any case. If the newest key frame is further back, new viewers wait for the next
    /// one.
    pub max_bytes: usize,
    /// A viewer further behind than this, in bytes…
    pub lag_bytes: u64,
    /// …or in time, skips to the newest key frame, if that is ahead of it. An
    /// [adaptive](super::Video::Adaptive) viewer has its video paused instead.
    pub lag: Duration,
}

impl Default for Limits {
    /// For streams of 0.1–10 Mbit/s with a key frame every 1–10 s: 8 MB hold six seconds of the
    /// fastest. A viewer of a live stream who is 5 s behind is better served by a jump.
    fn default() -> Limits {
        Limits {
            // limit: bytes buffered for a stream's viewers | room | The oldest frames are dropped, except those since the last key frame
            bytes: 8 << 20,
            span: Duration::from_secs(10),
            // limit: bytes buffered since a key frame | room | New viewers wait for the next key frame
            max_bytes: 32 << 20,
            // limit: bytes that a viewer may lag | connection | It skips ahead
            lag_bytes: 4 << 20,
            lag: Duration::from_secs(5),
        }
    }
}

/// A viewer's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The number of the next frame to read.
    next: u64,
    /// The next frame must be a key frame.
    needs_key: bool,
    /// It skips to the newest key frame when it lags.
    skips: bool,
}

impl Cursor {
    /// The same for a viewer that gets all frames for as long as the ring holds them.
    pub(super) fn without_skipping(self) -> Cursor {
        Cursor {
            skips: false,
            ..self
        }
    }

    /// The number of the next frame to read.
    pub(super) fn position(&self) -> u64 {
        self.next
    }

    /// Puts back the last frames that were read.
    pub(super) fn unread(&mut self, frames: usize) {
        self.next -= frames as u64;
    }
}

/// The newest frames. They are numbered from 0.
#[derive(Debug)]
pub struct Ring {
    limits: Limits,
    /// The number of the first frame held.
    first: u64,
    frames: VecDeque<Frame>,
    bytes: usize,
    /// The size of all frames ever pushed.
    total: u64,
    /// The numbers of the key frames held.
    keys: VecDeque<u64>,
}

impl Ring {
    /// An empty ring.
    pub fn new(limits: Limits) -> Ring {
        Ring {
            limits,
            first: 0,
            frames: VecDeque::new(),
            bytes: 0,
            total: 0,
            keys: VecDeque::new(),
        }
    }

    /// Appends a frame, and drops old ones.
    pub fn push(&mut self, mut frame: Frame) {
        if frame.key {
            self.keys.push_back(self.end());
        }
        let now = frame.muxed_at;
        frame.offset = self.total;
        self.bytes += frame.size();
        self.total += frame.size() as u64;
        self.frames.push_back(frame);
        while self.is_over_limits(now) {
            self.drop_first();
        }
    }

    /// Drops the frames before this one.
    pub(super) fn drop_before(&mut self, number: u64) {
        for _ in self.first..number {
            self.drop_first();
        }
    }

    /// The position of a new viewer, which starts at the newest key frame.
    pub fn newcomer(&self) -> Cursor {
        Cursor {
            next: self.first,
            needs_key: true,
            skips: true,
        }
    }

    /// Reads a viewer's next frames into `out`: at least one if there is any, and no more than `budget`
    /// bytes otherwise. Returns how many frames were skipped because the viewer fell behind.
    pub fn read(
        &self,
        cursor: &mut Cursor,
        now: Time,
        budget: usize,
        out: &mut VecDeque<Frame>,
    ) -> u64 {
        let mut skipped = 0;
        if cursor.next < self.first {
            // A viewer that waits for a key frame had no use for them.
            if !cursor.needs_key {
                skipped += self.first - cursor.next;
            }
            cursor.next = self.first;
            cursor.needs_key = true;
        }
        let newest = self.keys.back().copied();
        if let Some(newest) = newest
            && newest >= cursor.next
            && (cursor.needs_key || (cursor.skips && self.lags(cursor, now)))
        {
            if !cursor.needs_key {
                skipped += newest - cursor.next;
            }
            cursor.next = newest;
            cursor.needs_key = false;
        }
        if cursor.needs_key {
            cursor.next = self.end();
            return skipped;
        }
        let mut taken = 0;
        while let Some(frame) = self.frames.get((cursor.next - self.first) as usize)
            && (taken == 0 || taken + frame.size() <= budget)
        {
            taken += frame.size();
            out.push_back(frame.clone());
            cursor.next += 1;
        }
        skipped
    }

    /// Whether the viewer's next frame has waited longer than `limit`. A new viewer's has not.
    pub(super) fn is_behind(&self, cursor: &Cursor, now: Time, limit: Duration) -> bool {
        let index = cursor.next.saturating_sub(self.first) as usize;
        let frame = self.frames.get(index).filter(|_| !cursor.needs_key);
        frame.is_some_and(|frame| now.saturating_since(frame.muxed_at) > limit)
    }

    /// The number of the next frame to be pushed.
    pub fn end(&self) -> u64 {
        self.first + self.frames.len() as u64
    }

    /// The size of the frames held, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn lags(&self, cursor: &Cursor, now: Time) -> bool {
        let index = (cursor.next - self.first) as usize;
        self.frames.get(index).is_some_and(|frame| {
            self.total - frame.offset > self.limits.lag_bytes
                || now.saturating_since(frame.muxed_at) > self.limits.lag
        })
    }

    fn is_over_limits(&self, now: Time) -> bool {
        let Some(oldest) = self.frames.front() else {
            return false;
        };
        let full = self.bytes > self.limits.bytes
            || now.saturating_since(oldest.muxed_at) > self.limits.span;
        // Without a key frame nobody can start, so nothing is worth keeping longer.
        let needed = self.keys.back().is_some_and(|key| *key <= self.first);
        (full && !needed) || self.bytes > self.limits.max_bytes
    }

    fn drop_first(&mut self) {
        if let Some(frame) = self.frames.pop_front() {
            self.bytes -= frame.size();
            if self.keys.front() == Some(&self.first) {
                self.keys.pop_front();
            }
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use longspan_media::{Catalog, Kind};
    use proptest::prelude::*;

    use super::*;
    use crate::muxed::format::Header;

    /// The size of a frame without bytes.
    const SIZE: usize = Frame::OVERHEAD;

    const LIMITS: Limits = Limits {
        bytes: 10 * SIZE,
        span: Duration::from_secs(10),
        max_bytes: 30 * SIZE,
        lag_bytes: 6 * SIZE as u64,
        lag: Duration::from_secs(5),
    };

    fn at(ms: u64) -> Time {
        Time::from_micros(ms * 1_000)
    }

    /// A frame with `number` as its timestamp.
    fn frame(muxed_at: Time, key: bool, number: u64) -> Frame {
        let header = Header {
            catalog: Arc::new(Catalog::default()),
            file_start: Bytes::new(),
            update: Bytes::new(),
        };
        Frame {
            header: Arc::new(header),
            kind: Kind::Video,
            timestamp: number,
            key,
            bytes: Bytes::new(),
            data: 0..0,
            muxed_at,
            offset: 0,
        }
    }

    /// Numbered frames; `k` is a key frame.
    fn filled(pattern: &str) -> Ring {
        let mut ring = Ring::new(LIMITS);
        for (n, c) in (0..).zip(pattern.chars()) {
            ring.push(frame(at(0), c == 'k', n));
        }
        ring
    }

    fn numbers(frames: VecDeque<Frame>) -> Vec<u64> {
        frames.iter().map(|frame| frame.timestamp).collect()
    }

    /// The numbers of the frames read, and how many were skipped.
    fn read(ring: &Ring, cursor: &mut Cursor, now: Time) -> (Vec<u64>, u64) {
        let mut out = VecDeque::new();
        let skipped = ring.read(cursor, now, usize::MAX, &mut out);
        (numbers(out), skipped)
    }

    #[test]
    fn a_newcomer_starts_at_the_newest_key_frame() {
        let ring = filled("k..k..");
        let mut cursor = ring.newcomer();
        assert_eq!(read(&ring, &mut cursor, at(0)), (vec![3, 4, 5], 0));
        assert_eq!(read(&ring, &mut cursor, at(0)), (vec![], 0));
    }

    #[test]
    fn a_newcomer_waits_for_the_first_key_frame() {
        let mut ring = filled("..");
        let mut cursor = ring.newcomer();
        assert_eq!(read(&ring, &mut cursor, at(0)), (vec![], 0));
        ring.push(frame(at(0), false, 2));
        assert_eq!(read(&ring, &mut cursor, at(0)), (vec![], 0));
        ring.push(frame(at(0), true, 3));
        ring.push(frame(at(0), false, 4));
        assert_eq!(read(&ring, &mut cursor, at(0)), (vec![3, 4], 0));
    }

    #[test]
    fn reads_no_more_than_the_budget_but_at_least_one() {
        let ring = filled("k...");
        let mut cursor = ring.newcomer();
        let mut out = VecDeque::new();
        ring.read(&mut cursor, at(0), 5 * SIZE / 2, &mut out);
        assert_eq!(out.len(), 2);
        ring.read(&mut cursor, at(0), 1, &mut out);
        assert_eq!(numbers(out), [0, 1, 2]);
    }

    #[test]
    fn a_viewer_skips_just_over_either_lag_limit() {
        // Six frames behind is allowed; seven is not.
        for (pattern, first) in [("k.....", 1), ("k..k...", 1), ("k...k...", 4)] {
            let mut ring = Ring::new(LIMITS);
            let mut cursor = ring.newcomer();
            for (n, c) in (0..).zip(pattern.chars()) {
                ring.push(frame(at(0), c == 'k', n));
                if n == 0 {
                    read(&ring, &mut cursor, at(0));
                }
            }
            assert_eq!(read(&ring, &mut cursor, at(0)).0[0], first, "{pattern}");
        }
        let mut ring = filled("k");
        let mut cursor = ring.newcomer();
        read(&ring, &mut cursor, at(0));
        ring.push(frame(at(0), false, 1));
        ring.push(frame(at(0), true, 2));
        assert_eq!(read(&ring, &mut cursor.clone(), at(5_000)), (vec![1, 2], 0));
        assert_eq!(read(&ring, &mut cursor, at(5_001)), (vec![2], 1));
    }

    #[test]
    fn a_late_viewer_behind_the_newest_key_frame_continues() {
        let ring = filled("k.........");
        let mut cursor = ring.newcomer();
        let mut out = VecDeque::new();
        ring.read(&mut cursor, at(0), SIZE, &mut out);
        assert_eq!(read(&ring, &mut cursor, at(60_000)).0.len(), 9);
    }

    #[test]
    fn a_viewer_whose_next_frame_was_dropped_waits_for_a_key_frame() {
        let mut ring = filled("k");
        let mut cursor = ring.newcomer();
        read(&ring, &mut cursor, at(0));
        // The frames since the key frame exceed even `max_bytes`.
        for n in 1..40 {
            ring.push(frame(at(0), false, n));
        }
        assert!(ring.bytes() <= LIMITS.bytes);
        let (frames, skipped) = read(&ring, &mut cursor, at(0));
        assert_eq!((frames.len(), skipped), (0, 29));
        ring.push(frame(at(0), true, 40));
        assert_eq!(read(&ring, &mut cursor, at(0)).0, [40]);
    }

    #[test]
    fn holds_the_frames_since_the_newest_key_frame() {
        let ring = filled("k.....k.............");
        assert_eq!(ring.bytes(), 14 * SIZE);
        let mut old = filled("k.k.");
        old.push(frame(at(11_000), false, 4));
        assert_eq!(read(&old, &mut old.newcomer(), at(0)).0, [2, 3, 4]);
        assert_eq!(old.bytes(), 3 * SIZE);
    }

    proptest! {
        /// The ring is bounded. A viewer gets frames in order, and after a gap a key frame.
        #[test]
        fn invariants(
            ops in proptest::collection::vec((0u8..4, any::<bool>(), 0..3 * SIZE, 0u64..2_000), 1..300)
        ) {
            let mut ring = Ring::new(LIMITS);
            let mut keys = vec![];
            let mut cursor = ring.newcomer();
            let (mut now, mut n, mut last) = (0, 0u64, None);
            for (op, key, len, step) in ops {
                now += step;
                if op < 3 {
                    let key = key && op == 0;
                    let bytes = vec![0; len].into();
                    ring.push(Frame { bytes, ..frame(at(now), key, n) });
                    keys.push(key);
                    n += 1;
                } else {
                    let (frames, _) = read(&ring, &mut cursor, at(now));
                    for frame in frames {
                        let follows = last.is_some_and(|last| last + 1 == frame);
                        prop_assert!(last.is_none_or(|last| last < frame));
                        prop_assert!(follows || keys[frame as usize]);
                        last = Some(frame);
                    }
                }
                prop_assert!(ring.bytes() <= LIMITS.max_bytes);
                prop_assert_eq!(ring.end(), n);
            }
        }
    }
}
