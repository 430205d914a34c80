//! Each end's monitor, driven in virtual time. It replaces `relay/src/probe/drive.rs`.

use std::{collections::BTreeMap, time::Duration};

use longspan_proto::{
    control::LinkReport,
    ids::{Net, NodeId},
    wire::probe::Probe,
};
use longspan_relay::{
    forward::Input,
    probe::monitor::{self, UPDATE_INTERVAL, Update},
};
use longspan_topology::link;

use crate::{
    connection::Stage,
    world::{Event, World},
};

impl World {
    /// A packet of the session arrived: the monitor counts it as a sign of life at its next update.
    pub(crate) fn packet_received(&mut self, id: u32, side: usize) {
        let now = self.now;
        if let Some(conn) = self.conn(id) {
            conn.halves[side].last_received = now;
            conn.halves[side].packets += 1;
        }
    }

    pub(crate) fn probe_arrives(&mut self, id: u32, from: usize, probe: &Probe) {
        let side = 1 - from;
        if !self.is_receiving(id, side) {
            return;
        }
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let half = &mut conn.halves[side];
        half.last_received = now;
        let local = self.nodes[half.node].clock.local_time(now);
        let Some(monitor) = &mut half.monitor else {
            return;
        };
        // A probe of an earlier boot is ignored.
        let is_due = monitor.receive(local, *probe).unwrap_or(false);
        let is_down = monitor.life() == link::LinkState::Down;
        let link = conn.link;
        // The node updates each monitor at this interval. Here that is done with the next probe: idle links have no
        // events of their own.
        if is_due || now.saturating_since(half.updated) >= UPDATE_INTERVAL {
            self.update_monitor(id, side);
        }
        if is_down {
            self.poll_dialer(link);
        }
    }

    /// Lets the monitor do what is due, sends its probes, and tells the core what it finds out.
    pub(crate) fn update_monitor(&mut self, id: u32, side: usize) {
        let now = self.now;
        let Some(conn) = self.conns[id as usize].as_deref_mut() else {
            return;
        };
        let half = &mut conn.halves[side];
        if half.due.is_some_and(|at| at <= now) {
            half.due = None;
        }
        let (node, path, peer) = (half.node, (conn.link, conn.port), half.peer);
        let uses_quic = conn.quic.is_some();
        let state = &self.nodes[node];
        if state.boot != half.boot || half.stage != Stage::Open || state.core.is_none() {
            return;
        }
        let Some(monitor) = &mut half.monitor else {
            return;
        };
        let local = state.clock.local_time(now);
        let need = monitor::need(now, half.frame_sent, half.frame_received, half.is_backup);
        half.updated = now;
        monitor.update(
            local,
            half.packets,
            state.clock.local_time(half.last_received),
            state.clock.local_time(half.last_sent),
            need,
        );
        let probes: Vec<Probe> = std::iter::from_fn(|| monitor.poll_probe(local)).collect();
        let updates: Vec<Update> = std::iter::from_fn(|| monitor.poll_update(local)).collect();
        if let Some(due) = monitor.poll_timeout() {
            let at = state.clock.global_time(due).max(now);
            if half.due.is_none_or(|due| at < due) {
                half.due = Some(at);
                self.queue.push(at, Event::Monitor(id, side as u8));
            }
        }
        if uses_quic {
            self.update_outgoing(id, side);
        } else if monitor::is_active(now, half.frame_sent) {
            self.measure(id, side);
        }
        for probe in probes {
            let bytes = longspan_proto::wire::probe::LEN + 28;
            if let Some(at) = self.packet(path, side, bytes, 2) {
                self.schedule(at, Event::Probe(id, side as u8, Box::new(probe)));
            }
        }
        for update in updates {
            match update {
                Update::State(event) => self.link_changed(id, side, event),
                Update::ExtraCost(extra_us) => self.input(node, Input::Cost { peer, extra_us }),
                Update::Rtt(rtt) => self.input(node, Input::Rtt { peer, rtt }),
            }
        }
    }

    fn link_changed(&mut self, id: u32, side: usize, event: link::Event) {
        let Some(conn) = self.conns[id as usize].as_deref() else {
            return;
        };
        let (half, far) = (&conn.halves[side], &conn.halves[1 - side]);
        let (node, link, peer) = (half.node, conn.link, half.peer);
        if let link::Event::Down(_) = event {
            let far_lives = far.stage == Stage::Open && far.boot == self.nodes[far.node].boot;
            let is_false = self.is_open(link) && self.runs(far.node) && far_lives;
            self.false_downs += u64::from(is_false);
        }
        self.digest(u64::from(id) << 8 | side as u64);
        let (a, b) = self.ends(link);
        self.log(format_args!(
            "{a} {b}: {} reports {event:?}",
            self.layout.name(node)
        ));
        self.input(node, Input::Link { peer, event });
        if !matches!(event, link::Event::Suspect(_)) {
            self.poll_dialer(link);
            self.report_now(node);
            self.neighbours_changed(node);
        }
    }

    /// The extra cost of links is counted from a new table on.
    pub(crate) fn table_received(&mut self, node: usize) {
        let local = self.nodes[node].clock.local_time(self.now);
        let peers: Vec<_> = self.nodes[node].peers.values().copied().collect();
        for (id, side) in peers {
            let half = self
                .conn(id)
                .map(|conn| &mut conn.halves[usize::from(side)]);
            if let Some(monitor) = half.and_then(|half| half.monitor.as_mut()) {
                monitor.table_received(local);
            }
        }
    }

    /// All links that end here. Neighbours that are not connected are down.
    pub(crate) fn link_reports(&self, node: usize) -> Vec<LinkReport> {
        let down = |from: &NodeId| LinkReport {
            from: from.to_string(),
            net: Net::internet().to_string(),
            ..LinkReport::default()
        };
        let state = &self.nodes[node];
        let mut reports = BTreeMap::from_iter(state.peers.values().filter_map(|(id, side)| {
            let (conn, side) = (self.conns[*id as usize].as_deref()?, usize::from(*side));
            let monitor = conn.halves[side].monitor.as_ref()?;
            // Nothing is known before the first round trip.
            let metrics = monitor.metrics()?;
            let from = self.layout.name(conn.halves[1 - side].node);
            // Without QUIC no link is near its capacity.
            let status = conn.halves[side].incoming.unwrap_or_default();
            let end = conn.quic.as_ref().map(|ends| &ends[side]);
            let sent_loss = end.and_then(|end| end.sent_loss);
            let report = LinkReport {
                up: monitor.life() != link::LinkState::Down,
                raw_delay_us: metrics.raw_delay_us,
                rtt_us: metrics.rtt_us,
                jitter_p95_us: metrics.jitter_p95_us,
                loss: metrics.loss,
                rate_bps: end.map_or(0, |end| end.received_bps),
                estimated_bps: status.estimate,
                overloaded: status.condition.is_overloaded(),
                sent_loss: sent_loss.map(|loss| loss.share),
                sent_burst: sent_loss.map_or(0.0, |loss| loss.burst),
                ..down(from)
            };
            Some((from, report))
        }));
        for neighbour in state
            .table
            .neighbours
            .iter()
            .filter(|_| !self.layout.is_edge(node))
        {
            reports.entry(neighbour).or_insert_with(|| down(neighbour));
        }
        reports.into_values().collect()
    }

    /// Tells one end's core that its link is suspected, or not any more, whatever its monitor says: for scenarios.
    pub fn suspect(&mut self, at: usize, side: usize, suspect: bool) {
        if let Some(id) = self.links[at].conns[side]
            && self.is_receiving(id, side)
            && let Some(conn) = self.conn(id)
        {
            let (node, peer) = (conn.halves[side].node, conn.halves[side].peer);
            let why = link::Failure {
                cause: link::Cause::Silence,
                silence: Duration::from_millis(90),
                unanswered: 0,
            };
            let event = match suspect {
                true => link::Event::Suspect(why),
                false => link::Event::Up,
            };
            self.input(node, Input::Link { peer, event });
        }
    }
}
