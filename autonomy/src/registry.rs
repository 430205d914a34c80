//! A relay's registry: tells the edges of a room its settings, its actions, and each other's streams.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use longspan_proto::{
    control::{
        FoundEntry, FromRegistry, RegisteredRoom, Registration, RoomState, from_registry,
        to_registry,
    },
    ids::{Generation, NodeId, RoomName, Stream, Tenant},
    snapshot::ROOMS,
    time::Time,
    wire::call::MAX_CALL_MESSAGE,
};
use prost::Message;

use super::{context::Context, io::Output};
use crate::rooms;

/// The rooms of one edge. Further ones get no answer, and need a controller.
const MAX_ROOMS: usize = 65_536;
/// The same for a tenant's edge.
const MAX_TENANT_EDGE_ROOMS: usize = 1_024;
/// The size of a registration: some hundred streams. A larger one is ignored.
const MAX_REGISTRATION: usize = 64 << 10;
/// Each edge of a room gets all registrations, so changes of a room with more edges are gathered for some time per edge.
const SMALL_ROOM: usize = 8;
const DELAY_PER_EDGE: Duration = Duration::from_millis(2);
/// Each edge also gets all actions, of which a teacher who mutes a lecture makes hundreds.
const FEW_ACTIONS: usize = 8;
const MANY_ACTIONS: usize = 250;
const DELAY_PER_ACTION: Duration = Duration::from_millis(2);
/// How far the clock of a tenant's edge may be ahead.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Registry {
    callers: BTreeMap<u64, Caller>,
    /// Each room's registrations, by call.
    rooms: BTreeMap<RoomName, BTreeMap<u64, Registration>>,
    /// When changed rooms are sent.
    due: BTreeMap<RoomName, Time>,
    /// Rooms that were sent while the snapshot was not current.
    unconfirmed: BTreeSet<RoomName>,
}

struct Caller {
    edge: NodeId,
    tenant: Option<Tenant>,
    rooms: BTreeSet<RoomName>,
}

impl Registry {
    pub fn called(&mut self, cx: &Context, call: u64, edge: NodeId, tenant: Option<Tenant>) {
        if let Some((&earlier, _)) = self.callers.iter().find(|(_, caller)| caller.edge == edge) {
            self.call_ended(cx, earlier);
        }
        self.callers.insert(
            call,
            Caller {
                edge,
                tenant,
                rooms: BTreeSet::new(),
            },
        );
    }

    pub fn has_call(&self, call: u64) -> bool {
        self.callers.contains_key(&call)
    }

    pub fn call_ended(&mut self, cx: &Context, call: u64) {
        for room in self
            .callers
            .remove(&call)
            .into_iter()
            .flat_map(|caller| caller.rooms)
        {
            self.leave(cx, call, &room);
        }
    }

    /// `None`: the message is ignored.
    pub fn handle(
        &mut self,
        cx: &mut Context,
        call: u64,
        message: to_registry::Message,
    ) -> Option<()> {
        let caller = self.callers.get_mut(&call)?;
        let own = caller.tenant.clone();
        let name = |tenant: &str, room: &str| {
            rooms::name(tenant, room)
                .filter(|room| own.as_ref().is_none_or(|own| *own == room.tenant))
        };
        match message {
            to_registry::Message::Register(mut new) => {
                let room = name(
                    &std::mem::take(&mut new.tenant),
                    &std::mem::take(&mut new.room),
                )?;
                let limit = if own.is_some() {
                    MAX_TENANT_EDGE_ROOMS
                } else {
                    MAX_ROOMS
                };
                let is_full = caller.rooms.len() >= limit && !caller.rooms.contains(&room);
                if is_full || new.encoded_len() > MAX_REGISTRATION {
                    return None;
                }
                caller.rooms.insert(room.clone());
                new.edge = caller.edge.to_string();
                new.streams
                    .retain(|it| Stream::new(&it.stream).is_ok_and(|stream| !stream.is_reserved()));
                let all = self.rooms.entry(room.clone()).or_default();
                if own.is_some() {
                    decide_claims(cx, &room, &caller.edge, all, &mut new);
                }
                all.insert(call, new);
                self.changed(cx, &room);
            }
            to_registry::Message::Leave(left) => {
                let room = caller.rooms.take(&name(&left.tenant, &left.room)?)?;
                self.leave(cx, call, &room);
            }
            to_registry::Message::Action(mut action) => {
                name(&action.tenant, &action.room)?;
                action.edge = caller.edge.to_string();
                let room = cx.actions.insert(cx.now.time, action).ok()??;
                cx.outputs.push_back(Output::Save);
                self.changed(cx, &room);
            }
            to_registry::Message::LookUp(key) => {
                let refusal = cx.knowledge().check().err();
                // Rooms' settings are filtered when they are registered.
                let is_readable = refusal.is_none() && !key.starts_with(ROOMS);
                let found = FoundEntry {
                    value: cx
                        .snapshot
                        .get(&key, own.as_deref())
                        .filter(|_| is_readable),
                    key,
                    refusal: refusal.unwrap_or_default(),
                    revision: cx.knowledge().revision,
                };
                cx.outputs.push_back(Output::ToEdge(
                    call,
                    encode(from_registry::Message::Found(found)),
                ));
            }
        }
        Some(())
    }

    pub fn snapshot_changed(&mut self, cx: &Context, keys: &[String]) {
        let (mut changed, mut tenants) = (std::mem::take(&mut self.unconfirmed), BTreeSet::new());
        for key in keys.iter().filter_map(|key| key.strip_prefix(ROOMS)) {
            match key.split_once('/') {
                Some((tenant, room)) => changed.extend(rooms::name(tenant, room)),
                None => tenants.extend([key]),
            }
        }
        if !tenants.is_empty() {
            changed.extend(
                self.rooms
                    .keys()
                    .filter(|room| tenants.contains(room.tenant.as_str()))
                    .cloned(),
            );
        }
        for room in changed {
            self.changed(cx, &room);
        }
    }

    pub fn changed(&mut self, cx: &Context, room: &RoomName) {
        if let Some(all) = self.rooms.get(room) {
            let delay = DELAY_PER_EDGE * all.len().saturating_sub(SMALL_ROOM) as u32;
            let actions = cx
                .actions
                .of(room)
                .skip(FEW_ACTIONS)
                .take(MANY_ACTIONS)
                .count();
            let delay = delay + DELAY_PER_ACTION * actions as u32;
            self.due.entry(room.clone()).or_insert(cx.now.time + delay);
        }
    }

    pub fn due(&self) -> Option<Time> {
        self.due.values().min().copied()
    }

    pub fn send_due(&mut self, cx: &mut Context) {
        let now = cx.now.time;
        for (room, _) in self.due.extract_if(.., |_, due| *due <= now) {
            let Some(all) = self.rooms.get(&room) else {
                continue;
            };
            let mut encoded = [None, None];
            for call in all.keys() {
                let is_confined = self
                    .callers
                    .get(call)
                    .is_none_or(|caller| caller.tenant.is_some());
                let message = encoded[usize::from(is_confined)]
                    .get_or_insert_with(|| describe(cx, &room, all, is_confined));
                cx.outputs.push_back(Output::ToEdge(*call, message.clone()));
            }
            if !cx.is_current() {
                self.unconfirmed.insert(room);
            }
        }
    }

    pub fn rooms(&self) -> &BTreeMap<RoomName, BTreeMap<u64, Registration>> {
        &self.rooms
    }

    fn leave(&mut self, cx: &Context, call: u64, room: &RoomName) {
        if let Some(all) = self.rooms.get_mut(room)
            && all.remove(&call).is_some()
            && all.is_empty()
        {
            self.rooms.remove(room);
            self.unconfirmed.remove(room);
        }
        self.changed(cx, room);
    }
}

/// Removes the streams that a tenant's edge may not have.
fn decide_claims(
    cx: &Context,
    room: &RoomName,
    edge: &NodeId,
    all: &BTreeMap<u64, Registration>,
    new: &mut Registration,
) {
    let is_known = cx.snapshot.settings(room).is_ok();
    new.streams.retain_mut(|claim| {
        let others = all
            .values()
            .filter(|other| other.edge != **edge)
            .flat_map(|other| &other.streams);
        let mut others = others.filter(|other| other.stream == claim.stream);
        let newest = others
            .clone()
            .map(|other| Generation(other.generation))
            .fold(cx.era_start(), Generation::max);
        // It may not replace a publisher abroad, of whom only the controller knows.
        claim.is_settled &= !cx.contact.is_steady(cx.now.time) || others.clone().next().is_some();
        is_known
            && claim.generation <= newest.next_at(cx.now.unix_ms + CLOCK_TOLERANCE_MS, edge).0
            && others.all(|other| other.publisher == claim.publisher)
    });
}

fn describe(
    cx: &Context,
    room: &RoomName,
    all: &BTreeMap<u64, Registration>,
    is_confined: bool,
) -> Bytes {
    let knowledge = cx.knowledge();
    let refused = |refusal| RegisteredRoom {
        tenant: room.tenant.to_string(),
        room: room.room.to_string(),
        settings: Some(RoomState {
            revision: knowledge.revision,
            ..RoomState::default()
        }),
        refusal,
        ..RegisteredRoom::default()
    };
    let mut message = match knowledge.check().map(|()| cx.snapshot.settings(room)) {
        Err(why) => RegisteredRoom {
            settings: None,
            ..refused(why)
        },
        Ok(Err(why)) => refused(why),
        Ok(Ok(mut settings)) => {
            if let Some(control) = settings.control.as_mut().filter(|_| is_confined) {
                (control.cdn, control.p2p) = (None, false);
            }
            RegisteredRoom {
                settings: Some(settings),
                ..refused(String::new())
            }
        }
    };
    message.valid_ms = (!cx.is_current()).then(|| knowledge.remaining().as_millis() as u64);
    message.registrations = all.values().cloned().collect();
    message.actions = cx.actions.of(room).cloned().collect();
    let whole = encode(from_registry::Message::Room(message));
    match whole.len() <= MAX_CALL_MESSAGE {
        true => whole,
        false => encode(from_registry::Message::Room(refused(format!(
            "the state of room {} exceeds 1 MB",
            room.room
        )))),
    }
}

fn encode(message: from_registry::Message) -> Bytes {
    FromRegistry {
        message: Some(message),
    }
    .encode_to_vec()
    .into()
}
