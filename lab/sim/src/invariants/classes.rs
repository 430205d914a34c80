//! Which classes must start and which must not, judged by the network and the rules of docs/decisions/autonomy.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_core::state::{key::Key, resource};
use longspan_proto::{
    ids::{Generation, RoomName},
    time::Time,
};

use super::{Invariant, broken, fed::MAX_GAP};
use crate::{World, clients::PublishedStream};

/// A duty is met within this, also in the middle of an outage.
const USUALLY_WITHIN: Duration = Duration::from_secs(5);
/// Or this long after a fault has begun or ended: a ping's timeout or an election, and a lease or a grace period.
const AFTER_FAULT: Duration = Duration::from_secs(22);
/// And within this however often that happens.
const ALWAYS_WITHIN: Duration = Duration::from_secs(45);
/// A snapshot is up to a minute old when the controller is lost.
const EXPIRES_EARLY: Duration = Duration::from_secs(70);
/// Clocks drift by 5 s a day.
const EXPIRES_LATE: Duration = Duration::from_secs(10);

/// What has to happen soon. The first number is a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Duty {
    Start(usize),
    /// This viewer gets its frames.
    Feed(usize, usize),
    /// It or this other one stops.
    Yield(usize, usize),
    /// The store has its generation if it is live, and otherwise not.
    Record(usize),
}

#[derive(Default)]
pub struct Classes {
    /// Since when each has been unmet.
    duties: BTreeMap<Duty, Time>,
    /// When each edge could last reach a leader.
    last_led: BTreeMap<usize, Time>,
    /// The rooms that a controller may have seen in use. Their settings follow their edges and their logs.
    reported: BTreeSet<RoomName>,
}

impl Classes {
    /// Called once a second, and after each operation. `fault`: when the last one began or ended.
    pub fn check(&mut self, world: &World, fault: Time) {
        for (edge, node) in world.nodes.iter().enumerate().skip(world.layout.relays) {
            if is_led(world, edge) {
                self.last_led.insert(edge, world.now);
            }
            for room in node
                .watches
                .keys()
                .filter(|_| !node.is_cut_off || node.control.welcomed)
            {
                self.reported.insert(room.clone());
            }
        }
        check_one_log(world);
        let before = std::mem::take(&mut self.duties);
        for (at, stream) in world.streams.iter().enumerate() {
            let edge = world.layout.name(stream.edge);
            holds!(
                Invariant::ClassRefused,
                !stream.live || !self.is_forbidden(world, stream),
                "publisher {at} of {} has started at {edge}",
                stream.room
            );
            for duty in self.unmet(world, at) {
                let since = before.get(&duty).copied().unwrap_or(world.now);
                let invariant = match duty {
                    Duty::Start(_) => Invariant::ClassStarts,
                    Duty::Feed(..) => Invariant::Fed,
                    Duty::Yield(..) | Duty::Record(_) => Invariant::OnePublisher,
                };
                let due =
                    (fault + AFTER_FAULT).clamp(since + USUALLY_WITHIN, since + ALWAYS_WITHIN);
                let viewer = || match duty {
                    Duty::Feed(_, viewer) => format!(": {}", world.viewers[viewer].seen),
                    _ => String::new(),
                };
                holds!(
                    invariant,
                    world.now <= due,
                    "{duty:?} of {} at {edge} is unmet since {since:?}{}",
                    stream.room,
                    viewer()
                );
                self.duties.insert(duty, since);
            }
        }
    }

    fn unmet(&self, world: &World, at: usize) -> Vec<Duty> {
        let stream = &world.streams[at];
        let (room, edge, mut unmet) = (&stream.room, stream.edge, Vec::new());
        let others = || {
            world
                .publishers(room)
                .filter(|(number, other)| *number != at && other.live)
        };
        if is_led(world, edge)
            && others().next().is_none()
            && (stored(world, stream) == Some(stream.generation)) != stream.live
        {
            unmet.push(Duty::Record(at));
        }
        if !stream.wanted || !self.is_allowed(world, edge, room) {
            return unmet;
        }
        let mut rivals = others().filter(|(_, other)| {
            world.nodes[other.edge].is_cut_off == world.nodes[edge].is_cut_off
        });
        let meets =
            |other: usize| self.is_allowed(world, other, room) && are_connected(world, edge, other);
        if !stream.live {
            let is_free = rivals.all(|(_, other)| other.identity == stream.identity);
            unmet.extend(is_free.then_some(Duty::Start(at)));
        } else if let Some((number, other)) = rivals.next() {
            unmet.extend(meets(other.edge).then_some(Duty::Yield(at, number)));
        } else {
            for (number, viewer) in world.viewers.iter().enumerate() {
                let (seen, ends) = (&viewer.seen, [edge, viewer.node]);
                let is_due = !viewer.has_left
                    && seen.track.room == *room
                    && meets(viewer.node)
                    && ends
                        .iter()
                        .all(|end| is_within_residency(world, *end, room));
                let is_fed = seen.track.generation == stream.generation
                    && seen
                        .last_frame
                        .is_some_and(|last| world.now < last + MAX_GAP);
                unmet.extend((is_due && !is_fed).then_some(Duty::Feed(at, number)));
            }
        }
        unmet
    }

    /// Whether an edge must admit a room's users.
    fn is_allowed(&self, world: &World, edge: usize, room: &RoomName) -> bool {
        let has_snapshot =
            world.now + EXPIRES_EARLY < self.expiry(world, edge) && has_relay(world, edge);
        world.runs(edge)
            && is_within_residency(world, edge, room)
            && (is_led(world, edge) || has_snapshot)
    }

    fn is_forbidden(&self, world: &World, stream: &PublishedStream) -> bool {
        let (room, edge) = (&stream.room, stream.edge);
        let is_in_reach = is_within_residency(world, edge, room) || self.reported.contains(room);
        !world.may_carry(edge, room)
            || !is_in_reach
            || self.expiry(world, edge) + EXPIRES_LATE < stream.since
    }

    fn expiry(&self, world: &World, edge: usize) -> Time {
        self.last_led.get(&edge).copied().unwrap_or_default() + world.setup.snapshot_max_age
    }
}

/// [`Invariant::OneLog`].
fn check_one_log(world: &World) {
    let mut groups = BTreeMap::new();
    for node in world.nodes.iter().filter(|node| node.core.is_some()) {
        for room in node.watches.keys() {
            if let Some(state) = node.rooms.get(room).filter(|state| state.group != 0) {
                let first = *groups.entry((room, state.moved)).or_insert(state.group);
                holds!(
                    Invariant::OneLog,
                    first == state.group,
                    "{room} is in groups {first} and {}",
                    state.group
                );
            }
        }
    }
}

fn stored(world: &World, stream: &PublishedStream) -> Option<Generation> {
    let key = Key::Stream(stream.room.clone(), stream.name.clone()).to_string();
    let entries = world.control_plane.engine.read(&key, None).ok()?.entries;
    let stored: resource::Stream = longspan_store::decode(&entries.first()?.value)?;
    Some(stored.generation)
}

fn country(world: &World, node: usize) -> &String {
    &world.layout.nodes[node].country
}

fn is_led(world: &World, edge: usize) -> bool {
    world.is_led() && !world.nodes[edge].is_cut_off
}

fn is_within_residency(world: &World, edge: usize, room: &RoomName) -> bool {
    let policy = world.policy(room);
    policy.is_none_or(|(_, policy)| policy.class.residency.contains(country(world, edge)))
}

/// The relays of its country to which a node has a working link.
fn domestic_relays(world: &World, node: usize) -> impl Iterator<Item = usize> {
    (0..world.layout.relays).filter(move |relay| {
        let is_open = world
            .link_of(node, *relay)
            .is_some_and(|link| world.is_open(link));
        is_open && world.runs(*relay) && country(world, *relay) == country(world, node)
    })
}

fn has_relay(world: &World, edge: usize) -> bool {
    domestic_relays(world, edge).next().is_some()
}

fn are_connected(world: &World, a: usize, b: usize) -> bool {
    match country(world, a) == country(world, b) {
        true => domestic_relays(world, a)
            .any(|relay| domestic_relays(world, b).any(|other| other == relay)),
        false => [a, b]
            .iter()
            .all(|edge| !world.nodes[*edge].is_cut_off && has_relay(world, *edge)),
    }
}
