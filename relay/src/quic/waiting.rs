//! The part of a group that QUIC has not accepted, with its urgency: a group begins with a key frame and continues
//! with less urgent frames on the same stream.

use std::collections::VecDeque;

use bytes::Bytes;

/// Chunks of a group in order, each with the urgency of its frame.
#[derive(Default)]
pub(super) struct Waiting {
    chunks: VecDeque<Bytes>,
    /// Runs of chunks with the same urgency: their number and urgency.
    runs: VecDeque<(usize, i32)>,
    bytes: usize,
}

impl Waiting {
    pub fn push(&mut self, chunk: Bytes, urgency: i32) {
        self.bytes += chunk.len();
        self.chunks.push_back(chunk);
        match self.runs.back_mut() {
            Some((count, last)) if *last == urgency => *count += 1,
            _ => self.runs.push_back((1, urgency)),
        }
    }

    /// The urgency of the next chunk; `None`: nothing waits.
    pub fn urgency(&self) -> Option<i32> {
        self.runs.front().map(|(_, urgency)| *urgency)
    }

    /// The next chunks of the same urgency, to be written. QUIC removes from them what it accepts.
    pub fn next(&mut self) -> &mut [Bytes] {
        let count = self.runs.front().map_or(0, |(count, _)| *count);
        &mut self.chunks.make_contiguous()[..count]
    }

    /// QUIC accepted so many whole chunks, and so many bytes in total.
    pub fn accepted(&mut self, chunks: usize, bytes: usize) {
        self.chunks.drain(..chunks);
        self.bytes -= bytes;
        if let Some((count, _)) = self.runs.front_mut() {
            *count -= chunks;
            if *count == 0 {
                self.runs.pop_front();
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_follows_a_key_frame_is_less_urgent_once_the_key_frame_is_out() {
        let (key, delta) = (9, 4);
        let mut waiting = Waiting::default();
        assert_eq!(waiting.urgency(), None);
        for (chunk, urgency) in [("head", key), ("key", key), ("head", delta), ("del", delta)] {
            waiting.push(Bytes::from_static(chunk.as_bytes()), urgency);
        }
        assert_eq!(waiting.bytes(), 14);
        // QUIC accepts the header and two bytes of the key frame. The rest stays as urgent.
        assert_eq!(waiting.next().len(), 2, "the key frame only");
        let rest = waiting.next()[1].split_off(2);
        waiting.next()[1] = rest;
        waiting.accepted(1, 6);
        assert_eq!(waiting.urgency(), Some(key));
        assert_eq!(waiting.next(), ["y"]);
        waiting.accepted(1, 1);
        assert_eq!(waiting.urgency(), Some(delta));
        assert_eq!(waiting.next(), ["head", "del"]);
        assert_eq!(waiting.bytes(), 7);
        // A later key frame is urgent again, but only in its turn.
        waiting.push(Bytes::from_static(b"key"), key);
        assert_eq!(waiting.urgency(), Some(delta));
        waiting.accepted(2, 7);
        assert_eq!(waiting.urgency(), Some(key));
        waiting.accepted(1, 3);
        assert!(waiting.is_empty() && waiting.next().is_empty());
    }
}
