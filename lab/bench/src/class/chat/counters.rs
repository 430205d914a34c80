//! Counters of the members.

use std::collections::BTreeMap;

use crate::report::Distribution;

#[derive(Default)]
pub struct Counters {
    /// From the time at which a message was due until it has reached the socket of a member: the members
    /// share the cores with the edges.
    pub arrival: Distribution,
    /// Until the publisher has the ack.
    pub ack: Distribution,
    /// From the start of the connection until the whole state has arrived.
    pub join: Distribution,
    /// Delivered messages.
    pub delivered: u64,
    /// Gaps that the edge announced.
    pub gaps: u64,
    /// Messages that were delivered twice.
    pub duplicates: u64,
    /// Messages that are missing without an announced gap.
    pub skipped: u64,
    /// Refused messages by error.
    pub errors: BTreeMap<String, u64>,
    /// Connections that ended early, by reason.
    pub disconnects: BTreeMap<String, u64>,
}

impl Counters {
    pub fn add(&mut self, other: &Counters) {
        self.arrival.add(&other.arrival);
        self.ack.add(&other.ack);
        self.join.add(&other.join);
        self.delivered += other.delivered;
        self.gaps += other.gaps;
        self.duplicates += other.duplicates;
        self.skipped += other.skipped;
        for (into, from) in [
            (&mut self.errors, &other.errors),
            (&mut self.disconnects, &other.disconnects),
        ] {
            for (reason, count) in from {
                *into.entry(reason.clone()).or_default() += count;
            }
        }
    }

    /// Messages that were acked or refused.
    pub fn answered(&self) -> u64 {
        self.ack.count() + self.errors.values().sum::<u64>()
    }
}
