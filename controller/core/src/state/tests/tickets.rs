//! Room tickets: who gets them, and when they are replaced.

use longspan_proto::{
    control::RoomTicket,
    wire::ticket::{Signer, Terms, Ticket},
};

use super::*;

fn signer() -> Signer {
    Signer::from_secret(b"secret").unwrap()
}

fn sent(world: &World, conn: Conn) -> Vec<&to_node::Message> {
    let sent = world.controllers[0].pushed.get(&conn).into_iter().flatten();
    let is_of_rooms = |m: &&to_node::Message| {
        matches!(m, to_node::Message::Room(_) | to_node::Message::Ticket(_))
    };
    sent.filter(is_of_rooms).collect()
}

fn read(message: &to_node::Message) -> Ticket {
    let to_node::Message::Ticket(RoomTicket { ticket, .. }) = message else {
        panic!("another message: {message:?}");
    };
    Ticket::verify(ticket.clone(), &signer().public_key()).unwrap()
}

#[test]
fn edge_gets_a_ticket_before_its_room_and_again_before_it_expires() {
    let mut world = World::new();
    world.controllers[0].state.sign_tickets(signer().into());
    let edge = world.join("hk-edge-1", 1, 0);
    let relay = world.join("hk-relay-1", 1, 0);
    world.settle();
    world.watch(edge, "math");
    world.watch(relay, "math");
    world.settle();
    let first = read(sent(&world, edge)[0]);
    assert_eq!((first.node, first.room), (node("hk-edge-1"), room("math")));
    assert_eq!(first.terms, Terms::default());
    assert!(matches!(sent(&world, edge)[1], to_node::Message::Room(_)));
    let tickets = |world: &World, conn| {
        let sent = sent(world, conn).into_iter();
        let tickets = sent.filter(|m| matches!(m, to_node::Message::Ticket(_)));
        tickets.cloned().collect::<Vec<_>>()
    };
    assert_eq!(tickets(&world, relay), [], "relays need none");

    // Nothing ends while time passes: the store's leases would.
    world.store_cut = true;
    world.advance(Duration::from_secs(5 * 3_600));
    assert_eq!(tickets(&world, edge).len(), 1);
    world.store_cut = false;
    world.lead(0, false);
    world.advance(Duration::from_secs(2 * 3_600));
    let all = tickets(&world, edge);
    assert_eq!(all.len(), 2, "half of its life is over");
    assert!(read(&all[1]).expires > first.expires);
}

#[test]
fn without_a_secret_nobody_needs_a_ticket() {
    let mut world = World::new();
    let edge = world.join("hk-edge-1", 1, 0);
    world.settle();
    world.watch(edge, "math");
    world.settle();
    let sent = sent(&world, edge);
    let is_room = |m: &&to_node::Message| matches!(m, to_node::Message::Room(_));
    assert!(!sent.is_empty() && sent.iter().all(is_room));
    assert_eq!(
        world.state().delivery.ticket_keys(),
        Vec::<bytes::Bytes>::new()
    );
}
