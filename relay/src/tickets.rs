//! Lets edges into rooms: what an edge asks of a relay carries a ticket that a controller signed (WIRE.md, "Tickets").
//! Relays trust each other: the first one that an edge asks has checked its ticket.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use longspan_proto::{
    ids::{NodeId, RoomName},
    wire::ticket::Ticket,
};
use parking_lot::{Mutex, MutexGuard};

/// How many tickets are remembered with their signature checked: one is used for all tracks of a room, and again at each
/// reroute.
const MAX_CHECKED: usize = 16_384;

/// What an edge asks for.
pub(crate) struct Request<'a> {
    pub edge: &'a NodeId,
    pub room: &'a RoomName,
    /// [`SUBSCRIBE`](longspan_proto::wire::ticket::SUBSCRIBE) or [`CALL`](longspan_proto::wire::ticket::CALL).
    pub verb: u8,
    pub ticket: &'a Bytes,
    /// It may go on with an expired ticket.
    pub continues: bool,
}

/// Checks tickets.
#[derive(Default)]
pub(crate) struct Tickets {
    checked: Mutex<HashMap<Bytes, Checked>>,
}

/// A ticket with the public key that its signature was checked with. It counts as long as the controllers use that key.
#[derive(Clone)]
struct Checked {
    ticket: Arc<Ticket>,
    key: Bytes,
}

impl Tickets {
    /// Whether the request may be served; else why not. `unix_s` is the time.
    pub fn check(&self, keys: &[Bytes], request: &Request<'_>, unix_s: u64) -> Result<(), String> {
        let Request { edge, room, .. } = request;
        if request.ticket.is_empty() {
            return Err(format!("{edge} has no ticket for room {room}"));
        }
        let ticket = self.verify(keys, request.ticket)?;
        if ticket.node != **edge {
            return Err(format!("the ticket was issued to {}", ticket.node));
        }
        if ticket.room != **room {
            return Err(format!(
                "the ticket is for room {}, not {room}",
                ticket.room
            ));
        }
        if ticket.verbs & request.verb == 0 {
            return Err(format!("the ticket for room {room} does not allow this"));
        }
        if ticket.expires <= unix_s && !request.continues {
            let ago = unix_s - ticket.expires;
            return Err(format!("the ticket for room {room} expired {ago} s ago"));
        }
        Ok(())
    }

    fn verify(&self, keys: &[Bytes], signed: &Bytes) -> Result<Arc<Ticket>, String> {
        let known = self.lock().get(signed).cloned();
        if let Some(known) = known.filter(|known| keys.contains(&known.key)) {
            return Ok(known.ticket);
        }
        let mut why = String::new();
        for key in keys {
            match Ticket::verify(signed.clone(), key) {
                Ok(ticket) => {
                    let ticket = Arc::new(ticket);
                    let mut checked = self.lock();
                    if checked.len() == MAX_CHECKED {
                        checked.clear();
                    }
                    let known = Checked {
                        ticket: ticket.clone(),
                        key: key.clone(),
                    };
                    checked.insert(signed.clone(), known);
                    return Ok(ticket);
                }
                Err(error) => why = error.to_string(),
            }
        }
        Err(format!("invalid ticket: {why}"))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, Checked>> {
        self.checked.lock()
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::{
        ids::{Room, Tenant},
        wire::ticket::{CALL, SUBSCRIBE, Signer, Terms},
    };

    use super::*;

    fn room(name: &str) -> RoomName {
        RoomName {
            tenant: Tenant::default_tenant(),
            room: Room::new(name).unwrap(),
        }
    }

    #[test]
    fn a_ticket_opens_its_room_to_its_edge_until_it_expires() {
        let signer = Signer::from_secret(b"secret").unwrap();
        let other = Signer::from_secret(b"another").unwrap();
        let (edge, thief) = (NodeId::new("edge").unwrap(), NodeId::new("thief").unwrap());
        let (math, art) = (room("math"), room("art"));
        let ticket = Ticket {
            room: math.clone(),
            verbs: SUBSCRIBE,
            terms: Terms::default(),
            node: edge.clone(),
            expires: 100,
        };
        let good = ticket.sign(&signer);
        let forged = ticket.sign(&other);
        let unsigned = Terms {
            policy: 1,
            ..Terms::default()
        }
        .ticket();
        let keys = [signer.public_key()];
        let tickets = Tickets::default();
        let ask = |edge: &NodeId, room: &RoomName, verb: u8, ticket: &Bytes, at: u64, continues| {
            let request = Request {
                edge,
                room,
                verb,
                ticket,
                continues,
            };
            tickets.check(&keys, &request, at).err().unwrap_or_default()
        };
        // Twice: the second time its signature is known.
        assert_eq!(ask(&edge, &math, SUBSCRIBE, &good, 99, false), "");
        assert_eq!(ask(&edge, &math, SUBSCRIBE, &good, 99, false), "");
        assert_eq!(ask(&edge, &math, SUBSCRIBE, &good, 900, true), "");
        let refused = [
            (ask(&edge, &math, SUBSCRIBE, &good, 107, false), "7 s ago"),
            (
                ask(&thief, &math, SUBSCRIBE, &good, 99, true),
                "issued to edge",
            ),
            (
                ask(&edge, &art, SUBSCRIBE, &good, 99, true),
                "for room default/math",
            ),
            (ask(&edge, &math, CALL, &good, 99, true), "does not allow"),
            (
                ask(&edge, &math, SUBSCRIBE, &forged, 99, true),
                "invalid ticket",
            ),
            (
                ask(&edge, &math, SUBSCRIBE, &unsigned, 99, true),
                "invalid ticket",
            ),
            (
                ask(&edge, &math, SUBSCRIBE, &Bytes::new(), 99, true),
                "no ticket",
            ),
        ];
        for (why, expected) in refused {
            assert!(why.contains(expected), "{why:?} for {expected:?}");
        }
        // The controllers have a new secret.
        let request = Request {
            edge: &edge,
            room: &math,
            verb: SUBSCRIBE,
            ticket: &good,
            continues: true,
        };
        let why = tickets.check(&[other.public_key()], &request, 99);
        assert!(why.unwrap_err().contains("invalid ticket"));
    }
}
