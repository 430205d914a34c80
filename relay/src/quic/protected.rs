//! Streams on which a room's messages wait: calls to its leader, and the room log's packets. On a lossy link their bytes go
//! in datagrams with parity as well, so that a lost packet costs no round trip (WIRE.md, "Records").

use std::sync::Arc;

use bytes::Bytes;
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use tokio::sync::Notify;

use super::repairing::Repairing;

/// The sending side of a stream.
pub(crate) struct Sender {
    stream: SendStream,
    /// `None`: the stream alone carries the bytes.
    repair: Option<Arc<Repairing>>,
    /// What is written next may cross some countries only, so it takes no second path.
    pub is_confined: bool,
    written: u64,
}

impl Sender {
    /// Nothing has been written to `stream` yet.
    pub fn new(stream: SendStream, repair: Option<Arc<Repairing>>) -> Sender {
        Sender {
            stream,
            repair,
            is_confined: false,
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
            && core.send_pieces(self.stream.id().into(), offset, &data, self.is_confined)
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
        let piece_arrived = repair.pieces.open(stream.id().into(), read);
        Receiver {
            stream,
            repair,
            piece_arrived,
        }
    }

    /// The next bytes: at most `max`, or one piece. `None` at the end. Cancel safe.
    pub async fn read(&mut self, max: usize) -> Result<Option<Bytes>, ReadError> {
        let (id, pieces) = (self.stream.id().into(), &self.repair.pieces);
        loop {
            let new = tokio::select! {
                biased;
                chunk = self.stream.read_chunk(max, true) => match chunk? {
                    Some(chunk) => pieces.chunk(id, chunk),
                    None => return Ok(None),
                },
                data = pieces.next(id, &self.piece_arrived) => Some(data),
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
        self.repair.pieces.close(self.stream.id().into());
    }
}
