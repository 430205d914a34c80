//! What a node knows and decides about rooms, with or without a controller (docs/decisions/autonomy.md). It does no I/O.
//!
//! Drain [`poll_output`](Autonomy::poll_output) after each call and after each change of [`Rooms`], and again at
//! [`poll_timeout`](Autonomy::poll_timeout).
//!
//! * [`rooms`]: the states that an edge's protocols read; `overlay`: what is added to the controller's; [`directory`]: the nodes.
//! * `snapshot`, `actions`: what every node stores; `contact`: how long it has been without a controller.
//! * `registry`: a relay's side; `edge`: an edge's side, with its claims; `attachments`: routes to other edges.

mod actions;
mod attachments;
mod contact;
mod context;
pub mod directory;
mod edge;
mod io;
mod overlay;
mod registry;
pub mod rooms;
mod snapshot;
mod status;

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use longspan_proto::{
    control::{Join, RoomAction, RoomControl},
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
    version::Version,
};
use longspan_room::{Details, Request};
use longspan_topology::routes::Routes;

use self::{
    actions::Actions, contact::Contact, context::Context, edge::Edge, registry::Registry,
    snapshot::Snapshot,
};
pub use self::{
    io::{Audience, Claimant, Input, Now, Output, Saved},
    snapshot::Knowledge,
    status::{AutonomyStatus, RoomStatus},
};
use crate::{
    directory::Directory,
    rooms::{Claim, ClaimError, Rooms},
};

/// See the [module](self).
pub struct Autonomy {
    cx: Context,
    edge: Edge,
    registry: Registry,
    /// When the contact with the controllers changes by itself.
    contact_due: Option<Time>,
}

impl Autonomy {
    /// For a process that has just started.
    pub fn new(now: Now, me: NodeId, rooms: Arc<Rooms>, saved: Saved) -> Autonomy {
        let mut actions = Actions::default();
        for action in saved.actions {
            // They were within the limits when they were saved.
            let _ = actions.insert(now.time, action);
        }
        let snapshot = saved
            .snapshot
            .map(|(whole, age)| Snapshot::restore(now.time, whole, age));
        Autonomy {
            cx: Context {
                me,
                now,
                contact: Contact::new(now.time),
                snapshot: snapshot.unwrap_or_default(),
                actions,
                directory: Arc::default(),
                attached: Vec::new(),
                outputs: Default::default(),
            },
            edge: Edge::new(rooms),
            registry: Registry::default(),
            contact_due: Some(now.time),
        }
    }

    /// Processes an input.
    pub fn handle(&mut self, now: Now, input: Input) {
        let Autonomy {
            cx, edge, registry, ..
        } = self;
        cx.now = now;
        match input {
            Input::Session(has_session) if has_session == cx.contact.has_session => {}
            Input::Session(has_session) => {
                cx.contact.set_session(now.time, has_session);
                cx.snapshot.end_session();
                self.contact_due = Some(now.time);
            }
            Input::RoundTrip(took) => cx.contact.measured(took),
            Input::Store(store) => {
                if cx.contact.set_store(now.time, store) {
                    self.contact_due = Some(now.time);
                }
            }
            Input::Snapshot(change) => {
                let before = cx.knowledge();
                if let Some(keys) = cx.snapshot.handle(now.time, change) {
                    cx.contact.is_confirmed = true;
                    registry.snapshot_changed(cx, &keys);
                    cx.outputs.push_back(Output::Save);
                    if before.check() != cx.knowledge().check() {
                        self.contact_due = Some(now.time);
                    }
                }
            }
            Input::Nodes(directory, attached) => {
                (cx.directory, cx.attached) = (directory, attached);
                edge.choose_registries(cx);
                if edge.attachments.expire(cx) {
                    edge.all_changed();
                }
            }
            Input::Recorded(is_recorded) => cx.actions.delivered(now.time, is_recorded),
            Input::Called(call, edge, tenant) => registry.called(cx, call, edge, tenant),
            Input::FromEdge(call, message) => {
                registry.handle(cx, call, message).unwrap_or_default()
            }
            Input::CallEnded(call) => registry.call_ended(cx, call),
            Input::Registry(registry, is_reached) => edge.set_reached(cx, registry, is_reached),
            Input::FromRegistry(registry, answer) => edge.answered(cx, &registry, *answer),
            Input::Claim(id, claimant) => edge.claim(cx, id, claimant),
            Input::Cancel(id) => edge.end_wait(cx, id, None),
            Input::Answered(id, answer) => edge.end_wait(cx, id, Some(answer)),
        }
    }

    /// Does what is due, and returns the next thing for the driver to do.
    pub fn poll_output(&mut self, now: Now) -> Option<Output> {
        if self.cx.outputs.is_empty() {
            self.cx.now = now;
            self.do_due();
        }
        self.cx.outputs.pop_front()
    }

    /// When [`poll_output`](Autonomy::poll_output) is due.
    pub fn poll_timeout(&self) -> Option<Time> {
        [
            self.contact_due,
            self.actions_due(),
            self.edge.due(),
            self.registry.due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Makes the action for a request of `actor` in a watched room, and [enforces](Self::act) it. `id` must be random.
    pub fn moderate(
        &mut self,
        now: Now,
        id: String,
        room: &RoomName,
        actor: &str,
        request: Request,
        reason: &str,
    ) -> Result<(), String> {
        let rooms = &self.edge.watched;
        let state = rooms
            .get(room)
            .ok_or_else(|| format!("the settings of room {room} are unknown"))?;
        // It comes after all that this edge knows, although other edges have other clocks.
        let acted_ms = rooms.actions(room).last().map_or(0, |it| it.at_ms);
        let last_ms = state
            .streams
            .iter()
            .map(|it| it.claimed_ms)
            .fold(acted_ms, u64::max);
        let action = RoomAction {
            id,
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            actor: actor.to_owned(),
            ..longspan_room::decide(
                state.control.as_ref().unwrap_or(&RoomControl::default()),
                request,
                Details::new(reason, state.revision),
                now.unix_ms.max(last_ms.saturating_add(1)),
            )
        };
        self.act(now, action)
    }

    /// The edges that have to confirm an action which no controller has recorded. `is_removal`: it must also hold at those
    /// that could still admit the room's users.
    pub fn audience(&self, room: &RoomName, is_removal: bool) -> Audience {
        self.edge.audience(&self.cx, room, is_removal)
    }

    /// Enforces an action that was decided at this edge, and passes it on.
    pub fn act(&mut self, now: Now, mut action: RoomAction) -> Result<(), String> {
        self.cx.now = now;
        // A teacher can still moderate a running class when the snapshot is too old.
        if !self.cx.snapshot.is_on() && !self.cx.contact.has_session {
            self.cx.knowledge().check()?;
        }
        action.edge = self.cx.me.to_string();
        if let Some(room) = self.cx.actions.insert(now.time, action.clone())? {
            self.cx.outputs.push_back(Output::Save);
            self.edge.acted(&mut self.cx, room, &action);
        }
        Ok(())
    }

    /// The action of a room that a user awaits; without one, the oldest that no controller has recorded.
    pub fn undelivered(&self, room: &RoomName, awaited: Option<&str>) -> Vec<RoomAction> {
        let actions = &self.cx.actions;
        match awaited {
            Some(id) => Vec::from_iter(actions.of(room).find(|it| it.id == id).cloned()),
            None => actions.unrecorded_of(room).cloned().collect(),
        }
    }

    /// A controller has recorded those. A new leader withholds their results, so they are then kept for the next delivery.
    pub fn delivered(&mut self, now: Now, ids: &BTreeSet<String>) {
        if self.cx.contact.is_confirmed {
            self.cx.actions.set_recorded(now.time, ids);
        }
    }

    /// Ends a claim. Returns whether the caller has to release it at the controller now; otherwise [`Output::Release`] follows if needed.
    /// `None`: the room has no claims here.
    pub fn release(
        &mut self,
        now: Now,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Option<bool> {
        self.cx.now = now;
        self.edge.release(&mut self.cx, room, stream, generation)
    }

    /// The controller's answer, if it has refused a generation that is in use or granted another. To be called when the room's state changes.
    pub fn take_overruled(
        &mut self,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Option<Result<Claim, ClaimError>> {
        self.edge.take_overruled(room, stream, generation)
    }

    /// Fails for a room that no controller has sent, and whose settings are out of reach or too old.
    pub fn check_snapshot(&mut self, now: Now, room: &RoomName) -> Result<(), String> {
        self.cx.now = now;
        self.edge.check_snapshot(&self.cx, room)
    }

    /// Refuses such a room once no controller's answer is expected.
    pub fn check_room(&mut self, now: Now, room: &RoomName) -> Result<(), String> {
        match self.cx.contact.is_cut_off(now.time) {
            true => self.check_snapshot(now, room),
            false => Ok(()),
        }
    }

    /// At a relay: whether an edge's unsigned ticket has the terms that the snapshot has for the room.
    pub fn admits(&self, room: &RoomName, ticket: &Bytes) -> bool {
        let settings = self.cx.snapshot.settings(room);
        self.cx.snapshot.is_on()
            && settings.is_ok_and(|it| [it.media_ticket, it.messages_ticket].contains(ticket))
    }

    /// At a relay: whether an edge's call is in use. A newer one of the same edge replaces it.
    pub fn has_call(&self, call: u64) -> bool {
        self.registry.has_call(call)
    }

    /// Adds what the node holds to the first message of a session.
    pub fn complete_join(&self, join: &mut Join) {
        let head = self.cx.snapshot.head();
        join.snapshot = head.digest;
        join.highest_revision = join.highest_revision.max(head.revision);
        join.streams.extend(self.edge.recorded());
    }

    /// What to keep on disk. The snapshot's entries are left out if it has the digest `saved`.
    pub fn saved(&self, now: Time, saved: Option<u64>) -> Saved {
        let mut whole = self.cx.snapshot.head();
        if saved != Some(whole.digest) {
            whole.entries = self.cx.snapshot.entries();
        }
        Saved {
            snapshot: self.knowledge(now).age.map(|age| (whole, age)),
            actions: self.cx.actions.all().cloned().collect(),
        }
    }

    /// How far the snapshot can be relied on.
    pub fn knowledge(&self, now: Time) -> Knowledge {
        self.cx.snapshot.knowledge(now)
    }

    /// The backbone's version according to the snapshot, whatever its age.
    pub fn backbone_version(&self) -> Version {
        Version::from_wire(self.cx.snapshot.head().backbone_version)
    }

    /// Whether there is a session with a leader that is near.
    pub fn should_wait_for_controller(&self) -> bool {
        self.cx.contact.has_session && !self.cx.contact.is_distant()
    }

    /// The registries to ask for the entry with this key.
    pub fn registries_for(&self, key: &str) -> Vec<NodeId> {
        self.edge.near(key)
    }

    /// The paths to try for the call to a registry.
    pub fn paths(&self, routes: &Routes, registry: &NodeId) -> Vec<Vec<NodeId>> {
        self.edge.paths(&self.cx, routes, registry)
    }

    /// The directory with the relays that other edges have attached to since.
    pub fn routing_directory(&mut self, directory: Arc<Directory>) -> Arc<Directory> {
        self.edge.attachments.complete(directory)
    }

    /// The actions that wait for a controller.
    pub fn count_unrecorded(&self) -> usize {
        self.cx.actions.unrecorded().count()
    }

    /// For operators.
    pub fn status(&mut self, now: Now) -> AutonomyStatus {
        self.cx.now = now;
        status::status(&self.cx, &self.edge, &self.registry)
    }

    fn actions_due(&self) -> Option<Time> {
        self.cx.actions.due().filter(|_| {
            self.cx.contact.is_confirmed
                || (self.cx.contact.has_session && !self.cx.snapshot.is_on())
        })
    }

    fn do_due(&mut self) {
        let now = self.cx.now.time;
        let are_actions_due = self.actions_due().is_some_and(|due| due <= now);
        let Autonomy {
            cx, edge, registry, ..
        } = self;
        if self.contact_due.is_some_and(|due| due <= now) {
            self.contact_due = cx.contact.next_change(now);
            edge.choose_registries(cx);
            edge.attachments.expire(cx);
            edge.all_changed();
        }
        if are_actions_due {
            let expired = cx.actions.expire(now);
            cx.outputs
                .extend((!expired.is_empty()).then_some(Output::Save));
            for room in expired {
                registry.changed(cx, &room);
                edge.changed(room);
            }
            cx.outputs
                .extend(cx.actions.next_delivery(now).map(Output::Record));
        }
        edge.review_due(cx);
        registry.send_due(cx);
    }
}

#[cfg(test)]
mod tests;
