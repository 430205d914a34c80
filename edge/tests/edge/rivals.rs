//! Two encoders with one identity, behind one address. `smoke::takeover` has them at two edges.

use longspan_access::auth::Verb;
use longspan_proto::ids::{RoomName, Tenant};
use longspan_rooms::{Permit, Protocol};
use longspan_streams::publish::{End, Options, Publisher, Refused};
use longspan_tests::{eventually, within};

use super::{
    backbone::Backbone,
    client::{post, token},
    webrtc::OFFER,
};

async fn connect(edge: &Backbone, host: u8) -> Result<Publisher, Refused> {
    let room = RoomName {
        tenant: Tenant::default_tenant(),
        room: "math".parse().unwrap(),
    };
    let stream = "teacher".parse().unwrap();
    let mut permit = Permit::internal(Protocol::http("rtmp"), Verb::Publish, room, stream, "anna");
    permit.address = Some([127, 0, 0, host].into());
    let options = Options {
        reconnects: true,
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

#[tokio::test(flavor = "multi_thread")]
async fn over_whip_obs_is_refused_and_a_page_is_not() {
    let edge = Backbone::with(false, Default::default()).await;
    let mut winner = duel(&edge).await;
    let path = format!(
        "/whip/math/teacher?token={}",
        token("anna", serde_json::json!({}))
    );
    for (system, status) in [
        ("OBS-Studio/31.0.0; Linux; en-US", 409),
        ("X11; Linux", 201),
    ] {
        let headers = format!("application/sdp\r\nUser-Agent: Mozilla/5.0 ({system})");
        let offer = OFFER.replace("recvonly", "sendonly");
        let publishing = eventually("the answer", async || {
            winner.received(1);
            false
        });
        tokio::select! {
            answer = post(&edge, &path, &headers, &offer) => assert_eq!(answer.status, status, "{system}"),
            () = publishing => unreachable!(),
        }
    }
}
