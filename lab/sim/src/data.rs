//! What crosses connections: control messages, groups, frames. It replaces `relay/src/quic`'s `read` and `write`.

use longspan_lab::wan::Verdict;
use longspan_proto::{
    time::Time,
    wire::{Message, Stamp},
};
use longspan_relay::{
    forward::{Input, PeerKey, Transmit},
    probe::monitor,
    quic::limits::IN_HAND,
    repair::Taken,
};

use crate::{
    pipe::{Carried, Item, Lane, OVERHEAD, PACKET, SMALL, UNSENT, resend_after},
    world::{Event, World},
};

impl World {
    /// Sends an item to a peer.
    pub(crate) fn send(&mut self, node: usize, peer: PeerKey, lane: Lane, size: usize, item: Item) {
        let Some((id, side)) = self.nodes[node].peers.get(&peer).copied() else {
            return;
        };
        let now = self.now;
        let Some(conn) = self.conn(id) else { return };
        if let Some(ends) = &mut conn.quic {
            ends[usize::from(side)].add(lane, size, item);
            self.wake_quic(id, side.into());
            return;
        }
        let n = conn.pipes[usize::from(side)].number(lane);
        let carried = Carried {
            lane,
            n,
            item,
            lost: size,
            sent: now,
            latest: now,
            losses: 0,
            passed: 0,
        };
        self.put(id, side.into(), Box::new(carried));
    }

    /// Puts the bytes of an item on the link that are not in flight.
    fn put(&mut self, id: u32, side: usize, mut carried: Box<Carried>) {
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let link = conn.link;
        let state = &mut self.links[link];
        let class = usize::from(carried.lane == Lane::Control);
        let all = carried.lost;
        let mut left = all;
        (carried.lost, carried.sent, carried.passed) = (0, now, 0);
        while left > 0 {
            let bytes = left.min(PACKET);
            left -= bytes;
            state.bytes[side][class] += (bytes + OVERHEAD) as u64;
            let verdict = state.directions[side].send(now, bytes + OVERHEAD);
            conn.pipes[side].count(now, bytes + OVERHEAD, verdict, &state.directions);
            match verdict {
                Verdict::Deliver(at) => carried.latest = carried.latest.max(at),
                Verdict::Drop(_) => carried.lost += bytes,
            }
        }
        // An item of which a part is lost arrives late here, while its other packets prove a real link alive.
        if (carried.lost == 0 || carried.lost == all)
            && let Some(conn) = self.conn(id)
        {
            conn.halves[side].last_sent = now;
        }
        if carried.lost == 0 {
            let at = carried.latest;
            self.schedule(at, Event::Arrive(id, side as u8, carried));
        } else {
            self.lose(id, side, carried);
        }
    }

    /// Schedules the retransmission of an item's lost bytes.
    fn lose(&mut self, id: u32, side: usize, mut carried: Box<Carried>) {
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let (link, losses) = (conn.link, carried.losses);
        carried.losses += 1;
        let number = conn.pipes[side].lose(carried);
        let wait = resend_after(self.rtt(link), losses);
        self.after(wait, Event::Resend(id, side as u8, number));
    }

    /// A packet that was sent at this time is acknowledged.
    pub(crate) fn acknowledged(&mut self, id: u32, side: usize, sent: Time) {
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref() else {
            return;
        };
        let rtt = self.rtt(conn.link);
        let lost = self.conn(id).map(|c| c.pipes[side].passed(now, sent, rtt));
        for (number, at) in lost.into_iter().flatten() {
            match at <= now {
                true => self.resend(id, side, number),
                false => self.schedule(at, Event::Resend(id, side as u8, number)),
            }
        }
    }

    pub(crate) fn resend(&mut self, id: u32, side: usize, number: u32) {
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let Some(carried) = conn.pipes[side].again(number) else {
            return;
        };
        let half = &conn.halves[side];
        let node = &self.nodes[half.node];
        if half.boot != node.boot
            || node.core.is_none()
            || half.stage == crate::connection::Stage::Closed
        {
            return;
        }
        self.put(id, side, carried);
    }

    /// An item of `from`'s has arrived at the other end.
    pub(crate) fn arrive(&mut self, id: u32, from: usize, mut carried: Carried) {
        let side = 1 - from;
        if !self.is_receiving(id, side) {
            self.refuse(id, side);
            // It is not acknowledged, so it is sent again while the sender has the connection.
            carried.lost = SMALL;
            self.lose(id, from, Box::new(carried));
            return;
        }
        self.packet_received(id, side);
        self.acknowledge(id, side, carried.sent);
        let Some(conn) = self.conn(id) else { return };
        let lane = carried.lane;
        let mut next = conn.pipes[from].arrived(lane, carried.n, carried.item);
        while let Some(item) = next {
            self.take(id, side, lane, item);
            next = self.conn(id).and_then(|conn| conn.pipes[from].next(lane));
        }
    }

    /// Acknowledges a packet if earlier ones are lost: only then the sender needs it.
    pub(crate) fn acknowledge(&mut self, id: u32, side: usize, sent: Time) {
        let (now, from) = (self.now, 1 - side);
        let Some(conn) = self.conns[id as usize].as_deref() else {
            return;
        };
        let link = conn.link;
        if !conn.pipes[from].lacks() {
            return;
        }
        if let Verdict::Deliver(at) = self.links[link].directions[side].send(now, OVERHEAD) {
            self.schedule(at, Event::Acknowledged(id, from as u8, sent));
        }
    }

    pub(crate) fn take(&mut self, id: u32, side: usize, lane: Lane, item: Item) {
        // An earlier item may have ended the connection.
        if !self.is_receiving(id, side) {
            return;
        }
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let half = &mut conn.halves[side];
        let (node, peer) = (half.node, half.peer);
        let open = &mut conn.pipes[1 - side].open;
        let input = match (lane, item) {
            (Lane::Control, Item::Control(message)) => {
                if let Message::GoAway { .. } = message {
                    half.is_leaving = true;
                    self.neighbours_changed(node);
                } else if let Message::LinkStatus(status) = message {
                    let before = half.incoming.replace(status).unwrap_or_default();
                    if before.condition.is_overloaded() != status.condition.is_overloaded() {
                        self.report_now(node);
                    }
                }
                Input::Control { peer, message }
            }
            (Lane::Group(stream), Item::Open(header, _)) => {
                open.insert(stream, header.clone());
                Input::GroupOpened {
                    peer,
                    stream,
                    header,
                }
            }
            (Lane::Group(stream), Item::Frame(frame, stamp)) => {
                open.entry(stream).and_modify(|rest| rest.first_frame += 1);
                let local = self.nodes[node].clock.local_time(now);
                let base = half.monitor.as_ref().and_then(|monitor| monitor.baseline());
                let age_us = base.map_or(0, |base| monitor::age_us(local, stamp, base));
                if !monitor::is_active(now, half.frame_received.replace(now)) {
                    self.update_monitor(id, side);
                }
                Input::Frame {
                    peer,
                    stream,
                    frame,
                    age_us,
                }
            }
            (Lane::Group(stream), Item::Finish) => {
                open.remove(&stream);
                Input::GroupFinished { peer, stream }
            }
            (Lane::Group(stream), Item::Reset) => {
                if open.remove(&stream).is_none() {
                    return;
                }
                Input::GroupReset { peer, stream }
            }
            (Lane::Group(stream), Item::Continued) => {
                let rest = open.remove(&stream).expect("its header came first");
                let local = self.nodes[node].clock.local_time(now);
                half.repair
                    .continue_stream(local, stream, &rest)
                    .expect("the peer keeps the protocol");
                return self.take_fragments(id, side);
            }
            (lane, item) => panic!("{item:?} on {lane:?}"),
        };
        self.input(node, input);
    }

    pub(crate) fn pull_due(&mut self, id: u32, side: usize) {
        if let Some(conn) = self.conn(id) {
            conn.pipes[side].pulling = false;
            self.pull(id, side);
        }
    }

    /// Sends what the core has, as far as the connection has room.
    pub(crate) fn pull(&mut self, id: u32, side: usize) {
        if !self.is_receiving(id, side) {
            let node = self.conns[id as usize]
                .as_deref()
                .map(|c| c.halves[side].node);
            if let Some(node) = node.filter(|node| self.nodes[*node].stopped) {
                self.nodes[node].deferred.push(Event::Pull(id, side as u8));
            }
            return;
        }
        let now = self.now;
        // QUIC sends datagrams before streams.
        if self
            .conn(id)
            .is_some_and(|conn| conn.halves[side].repair.waiting() > 0)
        {
            self.send_datagrams(id, side);
        }
        loop {
            let Some(conn) = self.conns[id as usize].as_deref_mut() else {
                return;
            };
            let half = &mut conn.halves[side];
            let (node, peer) = (half.node, half.peer);
            let pipe = &mut conn.pipes[side];
            let room = match &conn.quic {
                Some(ends) => ends[side].room(half.repair.waiting()),
                None => [half.repair.waiting() < IN_HAND; 2],
            };
            let waits = self.links[conn.link].directions[side].queueing_delay(now);
            if waits > UNSENT && conn.quic.is_none() {
                let at = now + waits - UNSENT / 2;
                if !std::mem::replace(&mut pipe.pulling, true) {
                    self.schedule(at, Event::Pull(id, side as u8));
                }
                break;
            }
            let state = &mut self.nodes[node];
            let local = state.clock.local_time(now);
            let next = state.core.as_mut().and_then(|core| match room {
                [true, _] => core.poll_transmit(local, peer),
                [false, true] => core.poll_urgent(local, peer),
                [false, false] => None,
            });
            let Some(transmit) = next else { break };
            let taken = match half.repair.is_unused() && !transmit.opens_audio() {
                true => Taken::No,
                false => half.repair.take(local, &transmit),
            };
            let (stream, size, item) = match transmit {
                Transmit::Open {
                    stream,
                    header,
                    class,
                    ..
                } => {
                    pipe.sent.insert(stream, header.subscription);
                    let open = pipe.sent.values().filter(|s| **s == header.subscription);
                    self.checker.open_sends(open.count());
                    (stream, SMALL, Item::Open(header, class))
                }
                Transmit::Frame {
                    stream,
                    frame,
                    age_us,
                    ..
                } => {
                    if !monitor::is_active(now, half.frame_sent.replace(now)) {
                        self.update_monitor(id, side);
                    }
                    let size = frame.payload.len() + SMALL;
                    (stream, size, Item::Frame(frame, Stamp::new(local, age_us)))
                }
                Transmit::Finish { stream } => {
                    pipe.sent.remove(&stream);
                    (stream, SMALL, Item::Finish)
                }
                Transmit::Reset { stream } => {
                    pipe.sent.remove(&stream);
                    if taken == Taken::No {
                        pipe.forget(stream);
                    }
                    (stream, SMALL, Item::Reset)
                }
            };
            match taken {
                Taken::No => self.send(node, peer, Lane::Group(stream), size, item),
                Taken::Yes => self.send_datagrams(id, side),
                Taken::FromStream(_) => {
                    self.send(node, peer, Lane::Group(stream), SMALL, Item::Continued);
                    self.send_datagrams(id, side);
                }
            }
        }
        if let Some(conn) = self.conns[id as usize].as_deref() {
            let node = conn.halves[side].node;
            // Polling the core may have produced outputs.
            self.drain(node);
        }
    }
}
