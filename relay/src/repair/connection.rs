//! One end of a connection: which of the core's groups go in fragments, and both directions of its datagrams.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    time::Time,
    wire::{
        Frame, GroupHeader, Priority, Stamp,
        datagram::{Datagram, Symbol},
        fragment::{FRAGMENT_LEN, Fragment, GroupId, Record, StreamPiece},
    },
};
use serde::{Deserialize, Serialize};

use super::{
    assembly::{Assembly, Event},
    decoder::Decoder,
    encoder::Encoder,
    error::Error,
    estimate::{Estimate, Measured},
    policy::{self, Choice, Link, Mode, Need},
};
use crate::forward::{Delivery, StreamKey, Transmit};

/// Fragments sent ahead of their frames, at most. Further ones wait for their frames.
const MAX_AHEAD: usize = 4_096;
/// They are forgotten after this time: the frame was dropped, or is sent as a whole.
const AHEAD_FOR: Duration = Duration::from_secs(2);
/// None is sent ahead while so many bytes wait: on a full link the core must choose.
const AHEAD_WAITING: usize = 128 << 10;
/// A longer write to a stream is not sent in pieces: it is a backlog or a room's state, and late anyway.
const MAX_IN_PIECES: usize = 4 * FRAGMENT_LEN;

/// The same for all connections of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// The age at which frames should have arrived, unless their room's deadline is later, or their subscription's budget
    /// shorter.
    pub deadline: Duration,
    /// A mode for all links, whatever they are like.
    pub forced: Option<Mode>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            deadline: policy::DEADLINE,
            forced: None,
        }
    }
}

/// What became of a [`Transmit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// It is for the group's stream.
    No,
    /// It goes in datagrams.
    Yes,
    /// So does the rest of its group: the stream ends with the mark for that.
    FromStream(StreamKey),
}

/// Counted since the connection began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes sent as records.
    pub record_bytes: u64,
    /// Bytes sent as parity.
    pub repair_bytes: u64,
    /// Lost records that were restored here.
    pub restored: u64,
    /// Records that came here over a second path.
    pub copies: u64,
}

/// One end of a connection. After each input take the events, the new fragments and pieces, and while the connection has room the
/// datagrams and copies; take datagrams again at [`Repair::poll_timeout`].
#[derive(Debug)]
pub struct Repair {
    config: Config,
    estimate: Estimate,
    link: Link,
    /// Outgoing groups in fragments.
    groups: BTreeMap<StreamKey, Outgoing>,
    /// When fragments were sent ahead: by group, frame and index.
    ahead: BTreeMap<(GroupId, u64, u16), Time>,
    encoder: Encoder,
    decoder: Decoder,
    assembly: Assembly,
    arrived: Vec<Fragment>,
    pieces: Vec<StreamPiece>,
}

#[derive(Debug)]
struct Outgoing {
    id: GroupId,
    next: u64,
    /// That of its last frame.
    need: Need,
}

impl Repair {
    /// For a new connection.
    pub fn new(config: Config) -> Repair {
        let estimate = Estimate::default();
        Repair {
            config,
            link: estimate.link(),
            estimate,
            groups: BTreeMap::new(),
            ahead: BTreeMap::new(),
            encoder: Encoder::default(),
            decoder: Decoder::default(),
            assembly: Assembly::default(),
            arrived: Vec::new(),
            pieces: Vec::new(),
        }
    }

    /// To be called a few times a second.
    pub fn measure(&mut self, now: Time, measured: Measured) {
        let Encoder {
            repair_bytes,
            small_bytes,
            ..
        } = self.encoder;
        self.estimate
            .measure(now, measured, repair_bytes, small_bytes);
        self.link = self.estimate.link();
        self.ahead.retain(|_, sent| now < *sent + AHEAD_FOR);
    }

    /// Whether [`Repair::take`] takes nothing until the next [`Repair::measure`], except for [audio that begins](Transmit::opens_audio).
    pub fn is_unused(&self) -> bool {
        let forced = self.config.forced.map(|mode| mode == Mode::Streams);
        self.groups.is_empty()
            && self.ahead.is_empty()
            && forced.unwrap_or_else(|| policy::is_good(&self.link))
    }

    /// The share of packets that QUIC declares lost although they arrive.
    pub fn reordered(&self) -> f64 {
        self.estimate.reordered()
    }

    /// Bytes that wait for room on the connection.
    pub fn waiting(&self) -> usize {
        self.encoder.waiting
    }

    /// Offers what the core sends next.
    pub fn take(&mut self, now: Time, transmit: &Transmit) -> Taken {
        let (stream, end): (_, fn(&Outgoing) -> Record) = match transmit {
            Transmit::Open {
                stream,
                header,
                class,
                delivery,
            } => {
                return self.open(*stream, header, self.need(*class, delivery));
            }
            Transmit::Frame {
                stream,
                frame,
                age_us,
                delivery,
            } => {
                return self.frame(now, *stream, frame, *age_us, delivery);
            }
            Transmit::Finish { stream } => (stream, |group| Record::Finish(group.id, group.next)),
            Transmit::Reset { stream } => (stream, |group| Record::Reset(group.id)),
        };
        let Some(group) = self.groups.remove(stream) else {
            return Taken::No;
        };
        self.push(&end(&group), self.choose(&group.need));
        Taken::Yes
    }

    /// Passes on a fragment from another link before its frame is whole, so that both links repair at the same time.
    ///
    /// A conversation's audio goes ahead even on a link with streams, and its group then continues in fragments.
    pub fn send_ahead(&mut self, now: Time, fragment: &Fragment, age_us: u64, delivery: &Delivery) {
        let need = self.need_of(&fragment.piece, age_us, delivery);
        let choice = self.choose(&need);
        let may_pass =
            choice.mode != Mode::Streams || (need.is_conversation && self.config.forced.is_none());
        let has_room = self.ahead.len() < MAX_AHEAD && self.waiting() < AHEAD_WAITING;
        let key = (delivery.id, fragment.frame, fragment.index);
        if may_pass && has_room && self.ahead.insert(key, now).is_none() {
            let fragment = Fragment {
                id: delivery.id,
                stamp: Stamp::new(now, age_us),
                ..fragment.clone()
            };
            self.push(&Record::Fragment(fragment), choice);
        }
    }

    /// These bytes were written to a stream. Returns whether they go in records as well.
    pub fn send_pieces(
        &mut self,
        stream: u64,
        offset: u64,
        data: &Bytes,
        is_confined: bool,
    ) -> bool {
        let choice = self.choose(&Need {
            is_confined,
            ..self.usual_need(Priority::Realtime)
        });
        let is_sent = choice.mode != Mode::Streams
            && policy::is_worth_pieces(&self.link)
            && data.len() <= MAX_IN_PIECES
            && self.waiting() < AHEAD_WAITING;
        if is_sent {
            for piece in StreamPiece::split(stream, offset, data) {
                self.push(&Record::Piece(piece), choice);
            }
        }
        is_sent
    }

    /// The next datagram for the peer.
    pub fn poll_datagram(&mut self, now: Time) -> Option<Datagram> {
        let report = self.decoder.poll_report(now).map(Datagram::Report);
        report.or_else(|| self.encoder.poll(now, &self.link))
    }

    /// The next record for the second path.
    pub fn poll_copy(&mut self) -> Option<Symbol> {
        self.encoder
            .copies
            .pop_front()
            .inspect(|_| self.estimate.copy_sent())
    }

    /// When the next datagram is due.
    pub fn poll_timeout(&self) -> Option<Time> {
        self.encoder
            .poll_timeout()
            .into_iter()
            .chain(self.decoder.poll_timeout())
            .min()
    }

    /// A datagram of the peer has arrived; a copy by way of another node.
    pub fn receive(&mut self, now: Time, datagram: Datagram) -> Result<(), Error> {
        let symbol = match datagram {
            Datagram::Report(report) => {
                self.estimate.report(&report);
                return self.encoder.report(now, &report, &self.link);
            }
            Datagram::Data {
                serial,
                floor,
                symbol,
            } => {
                self.decoder.arrived(now, serial, floor);
                symbol
            }
            Datagram::Copy(copy) => {
                self.decoder.copy_arrived();
                Some(copy.symbol)
            }
        };
        let Some(symbol) = symbol else { return Ok(()) };
        for record in self.decoder.symbol(now, symbol)? {
            let record = Record::decode(record)?;
            match &record {
                Record::Fragment(fragment) => self.arrived.push(fragment.clone()),
                Record::Piece(piece) => self.pieces.push(piece.clone()),
                _ => {}
            }
            self.assembly.record(now, record)?;
        }
        Ok(())
    }

    /// An incoming stream has ended with the mark that its group goes on in fragments, at the first frame of `rest`.
    pub fn continue_stream(
        &mut self,
        now: Time,
        stream: StreamKey,
        rest: &GroupHeader,
    ) -> Result<(), Error> {
        self.assembly.start(now, stream, rest)
    }

    /// What is new for the core, in order.
    pub fn take_events(&mut self) -> VecDeque<Event> {
        std::mem::take(&mut self.assembly.events)
    }

    /// The fragments that are new, for [`Repair::send_ahead`] on other links.
    pub fn take_fragments(&mut self) -> Vec<Fragment> {
        std::mem::take(&mut self.arrived)
    }

    /// The pieces of streams that are new, for [`Merge`](super::Merge).
    pub fn take_pieces(&mut self) -> Vec<StreamPiece> {
        std::mem::take(&mut self.pieces)
    }

    /// The counters.
    pub fn stats(&self) -> Stats {
        Stats {
            record_bytes: self.encoder.record_bytes,
            repair_bytes: self.encoder.repair_bytes,
            restored: self.decoder.restored,
            copies: self.decoder.copies(),
        }
    }

    /// How a new lesson would cross the link, and why.
    pub fn explain(&self) -> (Mode, String) {
        let [sound, video] =
            [Priority::Realtime, Priority::VideoDelta].map(|it| self.choose(&self.usual_need(it)));
        let mut why = sound.reason.to_owned();
        let Link { loss, rtt, .. } = self.link;
        if !policy::is_good(&self.link) {
            why += &format!(
                ": packet loss in bursts of {:.1}, RTT {} ms, deadline {} ms",
                loss.burst,
                rtt.as_millis(),
                self.config.deadline.as_millis()
            );
        }
        match (sound.mode, video.mode) {
            (Mode::Streams, _) => {}
            (_, Mode::Streams) => why += &format!("; video uses streams because {}", video.reason),
            _ => {
                why += &format!(
                    "; up to {:.0} % FEC overhead for video",
                    100.0 * video.protection.max_parity
                )
            }
        }
        (sound.mode, why)
    }

    fn open(&mut self, stream: StreamKey, header: &GroupHeader, need: Need) -> Taken {
        let choice = self.choose(&need);
        if choice.mode == Mode::Streams && !self.has_sent_ahead(GroupId::of(header)) {
            return Taken::No;
        }
        self.groups.insert(
            stream,
            Outgoing {
                id: GroupId::of(header),
                next: header.first_frame,
                need,
            },
        );
        self.push(&Record::Open(header.clone()), choice);
        Taken::Yes
    }

    fn frame(
        &mut self,
        now: Time,
        stream: StreamKey,
        frame: &Frame,
        age_us: u64,
        delivery: &Delivery,
    ) -> Taken {
        let need = self.need_of(frame, age_us, delivery);
        let choice = self.choose(&need);
        let is_in_fragments = self.groups.contains_key(&stream) || self.has_sent_ahead(delivery.id);
        if choice.mode == Mode::Streams && !is_in_fragments {
            return Taken::No;
        }
        let (id, number) = (delivery.id, delivery.frame);
        for fragment in Fragment::split(id, number, Stamp::new(now, age_us), frame) {
            if self.ahead.remove(&(id, number, fragment.index)).is_none() {
                self.push(&Record::Fragment(fragment), choice);
            }
        }
        match self.groups.insert(
            stream,
            Outgoing {
                id,
                next: number + 1,
                need,
            },
        ) {
            Some(_) => Taken::Yes,
            None => Taken::FromStream(stream),
        }
    }

    fn has_sent_ahead(&self, id: GroupId) -> bool {
        let mut of_group = self.ahead.range((id, 0, 0)..=(id, u64::MAX, u16::MAX));
        of_group.next().is_some()
    }

    fn push(&mut self, record: &Record, choice: Choice) {
        self.encoder.push(
            record.encode(),
            choice.protection,
            choice.mode == Mode::Duplicate,
        );
    }

    fn choose(&self, need: &Need) -> Choice {
        let choice = policy::choose(&self.link, need);
        let mode = match self.config.forced {
            None => return choice,
            Some(Mode::Duplicate) if !policy::may_copy(&self.link, need) => Mode::Fragments,
            Some(mode) => mode,
        };
        Choice {
            mode,
            reason: "set by configuration",
            ..choice
        }
    }

    fn usual_need(&self, priority: Priority) -> Need {
        Need {
            priority,
            is_discardable: false,
            deadline: self.config.deadline,
            age: Duration::ZERO,
            is_confined: false,
            is_conversation: false,
        }
    }

    fn need(&self, priority: Priority, delivery: &Delivery) -> Need {
        let deadline = self.config.deadline.max(delivery.deadline);
        Need {
            deadline: deadline.min(delivery.budget.unwrap_or(Duration::MAX)),
            is_confined: delivery.is_confined,
            // Messages have no budget, and only rooms that are not interactive name a deadline.
            is_conversation: priority == Priority::Realtime
                && delivery.budget.is_some()
                && delivery.deadline.is_zero(),
            ..self.usual_need(priority)
        }
    }

    fn need_of(&self, frame: &Frame, age_us: u64, delivery: &Delivery) -> Need {
        Need {
            is_discardable: frame.flags.discardable,
            age: Duration::from_micros(age_us),
            ..self.need(frame.priority, delivery)
        }
    }
}
