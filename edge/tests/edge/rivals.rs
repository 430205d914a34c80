//! Two encoders with one identity, behind one address. `smoke::takeover` has them at two edges.

use longspan_access::auth::Verb;
use longspan_proto::ids::{RoomName, Tenant};
use longspan_rooms::{Permit, Protocol};
use longspan_streams::publish::{End, Options, Publisher, Refused};
use longspan_tests::{eventually, within};

use super::backbone::Backbone;

async fn connect(edge: &Backbone, host: u8) -> Result<Publisher, Refused> {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: "math".parse().unwrap(),
    };
    let stream = "teacher".parse().unwrap();
    let mut permit = Permit::internal(Protocol::http("rtmp"), Verb::Publish, room, stream, "anna");
    permit.address = Some([192, 0, 2, host].into());
    let options = Options {
        queues: true,
        ..Options::default()
    };
    edge.edge.streams().publish(permit, options).await
}

/// Returns the winner, after the loser has tried to come back.
async fn duel(edge: &Backbone) -> Publisher {
    let mut loser = connect(edge, 1).await.unwrap();
    let mut winner = connect(edge, 1).await.unwrap();
    loser.received(1);
    let end = within("the takeover", loser.ended()).await;
    assert!(matches!(end, End::Superseded { .. }), "{end}");
    loser.close().await;
    for _ in 0..3 {
        winner.received(1);
        assert_eq!(connect(edge, 1).await.err(), Some(Refused::Replaced));
    }
    winner
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_encoder_is_refused_until_the_winner_stops() {
    let edge = Backbone::open().await;
    duel(&edge).await.close().await;
    connect(&edge, 1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_winner_replaces_its_own_frozen_connection() {
    let edge = Backbone::open().await;
    let _frozen = duel(&edge).await;
    eventually("it is admitted", async || connect(&edge, 1).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encoder_at_another_address_takes_over() {
    let edge = Backbone::open().await;
    let _winner = duel(&edge).await;
    connect(&edge, 2).await.unwrap();
}
