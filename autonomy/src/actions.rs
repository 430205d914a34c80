//! The room actions that a node holds until a controller has recorded them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use longspan_proto::{
    control::RoomAction,
    ids::RoomName,
    share::{self, Tally},
    time::Time,
};
use prost::Message;

use crate::rooms;

/// The size of all actions, of which each tenant gets a share. An action has about 150 bytes. A further one is refused.
const MAX_BYTES: usize = 16 << 20;
/// The same for one room, whose actions must fit into one message of a call.
const MAX_ROOM_BYTES: usize = 512 << 10;
/// A controller records a delivery within the timeout of one request: its rooms at once, and each room's actions in order.
const BATCH: usize = 256;
const ROOM_BATCH: usize = 16;
/// An edge whose user waits delivers an action at once. So all others wait for this long, and gather further ones.
const GATHER: Duration = Duration::from_secs(1);
/// A recorded action is enforced for this long, until its result has arrived with the room's settings.
const OVERLAP: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Actions {
    /// The oldest first.
    by_room: BTreeMap<RoomName, Vec<Held>>,
    bytes: Tally,
    /// The IDs in the delivery that is in flight.
    in_flight: Option<BTreeSet<String>>,
    /// Rooms take turns, so that one whose actions fail holds up no other.
    last_room: Option<RoomName>,
    /// After a failure the next room is tried alone.
    has_failed: bool,
    next_delivery: Time,
    due: Option<Time>,
}

#[derive(Debug)]
struct Held {
    action: RoomAction,
    /// Set once it is recorded.
    until: Option<Time>,
}

impl Actions {
    /// Returns its room if it is new.
    pub fn insert(&mut self, now: Time, action: RoomAction) -> Result<Option<RoomName>, String> {
        let room = rooms::name(&action.tenant, &action.room).ok_or("invalid room name")?;
        if self.of(&room).any(|held| held.id == action.id) {
            return Ok(None);
        }
        let in_room: usize = self
            .of(&room)
            .chain([&action])
            .map(Message::encoded_len)
            .sum();
        if in_room > MAX_ROOM_BYTES
            || !share::admits(MAX_BYTES, self.bytes.total(), true, || {
                self.bytes.of(&room.tenant)
            })
        {
            return Err("too many changes are waiting for a controller".into());
        }
        self.bytes.add(&room.tenant, action.encoded_len());
        let all = self.by_room.entry(room.clone()).or_default();
        let at = all.partition_point(|held| held.action.at_ms <= action.at_ms);
        all.insert(
            at,
            Held {
                action,
                until: None,
            },
        );
        self.wake(now + GATHER);
        Ok(Some(room))
    }

    pub fn of(&self, room: &RoomName) -> impl Iterator<Item = &RoomAction> + use<'_> {
        self.by_room
            .get(room)
            .into_iter()
            .flatten()
            .map(|held| &held.action)
    }

    pub fn all(&self) -> impl Iterator<Item = &RoomAction> {
        self.by_room.values().flatten().map(|held| &held.action)
    }

    pub fn unrecorded(&self) -> impl Iterator<Item = &RoomAction> {
        self.by_room.values().flat_map(|all| unrecorded(all))
    }

    /// A controller has recorded these, and sends their results.
    pub fn set_recorded(&mut self, now: Time, ids: &BTreeSet<String>) {
        for held in self
            .by_room
            .values_mut()
            .flatten()
            .filter(|held| ids.contains(&held.action.id))
        {
            held.until = Some(now + OVERLAP);
        }
    }

    /// The next delivery of one room.
    pub fn unrecorded_of(&self, room: &RoomName) -> impl Iterator<Item = &RoomAction> {
        self.by_room
            .get(room)
            .into_iter()
            .flat_map(|all| unrecorded(all))
            .take(ROOM_BATCH)
    }

    /// When [`expire`](Self::expire) and [`next_delivery`](Self::next_delivery) are to be called, given a controller.
    pub fn due(&self) -> Option<Time> {
        self.due
    }

    /// Drops recorded actions, and returns their rooms.
    pub fn expire(&mut self, now: Time) -> BTreeSet<RoomName> {
        let mut changed = BTreeSet::new();
        self.by_room.retain(|room, all| {
            for held in all.extract_if(.., |held| held.until.is_some_and(|until| until <= now)) {
                self.bytes.remove(&room.tenant, held.action.encoded_len());
                changed.insert(room.clone());
            }
            !all.is_empty()
        });
        self.due = (!self.by_room.is_empty()).then_some(now + RETRY);
        changed
    }

    pub fn next_delivery(&mut self, now: Time) -> Option<Vec<RoomAction>> {
        if self.in_flight.is_some() || now < self.next_delivery {
            return None;
        }
        let last = self.last_room.take();
        let is_later = |(room, _): &(&RoomName, _)| Some(*room) > last.as_ref();
        let rooms = || {
            self.by_room
                .iter()
                .filter(|(_, all)| unrecorded(all).next().is_some())
        };
        let mut batch = Vec::new();
        for (room, all) in rooms()
            .filter(is_later)
            .chain(rooms().filter(|it| !is_later(it)))
        {
            batch.extend(unrecorded(all).take(ROOM_BATCH).cloned());
            self.last_room = Some(room.clone());
            if self.has_failed || batch.len() >= BATCH {
                break;
            }
        }
        if batch.is_empty() {
            return None;
        }
        self.in_flight = Some(batch.iter().map(|action| action.id.clone()).collect());
        Some(batch)
    }

    pub fn delivered(&mut self, now: Time, is_recorded: bool) {
        let ids = self
            .in_flight
            .take()
            .filter(|_| is_recorded)
            .unwrap_or_default();
        self.set_recorded(now, &ids);
        self.has_failed = !is_recorded;
        self.next_delivery = if is_recorded { now } else { now + RETRY };
        self.wake(self.next_delivery);
    }

    fn wake(&mut self, at: Time) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

fn unrecorded(all: &[Held]) -> impl Iterator<Item = &RoomAction> {
    all.iter()
        .filter(|held| held.until.is_none())
        .map(|held| &held.action)
}
