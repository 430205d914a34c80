//! A certificate alone opens no room to an edge.

use std::time::Duration;

use bytes::Bytes;
use longspan_proto::{
    ids::{Room, RoomName},
    wire::{
        EndReason, Start,
        ticket::{CALL, SUBSCRIBE, Signer, Terms, Ticket},
    },
};
use longspan_relay::{
    forward::LocalEvent,
    node::{CallError, CallOpen, CallStatus, Verb},
};
use longspan_tests::{eventually, within};

use super::world::{World, counted, frame, id, metrics, next, room, track};

const NAMES: [&str; 3] = ["edge-1", "m", "edge-2"];

/// Two edges at a relay that demands tickets.
async fn world(signer: &Signer) -> World {
    metrics();
    let mut world = World::chain(&NAMES).await;
    world.ticket_keys = vec![signer.public_key()];
    world.tell(&NAMES);
    world
}

fn ticket(signer: &Signer, edge: &str, room: RoomName, verbs: u8) -> Bytes {
    let ticket = Ticket {
        room,
        verbs,
        terms: Terms::default(),
        node: id(edge),
        expires: u64::from(u32::MAX),
    };
    ticket.sign(signer)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_subscribes_only_to_rooms_that_it_was_given() {
    let signer = Signer::from_secret(b"of all controllers").unwrap();
    let world = world(&signer).await;
    let publisher = world.handle("edge-1").publish(track("video"));
    publisher.group(0, 0, 0);
    publisher.frame(frame(0, 0, 1_000));
    let subscribe = |ticket: Bytes| {
        let (origin, budget) = (id("edge-1"), Duration::ZERO);
        let edge = world.handle("edge-2");
        edge.subscribe_with(track("video"), origin, Start::Latest, budget, ticket)
    };
    let other_room = RoomName {
        room: Room::new("art").unwrap(),
        ..room()
    };
    let refused = [
        Bytes::new(),
        ticket(&signer, "edge-2", other_room, SUBSCRIBE),
        ticket(&signer, "edge-1", room(), SUBSCRIBE),
        ticket(&signer, "edge-2", room(), CALL),
    ];
    for ticket in refused {
        match next(&mut subscribe(ticket)).await {
            LocalEvent::End { reason, message } => {
                assert_eq!(reason, EndReason::Forbidden, "{message}");
            }
            other => panic!("{other:?}"),
        }
    }
    let series = "longspan_rejected_total{reason=\"ticket\"}";
    eventually(series, async || counted(series) >= 4.0).await;
    let mut given = subscribe(ticket(&signer, "edge-2", room(), SUBSCRIBE));
    assert!(matches!(next(&mut given).await, LocalEvent::Group(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_calls_only_for_rooms_that_it_was_given() {
    let signer = Signer::from_secret(b"of all controllers").unwrap();
    let world = world(&signer).await;
    let mut calls = world.handle("m").serve(Verb::Publish);
    let (relay, edge) = (id("m"), world.handle("edge-2"));
    let open = |ticket: Bytes| CallOpen {
        verb: Verb::Publish,
        path: Vec::new(),
        crossed: Vec::new(),
        room: room(),
        generation: Default::default(),
        ticket,
        group: 0,
    };
    match within("the answer", edge.call(&relay, open(Bytes::new()))).await {
        Err(CallError::Refused {
            status, message, ..
        }) => {
            assert_eq!(status, CallStatus::Forbidden);
            assert!(message.contains("no ticket"), "{message}");
        }
        other => panic!("{:?}", other.err()),
    }
    let given = ticket(&signer, "edge-2", room(), CALL);
    let serve = async { calls.recv().await.unwrap().accept().await };
    let (called, served) = tokio::join!(edge.call(&relay, open(given)), serve);
    assert!(called.is_ok() && served.is_ok());
}
