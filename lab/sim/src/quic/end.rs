//! One end of a connection. Its streams carry zeros, and an item arrives when its last byte has. It replaces
//! `relay/src/quic`'s `streams`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use longspan_proto::{
    time::Time,
    wire::{
        MAX_FRAME, Priority,
        datagram::{Datagram, Symbol},
    },
};
use longspan_relay::{
    congestion::{
        direction::{Direction, Legacy, Probed, Verdict},
        health::Observed,
        uplink::Share,
    },
    forward::urgency,
    probe::Rates,
    quic::{limits, transport::Flow},
    repair::{Loss, Measured, Repair},
};
use quinn_proto::{
    Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, Event, ReadError, StreamEvent,
    StreamId,
};

use super::{flow_of, transmit};
use crate::pipe::{Item, Lane};

static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
/// In place of an urgency: the stream keeps the one that it has.
const KEPT: i32 = -1;
/// Room for any datagram.
const DATAGRAM: usize = 1_500;

/// One end of a connection.
pub struct End {
    /// The instant of [`Time::ZERO`].
    epoch: Instant,
    endpoint: Endpoint,
    handle: ConnectionHandle,
    /// The library's state.
    pub connection: Connection,
    peer: SocketAddr,
    /// `None` with one of the library's controllers.
    flow: Option<Arc<Flow>>,
    /// Streams that are not complete, or have bytes that QUIC has not accepted.
    sending: BTreeMap<Lane, Sending>,
    /// The total of these bytes.
    waiting: usize,
    /// What the peer has not read.
    unread: BTreeMap<StreamId, Unread>,
    /// Bytes of padding so far.
    pub(crate) padding: u64,
    /// When it works next.
    pub(crate) due: Option<Time>,
    /// What it knows of the direction away from it, and when that is updated next.
    pub(crate) direction: Direction,
    pub(crate) next_update: Time,
    pub(crate) sent_loss: Option<Loss>,
    pub(crate) share: Option<Share>,
    /// Of the bytes received and sent.
    pub(crate) rates: Rates<2>,
    pub(crate) received_bps: u64,
}

struct Sending {
    id: StreamId,
    group: u64,
    /// The urgency and the bytes of each item that QUIC has not accepted whole.
    waiting: VecDeque<(i32, usize)>,
    is_complete: bool,
}

struct Unread {
    lane: Lane,
    /// With the bytes of each that have not arrived.
    items: VecDeque<(usize, Item)>,
}

impl End {
    pub(super) fn new(
        epoch: Instant,
        now: Time,
        endpoint: Endpoint,
        (handle, connection): (ConnectionHandle, Connection),
        peer: SocketAddr,
    ) -> End {
        End {
            epoch,
            endpoint,
            handle,
            flow: flow_of(&connection),
            connection,
            peer,
            sending: BTreeMap::new(),
            waiting: 0,
            unread: BTreeMap::new(),
            padding: 0,
            due: None,
            direction: Direction::new(now),
            next_update: now,
            sent_loss: None,
            share: None,
            rates: Rates::new(now, [0; 2]),
            received_bps: 0,
        }
    }

    fn instant(&self, now: Time) -> Instant {
        self.epoch + now.saturating_since(Time::ZERO)
    }

    /// Its congestion control. Panics if that is one of the library's controllers.
    pub fn flow(&self) -> Arc<Flow> {
        self.flow.clone().expect("the controller is ours")
    }

    /// Takes over what the connection before it had learnt.
    pub(crate) fn inherit(&mut self, now: Time, legacy: Legacy) {
        let flow = self.flow();
        let sender_now = flow.time(self.instant(now));
        flow.with(|sender| self.direction.inherit(legacy, sender, sender_now));
    }

    /// Steers congestion control, and judges the direction away from it. It sets the estimate of `observed` itself.
    pub fn judge(&mut self, now: Time, link: &Probed, observed: &mut Observed) -> Verdict {
        let flow = self.flow();
        let sender_now = flow.time(self.instant(now));
        flow.with(|sender| self.direction.steer(now, link, sender, sender_now));
        observed.estimate = self.direction.estimate;
        let verdict = self.direction.judge(now, observed);
        if let Some(proof) = &verdict.proof {
            flow.with(|sender| sender.prove(sender_now, proof.rate, proof.duration));
        }
        verdict
    }

    /// What FEC learns from the connection, without what probes and routes add.
    pub fn measured(&self) -> Measured {
        let stats = self.connection.stats();
        Measured {
            rtt: stats.path.rtt,
            packets: stats.path.sent_packets,
            lost: stats.path.lost_packets,
            bytes: stats.udp_tx.bytes.saturating_sub(self.padding),
            limit_bps: self.direction.limit,
            random_loss: self.direction.estimate.loss_for_fec(),
            is_saturated: self.direction.is_saturated(),
            ..Measured::default()
        }
    }

    /// The bytes of items that QUIC has not accepted yet.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether the core is asked for anything, and whether for audio and messages. So many bytes wait for FEC.
    pub fn room(&self, in_fragments: usize) -> [bool; 2] {
        let limits = match self.flow().paced() {
            None => [limits::IN_HAND; 2],
            Some((_, ahead)) => [ahead as usize, MAX_FRAME + 2 * limits::IN_HAND],
        };
        limits.map(|limit| self.waiting.max(in_fragments) < limit)
    }

    /// Queues an item of this size on the stream of its lane.
    pub fn add(&mut self, lane: Lane, bytes: usize, item: Item) {
        if let Item::Reset = item {
            if let Some(sending) = self.sending.remove(&lane) {
                self.waiting -= sending
                    .waiting
                    .iter()
                    .map(|(_, bytes)| bytes)
                    .sum::<usize>();
                let _ = self.connection.send_stream(sending.id).reset(0u8.into());
            }
            return;
        }
        let sending = self.sending.entry(lane).or_insert_with(|| Sending {
            id: (self.connection.streams().open(Dir::Uni)).expect("the peer allows enough streams"),
            group: 0,
            waiting: VecDeque::new(),
            is_complete: false,
        });
        let last = sending.waiting.back().map(|(urgency, _)| *urgency);
        let urgency = match &item {
            Item::Control(_) => i32::MAX,
            Item::Open(header, class) => {
                sending.group = header.group;
                urgency(*class, header.group)
            }
            Item::Frame(frame, _) => urgency(frame.priority, sending.group),
            Item::Continued => urgency(Priority::Realtime, 0),
            Item::Finish | Item::Reset => last.unwrap_or(KEPT),
        };
        sending.is_complete = matches!(item, Item::Finish | Item::Continued);
        let bytes = if sending.is_complete { 1 } else { bytes };
        sending.waiting.push_back((urgency, bytes));
        self.waiting += bytes;
        let items = VecDeque::new();
        let unread = self
            .unread
            .entry(sending.id)
            .or_insert(Unread { lane, items });
        unread.items.push_back((bytes, item));
    }

    /// Writes to the streams as far as a node would. Returns whether QUIC has accepted anything.
    pub fn hand_over(&mut self) -> bool {
        if self.waiting == 0 {
            return false;
        }
        let windows = match self.flow().paced() {
            Some((window, ahead)) => [limits::SEND_WINDOW, window + ahead],
            None => [self.flow().with(|sender| sender.window()) + limits::UNSENT; 2],
        };
        self.write(windows)
    }

    /// Writes to the streams in order of urgency, with a send window for all but video, and one for video.
    pub fn write(&mut self, windows: [u64; 2]) -> bool {
        let before = self.waiting;
        let first_video = urgency(Priority::VideoKey, u64::MAX);
        let unwritten = self.sending.values_mut();
        let mut unwritten = Vec::from_iter(unwritten.filter(|sending| !sending.waiting.is_empty()));
        unwritten.sort_by_key(|sending| Reverse(sending.waiting[0].0));
        for sending in unwritten {
            let is_video = (0..=first_video).contains(&sending.waiting[0].0);
            self.connection
                .set_send_window(windows[usize::from(is_video)]);
            let mut stream = self.connection.send_stream(sending.id);
            while let Some((urgency, bytes)) = sending.waiting.front_mut() {
                if *urgency != KEPT {
                    let _ = stream.set_priority(*urgency);
                }
                let chunk = Bytes::from_static(&ZEROS[..ZEROS.len().min(*bytes)]);
                let Ok(written) = stream.write_chunks(&mut [chunk]) else {
                    break;
                };
                *bytes -= written.bytes;
                self.waiting -= written.bytes;
                sending.waiting.pop_front_if(|(_, bytes)| *bytes == 0);
            }
            if sending.is_complete && sending.waiting.is_empty() {
                let _ = stream.finish();
            }
        }
        (self.sending).retain(|_, sending| !sending.is_complete || !sending.waiting.is_empty());
        self.waiting < before
    }

    /// Sends as many of FEC's datagrams as QUIC has room for. Returns their copies for a second path.
    pub fn send_datagrams(&mut self, now: Time, repair: &mut Repair) -> Vec<Symbol> {
        let mut copies = Vec::new();
        while let space @ DATAGRAM.. = self.connection.datagrams().send_buffer_space()
            && self.flow().takes_datagram(space)
            && let Some(datagram) = repair.poll_datagram(now)
        {
            let sent = self.connection.datagrams().send(datagram.encode(), false);
            sent.expect("there is room");
            copies.extend(repair.poll_copy());
        }
        copies
    }

    pub(crate) fn handle_timeout(&mut self, now: Time) {
        self.connection.handle_timeout(self.instant(now));
    }

    /// Adds the packets that leave now. Returns when it is due again.
    pub(crate) fn transmit(&mut self, now: Time, packets: &mut Vec<BytesMut>) -> Option<Time> {
        while let Some(event) = self.connection.poll_endpoint_events() {
            if let Some(event) = self.endpoint.handle_event(self.handle, event) {
                self.connection.handle_event(event);
            }
        }
        let now = self.instant(now);
        let due = transmit(&mut self.connection, now, packets, &mut self.padding)?;
        // Rounded up: a timer must be due at its time.
        Some(Time::ZERO + due.saturating_duration_since(self.epoch) + Duration::from_micros(1))
    }

    /// Returns the items of `sender` that the packet completes, and its datagrams.
    pub(crate) fn receive(
        &mut self,
        now: Time,
        packet: BytesMut,
        sender: &mut End,
    ) -> (Vec<(Lane, Item)>, Vec<Datagram>) {
        let now = self.instant(now);
        let event = (self.endpoint).handle(now, self.peer, None, None, packet, &mut Vec::new());
        if let Some(DatagramEvent::ConnectionEvent(_, event)) = event {
            self.connection.handle_event(event);
        }
        let (mut readable, mut items) = (Vec::new(), Vec::new());
        while let Some(event) = self.connection.poll() {
            match event {
                Event::Stream(StreamEvent::Opened { dir }) => {
                    readable.extend(std::iter::from_fn(|| self.connection.streams().accept(dir)));
                }
                Event::Stream(StreamEvent::Readable { id }) => readable.push(id),
                _ => {}
            }
        }
        for id in readable {
            self.read(id, &mut sender.unread, &mut items);
        }
        let datagrams = std::iter::from_fn(|| self.connection.datagrams().recv());
        let decode = |bytes| Datagram::decode(bytes).expect("the peer keeps the protocol");
        (items, datagrams.filter_map(decode).collect())
    }

    fn read(
        &mut self,
        id: StreamId,
        all: &mut BTreeMap<StreamId, Unread>,
        items: &mut Vec<(Lane, Item)>,
    ) {
        let mut stream = self.connection.recv_stream(id);
        let (Ok(mut chunks), Some(unread)) = (stream.read(true), all.get_mut(&id)) else {
            return;
        };
        let is_over = loop {
            let mut arrived = match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => chunk.bytes.len(),
                Ok(None) => break true,
                Err(ReadError::Blocked) => break false,
                Err(ReadError::Reset(_)) => {
                    items.push((unread.lane, Item::Reset));
                    break true;
                }
            };
            while let Some((bytes, item)) =
                unread.items.pop_front_if(|(bytes, _)| *bytes <= arrived)
            {
                arrived -= bytes;
                items.push((unread.lane, item));
            }
            if let Some((bytes, _)) = unread.items.front_mut() {
                *bytes -= arrived;
            }
        };
        let _ = chunks.finalize();
        if is_over {
            all.remove(&id);
        }
    }
}
