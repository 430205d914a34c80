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
    wire::{MAX_FRAME, Priority},
};
use longspan_relay::{
    congestion::{direction::Direction, uplink::Share},
    forward::urgency,
    probe::Rates,
    quic::{limits, transport::Flow},
    repair::Loss,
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

pub(crate) struct End {
    /// The instant of [`Time::ZERO`].
    epoch: Instant,
    endpoint: Endpoint,
    handle: ConnectionHandle,
    pub connection: Connection,
    peer: SocketAddr,
    pub flow: Arc<Flow>,
    /// Streams that are not complete, or have bytes that QUIC has not accepted.
    sending: BTreeMap<Lane, Sending>,
    /// The total of these bytes.
    waiting: usize,
    /// What the peer has not read.
    unread: BTreeMap<StreamId, Unread>,
    /// Bytes of padding so far.
    pub padding: u64,
    /// When it works next.
    pub due: Option<Time>,
    /// What it knows of the direction away from it, and when that is updated next.
    pub direction: Direction,
    pub next_update: Time,
    pub sent_loss: Option<Loss>,
    pub share: Option<Share>,
    /// Of the bytes received and sent.
    pub rates: Rates<2>,
    pub received_bps: u64,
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
            flow: flow_of(&connection).expect("the controller is ours"),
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

    pub fn instant(&self, now: Time) -> Instant {
        self.epoch + now.saturating_since(Time::ZERO)
    }

    /// Whether the core is asked for anything, and whether for audio and messages. So many bytes wait for FEC.
    pub fn room(&self, in_fragments: usize) -> [bool; 2] {
        let limits = match self.flow.paced() {
            None => [limits::IN_HAND; 2],
            Some((_, ahead)) => [ahead as usize, MAX_FRAME + 2 * limits::IN_HAND],
        };
        limits.map(|limit| self.waiting.max(in_fragments) < limit)
    }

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

    /// Writes to the streams in order of urgency. Returns whether QUIC has accepted anything.
    pub fn hand_over(&mut self) -> bool {
        let before = self.waiting;
        if before == 0 {
            return false;
        }
        let windows = match self.flow.paced() {
            Some((window, ahead)) => [limits::SEND_WINDOW, window + ahead],
            None => [self.flow.with(|sender| sender.window()) + limits::UNSENT; 2],
        };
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

    pub fn has_room_for_datagram(&mut self) -> bool {
        let space = self.connection.datagrams().send_buffer_space();
        space >= DATAGRAM && self.flow.takes_datagram(space)
    }

    pub fn send_datagram(&mut self, datagram: Bytes) {
        let sent = self.connection.datagrams().send(datagram, false);
        sent.expect("there is room");
    }

    pub fn handle_timeout(&mut self, now: Time) {
        self.connection.handle_timeout(self.instant(now));
    }

    /// Adds the packets that leave now. Returns when it is due again.
    pub fn transmit(&mut self, now: Time, packets: &mut Vec<BytesMut>) -> Option<Time> {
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
    pub fn receive(
        &mut self,
        now: Time,
        packet: BytesMut,
        sender: &mut End,
    ) -> (Vec<(Lane, Item)>, Vec<Bytes>) {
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
        (items, datagrams.collect())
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
