//! When a node dials one connection to a neighbour, from which port, and when it closes it. Pure.
//!
//! Call [`Dialer::poll`] until it returns nothing: after a change of the [`Situation`], after [`Dialer::handle_end`], and
//! at [`Dialer::poll_timeout`].

use std::time::Duration;

use longspan_proto::{backoff::Backoff, time::Time, wire::LinkStatus};

use crate::{
    neighbours::{PortChange, Protocol},
    quic::limits,
};

/// A link that is down is left alone for this long: its peer may only be paused, and a new connection has to subscribe
/// to all tracks and test the link again.
const PAUSED: Duration = Duration::from_millis(500);
/// Once the peer is heard again, the probes take this long to show whether it was paused.
const SETTLE: Duration = Duration::from_millis(20);
/// After so many failed attempts a new source port is tried even if nothing shows that the neighbour is running.
const OWN_PORT_ATTEMPTS: u32 = 2;

/// What does not change.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The transport.
    pub protocol: Protocol,
    /// This end [dials first](crate::neighbours::dials).
    pub is_first: bool,
    /// It can dial from other ports than the one on which it listens.
    pub has_ports: bool,
}

/// What the node knows now.
#[derive(Debug, Clone, Copy, Default)]
pub struct Situation {
    /// The route table, or an edge's choice of relays, names the neighbour.
    pub is_wanted: bool,
    /// The connection in question, whichever end has dialed it.
    pub connection: Option<Connection>,
    /// When a probe last arrived over another connection to the neighbour that works.
    pub heard_elsewhere: Option<Time>,
    /// The least RTT of all connections to the neighbour.
    pub rtt: Option<Duration>,
    /// UDP works on the same net.
    pub udp_works: bool,
    /// Changes when a new attempt is more likely to succeed than the pending one: the neighbour has other addresses, TCP
    /// has connected to it, or a controller can be reached again.
    pub route: u64,
}

/// An open connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Connection {
    /// Its link is not down.
    pub works: bool,
    /// This end has dialed it.
    pub is_own: bool,
    /// Its round trip.
    pub rtt: Duration,
    /// When its newest probe arrived.
    pub last_probe: Option<Time>,
    /// What is known of both directions.
    pub directions: [Option<LinkStatus>; 2],
    /// Frames cross it.
    pub is_used: bool,
}

/// The source ports of an attempt over UDP. A carrier may block or police the one flow that a link has used for days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The port on which the node listens.
    Own,
    /// That, and after this time also a new one.
    Both(Duration),
    /// Only a new one.
    New,
}

/// What the driver has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Give up a pending attempt, and begin one that may take this long.
    Dial(Source, Duration),
    /// Record whether the neighbour can be reached, so that an edge looks for another relay.
    UpdateReachable,
    /// Close the connection.
    Close,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    /// Until the next attempt.
    Waiting(Time),
    /// The same after TCP has failed; ends early if UDP fails too.
    Resting(Time),
    /// With the time at which the neighbour counts as unreachable, until that has passed.
    Dialing(Option<Time>),
    /// The attempt is over.
    Dialed,
    /// Since then.
    Connected(Time),
    /// The connection is not wanted, and its tracks have until then to move.
    Closing(Time),
}

/// See the [module](self).
#[derive(Debug, Clone)]
pub struct Dialer {
    config: Config,
    phase: Phase,
    backoff: Backoff,
    port_change: PortChange,
    failed_attempts: u32,
    route: u64,
    /// When the link went down, until the peer is heard again over it, and over another connection.
    silent_since: [Option<Time>; 2],
}

impl Dialer {
    /// For a connection that is not wanted yet.
    pub fn new(config: Config) -> Dialer {
        Dialer {
            config,
            phase: Phase::Idle,
            backoff: Backoff::default(),
            port_change: PortChange::default(),
            failed_attempts: 0,
            route: 0,
            silent_since: [None; 2],
        }
    }

    /// Whether there is nothing to do until the connection is wanted.
    pub fn is_idle(&self) -> bool {
        self.phase == Phase::Idle
    }

    /// The last attempt has succeeded or failed.
    pub fn handle_end(&mut self) {
        if let Phase::Dialing(_) = self.phase {
            self.phase = Phase::Dialed;
        }
    }

    /// When [`Dialer::poll`] is due even if nothing changes.
    pub fn poll_timeout(&self) -> Option<Time> {
        match self.phase {
            Phase::Waiting(at) | Phase::Resting(at) | Phase::Closing(at) => Some(at),
            Phase::Dialing(at) => at,
            Phase::Idle | Phase::Dialed | Phase::Connected(_) => None,
        }
    }

    /// The next thing to do. `random` gives any random number.
    pub fn poll(
        &mut self,
        now: Time,
        seen: &Situation,
        random: impl FnOnce() -> u64,
    ) -> Option<Action> {
        if !seen.is_wanted {
            return self.wind_up(now, seen);
        }
        self.follow_signs(now, seen);
        match (
            self.phase,
            seen.connection.filter(|connection| connection.works),
        ) {
            (Phase::Connected(_), Some(connection)) => {
                let Connection {
                    directions,
                    is_used,
                    ..
                } = connection;
                let may_change = self.config.has_ports && self.config.is_first;
                (may_change && self.port_change.is_due(now, directions, is_used))
                    .then(|| self.dial(now, seen, Source::New))
            }
            (Phase::Dialing(slow), _) => slow.filter(|at| *at <= now).map(|_| {
                self.phase = Phase::Dialing(None);
                Action::UpdateReachable
            }),
            (_, Some(_)) => {
                (self.phase, self.failed_attempts) = (Phase::Connected(now), 0);
                self.silent_since = [None; 2];
                Some(Action::UpdateReachable)
            }
            // The old connection is kept, as its link may heal. QUIC's timers on it back off, so after an outage a new
            // one beside it works sooner.
            (Phase::Connected(since), None) => {
                if now.saturating_since(since) >= limits::REDIAL_RESET {
                    self.backoff.reset();
                }
                let pause = self.pause(seen, random());
                self.wait(now + seen.connection.map_or(pause, |_| pause.max(PAUSED)));
                self.silent_since = [seen.connection.map(|_| now); 2];
                Some(Action::UpdateReachable)
            }
            (Phase::Dialed, None) => {
                self.failed_attempts = self.failed_attempts.saturating_add(1);
                let pause = self.pause(seen, random());
                match self.config.protocol == Protocol::Tcp && seen.udp_works {
                    true => self.phase = Phase::Resting(now + limits::TCP_REDIAL + pause),
                    false => self.wait(now + pause),
                }
                Some(Action::UpdateReachable)
            }
            (Phase::Idle | Phase::Closing(_), None) => {
                self.wait(match self.config.protocol {
                    Protocol::Udp => now,
                    Protocol::Tcp => now + limits::TCP_DELAY,
                });
                self.dial_if_due(now, seen)
            }
            (Phase::Resting(_), None) if !seen.udp_works => {
                self.wait(now);
                self.dial_if_due(now, seen)
            }
            (Phase::Waiting(_) | Phase::Resting(_), None) => self.dial_if_due(now, seen),
        }
    }

    /// A relay leaves the close to the end that dials first, if it has not dialed itself.
    fn wind_up(&mut self, now: Time, seen: &Situation) -> Option<Action> {
        let closes =
            (seen.connection).is_some_and(|connection| self.config.is_first || connection.is_own);
        match self.phase {
            Phase::Idle => {}
            _ if !closes => *self = Dialer::new(self.config),
            // What has not moved by now may have no other path.
            Phase::Closing(at)
                if at <= now && seen.connection.is_some_and(|it| it.works && it.is_used) =>
            {
                self.phase = Phase::Closing(now + limits::UNWANTED);
            }
            Phase::Closing(at) if at <= now => {
                *self = Dialer::new(self.config);
                return Some(Action::Close);
            }
            Phase::Closing(_) => {}
            _ => self.phase = Phase::Closing(now + limits::UNWANTED),
        }
        None
    }

    /// Brings the next attempt forward when the neighbour shows signs of being reachable.
    fn follow_signs(&mut self, now: Time, seen: &Situation) {
        // An attempt that has only just begun may be about to succeed.
        let is_young = matches!(self.phase, Phase::Dialing(Some(slow)) if now + limits::DIAL_PATIENCE < slow + limits::TCP_DELAY);
        let has_new_route =
            !is_young && std::mem::replace(&mut self.route, seen.route) != seen.route;
        let [own, other] = &mut self.silent_since;
        let has_ended = |silence: &mut Option<Time>, heard: Option<Time>| {
            silence.take_if(|since| heard > Some(*since)).is_some()
        };
        let is_back = has_ended(
            own,
            seen.connection.and_then(|connection| connection.last_probe),
        );
        let is_running = has_ended(other, seen.heard_elsewhere);
        if self.config.protocol != Protocol::Udp || !self.config.is_first {
            return;
        }
        match self.phase {
            Phase::Waiting(at) if has_new_route || is_back || is_running => {
                self.wait(at.min(now + SETTLE))
            }
            Phase::Dialing(_) if has_new_route || is_back => self.wait(now + SETTLE),
            _ => {}
        }
    }

    fn wait(&mut self, until: Time) {
        self.phase = Phase::Waiting(match self.config.is_first {
            true => until,
            false => until + limits::DIAL_BACK,
        });
    }

    fn pause(&mut self, seen: &Situation, random: u64) -> Duration {
        let longest = (seen.connection).map_or(limits::REDIAL_MAX, |_| limits::REDIAL_BESIDE_MAX);
        self.backoff.next(limits::REDIAL_FIRST..=longest, random)
    }

    fn dial_if_due(&mut self, now: Time, seen: &Situation) -> Option<Action> {
        self.poll_timeout().filter(|at| *at <= now)?;
        let suspects_port =
            seen.heard_elsewhere.is_some() || self.failed_attempts >= OWN_PORT_ATTEMPTS;
        let delay = seen.rtt.unwrap_or(limits::DIAL_PATIENCE) * 3 / 2;
        let source = match self.config.has_ports && suspects_port {
            true => Source::Both(delay.clamp(limits::NEXT_ADDRESS, limits::DIAL_PATIENCE / 2)),
            false => Source::Own,
        };
        Some(self.dial(now, seen, source))
    }

    /// QUIC's timers back off during a handshake too, so beside an old connection a fresh attempt follows soon. TCP, TLS,
    /// QUIC and the hellos take a round trip each.
    fn dial(&mut self, now: Time, seen: &Situation, source: Source) -> Action {
        self.phase = Phase::Dialing(Some(now + limits::DIAL_PATIENCE));
        let needed = (seen.connection).map_or(limits::HANDSHAKE, |old| 5 * old.rtt);
        Action::Dial(
            source,
            needed.clamp(limits::DIAL_PATIENCE, limits::HANDSHAKE),
        )
    }
}

#[cfg(test)]
mod tests;
