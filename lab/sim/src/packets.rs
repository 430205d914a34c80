//! Single packets on links: those of probes and handshakes, of the QUIC library, and of uploads.

use std::time::Duration;

use bytes::BytesMut;
use longspan_lab::wan::Verdict;
use longspan_proto::time::Time;
use longspan_relay::repair::Repair;

use crate::{
    connection::Stage,
    quic::{End, IP_AND_UDP},
    upload::{Feedback, SEGMENT, Upload},
    world::{Event, World},
};

/// The port of uploads, which no dialer has.
const UPLOAD_PORT: u32 = u32::MAX;

impl World {
    /// Sends a packet over a link, in the flow of a dialer's port. Returns when it arrives, if it does.
    pub(crate) fn packet(
        &mut self,
        (link, port): (usize, u32),
        side: usize,
        bytes: usize,
        class: usize,
    ) -> Option<Time> {
        self.links[link].bytes[side][class] += bytes as u64;
        let arrival = |verdict| match verdict {
            Verdict::Deliver(at) => Some(at),
            Verdict::Drop(_) => None,
        };
        let [from, to] = [side, 1 - side].map(|side| self.end(link, side));
        let leaves = match &mut self.nodes[from].uplink {
            Some(uplink) if !self.layout.is_edge(to) => arrival(uplink.send(self.now, bytes))?,
            _ => self.now,
        };
        let state = &mut self.links[link];
        let is_lost = |percent| self.rng.percent(percent);
        (state.impairments[side].admits(self.now, port, bytes, is_lost)).then_some(())?;
        arrival(state.directions[side].send(leaves, bytes))
    }

    /// Gives a connection between relays the ends of the QUIC library, if the world uses that.
    pub(crate) fn start_quic(&mut self, id: u32) {
        if let (Some(quic), Some(conn)) = (&self.setup.quic, self.conns[id as usize].as_deref_mut())
            && conn.quic.is_none()
            && (conn.halves.iter()).all(|half| !self.layout.is_edge(half.node))
        {
            let one_way = self.links[conn.link].directions[0].one_way();
            conn.quic = Some(Box::new(quic.connect(self.now, one_way, self.rng.any())));
        }
    }

    /// Lets one end work now. False: it does not use the QUIC library.
    pub(crate) fn wake_quic(&mut self, id: u32, side: usize) -> bool {
        self.wake_quic_at(id, side, self.now).is_some()
    }

    fn wake_quic_at(&mut self, id: u32, side: usize, at: Time) -> Option<()> {
        let due = &mut self.conn(id)?.quic.as_mut()?[side].due;
        if due.is_none_or(|due| at < due) {
            *due = Some(at);
            self.schedule(at, Event::Quic(id, side as u8));
        }
        Some(())
    }

    fn quic(&mut self, id: u32, side: usize) -> Option<(&mut End, &mut Repair)> {
        let conn = self.conn(id)?;
        Some((
            &mut conn.quic.as_mut()?[side],
            &mut conn.halves[side].repair,
        ))
    }

    /// Takes from the core and from FEC what QUIC accepts, and sends its packets.
    pub(crate) fn quic_due(&mut self, id: u32, side: usize) {
        let now = self.now;
        let is_open = self.is_receiving(id, side);
        let Some(conn) = self.conn(id) else { return };
        let (path, node) = ((conn.link, conn.port), conn.halves[side].node);
        let Some((end, _)) = self.quic(id, side).filter(|(end, _)| end.due == Some(now)) else {
            return;
        };
        if !is_open {
            end.due = None;
            return;
        }
        end.handle_timeout(now);
        let clock = self.nodes[node].clock;
        let (mut packets, mut copies, mut next) = (Vec::new(), Vec::new(), None);
        let mut has_sent = true;
        while has_sent {
            self.pull(id, side);
            let Some((end, repair)) = self.quic(id, side) else {
                return;
            };
            copies.extend(end.send_datagrams(clock.local_time(now), repair));
            let before = packets.len();
            has_sent = end.hand_over();
            let repair_due = repair.poll_timeout().map(|due| clock.global_time(due));
            let quic_due = end.transmit(now, &mut packets);
            next = repair_due
                .filter(|due| *due > now)
                .into_iter()
                .chain(quic_due)
                .min();
            has_sent |= packets.len() > before;
        }
        if let Some((end, _)) = self.quic(id, side) {
            end.due = None;
        }
        if let Some(next) = next {
            self.wake_quic_at(id, side, next.max(now + Duration::from_micros(1)));
        }
        if let Some(conn) = self.conn(id).filter(|_| !packets.is_empty()) {
            conn.halves[side].last_sent = now;
        }
        for packet in packets {
            if let Some(cpu) = &mut self.nodes[node].cpu {
                cpu.spend(now);
            }
            if let Some(at) = self.packet(path, side, packet.len() + IP_AND_UDP, 0) {
                self.schedule(at, Event::Packet(id, side as u8, packet));
            }
        }
        for symbol in copies {
            self.send_copy(id, side, symbol);
        }
    }

    pub(crate) fn packet_arrives(&mut self, id: u32, from: usize, packet: BytesMut) {
        let (now, side) = (self.now, 1 - from);
        if !self.is_receiving(id, side) {
            return self.refuse(id, side);
        }
        self.packet_received(id, side);
        let Some(conn) = self
            .conn(id)
            .filter(|conn| conn.halves[side].stage == Stage::Open)
        else {
            return;
        };
        let Some([first, second]) = conn.quic.as_deref_mut() else {
            return;
        };
        let (receiver, sender) = if side == 0 {
            (first, second)
        } else {
            (second, first)
        };
        let (items, datagrams) = receiver.receive(now, packet, sender);
        for (lane, item) in items {
            self.take(id, side, lane, item);
        }
        for datagram in datagrams {
            self.datagram_arrives(id, from, datagram);
        }
        self.wake_quic(id, side);
    }

    /// Starts an upload from one side of a link.
    pub(crate) fn start_upload(&mut self, link: usize, side: usize) {
        self.uploads.push(Upload::new((link, side)));
        self.send_upload(self.uploads.len() - 1);
    }

    pub(crate) fn upload_learns(&mut self, upload: usize, feedback: Feedback) {
        self.uploads[upload].handle(self.now, feedback);
        self.send_upload(upload);
    }

    fn send_upload(&mut self, upload: usize) {
        let (link, side) = self.uploads[upload].from;
        while self.uploads[upload].send() {
            let queue = self.links[link].directions[side].queueing_delay(self.now);
            let back = self.links[link].directions[1 - side].one_way();
            let (at, feedback) = match self.packet((link, UPLOAD_PORT), side, SEGMENT, 0) {
                Some(at) => (at + back, Feedback::Acknowledged),
                None => (self.now + queue + self.rtt(link), Feedback::Lost(self.now)),
            };
            self.schedule(at, Event::Upload(upload as u32, feedback));
        }
    }
}
