//! An edge's side: registers its rooms, and completes their states with the answers and with its own claims.

mod choice;
mod claims;
mod room;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_proto::{
    control::{
        ClaimReply, HeldStream, RegisteredRoom, Registration, RoomAction, UnwatchRoom,
        to_registry::Message,
    },
    ids::{Generation, NodeId, RoomName, Stream},
    time::Time,
    wire::{Role, ticket::Terms},
};
use longspan_topology::routes::Routes;

use self::{
    choice::{Candidates, is_allowed},
    claims::Claims,
    room::Room,
};
use super::{
    attachments::Attachments,
    context::Context,
    io::{Audience, Claimant, Output},
};
use crate::rooms::{self, Claim, ClaimError, RoomWatch, Rooms};

#[derive(Default)]
pub(super) struct Edge {
    pub watched: Arc<Rooms>,
    pub attachments: Attachments,
    /// The registries that are called, and those that have accepted.
    pub called: BTreeSet<NodeId>,
    pub reached: BTreeSet<NodeId>,
    candidates: Candidates,
    rooms: BTreeMap<RoomName, Room>,
    claims: BTreeMap<RoomName, Claims>,
    /// When rooms are reviewed.
    due: BTreeSet<(Time, RoomName)>,
}

impl Edge {
    pub fn new(watched: Arc<Rooms>) -> Edge {
        Edge {
            watched,
            ..Edge::default()
        }
    }

    pub fn choose_registries(&mut self, cx: &mut Context) {
        let candidates = Candidates::new(cx, cx.contact.is_wide(cx.now.time));
        if candidates.all() != self.called {
            self.called = candidates.all();
            self.reached
                .retain(|registry| self.called.contains(registry));
            cx.outputs
                .push_back(Output::Registries(self.called.iter().cloned().collect()));
        }
        if std::mem::replace(&mut self.candidates, candidates) != self.candidates {
            self.all_changed();
        }
    }

    pub fn paths(&self, cx: &Context, routes: &Routes, to: &NodeId) -> Vec<Vec<NodeId>> {
        self.candidates.paths(cx, routes, to)
    }

    pub fn near(&self, key: &str) -> Vec<NodeId> {
        self.candidates.near(key, &self.reached)
    }

    pub fn set_reached(&mut self, cx: &mut Context, registry: NodeId, is_reached: bool) {
        self.reached.remove(&registry);
        for room in self.rooms.values_mut() {
            room.registries.remove(&registry);
        }
        if is_reached && self.called.contains(&registry) {
            if cx.is_domestic(&registry) {
                cx.outputs.extend(
                    cx.actions
                        .unrecorded()
                        .map(|action| send(&registry, Message::Action(action.clone()))),
                );
            }
            self.reached.insert(registry);
        }
        self.all_changed();
    }

    pub fn answered(&mut self, cx: &Context, registry: &NodeId, answer: RegisteredRoom) {
        if let Some(name) = rooms::name(&answer.tenant, &answer.room)
            && let Some(room) = self.rooms.get_mut(&name)
        {
            room.answered(cx.now.time, registry, answer);
            self.changed(name);
        }
    }

    /// Sends a new action to all registries that may have it. Any of them can become the room's: a foreign one does for an edge
    /// whose own country has no relay left.
    pub fn acted(&mut self, cx: &mut Context, name: RoomName, action: &RoomAction) {
        let (terms, is_known) = (self.terms(&name), self.watched.get(&name).is_some());
        for registry in &self.reached {
            if cx.is_domestic(registry) || (is_known && is_allowed(cx, &terms, registry)) {
                cx.outputs
                    .push_back(send(registry, Message::Action(action.clone())));
            }
        }
        self.review(cx, &name);
    }

    /// See [`Autonomy::audience`](super::Autonomy::audience).
    pub fn audience(&self, cx: &Context, name: &RoomName, is_removal: bool) -> Audience {
        let (state, mut audience) = (
            self.watched.get(name).unwrap_or_default(),
            Audience::default(),
        );
        audience
            .asked
            .extend(state.edges.iter().flat_map(|it| NodeId::new(it)));
        audience.asked.insert(cx.me.clone());
        let is_split = self.reached.is_empty()
            || self
                .called
                .difference(&self.reached)
                .any(|it| cx.is_domestic(it));
        let admitting = cx.directory.nodes.values().filter(|it| {
            is_removal
                && it.role == Role::Edge
                && it.id != cx.me
                && (cx.directory.tenant_edges.get(&it.id))
                    .is_none_or(|it| it.tenant == state.tenant)
                && (state.residency.is_empty() || state.residency.contains(&it.country))
        });
        audience.has_unknown = is_removal && cx.directory.is_subset;
        // Only the relays of this country keep the action for edges that do not serve the room now.
        for id in admitting.map(|it| it.id.clone()) {
            match cx.is_domestic(&id) && (!is_split || audience.asked.contains(&id)) {
                true => audience.asked.insert(id),
                false => audience.out_of_contact.insert(id),
            };
        }
        audience
    }

    pub fn claim(&mut self, cx: &Context, id: u64, claimant: Claimant) {
        let name = claimant.room.clone();
        let watch = RoomWatch::new(self.watched.clone(), name.clone());
        self.claims
            .entry(name.clone())
            .or_default()
            .add(cx.now.time, id, claimant, watch);
        self.changed(name);
    }

    /// Takes the controller's answer to a claim; without one, cancels the claim.
    pub fn end_wait(
        &mut self,
        cx: &mut Context,
        id: u64,
        answer: Option<Result<ClaimReply, ClaimError>>,
    ) {
        if let Some((name, claims)) = self.claims.iter_mut().find(|(_, claims)| claims.has(id)) {
            let name = name.clone();
            match answer {
                Some(answer) => claims.answered(cx, self.rooms.get_mut(&name), id, answer),
                None => claims.remove(id),
            }
            self.review(cx, &name);
        }
    }

    pub fn release(
        &mut self,
        cx: &mut Context,
        name: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Option<bool> {
        let is_due = self.claims.get_mut(name)?.release(cx, stream, generation);
        self.review(cx, name);
        Some(is_due)
    }

    pub fn take_overruled(
        &mut self,
        name: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Option<Result<Claim, ClaimError>> {
        self.claims
            .get_mut(name)?
            .take_overruled(stream, generation)
    }

    pub fn recorded(&self) -> impl Iterator<Item = HeldStream> {
        self.claims.values().flat_map(Claims::recorded)
    }

    pub fn count_unrecorded(&self) -> usize {
        self.claims.values().map(Claims::count_unrecorded).sum()
    }

    /// See [`Autonomy::check_snapshot`](super::Autonomy::check_snapshot).
    pub fn check_snapshot(&self, cx: &Context, name: &RoomName) -> Result<(), String> {
        if !cx.snapshot.is_on() || self.watched.sent(name).is_some() {
            return Ok(());
        }
        let checked = self.rooms.get(name).and_then(|room| room.check(cx, None));
        checked.unwrap_or_else(|| cx.knowledge().check())
    }

    pub fn changed(&mut self, name: RoomName) {
        self.due.insert((Time::ZERO, name));
    }

    pub fn all_changed(&mut self) {
        let names = self.rooms.keys().chain(self.claims.keys());
        self.due
            .extend(names.map(|name| (Time::ZERO, name.clone())));
    }

    pub fn due(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub fn review_due(&mut self, cx: &mut Context) {
        for name in self.watched.take_touched() {
            self.changed(name);
        }
        while self.due().is_some_and(|due| due <= cx.now.time)
            && let Some((_, name)) = self.due.pop_first()
        {
            self.review(cx, &name);
        }
    }

    /// Brings a room's claims, registrations and state up to date.
    fn review(&mut self, cx: &mut Context, name: &RoomName) {
        let now = cx.now.time;
        let mut claims = self.claims.remove(name).unwrap_or_default();
        let mut room = self.rooms.remove(name).unwrap_or_else(|| Room::new(now));
        let before = room.own.clone();
        claims.send_releases(cx, name);
        if !self.watched.is_watched(name) {
            self.register(cx, name, &mut room, &before, Vec::new());
        } else {
            let mut registries = self.near(&name.to_string());
            let wide = self
                .candidates
                .wide(cx, name, &self.terms(name), &self.reached);
            room.update_settings(cx, &registries, &wide);
            self.update_state(cx, name, &mut room, &mut claims);
            if self.watched.get(name).is_some() {
                registries.extend(
                    self.candidates
                        .wide(cx, name, &self.terms(name), &self.reached),
                );
            }
            self.register(cx, name, &mut room, &before, registries);
            let next = room
                .deadlines()
                .chain(claims.deadlines())
                .filter(|at| *at > now)
                .min();
            self.due.extend(next.map(|at| (at, name.clone())));
            self.rooms.insert(name.clone(), room);
        }
        claims.send_releases(cx, name);
        if !claims.is_empty() {
            self.claims.insert(name.clone(), claims);
        }
    }

    fn update_state(
        &mut self,
        cx: &mut Context,
        name: &RoomName,
        room: &mut Room,
        claims: &mut Claims,
    ) {
        let sent = self.watched.sent(name);
        let sent = sent.as_deref();
        room.own.attached = cx.attached.iter().map(ToString::to_string).collect();
        // Each claim is decided on the state that the one before has left.
        loop {
            room.own.streams = claims.registered();
            room.update_edges(cx, sent);
            let state = claims
                .has_waiting()
                .then(|| room.overlay(cx, name, sent).apply(sent, None))
                .flatten();
            if !claims.decide_next(cx, room, sent, state.as_ref()) {
                claims.settle(cx, room);
                claims.propose(cx, room, sent);
                if room.own.streams == claims.registered() {
                    break;
                }
            }
        }
        for (edge, registration) in room.edges() {
            self.attachments.note(cx, edge, registration);
        }
        let mut overlay = room.overlay(cx, name, sent);
        overlay.proposed = claims
            .proposed()
            .map(|stream| (cx.me.to_string(), stream.to_string()))
            .collect();
        overlay.undecided = claims
            .undecided()
            .map(|it| (it.stream.clone(), it.generation))
            .collect();
        let policy = self.watched.policy(name);
        if self.watched.set_overlay(name, overlay) {
            // The choice of registries depends on the residency.
            if self.watched.policy(name) != policy {
                self.changed(name.clone());
            }
            cx.outputs.push_back(Output::Room(
                name.clone(),
                self.watched.policy(name) != policy,
            ));
        }
    }

    /// Registers a room with these registries, and with no others.
    fn register(
        &mut self,
        cx: &mut Context,
        name: &RoomName,
        room: &mut Room,
        before: &Registration,
        registries: Vec<NodeId>,
    ) {
        let names = || (name.tenant.to_string(), name.room.to_string());
        for (registry, answer) in room
            .registries
            .extract_if(.., |registry, _| !registries.contains(registry))
        {
            let (tenant, room) = names();
            if self.reached.contains(&registry) {
                cx.outputs.push_back(send(
                    &registry,
                    Message::Leave(UnwatchRoom { tenant, room }),
                ));
            }
            if answer.is_some() {
                self.changed(name.clone());
            }
        }
        for registry in BTreeSet::from_iter(registries) {
            let is_new = !room.registries.contains_key(&registry);
            if is_new || room.own != *before {
                let mut own = room.own.clone();
                (own.tenant, own.room) = names();
                cx.outputs
                    .push_back(send(&registry, Message::Register(own)));
            }
            let is_known = self.watched.get(name).is_some();
            if is_new
                && is_known
                && !cx.is_domestic(&registry)
                && is_allowed(cx, &self.terms(name), &registry)
            {
                cx.outputs.extend(
                    cx.actions
                        .of(name)
                        .map(|action| send(&registry, Message::Action(action.clone()))),
                );
            }
            room.registries.entry(registry).or_default();
        }
    }

    fn terms(&self, name: &RoomName) -> Terms {
        self.watched
            .get(name)
            .and_then(|state| Terms::read(&state.media_ticket).ok())
            .unwrap_or_default()
    }
}

fn send(registry: &NodeId, message: Message) -> Output {
    Output::ToRegistry(registry.clone(), message.into())
}
