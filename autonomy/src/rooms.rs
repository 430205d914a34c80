//! The rooms this node watches, and their state from the controllers and registries.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    control,
    ids::{Generation, Room, RoomName, Stream, Tenant, TrackId},
    wire::{ticket::Terms, transfer::TransferTarget},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use crate::overlay::Overlay;

/// The tickets of a room's current policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoomTickets {
    /// For the tracks of its streams.
    pub media: Bytes,
    /// For the tracks of its messages, and for calls.
    pub messages: Bytes,
}

impl RoomTickets {
    /// The ticket for one of the room's tracks.
    pub fn of(&self, track: &TrackId) -> &Bytes {
        match track.stream == Stream::room() {
            true => &self.messages,
            false => &self.media,
        }
    }
}

/// The state of a room; `None` until a controller or a registry has sent it.
pub type RoomView = watch::Receiver<Option<Arc<control::RoomState>>>;

#[derive(Default)]
struct Entry {
    /// What the controller has sent.
    sent: Option<Arc<control::RoomState>>,
    /// A control that came while the controller withheld the room's state, as a new leader does.
    confirmed: Option<control::Confirm>,
    overlay: Overlay,
    /// The last transfer of its log that a group has announced.
    transfer: Option<TransferTarget>,
    /// The result of those four.
    state: watch::Sender<Option<Arc<control::RoomState>>>,
    /// Signed tickets, each with the unsigned one whose place it takes.
    tickets: Vec<control::RoomTicket>,
    /// (viewers, members) by watch.
    counts: HashMap<u64, (u32, u32)>,
}

#[derive(Default)]
struct State {
    rooms: HashMap<RoomName, Entry>,
    /// At a relay: the tickets for the messages of rooms in its placement groups.
    hosted: HashMap<RoomName, Bytes>,
    next_watch: u64,
    /// Rooms with changes that the controller does not know: watched, left, or with other counts.
    dirty: BTreeSet<RoomName>,
    /// Rooms that were watched, left or sent since [`Rooms::take_touched`].
    touched: BTreeSet<RoomName>,
}

/// The watched rooms.
#[derive(Default)]
pub struct Rooms {
    state: Mutex<State>,
    /// There are changes for the controller.
    pub changed: Notify,
    /// [`Autonomy`](crate::Autonomy) may have outputs.
    pub touched: Notify,
}

/// A change to send to the controller.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    /// A room is watched, or its counts have changed.
    Watch {
        /// The room.
        room: RoomName,
        /// Its viewers at this node.
        viewers: u32,
        /// Its members at this node.
        members: u32,
    },
    /// A room is no longer watched.
    Unwatch(RoomName),
}

impl Rooms {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn mark_dirty(&self, state: &mut State, room: &RoomName) {
        state.dirty.insert(room.clone());
        self.changed.notify_one();
    }

    fn touch(&self, state: &mut State, room: &RoomName) {
        state.touched.insert(room.clone());
        self.touched.notify_one();
    }

    pub(crate) fn take_touched(&self) -> BTreeSet<RoomName> {
        std::mem::take(&mut self.lock().touched)
    }

    /// Changes since the last call. Counts of rooms in `hold` wait.
    pub fn take_changes(&self, hold: &BTreeSet<RoomName>) -> Vec<Change> {
        let mut state = self.lock();
        let dirty = std::mem::take(&mut state.dirty);
        let mut changes = Vec::new();
        for room in dirty {
            let watched = state.rooms.contains_key(&room);
            if watched && hold.contains(&room) {
                state.dirty.insert(room);
                continue;
            }
            changes.push(state.change(room));
        }
        changes
    }

    /// All watched rooms, for a new session.
    pub fn all(&self) -> Vec<Change> {
        let mut state = self.lock();
        state.dirty.clear();
        let rooms: BTreeSet<RoomName> = state.rooms.keys().cloned().collect();
        rooms.into_iter().map(|room| state.change(room)).collect()
    }

    /// Takes a room's state from the controller, unless it is older than the one held. The group that keeps the room's
    /// log is not taken from it if a group itself has announced a later transfer ([`Rooms::moved`]).
    pub fn update(&self, mut new: control::RoomState) {
        let (Ok(tenant), Ok(room)) = (Tenant::new(&new.tenant), Room::new(&new.room)) else {
            tracing::warn!(
                told.tenant = new.tenant,
                told.room = new.room,
                "invalid room name from the controller"
            );
            return;
        };
        let (name, mut state) = (RoomName { tenant, room }, self.lock());
        let Some(entry) = state.rooms.get_mut(&name) else {
            return;
        };
        if let Some(held) = &entry.sent {
            if held.revision > new.revision {
                return;
            }
            if held.moved > new.moved {
                (new.group, new.moved) = (held.group, held.moved);
                new.members.clone_from(&held.members);
            }
        }
        entry.confirmed.take_if(|it| it.revision <= new.revision);
        entry.sent = Some(Arc::new(new));
        entry.publish(false);
        self.touch(&mut state, &name);
    }

    /// Returns whether that is a change for the room's users.
    pub(crate) fn set_overlay(&self, room: &RoomName, overlay: Overlay) -> bool {
        let mut state = self.lock();
        let entry = state
            .rooms
            .get_mut(room)
            .filter(|entry| entry.overlay != overlay);
        entry.is_some_and(|entry| {
            let is_news = (&overlay.actions, overlay.overruled)
                != (&entry.overlay.actions, entry.overlay.overruled);
            entry.overlay = overlay;
            entry.publish(is_news)
        })
    }

    /// Whether this node serves a room.
    pub fn is_watched(&self, room: &RoomName) -> bool {
        self.lock().rooms.contains_key(room)
    }

    /// The actions that apply to a watched room, the oldest first.
    pub fn actions(&self, room: &RoomName) -> Vec<control::RoomAction> {
        self.lock()
            .rooms
            .get(room)
            .map_or_else(Vec::new, |entry| entry.overlay.actions.clone())
    }

    /// The state of a watched room as the controller has sent it.
    pub fn sent(&self, room: &RoomName) -> Option<Arc<control::RoomState>> {
        self.lock().rooms.get(room)?.sent.clone()
    }

    /// The state of a watched room, once it has arrived.
    pub fn get(&self, room: &RoomName) -> Option<Arc<control::RoomState>> {
        self.lock().rooms.get(room)?.state.borrow().clone()
    }

    /// The states of all watched rooms.
    pub fn states(&self) -> Vec<(RoomName, Arc<control::RoomState>)> {
        let state = self.lock();
        let rooms = state.rooms.iter();
        rooms
            .filter_map(|(name, entry)| Some((name.clone(), entry.state.borrow().clone()?)))
            .collect()
    }

    /// Takes a room's control ahead of its state, which the controller may defer.
    pub fn set_control(&self, confirm: control::Confirm) {
        let (Ok(tenant), Ok(room)) = (Tenant::new(&confirm.tenant), Room::new(&confirm.room))
        else {
            return;
        };
        let name = RoomName { tenant, room };
        if let Some(held) = self.sent(&name) {
            self.update(control::RoomState {
                revision: confirm.revision,
                control: confirm.control,
                digest: 0,
                ..control::RoomState::clone(&held)
            });
        } else if let Some(entry) = self.lock().rooms.get_mut(&name) {
            entry.confirmed = Some(confirm);
            entry.publish(false);
        }
    }

    /// The group that kept a room's log announced that it was transferred to another group.
    pub fn moved(&self, room: &RoomName, moved: &TransferTarget) {
        if let Some(entry) = self.lock().rooms.get_mut(room)
            && entry
                .state
                .borrow()
                .as_ref()
                .is_some_and(|known| known.moved < moved.transfer_id)
        {
            entry.transfer = Some(moved.clone());
            entry.publish(false);
        }
    }

    /// Takes a signed ticket for a room that is watched.
    pub fn give(&self, given: control::RoomTicket) {
        let (Ok(tenant), Ok(room)) = (Tenant::new(&given.tenant), Room::new(&given.room)) else {
            return;
        };
        if let Some(entry) = self.lock().rooms.get_mut(&RoomName { tenant, room }) {
            // Each version of a policy has its own tickets. The last one's are used until the room's state arrives.
            let version = |ticket: &Bytes| Terms::read(ticket).map_or(0, |terms| terms.version);
            let held = entry.state.borrow().clone();
            let oldest = held.map_or(0, |held| version(&held.messages_ticket));
            entry.tickets.retain(|control::RoomTicket { terms, .. }| {
                *terms != given.terms && !(1..oldest).contains(&version(terms))
            });
            entry.tickets.push(given);
        }
    }

    /// The signed ticket in whose place an unsigned one stands, or that one itself.
    pub fn ticket(&self, room: &RoomName, unsigned: Bytes) -> Bytes {
        let state = self.lock();
        let given = state
            .rooms
            .get(room)
            .map_or(&[][..], |entry| &entry.tickets);
        let signed = given.iter().find(|it| it.terms == unsigned);
        signed.map_or(unsigned, |it| it.ticket.clone())
    }

    /// The tickets of a room's current policy; none: this node knows of no policy that applies to running tracks.
    pub fn policy(&self, room: &RoomName) -> Option<RoomTickets> {
        let state = self.lock();
        let watched = state.rooms.get(room);
        let watched = watched.and_then(|entry| entry.state.borrow().clone());
        let (media, messages) = match watched {
            Some(it) => (it.media_ticket.clone(), it.messages_ticket.clone()),
            None => (Bytes::new(), state.hosted.get(room)?.clone()),
        };
        drop(state);
        (!messages.is_empty()).then(|| RoomTickets {
            media: self.ticket(room, media),
            messages: self.ticket(room, messages),
        })
    }

    /// Takes the policies of the rooms in this relay's placement groups. Returns the rooms with a new ticket.
    pub fn set_hosted(&self, policies: &control::Policies) -> Vec<RoomName> {
        let with_ticket = policies.policies.iter().filter(|it| !it.ticket.is_empty());
        let hosted: HashMap<RoomName, Bytes> = with_ticket
            .filter_map(|it| Some((name(&it.tenant, &it.room)?, it.ticket.clone())))
            .collect();
        let mut state = self.lock();
        let before = std::mem::replace(&mut state.hosted, hosted);
        let hosted = state.hosted.iter();
        let changed = hosted.filter(|(room, ticket)| before.get(*room) != Some(*ticket));
        changed.map(|(room, _)| room.clone()).collect()
    }

    /// The digest of a room's state, and when the first of its tickets expires.
    pub fn held(&self, room: &RoomName) -> Option<(u64, u64)> {
        let state = self.lock();
        let entry = state.rooms.get(room)?;
        let digest = entry.sent.as_ref()?.digest;
        let expires = entry.tickets.iter().map(|it| it.expires).min();
        Some((digest, expires.unwrap_or(0)))
    }

    /// The highest generation and the highest revision of all rooms.
    pub fn highest(&self) -> (u64, u64) {
        let state = self.lock();
        let seen = state.rooms.values().filter_map(|entry| {
            let held = entry.sent.as_ref()?;
            let generation = held.streams.iter().map(|s| s.generation).max();
            Some((generation.unwrap_or(0), held.revision))
        });
        seen.fold((0, 0), |a, b| (a.0.max(b.0), a.1.max(b.1)))
    }

    /// The number of watched rooms.
    pub fn count(&self) -> usize {
        self.lock().rooms.len()
    }
}

/// A room's name in a controller's message.
pub fn name(tenant: &str, room: &str) -> Option<RoomName> {
    Some(RoomName {
        tenant: Tenant::new(tenant).ok()?,
        room: Room::new(room).ok()?,
    })
}

impl Entry {
    /// Returns whether it has notified the room's users: if the state has changed, or `is_news`.
    fn publish(&self, is_news: bool) -> bool {
        let Some(mut new) = self
            .overlay
            .apply(self.sent.as_deref(), self.confirmed.as_ref())
        else {
            return false;
        };
        if let Some(moved) = self
            .transfer
            .as_ref()
            .filter(|moved| new.moved < moved.transfer_id)
        {
            (new.group, new.moved) = (moved.group, moved.transfer_id);
            new.members = moved.nodes.iter().map(ToString::to_string).collect();
        }
        let new = self
            .sent
            .clone()
            .filter(|sent| **sent == new)
            .unwrap_or_else(|| Arc::new(new));
        self.state
            .send_if_modified(|held| held.replace(new) != *held || is_news)
    }
}

impl State {
    fn change(&self, room: RoomName) -> Change {
        match self.rooms.get(&room) {
            None => Change::Unwatch(room),
            Some(entry) => {
                let sum = |of: fn(&(u32, u32)) -> u32| {
                    entry.counts.values().map(of).fold(0, u32::saturating_add)
                };
                Change::Watch {
                    viewers: sum(|c| c.0),
                    members: sum(|c| c.1),
                    room,
                }
            }
        }
    }
}

/// While one exists, the controller sends the room's state to this node.
pub struct RoomWatch {
    rooms: Arc<Rooms>,
    room: RoomName,
    id: u64,
    view: RoomView,
}

impl RoomWatch {
    /// Begins to watch a room.
    pub fn new(rooms: Arc<Rooms>, room: RoomName) -> RoomWatch {
        let mut state = rooms.lock();
        state.next_watch += 1;
        let id = state.next_watch;
        let entry = state.rooms.entry(room.clone()).or_default();
        let first = entry.counts.is_empty();
        entry.counts.insert(id, (0, 0));
        let view = entry.state.subscribe();
        if first {
            rooms.mark_dirty(&mut state, &room);
            rooms.touch(&mut state, &room);
        }
        drop(state);
        RoomWatch {
            rooms,
            room,
            id,
            view,
        }
    }

    /// Which room.
    pub fn room(&self) -> &RoomName {
        &self.room
    }

    /// Its state, kept while no controller can be reached.
    pub fn state(&self) -> RoomView {
        self.view.clone()
    }

    /// Sets how many viewers and members this watch stands for. The controller gets the sum over all watches of a room, at
    /// most once a second.
    pub fn set_counts(&self, viewers: u32, members: u32) {
        let mut state = self.rooms.lock();
        let Some(entry) = state.rooms.get_mut(&self.room) else {
            return;
        };
        if entry.counts.insert(self.id, (viewers, members)) != Some((viewers, members)) {
            self.rooms.mark_dirty(&mut state, &self.room);
        }
    }
}

impl Drop for RoomWatch {
    fn drop(&mut self) {
        let mut state = self.rooms.lock();
        let Some(entry) = state.rooms.get_mut(&self.room) else {
            return;
        };
        let counted = entry.counts.remove(&self.id) != Some((0, 0));
        let last = entry.counts.is_empty();
        if last {
            state.rooms.remove(&self.room);
            self.rooms.touch(&mut state, &self.room);
        }
        if last || counted {
            self.rooms.mark_dirty(&mut state, &self.room);
        }
    }
}

/// How long the controllers may omit a published stream before it is claimed again. They have lost it (the lease expired
/// while no controller was reachable), or their update is still on its way.
pub const FORGOTTEN_AFTER: Duration = Duration::from_secs(3);

/// A stream that was granted to a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    /// The fencing number; part of the tracks' identity.
    pub generation: Generation,
    /// The HLS media sequence number of group 0.
    pub hls_base: u64,
    /// The generation before it, as far as that is known.
    pub previous: Generation,
}

/// Why a claim failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// Another identity holds it.
    #[error("{message}")]
    Held {
        /// The controller's message.
        message: String,
    },
    /// The controller refuses for another reason; trying again will not help.
    #[error("{message}")]
    Refused {
        /// The controller's message.
        message: String,
    },
    /// No controller answers. Running streams go on.
    #[error("the control plane is unreachable: {0}")]
    Unavailable(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room() -> RoomName {
        RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new("math").unwrap(),
        }
    }

    #[test]
    fn counts_of_one_room_are_summed() {
        let rooms = Arc::new(Rooms::default());
        let none = BTreeSet::new();
        let a = RoomWatch::new(rooms.clone(), room());
        let b = RoomWatch::new(rooms.clone(), room());
        a.set_counts(2, 1);
        b.set_counts(3, 0);
        assert_eq!(
            rooms.take_changes(&none),
            [Change::Watch {
                room: room(),
                viewers: 5,
                members: 1
            }]
        );
        assert!(rooms.take_changes(&none).is_empty());
        drop(a);
        assert_eq!(
            rooms.take_changes(&none),
            [Change::Watch {
                room: room(),
                viewers: 3,
                members: 0
            }]
        );
        drop(b);
        assert_eq!(rooms.take_changes(&none), [Change::Unwatch(room())]);
    }

    #[test]
    fn counts_wait_while_held_back_but_leaving_does_not() {
        let rooms = Arc::new(Rooms::default());
        let hold = BTreeSet::from([room()]);
        let watch = RoomWatch::new(rooms.clone(), room());
        assert!(rooms.take_changes(&hold).is_empty());
        drop(watch);
        assert_eq!(rooms.take_changes(&hold), [Change::Unwatch(room())]);
    }

    #[test]
    fn an_older_revision_is_ignored() {
        let rooms = Arc::new(Rooms::default());
        let watch = RoomWatch::new(rooms.clone(), room());
        let state_of = |revision| control::RoomState {
            tenant: "default".into(),
            room: "math".into(),
            revision,
            ..Default::default()
        };
        rooms.update(state_of(5));
        rooms.update(state_of(4));
        assert_eq!(watch.state().borrow().as_ref().unwrap().revision, 5);
    }

    #[test]
    fn a_confirmed_control_applies_to_a_room_that_only_registries_have_sent() {
        let rooms = Arc::new(Rooms::default());
        let watch = RoomWatch::new(rooms.clone(), room());
        let show = |revision| {
            let settings = Some(control::RoomState {
                revision,
                ..Default::default()
            });
            rooms.set_overlay(
                &room(),
                Overlay {
                    settings,
                    ..Overlay::default()
                },
            );
            watch.state().borrow().clone().unwrap().control.clone()
        };
        assert_eq!(show(4), None);
        let control = Some(control::RoomControl {
            ended_ms: 1,
            ..Default::default()
        });
        rooms.set_control(control::Confirm {
            tenant: "default".into(),
            room: "math".into(),
            revision: 6,
            control: control.clone(),
        });
        assert_eq!(
            [show(4), show(5), show(6)],
            [control.clone(), control, None]
        );
    }

    #[test]
    fn the_later_transfer_of_a_room_counts() {
        let rooms = Arc::new(Rooms::default());
        let watch = RoomWatch::new(rooms.clone(), room());
        let state_of = |revision, group, moved| control::RoomState {
            tenant: "default".into(),
            room: "math".into(),
            revision,
            group,
            moved,
            edges: vec![format!("edge-{revision}")],
            ..Default::default()
        };
        let moved = |transfer_id, group| TransferTarget {
            transfer_id,
            group,
            nodes: vec!["relay-9".parse().unwrap()],
        };
        let now = || {
            let state = watch.state().borrow().clone().unwrap();
            (state.group, state.moved, state.edges[0].clone())
        };
        rooms.moved(&room(), &moved(3, 9));
        assert!(watch.state().borrow().is_none(), "its state is unknown");
        rooms.update(state_of(5, 1, 0));
        rooms.moved(&room(), &moved(3, 9));
        assert_eq!(now(), (9, 3, "edge-5".into()));
        let members = watch.state().borrow().as_ref().unwrap().members.clone();
        assert_eq!(members, ["relay-9"]);
        // The controllers do not know of the transfer yet; the rest of their state counts.
        rooms.update(state_of(6, 1, 0));
        assert_eq!(now(), (9, 3, "edge-6".into()));
        // They do, and know of one more.
        rooms.update(state_of(7, 2, 4));
        rooms.moved(&room(), &moved(3, 9));
        assert_eq!(now(), (2, 4, "edge-7".into()));
    }
}
