//! Writes the groups of one connection. Only little is taken from the core in advance, so that the core decides on
//! priority and staleness as late as possible.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Waker},
};

use longspan_proto::{
    time::Time,
    wire::{MAX_FRAME, Priority},
};
use quinn::ConnectionError;

use super::{limits, streams::Streams};
use crate::{
    forward::{Forwarder, Transmit, urgency},
    peer::Peer,
    repair::Taken,
};

/// Steps taken from the core at once, however small they are.
const STEPS: usize = 256;

/// The connection's counters.
pub(super) struct Counters {
    frames: metrics::Counter,
    /// By [`Priority`].
    bytes: [metrics::Counter; 4],
}

impl Counters {
    /// `bytes`: the counter of a class.
    pub fn new(bytes: impl Fn(&'static str) -> metrics::Counter) -> Counters {
        Counters {
            frames: metrics::counter!("longspan_frames_forwarded_total"),
            bytes: ["realtime", "state", "video", "video"].map(bytes),
        }
    }
}

pub(super) struct Writer {
    peer: Arc<Peer>,
    counters: Counters,
    /// Gives this writer another turn.
    waker: Waker,
    /// From the core. It waits here only while the peer allows no further stream.
    taken: VecDeque<Transmit>,
    /// The core has more, and will not say so again.
    has_more: bool,
    streams: Streams,
}

impl Writer {
    pub fn new(peer: Arc<Peer>, counters: Counters, waker: Waker) -> Writer {
        Writer {
            streams: Streams::new(peer.conn.clone()),
            peer,
            counters,
            waker,
            taken: VecDeque::new(),
            has_more: false,
        }
    }

    /// Bytes that may be taken from the core now: of any priority, and of audio and messages.
    fn room(&self) -> (usize, usize) {
        if !self.taken.is_empty() {
            return (0, 0);
        }
        let in_fragments = self
            .peer
            .repair
            .if_used()
            .map_or(0, |repair| repair.waiting());
        let waiting = self.streams.waiting().max(in_fragments);
        let limits = match self.peer.flow.paced() {
            None => [limits::IN_HAND; 2],
            // A key frame takes long on a narrow link.
            Some((_, ahead)) => [ahead as usize, MAX_FRAME + 2 * limits::IN_HAND],
        };
        limits.map(|limit| limit.saturating_sub(waiting)).into()
    }

    /// Takes from the core while there is room.
    pub fn take(&mut self, core: &mut Forwarder, now: Time) {
        let (mut room, mut urgent_room) = self.room();
        self.has_more = true;
        while urgent_room > 0 && self.taken.len() < STEPS {
            let next = match room {
                0 => core.poll_urgent(now, self.peer.key),
                _ => core.poll_transmit(now, self.peer.key),
            };
            let Some(transmit) = next else {
                self.has_more = room == 0;
                return;
            };
            if let Transmit::Frame { frame, .. } = &transmit {
                room = room.saturating_sub(frame.payload.len());
                urgent_room = urgent_room.saturating_sub(frame.payload.len());
            }
            self.taken.push_back(transmit);
        }
    }

    /// Gives QUIC what it accepts.
    pub fn write(&mut self, now: Time) -> Result<(), ConnectionError> {
        let cx = &mut Context::from_waker(&self.waker);
        let count = |class: Priority, bytes: usize| {
            self.counters.frames.increment(1);
            self.counters.bytes[class as usize].increment(bytes as u64);
            self.peer.set_sending(now);
        };
        while let Some(transmit) = self.taken.pop_front() {
            let repair = &self.peer.repair;
            let taken = repair
                .offer(transmit.opens_audio(), |repair| repair.take(now, &transmit))
                .unwrap_or(Taken::No);
            if taken != Taken::No {
                repair.outgoing.notify_one();
                if let Taken::FromStream(stream) = taken {
                    self.streams.continue_in_fragments(stream);
                }
                if let Transmit::Frame { frame, .. } = transmit {
                    count(frame.priority, frame.payload.len());
                }
                continue;
            }
            match transmit {
                Transmit::Open {
                    stream,
                    ref header,
                    class,
                    ..
                } => {
                    let urgency = urgency(class, header.group);
                    if self
                        .streams
                        .poll_open(cx, stream, header, urgency)?
                        .is_pending()
                    {
                        self.taken.push_front(transmit);
                        break;
                    }
                }
                Transmit::Frame {
                    stream,
                    frame,
                    age_us,
                    ..
                } => {
                    let class = frame.priority;
                    if let Some(bytes) = self.streams.frame(now, stream, frame, age_us) {
                        count(class, bytes);
                    }
                }
                Transmit::Finish { stream } => self.streams.finish(stream),
                Transmit::Reset { stream } => self.streams.reset(stream),
            }
        }
        let video_window = self.peer.flow.paced().map(|(window, ahead)| window + ahead);
        self.streams.hand_over(cx, video_window)?;
        // Without room, QUIC, the pacer or the sender of datagrams wakes it.
        if self.has_more && self.room().0 > 0 {
            self.waker.wake_by_ref();
        }
        Ok(())
    }
}

/// `Counters::bytes` has an element for each [`Priority`].
const _: () = assert!(Priority::VideoDelta as usize == 3);
