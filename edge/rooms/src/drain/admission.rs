//! Whether an edge admits users while it is drained or stops. Pure: what the directory says and the
//! time are arguments.

use std::time::Duration;

use longspan_proto::time::Time;

/// A load balancer that has not checked the edge's health for this long is gone.
const BALANCER_SILENCE: Duration = Duration::from_secs(300);

/// Whether users are admitted, and how long those connected may stay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AdmissionState {
    /// Users are admitted.
    #[default]
    Open,
    /// An operator drains the edge: nobody is admitted, and those connected have time to leave.
    Draining,
    /// The drain's deadline has passed: only publishers may stay.
    DrainExpired,
    /// The edge stops: nobody is admitted, and soon everybody is disconnected.
    Stopping,
}

/// Follows what the directory says of this edge, and whether it stops.
#[derive(Debug, Default)]
pub struct AdmissionPolicy {
    /// While an operator drains the edge: until when those connected may stay.
    deadline: Option<Time>,
    is_expired: bool,
    is_stopping: bool,
    will_stop: bool,
    /// When the health check last passed, and how long its load balancer takes to notice a failure.
    balancer: Option<(Time, Duration)>,
    /// The same time for a load balancer that makes no health checks.
    assumed: Option<Duration>,
    /// Until then a leaving edge still admits the users that the load balancer sends.
    open_until: Option<Time>,
}

impl AdmissionPolicy {
    /// The directory says that the edge is drained and how long those connected may stay, or, if
    /// None, that it is not drained.
    pub fn set_drain(&mut self, now: Time, time_left: Option<Duration>) {
        if let Some(time_left) = time_left {
            self.start_delay(now);
            // Users need the other half to move.
            self.open_until = self.open_until.map(|it| it.min(now + time_left / 2));
        }
        self.deadline = time_left.map(|time_left| now + time_left);
        self.handle_timeout(now);
    }

    /// Whether a load balancer's health check passes. If so, the edge will admit users for `delay` after it starts to fail.
    pub fn check_health(&mut self, now: Time, delay: Duration) -> bool {
        if !self.is_leaving() {
            self.balancer = Some((now, delay));
        }
        !self.is_leaving()
    }

    /// The edge is behind a load balancer, whether or not its health is checked.
    pub fn assume_balancer(&mut self, delay: Duration) {
        self.assumed = Some(delay);
    }

    /// The edge will stop. Returns until when it should wait for a load balancer.
    pub fn announce_stop(&mut self, now: Time) -> Option<Time> {
        self.start_delay(now);
        self.will_stop = true;
        self.open_until
    }

    /// The edge cannot serve users, so it waits for no load balancer.
    pub fn skip_delay(&mut self) {
        (self.balancer, self.assumed, self.open_until) = (None, None, None);
    }

    fn start_delay(&mut self, now: Time) {
        if !self.is_leaving() {
            self.balancer
                .take_if(|(at, _)| *at + BALANCER_SILENCE < now);
            let delay = self.balancer.map(|(_, delay)| delay).or(self.assumed);
            self.open_until = delay.map(|delay| now + delay);
        }
    }

    /// Whether the edge is drained or stops, even if it still admits users.
    pub fn is_leaving(&self) -> bool {
        self.deadline.is_some() || self.will_stop || self.is_stopping
    }

    /// Whether it is leaving, and a load balancer has been sending users to it.
    pub fn leaves_balancer(&self) -> bool {
        self.is_leaving() && self.has_balancer()
    }

    /// Whether its stop has been announced.
    pub fn will_stop(&self) -> bool {
        self.will_stop
    }

    /// False once its stop is announced, unless a load balancer would send them here again.
    pub fn takes_publishers(&self) -> bool {
        !self.will_stop || self.has_balancer()
    }

    /// Whether a load balancer has been sending users to it.
    pub fn has_balancer(&self) -> bool {
        self.balancer.is_some() || self.assumed.is_some()
    }

    /// The edge stops.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// The current state.
    pub fn state(&self) -> AdmissionState {
        match self.deadline {
            _ if self.is_stopping => AdmissionState::Stopping,
            None => AdmissionState::Open,
            Some(_) if self.is_expired => AdmissionState::DrainExpired,
            Some(_) if self.open_until.is_some() => AdmissionState::Open,
            Some(_) => AdmissionState::Draining,
        }
    }

    /// When to call [`AdmissionPolicy::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Time> {
        self.deadline
            .map(|deadline| self.open_until.unwrap_or(deadline))
            .filter(|_| !self.is_expired && !self.is_stopping)
    }

    /// Checks the deadline.
    pub fn handle_timeout(&mut self, now: Time) {
        self.open_until.take_if(|until| *until <= now);
        self.is_expired = self.deadline.is_some_and(|deadline| deadline <= now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn left(seconds: u64) -> Option<Duration> {
        Some(Duration::from_secs(seconds))
    }

    #[test]
    fn an_edge_that_will_stop_takes_publishers_only_behind_a_load_balancer() {
        let mut policy = AdmissionPolicy::default();
        assert!(policy.takes_publishers());
        policy.announce_stop(at(1));
        assert!(!policy.takes_publishers());
        policy.assume_balancer(Duration::from_secs(5));
        assert!(policy.takes_publishers());
    }

    #[test]
    fn a_drain_has_a_deadline_and_can_be_cancelled() {
        let mut policy = AdmissionPolicy::default();
        policy.set_drain(at(1), None);
        assert_eq!(
            (policy.state(), policy.poll_timeout()),
            (AdmissionState::Open, None)
        );
        policy.set_drain(at(2), left(60));
        assert_eq!(policy.state(), AdmissionState::Draining);
        assert_eq!(policy.poll_timeout(), Some(at(62)));
        // The directory is sent again, for other reasons.
        policy.set_drain(at(32), left(30));
        assert_eq!(policy.poll_timeout(), Some(at(62)));
        policy.handle_timeout(at(61));
        assert_eq!(policy.state(), AdmissionState::Draining);
        policy.handle_timeout(at(62));
        assert_eq!(
            (policy.state(), policy.poll_timeout()),
            (AdmissionState::DrainExpired, None)
        );
        policy.set_drain(at(70), left(0));
        assert_eq!(policy.state(), AdmissionState::DrainExpired);
        policy.set_drain(at(71), None);
        assert_eq!(policy.state(), AdmissionState::Open);
    }

    #[test]
    fn a_new_deadline_counts_from_when_it_arrives() {
        let mut policy = AdmissionPolicy::default();
        policy.set_drain(at(0), left(10));
        policy.set_drain(at(5), left(100));
        policy.handle_timeout(at(10));
        assert_eq!(policy.state(), AdmissionState::Draining);
        policy.set_drain(at(11), left(0));
        assert_eq!(policy.state(), AdmissionState::DrainExpired);
        // The operator gives more time: those still connected may stay.
        policy.set_drain(at(12), left(10));
        assert_eq!(policy.state(), AdmissionState::Draining);
    }

    const DELAY: Duration = Duration::from_secs(15);

    fn balanced() -> AdmissionPolicy {
        let mut policy = AdmissionPolicy::default();
        assert!(policy.check_health(at(0), DELAY));
        policy
    }

    #[test]
    fn a_drain_fails_the_health_check_before_it_refuses_users() {
        for (time_left, closes) in [(600, 16), (10, 6)] {
            let mut policy = balanced();
            policy.set_drain(at(1), left(time_left));
            assert!(!policy.check_health(at(1), DELAY));
            policy.set_drain(at(3), left(time_left - 2));
            assert_eq!(policy.state(), AdmissionState::Open);
            assert_eq!(policy.poll_timeout(), Some(at(closes)));
            policy.handle_timeout(at(closes));
            assert_eq!(policy.state(), AdmissionState::Draining);
            assert_eq!(policy.poll_timeout(), Some(at(1 + time_left)));
            policy.set_drain(at(20), None);
            assert!(policy.check_health(at(20), DELAY));
        }
    }

    #[test]
    fn a_stop_waits_only_for_a_balancer_that_may_still_send_users() {
        assert_eq!(AdmissionPolicy::default().announce_stop(at(1)), None);
        assert_eq!(balanced().announce_stop(at(300)), Some(at(315)));
        assert_eq!(balanced().announce_stop(at(301)), None);
        let mut unchecked = AdmissionPolicy::default();
        unchecked.assume_balancer(Duration::from_secs(15));
        assert_eq!(unchecked.announce_stop(at(301)), Some(at(316)));
        let mut drained = balanced();
        drained.set_drain(at(1), left(600));
        assert_eq!(drained.announce_stop(at(10)), Some(at(16)));
        drained.skip_delay();
        assert_eq!(drained.state(), AdmissionState::Draining);
    }

    #[test]
    fn an_edge_that_stops_admits_nobody_again() {
        let mut policy = AdmissionPolicy::default();
        policy.set_drain(at(0), left(10));
        policy.stop();
        assert_eq!(policy.state(), AdmissionState::Stopping);
        policy.set_drain(at(1), None);
        policy.handle_timeout(at(20));
        assert_eq!(policy.state(), AdmissionState::Stopping);
        assert_eq!(policy.poll_timeout(), None);
    }
}
