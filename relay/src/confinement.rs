//! Confines a neighbour whose certificate names a tenant to that tenant's rooms (WIRE.md, "Tenants' edges"). This holds
//! with and without room tickets, and without a controller.

use longspan_proto::{
    ids::RoomName,
    wire::{
        End, EndReason, Message,
        call::{Open, Verb},
    },
};

use crate::{engine::Engine, forward::Input, peer::Peer};

/// The `group` in the opening of a call to a registry that is confined to the tenant which it names.
pub(crate) const CONFINED: u64 = 1;

/// Whether a neighbour may have anything to do with a room.
pub(crate) fn check_room(peer: &Peer, room: &RoomName) -> Result<(), String> {
    match peer.certificate.tenant() {
        Some(tenant) if *room.tenant != *tenant => Err(refused(peer)),
        _ => Ok(()),
    }
}

/// Whether a neighbour may open this call. A tenant's edge moves no rooms, and passes on no calls of others.
pub(crate) fn check_call(peer: &Peer, open: &Open) -> Result<(), String> {
    let is_for_edges = matches!(
        open.verb,
        Verb::Publish
            | Verb::State
            | Verb::KeyFrame
            | Verb::Meeting
            | Verb::Slide
            | Verb::Participants
    ) || (open.verb == Verb::Register && open.group == CONFINED);
    match is_confined(peer) && !(is_for_edges && open.crossed.len() == 1) {
        true => Err(refused(peer)),
        false => Ok(()),
    }
}

/// Whether a neighbour is a tenant's edge. No packets of placement groups are exchanged with one: it could have joined
/// under the name of a removed relay.
pub(crate) fn is_confined(peer: &Peer) -> bool {
    peer.certificate.tenant().is_some()
}

/// Whether a message may be sent to a neighbour. A subscription that may not is ended, as if the neighbour had refused it.
pub(crate) fn may_send(engine: &Engine, peer: &Peer, message: &Message) -> bool {
    let Message::Subscribe(subscribe) = message else {
        return true;
    };
    let Err(why) = check_room(peer, &subscribe.track.room) else {
        return true;
    };
    let message = Message::End(End {
        id: subscribe.id,
        reason: EndReason::Forbidden,
        streams: 0,
        message: why,
    });
    let peer = peer.key;
    engine.handle(Input::Control { peer, message });
    false
}

fn refused(peer: &Peer) -> String {
    metrics::counter!("longspan_rejected_total", "reason" => "tenant").increment(1);
    format!("{} is confined to its tenant", peer.node)
}
