//! The [`Merge`] of one connection, shared between the task that reads its datagrams and those that read its streams.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use longspan_proto::wire::fragment::StreamPiece;
use parking_lot::{Mutex, MutexGuard};
use quinn::Chunk;
use tokio::sync::Notify;

use crate::repair::Merge;

/// Streams are named by their QUIC ids.
#[derive(Default)]
pub(crate) struct Pieces(Mutex<State>);

#[derive(Default)]
struct State {
    merge: Merge,
    readers: HashMap<u64, Arc<Notify>>,
}

impl Pieces {
    /// See [`Merge::open`]. The result is notified of each piece of the stream.
    pub(super) fn open(&self, stream: u64, next: u64) -> Arc<Notify> {
        let mut state = self.lock();
        state.merge.open(stream, next);
        state.readers.entry(stream).or_default().clone()
    }

    pub(super) fn close(&self, stream: u64) {
        let mut state = self.lock();
        state.merge.close(stream);
        state.readers.remove(&stream);
    }

    pub(super) fn arrived(&self, piece: StreamPiece) {
        let mut state = self.lock();
        if let Some(reader) = state.readers.get(&piece.stream) {
            reader.notify_one();
        }
        state.merge.piece(piece);
    }

    /// See [`Merge::chunk`].
    pub(super) fn chunk(&self, stream: u64, chunk: Chunk) -> Option<Bytes> {
        self.lock().merge.chunk(stream, chunk.offset, chunk.bytes)
    }

    /// Waits until a piece has the next bytes of the stream. Cancel safe.
    pub(super) async fn next(&self, stream: u64, arrived: &Notify) -> Bytes {
        loop {
            if let Some(data) = self.lock().merge.poll(stream) {
                return data;
            }
            arrived.notified().await;
        }
    }

    /// How many bytes a piece had before its stream.
    pub fn early_bytes(&self) -> u64 {
        self.lock().merge.early_bytes()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
