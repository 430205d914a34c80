//! Merges streams with the pieces of them that came in datagrams: each byte once and in order, from whichever had it first.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use longspan_proto::wire::fragment::StreamPiece;

/// Bytes of pieces held for one connection. Further ones are dropped: their stream brings the same.
const MAX_HELD: usize = 4 << 20;
/// What a piece takes beside its data.
const OVERHEAD: usize = 128;

/// The incoming streams of one connection that take pieces, by their QUIC stream ids.
#[derive(Debug, Default)]
pub struct Merge {
    streams: BTreeMap<u64, Stream>,
    held: usize,
    /// Bytes that a piece had before its stream.
    early: u64,
}

#[derive(Debug)]
struct Stream {
    /// The offset of the next byte to hand out.
    next: u64,
    pieces: BTreeMap<u64, Bytes>,
}

impl Merge {
    /// Takes pieces of this stream from now on. Its bytes before `next` have been read.
    pub fn open(&mut self, stream: u64, next: u64) {
        let pieces = BTreeMap::new();
        self.streams.insert(stream, Stream { next, pieces });
    }

    /// Nobody reads the stream any more.
    pub fn close(&mut self, stream: u64) {
        if let Some(stream) = self.streams.remove(&stream) {
            self.held -= stream.pieces.values().map(cost).sum::<usize>();
        }
    }

    /// A piece has arrived.
    pub fn piece(&mut self, piece: StreamPiece) {
        if let Some(stream) = self.streams.get_mut(&piece.stream)
            && piece.offset + piece.data.len() as u64 > stream.next
            && self.held + cost(&piece.data) <= MAX_HELD
        {
            self.held += cost(&piece.data);
            let replaced = stream.pieces.insert(piece.offset, piece.data);
            self.held -= replaced.as_ref().map_or(0, cost);
        }
    }

    /// The stream itself has brought its next bytes. Returns those that are new.
    pub fn chunk(&mut self, stream: u64, offset: u64, data: Bytes) -> Option<Bytes> {
        self.streams.get_mut(&stream)?.advance(offset, data)
    }

    /// The next bytes of the stream, if a piece has them.
    pub fn poll(&mut self, stream: u64) -> Option<Bytes> {
        let stream = self.streams.get_mut(&stream)?;
        loop {
            let first = stream.pieces.first_entry()?;
            if *first.key() > stream.next {
                return None;
            }
            let (offset, data) = first.remove_entry();
            self.held -= cost(&data);
            if let Some(new) = stream.advance(offset, data) {
                self.early += new.len() as u64;
                return Some(new);
            }
        }
    }

    /// How many bytes were read from pieces so far.
    pub fn early_bytes(&self) -> u64 {
        self.early
    }
}

impl Stream {
    /// What `data` has from the next byte on.
    fn advance(&mut self, offset: u64, mut data: Bytes) -> Option<Bytes> {
        let known = self.next.checked_sub(offset)?;
        if known >= data.len() as u64 {
            return None;
        }
        data.advance(known as usize);
        self.next += data.len() as u64;
        Some(data)
    }
}

fn cost(data: &Bytes) -> usize {
    OVERHEAD + data.len()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    fn piece(stream: u64, offset: u64, data: impl Into<Bytes>) -> StreamPiece {
        StreamPiece {
            stream,
            offset,
            data: data.into(),
        }
    }

    #[test]
    fn a_piece_is_read_before_its_stream_once_all_before_it_is_there() {
        let mut merge = Merge::default();
        merge.open(4, 10);
        merge.piece(piece(4, 13, "two"));
        merge.piece(piece(8, 10, "of another stream"));
        assert_eq!(merge.poll(4), None);
        assert_eq!(merge.chunk(4, 10, "onet".into()).unwrap(), "onet");
        assert_eq!(merge.poll(4).unwrap(), "wo");
        assert_eq!(merge.chunk(4, 14, "wo".into()), None);
        assert_eq!((merge.early_bytes(), merge.held), (2, 0));
    }

    #[test]
    fn each_byte_comes_once_and_in_order_whichever_is_first() {
        let whole: Bytes = (0..5_000).map(|at| (at % 251) as u8).collect();
        for seed in 0..50 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut merge = Merge::default();
            merge.open(0, 0);
            let (mut streamed, mut read) = (0, Vec::new());
            while streamed < whole.len() {
                let is_piece = rng.random_bool(0.7);
                let from = match is_piece {
                    true => (streamed + rng.random_range(0..300)).saturating_sub(100),
                    false => streamed,
                };
                let to = whole.len().min(from + rng.random_range(1..200));
                let data = whole.slice(from.min(to)..to);
                if is_piece {
                    merge.piece(piece(0, from.min(to) as u64, data));
                } else {
                    read.extend(merge.chunk(0, from as u64, data));
                    streamed = to;
                }
                read.extend(std::iter::from_fn(|| merge.poll(0)));
            }
            assert_eq!(read.concat(), whole, "seed {seed}");
            assert!(merge.early_bytes() > 0 && merge.held == 0, "seed {seed}");
        }
    }

    #[test]
    fn pieces_that_never_get_their_turn_are_bounded_and_go_with_their_stream() {
        let mut merge = Merge::default();
        merge.open(0, 0);
        for n in 1..100_000 {
            merge.piece(piece(0, n << 40, "x"));
        }
        assert!((MAX_HELD / 2..=MAX_HELD).contains(&merge.held));
        merge.close(0);
        assert_eq!(merge.held, 0);
    }
}
