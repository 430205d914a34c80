//! Streams on which a room's messages wait: calls to its leader, and the room log's packets. On a lossy link their bytes go
//! in datagrams with parity as well, so that a lost packet costs no round trip (WIRE.md, "Records").

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use longspan_proto::wire::fragment::StreamPiece;
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use tokio::sync::Notify;

use super::repairing::Repairing;
use crate::repair::Merge;

/// The sending side of a stream.
pub(crate) struct Sender {
    stream: SendStream,
    /// `None`: the stream alone carries the bytes.
    repair: Option<Arc<Repairing>>,
    written: u64,
}

impl Sender {
    /// Nothing has been written to `stream` yet.
    pub fn new(stream: SendStream, repair: Option<Arc<Repairing>>) -> Sender {
        Sender {
            stream,
            repair,
            written: 0,
        }
    }

    /// Waits until the stream has taken all of it. So the stream's flow control bounds the pieces, too.
    pub async fn write(&mut self, data: Bytes) -> Result<(), WriteError> {
        self.stream.write_chunk(data.clone()).await?;
        let offset = self.written;
        self.written += data.len() as u64;
        if let Some(repair) = &self.repair
            && let Some(mut core) = repair.if_used()
            && core.send_pieces(self.stream.id().into(), offset, &data)
        {
            repair.outgoing.notify_one();
        }
        Ok(())
    }

    /// Fails only if the other end is gone, which the next read tells.
    pub fn finish(&mut self) {
        let _ = self.stream.finish();
    }

    pub fn reset(&mut self, code: impl Into<VarInt>) {
        let _ = self.stream.reset(code.into());
    }

    /// Waits until the other end wants no more, with its code if it gave one.
    pub async fn stopped(&self) -> Option<VarInt> {
        self.stream.stopped().await.ok().flatten()
    }
}

/// The receiving side of a stream.
pub(crate) struct Receiver {
    stream: RecvStream,
    repair: Arc<Repairing>,
    piece_arrived: Arc<Notify>,
}

impl Receiver {
    /// `read`: how many bytes have been read from `stream` already.
    pub fn new(stream: RecvStream, repair: Arc<Repairing>, read: u64) -> Receiver {
        let (id, piece_arrived) = (stream.id().into(), Arc::<Notify>::default());
        let mut incoming = repair.streams.lock();
        incoming.merge.open(id, read);
        incoming.readers.insert(id, piece_arrived.clone());
        drop(incoming);
        Receiver {
            stream,
            repair,
            piece_arrived,
        }
    }

    /// The next bytes: at most `max`, or one piece. `None` at the end. Cancel safe.
    pub async fn read(&mut self, max: usize) -> Result<Option<Bytes>, ReadError> {
        let (id, streams) = (self.stream.id().into(), &self.repair.streams);
        loop {
            let new = tokio::select! {
                biased;
                chunk = self.stream.read_chunk(max, true) => match chunk? {
                    Some(chunk) => streams.lock().merge.chunk(id, chunk.offset, chunk.bytes),
                    None => return Ok(None),
                },
                data = next_piece(streams, id, &self.piece_arrived) => Some(data),
            };
            if new.is_some() {
                return Ok(new);
            }
        }
    }

    pub fn stop(&mut self, code: impl Into<VarInt>) {
        let _ = self.stream.stop(code.into());
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let id = self.stream.id().into();
        let mut incoming = self.repair.streams.lock();
        incoming.merge.close(id);
        incoming.readers.remove(&id);
    }
}

async fn next_piece(streams: &Streams, id: u64, arrived: &Notify) -> Bytes {
    loop {
        if let Some(data) = streams.lock().merge.poll(id) {
            return data;
        }
        arrived.notified().await;
    }
}

/// The [`Receiver`]s of one connection.
#[derive(Default)]
pub(crate) struct Streams(Mutex<Incoming>);

#[derive(Default)]
struct Incoming {
    merge: Merge,
    readers: HashMap<u64, Arc<Notify>>,
}

impl Streams {
    pub(super) fn piece_arrived(&self, piece: StreamPiece) {
        let mut incoming = self.lock();
        if let Some(reader) = incoming.readers.get(&piece.stream) {
            reader.notify_one();
        }
        incoming.merge.piece(piece);
    }

    /// How many bytes a piece had before its stream.
    pub fn early_bytes(&self) -> u64 {
        self.lock().merge.early_bytes()
    }

    fn lock(&self) -> MutexGuard<'_, Incoming> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
