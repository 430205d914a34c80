//! Room tickets: what lets an edge into the rooms that it serves (WIRE.md, "Tickets").

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use longspan_proto::{
    control::{RoomTicket, to_node},
    ids::{NodeId, RoomName},
    wire::ticket::{CALL, SUBSCRIBE, Signer, Terms, Ticket},
};

use super::{Delivery, connected};
use crate::state::{Conn, DeliveryMut};

/// A ticket opens a room for so long. It is replaced at half of it, so that an edge without a controller still has six
/// hours.
const LIFETIME_S: u64 = 12 * 3_600;
/// Tickets that are renewed in one sweep: each takes some 20 µs to sign. The rest waits for the next.
const MAX_RENEWED: usize = 5_000;

/// The tickets that a node was given over its connection, by room.
#[derive(Debug, Default)]
pub(crate) struct GivenTickets(BTreeMap<RoomName, Vec<Given>>);

#[derive(Debug)]
struct Given {
    terms: Terms,
    /// Unix seconds.
    expires: u64,
}

impl GivenTickets {
    /// The node no longer serves the room.
    pub fn forget(&mut self, room: &RoomName) {
        self.0.remove(room);
    }
}

impl Delivery {
    /// The keys with which relays check tickets.
    pub fn ticket_keys(&self) -> Vec<Bytes> {
        let signer = self.ticket_signer.iter();
        signer.map(|signer| signer.public_key()).collect()
    }

    pub fn set_signer(&mut self, signer: Arc<Signer>) {
        self.ticket_signer = Some(signer);
    }
}

impl DeliveryMut<'_> {
    /// Gives an edge the tickets that it lacks for a room that it serves. To be called before the room's state is sent.
    /// `held_until`: it has those of the room's present state from an earlier session, which expire then.
    pub(super) fn give_tickets(&mut self, conn: Conn, name: &RoomName, held_until: Option<u64>) {
        let (Some(id), Some(room)) = (self.nodes.conns().get(&conn), self.rooms.get(name)) else {
            return;
        };
        let id = id.clone();
        let current = self
            .policies
            .room_terms(self.store, self.rooms, self.groups, name);
        let streams = room.streams.values().map(|it| current.of(&it.resource));
        let mut wanted: Vec<Terms> = streams.collect();
        wanted.extend([current.media, current.messages]);
        // Tickets of an earlier version of the policy are not renewed.
        let given = self
            .delivery
            .recipients
            .get_mut(&id)
            .and_then(|it| it.tickets.0.get_mut(name));
        if let Some(given) = given {
            given.retain(|it| it.terms.version == 0 || wanted.contains(&it.terms));
        }
        for terms in wanted {
            self.give_ticket(conn, &id, name, terms, held_until);
        }
    }

    fn give_ticket(
        &mut self,
        conn: Conn,
        id: &NodeId,
        name: &RoomName,
        terms: Terms,
        held_until: Option<u64>,
    ) {
        let is_edge = self.nodes.get(id).is_some_and(|node| !node.is_relay());
        let recipient = self.delivery.recipients.get_mut(id).filter(|_| is_edge);
        let (Some(signer), Some(recipient)) = (&self.delivery.ticket_signer, recipient) else {
            return;
        };
        let given = recipient.tickets.0.entry(name.clone()).or_default();
        if given.iter().any(|given| given.terms == terms) {
            return;
        }
        let expires = self.cx.now.unix_ms / 1_000 + LIFETIME_S;
        // Most rooms have one ticket.
        given.reserve_exact(1);
        // A sweep renews it in time.
        if let Some(expires) =
            held_until.filter(|held| (expires - LIFETIME_S * 3 / 4..=expires).contains(held))
        {
            return given.push(Given { terms, expires });
        }
        let unsigned = terms.ticket();
        given.push(Given {
            terms: terms.clone(),
            expires,
        });
        let ticket = Ticket {
            room: name.clone(),
            verbs: SUBSCRIBE | CALL,
            terms,
            node: id.clone(),
            expires,
        };
        let message = RoomTicket {
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            terms: unsigned,
            ticket: ticket.sign(signer),
            expires,
        };
        self.cx.push(conn, to_node::Message::Ticket(message));
    }

    /// Replaces tickets that have less than half of their life left.
    pub fn renew_tickets(&mut self) {
        let renewed_until = self.cx.now.unix_ms / 1_000 + LIFETIME_S / 2;
        let mut due = Vec::new();
        for (_, conn, recipient) in connected(&mut self.delivery.recipients, self.nodes) {
            let is_due = |given: &Given| given.expires < renewed_until;
            let rooms = &mut recipient.tickets.0;
            let old = rooms.extract_if(.., |_, given| given.iter().any(is_due));
            let left = MAX_RENEWED.saturating_sub(due.len());
            due.extend(old.take(left).map(|(room, _)| (conn, room)));
        }
        for (conn, room) in due {
            self.give_tickets(conn, &room, None);
        }
    }
}
