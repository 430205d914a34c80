//! The generations that edges choose and show, and which of two publishers has to yield.

use std::time::Duration;

use longspan_proto::ids::{Generation, RoomName};

use super::{Invariant, broken};
use crate::{World, clients::PublishedStream};

/// A claim is settled or refused by then: a ping's timeout, and the wait for another controller.
const TENTATIVE_FOR: Duration = Duration::from_secs(15);
/// The claim of a publisher that has left lasts at most this long: an election, its grace period, and a lease.
const CLAIM_LINGERS: Duration = Duration::from_secs(30);

impl World {
    /// All publishers of a room's only stream, past and present.
    pub(super) fn publishers<'a>(
        &'a self,
        room: &'a RoomName,
    ) -> impl Iterator<Item = (usize, &'a PublishedStream)> {
        self.streams
            .iter()
            .enumerate()
            .filter(move |(_, stream)| stream.room == *room)
    }

    /// [`Invariant::GenerationsRise`] for a publisher that starts.
    pub(crate) fn check_chosen(&mut self, stream: usize, generation: Generation) {
        let PublishedStream { room, edge, .. } = &self.streams[stream];
        let used = self.checker.chosen.entry(room.clone()).or_default();
        holds!(
            Invariant::GenerationsRise,
            used.range(generation..)
                .all(|(other, at)| *other != generation && at != edge),
            "node {edge} publishes {generation} in {room} after {used:?}"
        );
        used.insert(generation, *edge);
    }

    /// [`Invariant::GenerationsRise`] for a room's next state at an edge.
    pub(crate) fn check_shown(&self, edge: usize, room: &RoomName, next: Generation) {
        for (at, stream) in self.publishers(room).filter(|(_, stream)| stream.live) {
            holds!(
                Invariant::GenerationsRise,
                !self.knows(edge, at)
                    || stream.generation <= next
                    || self.now < stream.since + TENTATIVE_FOR,
                "{} goes from {} of {room}, which is live, back to {next}",
                self.layout.name(edge),
                stream.generation
            );
        }
    }

    /// [`Invariant::ClassContinues`] for a publisher that loses its generation.
    pub(crate) fn check_opposed(&self, stream: usize) {
        let own = &self.streams[stream];
        let opposes = |other: &PublishedStream| {
            let is_recent = other.wanted || own.since < other.left + CLAIM_LINGERS;
            let may_hold = other.identity != own.identity && self.now < own.since + TENTATIVE_FOR;
            // A controller may have granted a claim whose answer is late or lost.
            let may_be_granted = !other.live
                && own.since < other.asked + TENTATIVE_FOR
                && other.since <= other.asked;
            // It has put a live publisher's claim above this one, and that answer is on the way.
            let is_raised = other.live
                && self.nodes[own.edge]
                    .rooms
                    .get(&own.room)
                    .is_some_and(|room| {
                        room.streams.iter().any(|it| {
                            it.generation > own.generation.0
                                && it.origin == self.layout.name(other.edge).as_str()
                        })
                    });
            other.generation > own.generation
                || is_raised
                || (is_recent && may_hold)
                || may_be_granted
        };
        holds!(
            Invariant::ClassContinues,
            self.publishers(&own.room)
                .any(|(at, other)| at != stream && opposes(other)),
            "publisher {stream} loses {} of {} to nobody",
            own.generation,
            own.room
        );
    }
}
