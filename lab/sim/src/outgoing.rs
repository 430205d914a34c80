//! Passes the measurements of a QUIC connection between congestion control, FEC, the core and the peer. It replaces
//! `relay/src/probe/outgoing.rs`.

use longspan_proto::wire::Message;
use longspan_relay::{
    congestion::{
        Sender,
        common_bottleneck::{INTERVAL, Link},
        direction::{Probed, Verdict, load},
        health::Observed,
    },
    forward::Input,
    probe::monitor::UPDATE_INTERVAL,
    quic::limits::LINK_CAPACITY,
    repair::{Measured, policy::SecondPath},
};

use crate::{
    World,
    pipe::{Item, Lane, SMALL},
};

impl World {
    /// One end of a new connection takes over from that of the one before.
    pub(crate) fn inherit(&mut self, id: u32, side: usize) -> Option<()> {
        let (now, conn) = (self.now, self.conns[id as usize].as_deref_mut()?);
        let legacy = self.links[conn.link].legacy[side];
        conn.quic.as_mut()?[side].inherit(now, legacy);
        Some(())
    }

    pub(crate) fn update_outgoing(&mut self, id: u32, side: usize) -> Option<()> {
        let now = self.now;
        let node = self.conn(id)?.halves[side].node;
        self.divide_uplink(node);
        let next_update = &mut self.conn(id)?.quic.as_mut()?[side].next_update;
        if *next_update <= now {
            *next_update = now + UPDATE_INTERVAL / 2;
            self.update_status(id, side);
        }
        let conn = self.conns[id as usize].as_deref_mut()?;
        let far = self.layout.name(conn.halves[1 - side].node);
        let (half, end) = (&mut conn.halves[side], &conn.quic.as_ref()?[side]);
        let node = &self.nodes[half.node];
        let measured = Measured {
            probe_loss: half.monitor.as_ref()?.outgoing_loss(),
            second_path: SecondPath::find(&node.table, far).map(|(path, _)| path),
            ..end.measured()
        };
        half.repair.measure(node.clock.local_time(now), measured);
        self.wake_quic(id, side);
        Some(())
    }

    /// As `relay/src/probe/uplink.rs`. Connections have no timer in common here, so an interval is up to a probe longer.
    fn divide_uplink(&mut self, node: usize) -> Option<()> {
        let state = &mut self.nodes[node];
        let (bottleneck, due) = &mut state.bottleneck;
        (*due <= self.now).then(|| *due = (*due + INTERVAL).max(self.now + INTERVAL / 2))?;
        let (mut links, mut ends) = (Vec::new(), Vec::new());
        for (peer, &(id, side)) in &state.peers {
            let conn = self.conns[id as usize].as_deref();
            if let Some(quic) = conn.and_then(|conn| conn.quic.as_ref()) {
                links.push(Link {
                    key: peer.0,
                    demand: state.core.as_ref()?.demand(*peer),
                    passage: quic[usize::from(side)].flow().with(Sender::take_passage),
                });
                ends.push((id, usize::from(side)));
            }
        }
        for ((id, side), share) in ends.into_iter().zip(bottleneck.update(self.now, &links)) {
            self.conn(id)?.quic.as_mut()?[side].share = share;
        }
        Some(())
    }

    fn update_status(&mut self, id: u32, side: usize) -> Option<()> {
        let now = self.now;
        let conn = self.conns[id as usize].as_deref_mut()?;
        let (half, end) = (&conn.halves[side], &mut conn.quic.as_mut()?[side]);
        let (monitor, node, peer) = (half.monitor.as_ref()?, half.node, half.peer);
        if let Some(cpu) = &self.nodes[node].cpu {
            end.direction.timer_was_late(now, cpu.backlog(now));
        }
        let link = Probed {
            life: monitor.life(),
            loss: monitor.outgoing_loss(),
            bound: LINK_CAPACITY,
            is_paced: false,
            share: end.share,
        };
        let state = &self.nodes[node];
        let mut observed = Observed {
            probes: monitor.outgoing_counts(),
            reordered: half.repair.reordered(),
            bound: end.share.map(|share| share.room),
            demand: state.core.as_ref()?.demand(peer),
            has_refused: (state.core.as_ref()?).has_refused(state.clock.local_time(now), peer),
            ..Observed::default()
        };
        let Verdict {
            status,
            loss,
            drops_large_packets,
            is_load_due,
            ..
        } = end.judge(now, &link, &mut observed);
        end.sent_loss = Some(loss);
        let is_reported = end.direction.report(now, status);
        let stats = end.connection.stats();
        let bytes = [
            stats.udp_rx.bytes,
            stats.udp_tx.bytes.saturating_sub(end.padding),
        ];
        let rates = is_load_due.then(|| end.rates.take(now, bytes));
        end.received_bps = rates.map_or(end.received_bps, |[received, _]| received);
        let (link, far, fec) = (conn.link, conn.halves[1 - side].node, half.repair.stats());
        self.links[link].legacy[side] = end.direction.legacy();
        if observed.demand > 0 {
            let (estimate, path) = (observed.estimate, stats.path);
            self.log(format_args!(
                "{} → {}: {:?}, capacity {:?}, pace {:?}, testing {}, loss {:.3}, demand {}, RTT {:.0?}, {} of {} lost, FEC {} + {}",
                self.layout.name(node), self.layout.name(far), status.condition, estimate.capacity, estimate.pace, estimate.is_testing,
                estimate.random_loss, observed.demand, path.rtt, path.lost_packets, path.sent_packets, fec.record_bytes, fec.repair_bytes,
            ));
        }
        if drops_large_packets {
            self.links[link].legacy = Default::default();
            self.close(id, side, true);
            return None;
        }
        self.poll_dialer(link);
        if is_reported {
            let item = Item::Control(Message::LinkStatus(status));
            self.send(node, peer, Lane::Control, SMALL, item);
        }
        if let Some([_, sent]) = rates {
            let (sent_bps, capacity_bps) = load(&status, sent, LINK_CAPACITY);
            self.input(
                node,
                Input::Load {
                    peer,
                    sent_bps,
                    capacity_bps,
                },
            );
        }
        Some(())
    }
}
