//! Reads the streams of groups.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use longspan_proto::wire::{
    Frame, GROUP_STREAM, GroupEvent, GroupHeader, GroupReader, Role, Stamp, peek_varint,
};
use quinn::{ReadError, RecvStream};
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::TaskTracker;

use super::{
    allowance::{Allowance, Counted},
    limits::{HALF_FRAMES, UNI_STREAMS, UNI_STREAMS_AT_FIRST, UNI_STREAMS_OF_RELAYS, stream},
    packets,
};
use crate::{
    forward::{Input, StreamKey},
    peer::Peer,
    shared::Shared,
};

/// Chunks read at once. Each is what one packet had of the stream.
const CHUNKS: usize = 32;

/// Accepts streams until the connection is gone. Those that are no groups are read on `elsewhere`.
pub(super) async fn groups(
    shared: Arc<Shared>,
    tasks: TaskTracker,
    peer: Arc<Peer>,
    elsewhere: Handle,
) {
    let first = match peer.role {
        Role::Relay => UNI_STREAMS_OF_RELAYS,
        Role::Edge => UNI_STREAMS_AT_FIRST,
    };
    peer.conn.set_max_concurrent_uni_streams(first.into());
    let mut allowance = Allowance::new(first, UNI_STREAMS);
    while let Ok(recv) = peer.conn.accept_uni().await {
        let (counted, grown) = allowance.open();
        if let Some(allowed) = grown {
            peer.conn.set_max_concurrent_uni_streams(allowed.into());
        }
        let reading = Reading {
            stream: StreamKey(shared.engine.next_id()),
            shared: shared.clone(),
            peer: peer.clone(),
            recv,
            reader: GroupReader::default(),
            half: Half {
                peer: peer.clone(),
                bytes: 0,
            },
            typed: Some(Vec::new()),
            opened: None,
            rest: None,
            _counted: counted,
        };
        tasks.spawn(reading.run(elsewhere.clone()));
    }
}

struct Reading {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    stream: StreamKey,
    recv: RecvStream,
    reader: GroupReader,
    half: Half,
    /// The received bytes of the stream's type; `None` once it is known.
    typed: Option<Vec<u8>>,
    /// Set after the header. Notified when the core does not want the rest.
    opened: Option<Arc<Notify>>,
    /// The header that a stream would have which began at the next frame.
    rest: Option<GroupHeader>,
    _counted: Counted,
}

impl Reading {
    async fn run(mut self, elsewhere: Handle) {
        let mut chunks: [Bytes; CHUNKS] = std::array::from_fn(|_| Bytes::new());
        loop {
            let read = match &self.opened {
                None => self.recv.read_chunks(&mut chunks).await,
                Some(stop) => tokio::select! {
                    read = self.recv.read_chunks(&mut chunks) => read,
                    () = stop.notified() => {
                        let _ = self.recv.stop(stream::UNWANTED.into());
                        return self.close(None);
                    }
                },
            };
            match read {
                Ok(Some(count)) => {
                    for at in 0..count {
                        let Err((kind, first)) = self.push(std::mem::take(&mut chunks[at])) else {
                            continue;
                        };
                        let mut front = vec![first];
                        front.extend(chunks[at + 1..count].iter().cloned());
                        let (shared, peer, recv) = (self.shared, self.peer, self.recv);
                        let read =
                            async move { packets::read(&shared, &peer, kind, recv, front).await };
                        return drop(elsewhere.spawn(read).await);
                    }
                    match self.take() {
                        Ok(false) => {}
                        Ok(true) => return self.continue_in_fragments(),
                        Err(why) => return self.disconnect_peer(&why),
                    }
                }
                Ok(None) if self.reader.is_whole() => return self.close(Some(true)),
                Ok(None) => {
                    return self.disconnect_peer("it ended in the middle of a header or frame");
                }
                Err(ReadError::Reset(_)) => return self.close(Some(false)),
                // The connection is gone, which the core learns anyway.
                Err(_) => return,
            }
        }
    }

    /// Removes the stream's type and passes the rest to the reader. If the stream is no group, returns the type with
    /// its length, and the rest.
    fn push(&mut self, mut chunk: Bytes) -> Result<(), ((u64, usize), Bytes)> {
        if let Some(front) = &mut self.typed {
            front.extend_from_slice(&chunk);
            let Some((kind, len)) = peek_varint(front) else {
                return Ok(());
            };
            chunk = Bytes::from(self.typed.take().unwrap_or_default()).split_off(len);
            if kind != GROUP_STREAM {
                return Err(((kind, len), chunk));
            }
        }
        self.reader.push(chunk);
        Ok(())
    }

    /// Passes complete frames to the core, under one lock. Returns whether the group goes on in fragments.
    fn take(&mut self) -> Result<bool, String> {
        let mut frames = Vec::new();
        let is_continued = loop {
            match self.reader.poll() {
                Ok(None) => break false,
                Ok(Some(GroupEvent::Continued)) => break true,
                Ok(Some(GroupEvent::Header(header))) => self.open(header),
                Ok(Some(GroupEvent::Frame(frame, stamp))) => frames.push(self.frame(frame, stamp)),
                Err(e) => return Err(e.to_string()),
            }
        };
        if let Some(rest) = self.rest.as_mut().filter(|_| !frames.is_empty()) {
            rest.first_frame += frames.len() as u64;
            self.peer.set_receiving(self.shared.engine.clock().now());
            self.shared.engine.handle_all(frames);
        }
        match self.half.holds(self.reader.held()) {
            bytes if bytes > HALF_FRAMES => Err(format!(
                "{bytes} bytes of incomplete frames; the limit is {HALF_FRAMES}"
            )),
            _ => Ok(is_continued),
        }
    }

    fn continue_in_fragments(self) {
        let Some(rest) = &self.rest else { return };
        let now = self.shared.engine.clock().now();
        let continued = self
            .peer
            .repair
            .lock()
            .continue_stream(now, self.stream, rest);
        self.peer.repair.incoming.notify_one();
        match continued {
            Ok(()) => self.close(None),
            Err(why) => self.disconnect_peer(&why.to_string()),
        }
    }

    fn open(&mut self, header: GroupHeader) {
        self.rest = Some(header.clone());
        let (peer, stream) = (self.peer.key, self.stream);
        let input = Input::GroupOpened {
            peer,
            stream,
            header,
        };
        self.opened = Some(self.shared.engine.group_opened(peer, stream, input));
    }

    fn frame(&self, frame: Frame, stamp: Stamp) -> Input {
        Input::Frame {
            peer: self.peer.key,
            stream: self.stream,
            frame,
            age_us: self.peer.age_us(self.shared.engine.clock().now(), stamp),
        }
    }

    fn disconnect_peer(self, why: &str) {
        self.peer.disconnect(&format!("group stream error: {why}"));
        self.close(Some(false));
    }

    /// `whole`: the group is complete (`true`) or was cut off. `None`: the core knows already, or learns it otherwise.
    fn close(self, whole: Option<bool>) {
        if self.opened.is_none() {
            return;
        }
        let (peer, stream) = (self.peer.key, self.stream);
        let input = whole.map(|whole| match whole {
            true => Input::GroupFinished { peer, stream },
            false => Input::GroupReset { peer, stream },
        });
        self.shared.engine.group_closed(peer, stream, input);
    }
}

/// Bytes of an incomplete frame on one stream, which are also counted in the neighbour's total.
struct Half {
    peer: Arc<Peer>,
    bytes: usize,
}

impl Half {
    /// Sets the stream's bytes; returns the total of the neighbour.
    fn holds(&mut self, bytes: usize) -> usize {
        let more = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        let before = self.peer.half_frames.fetch_add(more, Ordering::Relaxed);
        before.wrapping_add(more)
    }
}

impl Drop for Half {
    fn drop(&mut self) {
        self.holds(0);
    }
}
