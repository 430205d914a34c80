//! Fragments and their repair on each connection. It replaces `relay/src/quic/datagrams.rs`.

use std::time::Duration;

use longspan_lab::wan::Verdict;
use longspan_proto::wire::{
    Role,
    datagram::{Datagram, RecordCopy, Symbol},
};
use longspan_relay::{
    probe::monitor,
    quic::limits::LINK_CAPACITY,
    repair::{Measured, policy::SecondPath},
};

use crate::{
    pipe::{OVERHEAD, UNSENT},
    world::{Event, World},
};

impl World {
    /// Tells one end what QUIC would know of its link.
    pub(crate) fn measure(&mut self, id: u32, side: usize) {
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let far = self.layout.name(conn.halves[1 - side].node);
        let half = &mut conn.halves[side];
        let (Some(monitor), node) = (&half.monitor, &self.nodes[half.node]) else {
            return;
        };
        let is_relay = self.layout.nodes[half.node].role == Role::Relay;
        let rate = self.layout.links[conn.link].profile.rate;
        let measured = Measured {
            rtt: Duration::from_micros(monitor.baseline().map_or(0, |base| base.rtt_us)),
            probe_loss: monitor.outgoing_loss(),
            limit_bps: rate.map_or(LINK_CAPACITY, |rate| rate.bits_per_s),
            second_path: SecondPath::find(&node.table, far)
                .filter(|_| is_relay)
                .map(|(path, _)| path),
            ..conn.pipes[side].counted(self.now)
        };
        half.repair
            .measure(node.clock.local_time(self.now), measured);
    }

    pub(crate) fn datagrams_due(&mut self, id: u32, side: usize) {
        let now = self.now;
        if self.conn(id).is_some_and(|conn| {
            conn.halves[side]
                .repair_due
                .take_if(|at| *at <= now)
                .is_some()
        }) {
            self.send_datagrams(id, side);
            self.pull(id, side);
        }
    }

    /// Sends what is due, as far as the link has room.
    pub(crate) fn send_datagrams(&mut self, id: u32, side: usize) {
        let now = self.now;
        if self.wake_quic(id, side) {
            return;
        }
        while self.is_receiving(id, side)
            && let Some(conn) = self.conns[id as usize].as_deref_mut()
        {
            let half = &mut conn.halves[side];
            let (clock, link) = (&self.nodes[half.node].clock, &mut self.links[conn.link]);
            let waits = link.directions[side].queueing_delay(now);
            let datagram =
                (waits <= UNSENT).then(|| half.repair.poll_datagram(clock.local_time(now)));
            let Some(Some(datagram)) = datagram else {
                let due = match datagram {
                    None => Some(now + waits - UNSENT / 2),
                    Some(_) => half
                        .repair
                        .poll_timeout()
                        .map(|due| clock.global_time(due).max(now)),
                };
                if let Some(at) = due.filter(|at| half.repair_due.is_none_or(|due| *at < due)) {
                    half.repair_due = Some(at);
                    self.schedule(at, Event::Datagrams(id, side as u8));
                }
                return;
            };
            half.last_sent = now;
            let copy = half.repair.poll_copy();
            let bytes = datagram.encode().len() + OVERHEAD;
            let is_record = matches!(&datagram, Datagram::Data { symbol: Some(it), .. } if it.parity_of.is_none());
            link.bytes[side][usize::from(!is_record)] += bytes as u64;
            let verdict = link.directions[side].send(now, bytes);
            conn.pipes[side].count(now, bytes, verdict, &link.directions);
            if let Verdict::Deliver(at) = verdict {
                self.schedule(at, Event::Datagram(id, side as u8, Box::new(datagram)));
            }
            if let Some(symbol) = copy {
                self.send_copy(id, side, symbol);
            }
        }
    }

    /// A copy meets all links of its path as they are now.
    pub(crate) fn send_copy(&mut self, id: u32, side: usize, symbol: Symbol) -> Option<()> {
        let conn = self.conn(id)?;
        let [sender, receiver] = [side, 1 - side].map(|side| conn.halves[side].node);
        let hops = SecondPath::find(&self.nodes[sender].table, self.layout.name(receiver))?
            .1
            .hops
            .clone();
        let (mut here, mut delay) = (sender, Duration::ZERO);
        for hop in hops.iter() {
            let next = self
                .layout
                .nodes
                .iter()
                .position(|node| node.name == hop.node)?;
            let link = self.link_of(here, next).filter(|_| self.runs(next))?;
            let from = usize::from(self.end(link, 1) == here);
            delay += self
                .packet((link, 0), from, symbol.data.len() + OVERHEAD, 1)?
                .saturating_since(self.now);
            here = next;
        }
        let from = self.layout.name(sender).clone();
        let copy = Datagram::Copy(RecordCopy {
            from,
            path: Vec::new(),
            connection: [0; 8],
            symbol,
        });
        self.after(delay, Event::Datagram(id, side as u8, Box::new(copy)));
        Some(())
    }

    pub(crate) fn datagram_arrives(&mut self, id: u32, from: usize, datagram: Datagram) {
        let side = 1 - from;
        let is_direct = !matches!(datagram, Datagram::Copy(_));
        match (self.is_receiving(id, side), is_direct) {
            (false, false) => return,
            (false, true) => return self.refuse(id, side),
            (true, false) => {}
            (true, true) => {
                self.packet_received(id, side);
                let link = self.conn(id).map_or(0, |conn| conn.link);
                self.acknowledge(
                    id,
                    side,
                    self.now - self.links[link].directions[from].one_way(),
                );
            }
        }
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let half = &mut conn.halves[side];
        let local = self.nodes[half.node].clock.local_time(self.now);
        half.repair
            .receive(local, datagram)
            .expect("the peer keeps the protocol");
        self.take_fragments(id, side);
        self.send_datagrams(id, side);
        self.pull(id, side);
    }

    /// Gives the core the frames that are whole, and sends the other new fragments ahead.
    pub(crate) fn take_fragments(&mut self, id: u32, side: usize) {
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let half = &mut conn.halves[side];
        let (node, peer) = (half.node, half.peer);
        let local = self.nodes[node].clock.local_time(now);
        let base = half.monitor.as_ref().and_then(|monitor| monitor.baseline());
        let age_us = |stamp| base.map_or(0, |base| monitor::age_us(local, stamp, base));
        let (events, fragments) = (half.repair.take_events(), half.repair.take_fragments());
        self.fragments += fragments.len() as u64;
        if !fragments.is_empty() && !monitor::is_active(now, half.frame_received.replace(now)) {
            self.update_monitor(id, side);
        }
        for event in events {
            self.input(node, event.into_input(peer, age_us));
        }
        for fragment in fragments {
            let core = self.nodes[node].core.as_ref();
            let waiting = core.map(|core| core.waiting_for(peer, fragment.id, fragment.frame));
            for (next, delivery) in waiting.unwrap_or_default() {
                let (id, side) = self.nodes[node].peers[&next];
                if let Some(conn) = self.conn(id) {
                    let repair = &mut conn.halves[usize::from(side)].repair;
                    repair.send_ahead(local, &fragment, age_us(fragment.stamp), &delivery);
                }
                self.send_datagrams(id, side.into());
            }
        }
    }
}
