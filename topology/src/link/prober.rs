//! One end of a link: the probe schedule, the estimators and the failure detector together.

use std::{collections::VecDeque, time::Duration};

use longspan_proto::{
    ids::BootId,
    time::Time,
    wire::probe::{Echo, Probe},
};

use super::{
    Event, LinkState, LinkUse, Loss, ProbeIntervals,
    detector::{
        DOWN_PROBES_MAX, Detector, Evidence, Limits, SUSPECT_SILENCE_MIN, down_probes,
        suspect_probes,
    },
    estimator::Estimator,
    pauses::Pauses,
};
use crate::graph::Metrics;

/// Inputs of a [`Prober`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// A probe with a valid tag arrived.
    Probe(Probe),
    /// The number of packets received on the connection so far, and when the last one arrived. An
    /// increase shows that the peer is alive.
    Packets(u64, Time),
    /// When the last packet of the connection left for the peer.
    Sent(Time),
    /// What the link is used for from now on.
    Use(LinkUse),
}

/// A probe of another process than the peer's: an own one that was reflected, or one of the peer
/// before it restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a probe of boot {received:?}; the peer is {peer:?}")]
pub struct WrongPeer {
    /// The sender's boot id.
    pub received: BootId,
    /// The peer's boot id.
    pub peer: BootId,
}

/// What the ages of frames are measured against (WIRE.md, "Clocks").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Baseline {
    /// The smallest raw delay (one-way delay plus clock offset) of the recent probes, in µs.
    pub raw_us: i64,
    /// The smoothed round trip, in µs.
    pub rtt_us: u64,
}

/// Round trip assumed before the first measurement.
const ASSUMED_RTT: Duration = Duration::from_millis(500);
/// When packets arrive again after a silence, this many probes at the `active` interval, lost ones
/// included, are awaited to learn whether the link became slower.
const RETURN_PROBES: u32 = 6;
/// What timers and queues of both ends may add to any interval.
const SLACK: Duration = Duration::from_millis(10);
/// Most jitter that is allowed for.
const JITTER_MAX: Duration = Duration::from_millis(250);
/// Largest increase of the delay that excuses missing echoes: after a silence of this length a link
/// is nearly declared down.
const DELAY_INCREASE_MAX: Duration = Duration::from_millis(250);
/// Longest probe interval that a peer may announce (WIRE.md, "Probes").
const ANNOUNCED_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Least time between answers (WIRE.md, "Probes"). It is below the interval of a suspected link,
/// and keeps a peer from making this node send much.
const ANSWER_INTERVAL_MIN: Duration = Duration::from_millis(2);
/// A timer that fires this late shows that this process did not run: the silence is not the peer's.
const LATE_TIMER: Duration = Duration::from_millis(20);
/// A timer that fires this late shows that this process was stopped: what it knows is out of date,
/// and it waits for new packets.
const STOPPED: Duration = Duration::from_millis(100);
/// For this long after a late timer, packets taken from the socket have waited there, and their
/// delay means nothing.
const STALE_TIME: Duration = Duration::from_millis(100);
/// Most own probes remembered until they are echoed; beyond it the oldest are forgotten. Enough for
/// the probes before a link is declared down, and for a round trip of three seconds at the shortest
/// interval.
const UNECHOED_MAX: usize = 1_024;

/// One end of one link; see the [module](super). A new link is `Up`, as if a packet had just
/// arrived.
#[derive(Debug, Clone)]
pub struct Prober {
    local: BootId,
    peer: BootId,
    intervals: ProbeIntervals,
    started: Time,
    assumed_rtt: Duration,
    link_use: LinkUse,
    detector: Detector,
    incoming: Estimator,
    /// Loss of the other direction, from the counts that the peer reports.
    outgoing: Loss,
    /// Consecutive missing probes that make the link suspect; follows from `incoming`'s loss.
    suspect_after: u32,

    next_seq: u32,
    /// Own probes without an echo, oldest first.
    unechoed: VecDeque<(u32, Time)>,
    last_sent: Time,
    /// When the last other packet was sent.
    last_packet_sent: Option<Time>,
    next_probe: Time,
    /// When to answer a probe that asked for it.
    answer_at: Option<Time>,
    /// Set while each probe asks for an answer because the peer's own interval is too long: since
    /// when.
    asking_since: Option<Time>,

    suspected_at: Time,
    /// When packets arrived again after the suspicion.
    returned_at: Option<Time>,
    pauses: Pauses,
    /// When the last packet arrived.
    last_received: Time,
    packets: u64,
    /// The newest probe received: its number, send time and arrival.
    newest: Option<(u32, Time, Time)>,
    probes_received: u32,
    /// How long after its newest probe the peer will send the next one.
    announced_interval: Duration,
    /// The newest own probe that the peer echoed, and how many it had received by then.
    last_echo: Option<(u32, u32)>,

    /// Consecutive round trips since the link was declared down, and when the first was complete.
    round_trips: u32,
    recovering_since: Time,
    /// The first probe sent since then; echoes of earlier ones do not count.
    recovery_seq: u32,
    /// This end was stopped, and has not asked the peer for an answer yet.
    was_stopped: bool,
    /// When this end last ran.
    last_run: Time,
    /// Probes with lower numbers were sent before this end was last stopped.
    fresh_seq: u32,
    /// Until then the delays of probes are not measured.
    stale_until: Time,
    events: VecDeque<Event>,
}

impl Prober {
    /// The end `local` of a connection to `peer` that begins now.
    pub fn new(now: Time, local: BootId, peer: BootId, intervals: ProbeIntervals) -> Prober {
        Prober {
            local,
            peer,
            intervals,
            started: now,
            assumed_rtt: ASSUMED_RTT,
            link_use: LinkUse::default(),
            detector: Detector::new(),
            incoming: Estimator::default(),
            outgoing: Loss::default(),
            suspect_after: suspect_probes(&Loss::default(), intervals.active),
            next_seq: 0,
            unechoed: VecDeque::new(),
            last_sent: now,
            last_packet_sent: None,
            next_probe: now,
            answer_at: None,
            asking_since: None,
            suspected_at: now,
            returned_at: None,
            pauses: Pauses::default(),
            last_received: now,
            packets: 0,
            newest: None,
            probes_received: 0,
            announced_interval: intervals.settling,
            last_echo: None,
            round_trips: 0,
            recovering_since: now,
            recovery_seq: 0,
            was_stopped: false,
            last_run: now,
            fresh_seq: 0,
            stale_until: now,
            events: VecDeque::new(),
        }
    }

    /// Sets the round trip that counts until one is measured: that of the handshake. The peer's first probe may take as
    /// long.
    pub fn assume_rtt(&mut self, rtt: Duration) {
        self.assumed_rtt = rtt.max(ASSUMED_RTT);
        self.last_received = self.started + rtt;
    }

    /// Takes an input.
    pub fn handle(&mut self, now: Time, input: Input) -> Result<(), WrongPeer> {
        self.check_stall(now);
        match input {
            Input::Probe(probe) => self.probe_arrived(now, probe)?,
            Input::Packets(packets, last) => {
                if packets > self.packets {
                    self.packets = packets;
                    self.last_received = self.last_received.max(last.min(now));
                }
            }
            Input::Sent(last) => {
                self.last_packet_sent = self.last_packet_sent.max(Some(last.min(now)))
            }
            Input::Use(link_use) => {
                self.link_use = link_use;
                self.update_expectations(now);
                self.next_probe = self.next_probe.min(self.last_sent + self.interval(now));
            }
        }
        self.update_state(now);
        Ok(())
    }

    /// The next probe to send; `None` until `poll_timeout`.
    pub fn poll_probe(&mut self, now: Time) -> Option<Probe> {
        self.skip_needless_probe(now);
        let is_due = self.next_probe <= now;
        if !is_due && self.answer_at.is_none_or(|at| at > now) {
            return None;
        }
        self.answer_at = None;
        let interval = self.interval(now);
        self.update_expectations(now);
        let is_up = self.state() == LinkState::Up;
        let was_stopped = std::mem::take(&mut self.was_stopped);
        let wants_answer = is_due && (was_stopped || self.asking_since.is_some() || !is_up);
        // An answer replaces the next scheduled probe, unless that one has to ask for an answer.
        if is_due || (self.asking_since.is_none() && is_up) {
            self.next_probe = now + interval;
        }
        let seq = self.next_seq;
        self.next_seq = self.next_seq.wrapping_add(1);
        if self.unechoed.len() == UNECHOED_MAX {
            self.unechoed.pop_front();
        }
        self.unechoed.push_back((seq, now));
        self.last_sent = now;
        let held = |arrived: Time| now.saturating_since(arrived).as_micros();
        Some(Probe {
            boot: self.local,
            seq,
            sent: now,
            echo: self.newest.map(|(seq, sent, arrived)| Echo {
                seq,
                sent,
                held_us: held(arrived).try_into().unwrap_or(u32::MAX),
            }),
            received: self.probes_received,
            next_ms: interval.as_millis().try_into().unwrap_or(u16::MAX),
            answer: wants_answer,
        })
    }

    /// The last packet of the connection left at `sent`: `poll_timeout` may be later for it. For a driver that wants to
    /// do nothing else while packets take the place of probes.
    pub fn postpone(&mut self, now: Time, sent: Time) {
        // A late timer must be seen by `check_stall`.
        if now < self.next_probe + LATE_TIMER {
            self.last_packet_sent = self.last_packet_sent.max(Some(sent.min(now)));
            self.skip_needless_probe(now);
        }
    }

    /// Puts off a probe that is due, if the peer has heard from this end since the last one.
    fn skip_needless_probe(&mut self, now: Time) {
        let is_calm = self.state() == LinkState::Up && !self.was_stopped;
        if let Some(sent) = self.last_packet_sent
            && self.next_probe <= now
            && is_calm
            && self.asking_since.is_none()
        {
            // A probe leaves at one of these checks, which the receivers of a frame share: a time of its own would wake
            // the thread once more for each link.
            let interval = self.interval(now);
            let until = sent + interval;
            if until > now && now + interval / 2 < self.last_sent + self.intervals.carrying {
                self.next_probe = until;
            }
        }
    }

    /// When to call `handle_timeout` and then `poll_probe`.
    pub fn poll_timeout(&self) -> Option<Time> {
        let mut due = self.next_probe;
        if let Some(at) = self.answer_at {
            due = due.min(at);
        }
        if self.state() == LinkState::Up {
            due = due.min(self.silent_since() + self.silence_limit());
        }
        Some(due)
    }

    /// Does what is due. An early call has no effect.
    pub fn handle_timeout(&mut self, now: Time) {
        self.check_stall(now);
        self.update_state(now);
    }

    /// The next change of the link's state.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// The link's state.
    pub fn state(&self) -> LinkState {
        self.detector.state()
    }

    /// Metrics of the direction towards this end; `None` before the first round trip.
    pub fn metrics(&self) -> Option<Metrics> {
        self.incoming.metrics()
    }

    /// Metrics to compare with earlier ones of the same link: with the jitter of the last seconds,
    /// and without clock steps.
    pub fn recent_metrics(&self) -> Option<Metrics> {
        self.incoming.recent_metrics()
    }

    /// The loss of the direction away from this end.
    pub fn outgoing_loss(&self) -> &Loss {
        &self.outgoing
    }

    /// When the newest probe arrived.
    pub fn last_probe(&self) -> Option<Time> {
        self.newest.map(|(.., arrived)| arrived)
    }

    /// What the ages of frames are measured against; `None` before the first round trip.
    pub fn baseline(&self) -> Option<Baseline> {
        Some(Baseline {
            raw_us: self.incoming.min_raw_us()?,
            rtt_us: self.incoming.rtt_us()?,
        })
    }

    /// Detects that this process did not run: then a timer or packet is handled far later than due.
    /// The silence meanwhile is not the peer's, and packets that waited in the socket have no valid
    /// delay.
    fn check_stall(&mut self, now: Time) {
        let due = self.poll_timeout().unwrap_or(now).max(self.last_run);
        let late = now.saturating_since(due);
        if late >= LATE_TIMER {
            for at in [&mut self.last_received, &mut self.started] {
                *at = *at + late;
            }
            for (_, at) in &mut self.unechoed {
                *at = *at + late;
            }
            if let Some(at) = &mut self.asking_since {
                *at = *at + late;
            }
            self.fresh_seq = self.next_seq;
            self.stale_until = now + STALE_TIME;
        }
        if late >= STOPPED && self.state() != LinkState::Down {
            // The peer may have declared this end down. It answers within a round trip.
            self.last_received = now + self.answer_timeout();
            self.was_stopped = true;
            self.next_probe = now;
        }
        self.pauses.handle_lateness(now, late);
        self.last_run = self.last_run.max(now);
    }

    fn probe_arrived(&mut self, now: Time, probe: Probe) -> Result<(), WrongPeer> {
        if probe.boot != self.peer {
            return Err(WrongPeer {
                received: probe.boot,
                peer: self.peer,
            });
        }
        if self
            .newest
            .is_some_and(|(seq, ..)| !is_after(probe.seq, seq))
        {
            // A duplicate or late probe does not show that the peer is alive now.
            return Ok(());
        }
        self.last_received = now;
        self.probes_received = self.probes_received.wrapping_add(1);
        let gap = self
            .newest
            .map_or(0, |(seq, ..)| probe.seq.wrapping_sub(seq) - 1);
        self.pauses.count(0, gap);
        self.newest = Some((probe.seq, probe.sent, now));
        let announced = probe.next().min(ANNOUNCED_INTERVAL_MAX);
        let spacing = std::mem::replace(&mut self.announced_interval, announced);
        if probe.answer {
            self.answer_at = Some(now.max(self.last_sent + ANSWER_INTERVAL_MIN));
        }
        let rtt_us = probe
            .echo
            .and_then(|echo| self.echo_arrived(now, echo, probe.received));
        if self.state() == LinkState::Down {
            self.incoming.outage();
        }
        if now < self.stale_until {
            self.incoming.count(probe.seq, spacing);
        } else {
            let raw_us = now.as_micros() as i64 - probe.sent.as_micros() as i64;
            self.incoming
                .probe_arrived(now, probe.seq, raw_us, rtt_us, spacing);
        }
        self.update_expectations(now);
        Ok(())
    }

    /// Takes the peer's echo of an own probe, and how many the peer had received by then. Returns
    /// the round trip in µs, if the echo is new and its times are valid.
    fn echo_arrived(&mut self, now: Time, echo: Echo, received: u32) -> Option<u64> {
        if !is_after(self.next_seq, echo.seq) {
            // That probe was never sent.
            return None;
        }
        if let Some((seq, received_before)) = self.last_echo {
            if !is_after(echo.seq, seq) {
                return None;
            }
            let arrived = received.wrapping_sub(received_before);
            let lost = echo.seq.wrapping_sub(seq).saturating_sub(arrived);
            self.pauses.count(arrived, lost);
            // Probes lost while the link is down belong to the outage.
            if self.state() != LinkState::Down {
                let spacing = self.interval(now);
                self.outgoing.count(lost, arrived, spacing);
            }
        }
        self.last_echo = Some((echo.seq, received));
        let mut sent = None;
        while let Some((seq, at)) = self.unechoed.front().copied()
            && !is_after(seq, echo.seq)
        {
            self.unechoed.pop_front();
            sent = (seq == echo.seq).then_some(at);
        }
        if !is_after(self.recovery_seq, echo.seq) {
            if self.round_trips == 0 {
                self.recovering_since = now;
            }
            self.round_trips = self.round_trips.saturating_add(1);
        }
        if is_after(self.fresh_seq, echo.seq) {
            return None;
        }
        let held = Duration::from_micros(echo.held_us.into());
        let rtt = now.saturating_since(sent?).saturating_sub(held);
        Some(rtt.as_micros() as u64)
    }

    /// This end's probe interval.
    fn interval(&self, now: Time) -> Duration {
        match self.state() {
            LinkState::Suspect => self.intervals.suspect,
            LinkState::Down => self.intervals.down,
            LinkState::Up => self.interval_while_up(now),
        }
    }

    fn interval_while_up(&self, now: Time) -> Duration {
        match self.link_use {
            LinkUse::Sending => self.intervals.active,
            LinkUse::Receiving if self.asking_since.is_none() => self.intervals.carrying,
            _ => self.wanted_interval(now),
        }
    }

    /// How often this end wants to hear from the peer.
    fn wanted_interval(&self, now: Time) -> Duration {
        let intervals = &self.intervals;
        let interval = match self.link_use {
            LinkUse::Active | LinkUse::Receiving => intervals.active,
            LinkUse::Sending => intervals.carrying,
            LinkUse::Backup => intervals.backup,
            LinkUse::Idle => intervals.idle,
        };
        match now.saturating_since(self.started) < intervals.settling_for {
            true => interval.min(intervals.settling),
            false => interval,
        }
    }

    /// Decides whether the peer must be asked for answers because its own interval is too long, and
    /// how many of its probes may be missing from now on.
    fn update_expectations(&mut self, now: Time) {
        match self.announced_interval > self.wanted_interval(now) {
            true if self.asking_since.is_some() => {}
            true => {
                self.asking_since = Some(now);
                self.next_probe = self.next_probe.min(now + self.interval(now));
            }
            false => self.asking_since = None,
        }
        self.suspect_after = suspect_probes(self.incoming.loss(), self.expected_interval());
    }

    /// The interval at which the peer's probes should arrive.
    fn expected_interval(&self) -> Duration {
        match self.asking_since {
            Some(_) => self.wanted_interval(self.last_run),
            None => self.announced_interval,
        }
    }

    /// Longest time until an answer arrives.
    fn answer_timeout(&self) -> Duration {
        let rtt = self.incoming.rtt_us();
        rtt.map_or(self.assumed_rtt, Duration::from_micros) + self.allowance()
    }

    /// What jitter, timers and queues may add.
    fn allowance(&self) -> Duration {
        SLACK + Duration::from_micros(self.incoming.window_jitter_us()).min(JITTER_MAX)
    }

    /// When the present silence began. Answers take a round trip after they are first asked for.
    fn silent_since(&self) -> Time {
        match self.asking_since {
            Some(asking) => self.last_received.max(asking + self.answer_timeout()),
            None => self.last_received,
        }
    }

    /// The silence that makes the link suspect.
    fn silence_limit(&self) -> Duration {
        let expected = self.expected_interval() * self.suspect_after;
        expected.max(SUSPECT_SILENCE_MIN) + self.allowance() + self.pauses.patience()
    }

    fn update_state(&mut self, now: Time) {
        let before = self.state();
        let silence = now.saturating_since(self.last_received);
        if before == LinkState::Down && silence >= self.intervals.down * 3 {
            self.round_trips = 0;
        }
        // Only a suspected link can go down.
        let intervals = &self.intervals;
        let down_after = |loss: &Loss| match before {
            LinkState::Suspect if self.pauses.are_expected(now) => DOWN_PROBES_MAX,
            LinkState::Suspect => down_probes(loss, intervals.active, intervals.suspect),
            LinkState::Up | LinkState::Down => u32::MAX,
        };
        let limits = Limits {
            silence: self.silence_limit(),
            unanswered: down_after(self.incoming.loss()),
            unheard: down_after(&self.outgoing),
        };
        if before == LinkState::Suspect && self.last_received > self.suspected_at {
            self.returned_at.get_or_insert(now);
        }
        let Some(event) = self.detector.update(self.evidence(now), limits) else {
            return;
        };
        self.events.push_back(event);
        match event {
            Event::Suspect(_) => {
                self.next_probe = now;
                self.suspected_at = now;
                self.returned_at = None;
                self.pauses.handle_suspicion();
            }
            Event::Down(_) => {
                self.round_trips = 0;
                self.recovering_since = now;
                self.recovery_seq = self.next_seq;
            }
            Event::Up => {
                self.next_probe = self.next_probe.min(now + self.interval(now));
                self.pauses.handle_up(now, before == LinkState::Down);
            }
        }
        self.update_expectations(now);
    }

    /// Whether packets arrive again after a silence, but it is not known yet whether the link
    /// became slower: no probe has arrived, or the first ones were late. The link stays suspected
    /// until then, so that tracks which are leaving it need not start again.
    fn is_unsettled(&self, now: Time) -> bool {
        let is_measured = self
            .newest
            .is_some_and(|(.., arrived)| arrived > self.suspected_at);
        let is_recent = |returned: Time| now < returned + self.intervals.active * RETURN_PROBES;
        self.returned_at.is_some_and(is_recent) && (!is_measured || self.incoming.is_late())
    }

    fn evidence(&self, now: Time) -> Evidence {
        let timeout = self.answer_timeout();
        // Own probes whose answers were due by a time.
        let due = |by: Time| {
            self.unechoed
                .partition_point(|(_, sent)| *sent + timeout <= by)
        };
        // If the delay towards this end has grown, the other direction's probably has, too: echoes
        // may take longer by both before their absence means anything.
        let increase = Duration::from_micros(self.incoming.delay_increase_us());
        let grace = (increase.min(DELAY_INCREASE_MAX) * 2).saturating_sub(self.allowance());
        // Probes sent before the last packet arrived say nothing about the present silence.
        let before = self
            .unechoed
            .partition_point(|(_, sent)| *sent <= self.last_received);
        let unheard = self.newest.map_or(0, |(.., arrived)| due(arrived - grace));
        let oldest = self.unechoed.front().map(|(_, sent)| *sent);
        Evidence {
            silence: now.saturating_since(self.silent_since()),
            unanswered: due(now).saturating_sub(before) as u32,
            unheard: unheard as u32,
            unheard_for: oldest.map_or(Duration::ZERO, |sent| now.saturating_since(sent)),
            is_unsettled: self.is_unsettled(now),
            round_trips: self.round_trips,
            was_paused: self.pauses.was_paused(),
            recovering_for: now.saturating_since(self.recovering_since),
        }
    }
}

/// Whether the probe number `seq` comes after `other`. Numbers wrap around.
fn is_after(seq: u32, other: u32) -> bool {
    seq.wrapping_sub(other).wrapping_sub(1) < u32::MAX / 2
}
