//! Whether an edge admits users while it is drained or stops. Pure: what the directory says and the
//! time are arguments.

use std::time::Duration;

use longspan_proto::time::Time;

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
}

impl AdmissionPolicy {
    /// The directory says that the edge is drained and how long those connected may stay, or, if
    /// None, that it is not drained.
    pub fn set_drain(&mut self, now: Time, time_left: Option<Duration>) {
        self.deadline = time_left.map(|time_left| now + time_left);
        self.handle_timeout(now);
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
            Some(_) => AdmissionState::Draining,
        }
    }

    /// When to call [`AdmissionPolicy::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<Time> {
        self.deadline
            .filter(|_| !self.is_expired && !self.is_stopping)
    }

    /// Checks the deadline.
    pub fn handle_timeout(&mut self, now: Time) {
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
