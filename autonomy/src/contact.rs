//! A node's contact with the controllers: for how long it has been lost, or back.

use std::time::Duration;

use longspan_proto::{control::StoreState, time::Time};

/// A shorter loss is a session that moves to another connection.
const ABSENT_AFTER: Duration = Duration::from_secs(1);
/// An election takes less.
const WIDE_AFTER: Duration = Duration::from_secs(5);
/// By then the registries abroad have answered, if any can.
pub(super) const CUT_OFF_AFTER: Duration = Duration::from_secs(7);
/// By then the other nodes have returned too, and the leader has sent their streams.
const STEADY_AFTER: Duration = Duration::from_secs(30);
/// The round trip beyond which a publisher does not wait for the leader.
const DISTANT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Contact {
    pub has_session: bool,
    /// The leader has confirmed the snapshot in this session.
    pub is_confirmed: bool,
    /// The store has lost changes, and only the leader knows which rooms that concerns.
    pub is_store_doubtful: bool,
    /// Since when the leader cannot reach the store. It then lists no new streams, as if there were no leader.
    store_lost: Option<Time>,
    /// When `has_session` changed.
    since: Time,
    steady_from: Time,
    /// The shortest one in this session.
    round_trip: Option<Duration>,
}

impl Contact {
    pub fn new(now: Time) -> Contact {
        Contact {
            since: now,
            ..Contact::default()
        }
    }

    pub fn set_session(&mut self, now: Time, has_session: bool) {
        self.extend_outage(now);
        self.round_trip.take_if(|_| !has_session);
        (self.has_session, self.is_confirmed, self.since) = (has_session, false, now);
    }

    /// Returns whether the store has failed or returned.
    pub fn set_store(&mut self, now: Time, store: StoreState) -> bool {
        self.is_store_doubtful = store.is_unaccepted;
        let has_changed = store.is_unavailable != self.store_lost.is_some();
        if has_changed {
            self.extend_outage(now);
            self.store_lost = store.is_unavailable.then_some(now);
        }
        has_changed
    }

    pub fn measured(&mut self, round_trip: Duration) {
        self.round_trip = Some(
            self.round_trip
                .map_or(round_trip, |least| least.min(round_trip)),
        );
    }

    pub fn is_distant(&self) -> bool {
        self.has_session && self.round_trip.is_some_and(|least| least > DISTANT)
    }

    /// Nobody waits for an answer.
    pub fn is_absent(&self, now: Time) -> bool {
        self.is_lost_for(now, ABSENT_AFTER)
    }

    /// No answer is expected any more.
    pub fn is_cut_off(&self, now: Time) -> bool {
        self.is_lost_for(now, CUT_OFF_AFTER)
    }

    /// Edges in other countries are found through registries too.
    pub fn is_wide(&self, now: Time) -> bool {
        self.is_outage(now) || now < self.steady_from
    }

    /// What the controller has sent is up to date.
    pub fn is_steady(&self, now: Time) -> bool {
        !self.is_absent(now) && !self.is_wide(now)
    }

    /// When one of these changes next.
    pub fn next_change(&self, now: Time) -> Option<Time> {
        let losses = [ABSENT_AFTER, WIDE_AFTER, CUT_OFF_AFTER].map(|after| self.since + after);
        let losses = losses.into_iter().filter(|_| !self.has_session);
        losses
            .chain(self.store_lost.map(|since| since + WIDE_AFTER))
            .chain([self.steady_from])
            .filter(|at| *at > now)
            .min()
    }

    /// The leader or its store has been away for longer than an election takes.
    fn is_outage(&self, now: Time) -> bool {
        let is_store_away = (self.store_lost).is_some_and(|since| since + WIDE_AFTER <= now);
        is_store_away || self.is_lost_for(now, WIDE_AFTER)
    }

    fn extend_outage(&mut self, now: Time) {
        if self.is_outage(now) {
            self.steady_from = now + STEADY_AFTER;
        }
    }

    fn is_lost_for(&self, now: Time, time: Duration) -> bool {
        !self.has_session && self.since + time <= now
    }
}
