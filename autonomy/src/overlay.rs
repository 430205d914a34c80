//! Completes a room's state from the controller with what was decided near the room. Pure.

use std::collections::{BTreeMap, BTreeSet};

use longspan_proto::control::{Confirm, RegisteredStream, RoomAction, RoomState, StreamState};

/// What an edge knows of a room from registries and from its own users.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Overlay {
    /// They apply unless the controller has sent newer ones.
    pub settings: Option<RoomState>,
    /// See [`RoomState::is_partial`].
    pub is_partial: bool,
    /// Each with its origin, the lowest generation first.
    pub streams: Vec<(String, RegisteredStream)>,
    /// This edge's streams for which the controller may announce another generation before it answers.
    pub proposed: BTreeSet<(String, String)>,
    /// The generations of the tentative ones. Higher ones stay hidden: the controller may put this edge's above them, and then
    /// both publishers would have stopped.
    pub undecided: BTreeMap<String, u64>,
    /// Streams have ended up to these generations, whatever the controller has sent.
    pub ended: BTreeMap<String, u64>,
    pub edges: Vec<String>,
    /// The oldest first.
    pub actions: Vec<RoomAction>,
    /// Counts the claims that the controller has overruled, whose publishers have to look.
    pub overruled: u64,
}

impl Overlay {
    /// `confirmed`: the last control that the controller has asked this edge to enforce.
    pub fn apply(
        &self,
        sent: Option<&RoomState>,
        confirmed: Option<&Confirm>,
    ) -> Option<RoomState> {
        let mut room = match (sent, &self.settings) {
            (Some(sent), Some(newer)) if newer.revision > sent.revision => {
                with_settings(sent, newer)
            }
            (sent, settings) => sent.or(settings.as_ref())?.clone(),
        };
        if let Some(newer) = confirmed.filter(|it| it.revision > room.revision) {
            room.control.clone_from(&newer.control);
        }
        room.is_partial = self.is_partial && sent.is_none();
        let is_shown = |stream: &String, generation| {
            self.undecided
                .get(stream)
                .is_none_or(|own| generation <= *own)
        };
        room.streams.retain(|it| {
            self.ended.get(&it.stream) < Some(&it.generation)
                && is_shown(&it.stream, it.generation)
                && !self
                    .proposed
                    .contains(&(it.origin.clone(), it.stream.clone()))
        });
        for (origin, stream) in &self.streams {
            if is_shown(&stream.stream, stream.generation) {
                add_stream(&mut room, origin, stream);
            }
        }
        if !self.edges.is_empty() {
            room.edges.extend_from_slice(&self.edges);
            room.edges.sort_unstable();
            room.edges.dedup();
        }
        for action in &self.actions {
            longspan_room::apply(room.control.get_or_insert_default(), action);
        }
        Some(room)
    }
}

fn with_settings(sent: &RoomState, settings: &RoomState) -> RoomState {
    let mut room = RoomState {
        streams: sent.streams.clone(),
        edges: sent.edges.clone(),
        ..settings.clone()
    };
    if sent.group != 0 && room.group != sent.group && room.moved <= sent.moved {
        (room.group, room.moved, room.members) = (sent.group, sent.moved, sent.members.clone());
    }
    for stream in room
        .streams
        .iter_mut()
        .filter(|_| settings.media_ticket != sent.media_ticket)
    {
        stream.ticket = settings.media_ticket.clone();
    }
    room
}

fn add_stream(room: &mut RoomState, origin: &str, new: &RegisteredStream) {
    let state = StreamState {
        stream: new.stream.clone(),
        origin: origin.to_owned(),
        generation: new.generation,
        hls_base: new.hls_base,
        claimed_ms: new.claimed_ms,
        ticket: room.media_ticket.clone(),
    };
    match room
        .streams
        .binary_search_by(|known| known.stream.cmp(&new.stream))
    {
        Err(at) => room.streams.insert(at, state),
        Ok(at) => {
            let known = &mut room.streams[at];
            if known.generation < new.generation && (new.is_settled || known.origin == origin) {
                *known = state;
            }
        }
    }
}
