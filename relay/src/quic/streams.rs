//! The outgoing streams of one connection, one for each group.

use std::{
    cmp::Reverse,
    pin::{Pin, pin},
    task::{Context, Poll, Waker, ready},
};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    time::Time,
    wire::{CONTINUED, Frame, GroupHeader, Priority, Stamp},
};
use quinn::{Connection, ConnectionError, SendStream, WriteError};
use rustc_hash::FxHashMap;

use super::{
    limits::{self, stream},
    waiting::Waiting,
};
use crate::forward::{StreamKey, urgency};

/// Headers are cut from buffers of this size.
const HEADERS: usize = 512;
/// Room for any one of them.
const HEADER: usize = 64;

type Opening = Pin<Box<dyn Future<Output = Result<SendStream, ConnectionError>> + Send>>;

pub(super) struct Streams {
    conn: Connection,
    sending: FxHashMap<StreamKey, Sending>,
    /// Those with chunks that wait; some may have been reset since.
    unwritten: Vec<StreamKey>,
    /// The total of all `waiting`.
    bytes: usize,
    /// Waits until the peer allows another stream.
    opening: Option<Opening>,
    window: u64,
    /// Bytes written since `window` was checked.
    unchecked: u64,
    headers: BytesMut,
}

/// The stream of one group.
struct Sending {
    send: SendStream,
    /// The priority that QUIC has.
    urgency: i32,
    group: u64,
    /// The group's timestamp; those of its frames are encoded relative to it.
    timestamp: u64,
    /// What QUIC has not accepted.
    waiting: Waiting,
    /// The group is complete.
    finished: bool,
}

impl Streams {
    pub fn new(conn: Connection) -> Streams {
        Streams {
            conn,
            sending: FxHashMap::default(),
            unwritten: Vec::new(),
            bytes: 0,
            opening: None,
            window: limits::SEND_WINDOW,
            unchecked: 0,
            headers: BytesMut::new(),
        }
    }

    /// Bytes that QUIC has not accepted.
    pub fn waiting(&self) -> usize {
        self.bytes
    }

    /// Begins a group. While this is pending, [`Streams::hand_over`] must go on: the peer allows more streams when half of
    /// them are open, which it only sees when they are written to.
    pub fn poll_open(
        &mut self,
        cx: &mut Context<'_>,
        stream: StreamKey,
        header: &GroupHeader,
        urgency: i32,
    ) -> Poll<Result<(), ConnectionError>> {
        let opening = self.opening.get_or_insert_with(|| {
            let conn = self.conn.clone();
            Box::pin(async move { conn.open_uni().await })
        });
        let opened = ready!(opening.as_mut().poll(cx));
        self.opening = None;
        let sending = Sending {
            send: opened?,
            urgency: 0,
            group: header.group,
            timestamp: header.timestamp,
            waiting: Waiting::default(),
            finished: false,
        };
        self.sending.insert(stream, sending);
        let header = self.header(|out| header.encode(out));
        self.add(stream, header, urgency);
        Poll::Ready(Ok(()))
    }

    /// Adds a frame and returns its bytes; `None`: the peer has stopped the stream.
    pub fn frame(
        &mut self,
        now: Time,
        stream: StreamKey,
        frame: Frame,
        age_us: u64,
    ) -> Option<usize> {
        let &Sending {
            group, timestamp, ..
        } = self.sending.get(&stream)?;
        let urgency = urgency(frame.priority, group);
        let header =
            self.header(|out| frame.encode_header(timestamp, Stamp::new(now, age_us), out));
        let bytes = header.len() + frame.payload.len();
        self.add(stream, header, urgency);
        self.add(stream, frame.payload, urgency);
        Some(bytes)
    }

    /// Ends a stream after what waits.
    pub fn finish(&mut self, stream: StreamKey) {
        match self.sending.get_mut(&stream) {
            Some(sending) if !sending.waiting.is_empty() => sending.finished = true,
            // Dropping finishes it.
            _ => drop(self.remove(stream)),
        }
    }

    /// Ends a stream with the mark that its group goes on in fragments, all of which wait for that mark.
    pub fn continue_in_fragments(&mut self, stream: StreamKey) {
        self.add(
            stream,
            Bytes::from_static(&[CONTINUED]),
            urgency(Priority::Realtime, 0),
        );
        self.finish(stream);
    }

    pub fn reset(&mut self, stream: StreamKey) {
        if let Some(mut sending) = self.remove(stream) {
            let _ = sending.send.reset(stream::STALE.into());
        }
    }

    /// Writes to the streams in order of urgency, until QUIC accepts no more. `video_window`: on a paced link, the
    /// unacknowledged bytes beyond which QUIC gets no video. Audio and messages then pass a backlog of video, and the
    /// pacer wakes the writer instead of QUIC.
    pub fn hand_over(
        &mut self,
        cx: &mut Context<'_>,
        video_window: Option<u64>,
    ) -> Result<(), ConnectionError> {
        match video_window {
            None => self.fit_window(),
            Some(_) => self.set_window(limits::SEND_WINDOW),
        }
        let first_video = urgency(Priority::VideoKey, u64::MAX);
        let mut unwritten = std::mem::take(&mut self.unwritten);
        let urgency = |key: &StreamKey| self.sending.get(key)?.waiting.urgency();
        unwritten.sort_unstable_by_key(|key| (Reverse(urgency(key)), *key));
        let mut result = Ok(());
        unwritten.retain(|key| {
            let is_video =
                self.sending.get(key).and_then(|it| it.waiting.urgency()) <= Some(first_video);
            let window = video_window.filter(|_| is_video);
            window.inspect(|window| self.set_window(*window));
            let Some(sending) = self.sending.get_mut(key) else {
                return false;
            };
            let before = sending.waiting.bytes();
            let written = match window {
                None => sending.poll_write(cx),
                Some(_) => sending.poll_write(&mut Context::from_waker(Waker::noop())),
            };
            self.bytes -= before - sending.waiting.bytes();
            match written {
                Poll::Pending => return true,
                Poll::Ready(Ok(())) if !sending.finished => {}
                Poll::Ready(Err(WriteError::ConnectionLost(error))) => result = Err(error),
                // Complete, or STOP_SENDING: the core gets an UNSUBSCRIBE, or has sent everything.
                Poll::Ready(_) => drop(self.remove(*key)),
            }
            false
        });
        self.unwritten = unwritten;
        if video_window.is_some() {
            self.set_window(limits::SEND_WINDOW);
        }
        result
    }

    fn header(&mut self, encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        if self.headers.capacity() < HEADER {
            self.headers = BytesMut::with_capacity(HEADERS);
        }
        encode(&mut self.headers);
        self.headers.split().freeze()
    }

    fn add(&mut self, stream: StreamKey, chunk: Bytes, urgency: i32) {
        if let Some(sending) = self.sending.get_mut(&stream)
            && !chunk.is_empty()
        {
            if sending.waiting.is_empty() {
                self.unwritten.push(stream);
            }
            self.bytes += chunk.len();
            sending.waiting.push(chunk, urgency);
        }
    }

    fn remove(&mut self, stream: StreamKey) -> Option<Sending> {
        let sending = self.sending.remove(&stream)?;
        self.bytes -= sending.waiting.bytes();
        Some(sending)
    }

    /// Limits QUIC's send buffer to a little more than the congestion window. Asking QUIC for that costs as much as a
    /// small frame, and a few of those cannot fill the buffer.
    fn fit_window(&mut self) {
        self.unchecked += self.bytes as u64;
        if self.unchecked < limits::UNSENT / 2 {
            return;
        }
        self.unchecked = 0;
        let window = (self.conn.stats().path.cwnd + limits::UNSENT).min(limits::SEND_WINDOW);
        if window.abs_diff(self.window) > self.window / 8 {
            self.set_window(window);
        }
    }

    fn set_window(&mut self, window: u64) {
        if std::mem::replace(&mut self.window, window) != window {
            self.conn.set_send_window(window);
        }
    }
}

impl Sending {
    /// Ready once nothing waits.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WriteError>> {
        while let Some(urgency) = self.waiting.urgency() {
            // The frames after a key frame must not keep its priority.
            if urgency != self.urgency {
                self.urgency = urgency;
                let _ = self.send.set_priority(urgency);
            }
            let written = ready!(pin!(self.send.write_chunks(self.waiting.next())).poll(cx))?;
            self.waiting.accepted(written.chunks, written.bytes);
        }
        Poll::Ready(Ok(()))
    }
}
