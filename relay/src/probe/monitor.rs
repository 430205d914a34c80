//! One end of a link as the node sees it: how closely it is probed, and the updates for the forwarding core. Pure.

use std::time::Duration;

use longspan_proto::{
    ids::BootId,
    time::Time,
    wire::{Stamp, probe::Probe},
};
use longspan_topology::{
    graph::Metrics,
    link::{
        Baseline, Event, Input, LinkState, LinkUse, ProbeIntervals, Prober, WrongPeer,
        drift::CostDrift,
    },
};

use crate::congestion::health::Counts;

/// A monitor is updated at least this often, whether or not its prober has something to do.
pub const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// How often the core is asked which neighbours are backups: one that became a backup a second ago is probed as such
/// in time for the next failure.
pub const BACKUPS_INTERVAL: Duration = Duration::from_secs(1);
/// How often links are reported to the controller.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the core gets the round trip.
const RTT_INTERVAL: Duration = Duration::from_secs(1);
/// A link is in use for so long after a frame or a message crossed it: a group a second, and one that is late.
const ACTIVE_FOR: Duration = Duration::from_secs(2);

/// Whether a link is in use. `last`: when a frame or a message last crossed it.
pub fn is_active(now: Time, last: Option<Time>) -> bool {
    last.is_some_and(|last| now.saturating_since(last) < ACTIVE_FOR)
}

/// What a link is needed for, which decides how closely it is probed.
pub fn need(now: Time, sent: Option<Time>, received: Option<Time>, is_backup: bool) -> LinkUse {
    match (is_active(now, sent), is_active(now, received)) {
        (true, true) => LinkUse::Active,
        (true, false) => LinkUse::Sending,
        (false, true) => LinkUse::Receiving,
        (false, false) if is_backup => LinkUse::Backup,
        (false, false) => LinkUse::Idle,
    }
}

/// How old a frame with this stamp is on arrival, in µs: its age at the sender, what this crossing took beyond the
/// link's quickest one, and half the round trip for that one.
pub fn age_us(now: Time, stamp: Stamp, base: Baseline) -> u64 {
    let beyond = stamp.raw_difference(now, base.raw_us) - base.raw_us;
    beyond.max(0) as u64 + base.rtt_us / 2
}

/// An update of a link for the forwarding core.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Update {
    /// It is suspected, down or up again.
    State(Event),
    /// It costs so many µs more than the route table says.
    ExtraCost(u64),
    /// Its round trip.
    Rtt(Duration),
}

/// The prober of one connection, and what follows from its measurements.
#[derive(Debug)]
pub struct Monitor {
    prober: Prober,
    drift: CostDrift,
    need: Option<LinkUse>,
    /// When the core last got the round trip.
    rtt_sent: Option<Time>,
}

impl Monitor {
    /// Starts to probe the link between these two processes.
    pub fn new(now: Time, me: BootId, peer: BootId, cadence: ProbeIntervals) -> Monitor {
        Monitor {
            prober: Prober::new(now, me, peer, cadence),
            drift: CostDrift::default(),
            need: None,
            rtt_sent: None,
        }
    }

    /// A probe arrived. Returns whether [`Monitor::update`] is due earlier than before.
    pub fn receive(&mut self, now: Time, probe: Probe) -> Result<bool, WrongPeer> {
        let before = (self.prober.poll_timeout(), self.prober.state());
        self.prober.handle(now, Input::Probe(probe))?;
        Ok(self.prober.poll_timeout() < before.0 || self.prober.state() != before.1)
    }

    /// A route table arrived: the extra cost is counted from its costs on.
    pub fn table_received(&mut self, now: Time) {
        self.drift.table_received(now);
    }

    /// Does what is due. `packets` of the session have arrived since it began, the last one at `last`; the last one of
    /// this end left at `sent`.
    pub fn update(&mut self, now: Time, packets: u64, last: Time, sent: Time, need: LinkUse) {
        // Only probes can belong to another process.
        let _ = self.prober.handle(now, Input::Packets(packets, last));
        let _ = self.prober.handle(now, Input::Sent(sent));
        if self.need.replace(need) != Some(need) {
            let _ = self.prober.handle(now, Input::Use(need));
        }
        self.drift
            .measured(now, self.prober.recent_metrics().as_ref());
        self.prober.handle_timeout(now);
    }

    /// The next probe to send.
    pub fn poll_probe(&mut self, now: Time) -> Option<Probe> {
        self.prober.poll_probe(now)
    }

    /// The next update for the core.
    pub fn poll_update(&mut self, now: Time) -> Option<Update> {
        if let Some(event) = self.prober.poll_event() {
            return Some(Update::State(event));
        }
        if let Some(extra_us) = self.drift.take_change() {
            return Some(Update::ExtraCost(extra_us));
        }
        let is_due = |at| now.saturating_since(at) >= RTT_INTERVAL;
        let base = self
            .baseline()
            .filter(|_| self.rtt_sent.is_none_or(is_due))?;
        self.rtt_sent = Some(now);
        Some(Update::Rtt(Duration::from_micros(base.rtt_us)))
    }

    /// When the prober has something to do.
    pub fn poll_timeout(&self) -> Option<Time> {
        self.prober.poll_timeout()
    }

    /// As [`Prober::postpone`].
    pub fn postpone(&mut self, now: Time, sent: Time) {
        self.prober.postpone(now, sent);
    }

    /// Whether the link is up, suspected or down.
    pub fn life(&self) -> LinkState {
        self.prober.state()
    }

    /// What was measured; `None` before the first round trip.
    pub fn metrics(&self) -> Option<Metrics> {
        self.prober.metrics()
    }

    /// The share of this end's probes that are lost.
    pub fn outgoing_loss(&self) -> f64 {
        self.prober.outgoing_loss().mean()
    }

    /// The fate of this end's probes so far.
    pub fn outgoing_counts(&self) -> Counts {
        let [packets, lost, gaps] = self.prober.outgoing_loss().totals().map(|it| it as f64);
        Counts {
            packets,
            lost,
            gaps,
        }
    }

    /// When the newest probe arrived.
    pub fn last_probe(&self) -> Option<Time> {
        self.prober.last_probe()
    }

    /// As [`Prober::assume_rtt`].
    pub fn assume_rtt(&mut self, rtt: Duration) {
        self.prober.assume_rtt(rtt);
    }

    /// The quickest crossing; `None` before the first round trip.
    pub fn baseline(&self) -> Option<Baseline> {
        self.prober.baseline()
    }

    /// By how much the link costs more than the table says, in µs.
    pub fn extra_cost_us(&self) -> u64 {
        self.drift.extra_us()
    }
}
