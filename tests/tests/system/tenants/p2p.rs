//! Who meets whom at an edge's tracker, and for how long. Browsers are in `web/client/test/real-p2p.test.mjs`.

use longspan_proto::user_token::LEEWAY;
use longspan_tests::{
    eventually,
    websocket::{self, WebSocket},
};

use super::*;

const SCHOOL: &str = "2001:db8:0:1::1";

/// A viewer at the tracker.
struct Peer {
    socket: WebSocket,
    id: String,
}

impl Peer {
    /// Joins as a trusted proxy does for `address`. The error is the edge's slug.
    async fn join(edge: &str, room: &str, token: &str, address: &str) -> Result<Peer, String> {
        let url = format!("{edge}/p2p/{room}/teacher?token={token}");
        let socket = WebSocket::connect(&url, &[("x-forwarded-for", address)]).await;
        let socket = socket.map_err(|error| {
            let refusal = websocket::refusal(error).json();
            refusal["error"].as_str().unwrap().to_owned()
        })?;
        let id = format!("{:020}", rand::random::<u64>());
        Ok(Peer { socket, id })
    }

    async fn send(&mut self, mut message: Value) {
        message["action"] = "announce".into();
        message["info_hash"] = "h".repeat(20).into();
        message["peer_id"] = self.id.clone().into();
        self.socket.send(&message).await;
    }

    /// Makes an offer, and returns the size of its swarm.
    async fn offer(&mut self) -> Value {
        let offer = json!({"offer_id": self.id, "offer": {"type": "offer", "sdp": "v=0"}});
        self.send(json!({"offers": [offer]})).await;
        self.next().await["incomplete"].take()
    }

    /// A close frame is its reason.
    async fn next(&mut self) -> Value {
        let message = self.socket.receive().await;
        message.unwrap_or_else(|close| close.expect("a close frame").1.into())
    }

    async fn close_reason(mut self) -> Value {
        assert!(self.next().await["failure reason"].is_string());
        self.next().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_swarm_has_only_current_viewers_of_one_room_behind_one_address() {
    let env = [
        ("LONGSPAN_PROXY_TRUSTED", "127.0.0.1"),
        ("LONGSPAN_AUTH_OPEN", "false"),
        ("LONGSPAN_AUTH_STREAMS_END", "false"),
    ];
    let backbone = Backbone::start_with(&["--no-sample", "--regions", "hk"], &env);
    let (admin, edge) = (Api::admin(&backbone), backbone.region("hk").http);
    let north = School::create(&admin, "north").await;
    let south = School::create(&admin, "south").await;
    let join = async |school: &School, room, identity, address| {
        let token = school.student(room, identity);
        let peer = async || Peer::join(&edge, room, &token, address).await.ok();
        eventually("the tracker admits a viewer", peer).await
    };
    let refusal =
        async |token: &str, address| Peer::join(&edge, "math", token, address).await.err();
    let until_refused = async |token: &str, slug| {
        let is_refused = async || refusal(token, SCHOOL).await.filter(|it| it == slug);
        eventually(slug, is_refused).await
    };

    let anna_token = north.student("math", "anna");
    until_refused(&anna_token, "p2p_disabled").await;
    let create = ["room", "create", "math", "--tenant", "north", "--p2p"];
    let (code, _, error) = backbone.run(&create);
    assert!(
        code != 0 && error.contains("requires the mode broadcast"),
        "{error}"
    );
    backbone.run_ok(&[&create[..], &["--mode", "broadcast"]].concat());
    assert_eq!(north.api.get("/rooms/math").await["p2p"], true);
    for (school, room) in [(&north, "art"), (&south, "math")] {
        let body = json!({"room": room, "p2p": true, "policy": {"mode": "broadcast"}});
        school.api.post("/rooms", body).await;
    }

    let mut anna = join(&north, "math", "anna", SCHOOL).await;
    assert_eq!(anna.offer().await, 1);
    for (school, room, address) in [
        (&north, "art", SCHOOL),
        (&south, "math", SCHOOL),
        (&north, "math", "2001:db8:0:2::1"),
        (&north, "math", "192.0.2.1"),
    ] {
        assert_eq!(join(school, room, "eve", address).await.offer().await, 1);
    }
    for (token, address, slug) in [
        ("nonsense", SCHOOL, "token_invalid"),
        (&north.student("art", "eve"), SCHOOL, "forbidden"),
        (&anna_token, "10.0.0.7", "address_unknown"),
        (&anna_token, "192.0.2.1, 192.0.2.2", "address_unknown"),
    ] {
        assert_eq!(refusal(token, address).await.as_deref(), Some(slug));
    }

    // Ben's offer is the first that Anna gets.
    let ben_token = north.student("math", "ben");
    let mut ben = join(&north, "math", "ben", "2001:db8:0:1::2").await;
    assert_eq!(ben.offer().await, 2);
    assert_eq!(anna.next().await["peer_id"], ben.id);
    let answer = json!({"to_peer_id": ben.id, "offer_id": ben.id, "answer": {"type": "answer", "sdp": "v=1"}});
    anna.send(answer).await;
    assert_eq!(ben.next().await["answer"]["sdp"], "v=1");
    north
        .api
        .post("/rooms/math/participants/ben/remove", json!({}))
        .await;
    assert_eq!(anna.next().await["left"], ben.id);
    assert_eq!(ben.close_reason().await, "removed");
    until_refused(&ben_token, "removed").await;

    // Also without `auth.streams_end`.
    let expiring = eventually("a token that is about to expire", async || {
        let mut claims = claims("math", "cleo");
        claims["exp"] = (claims["iat"].as_f64().unwrap() + 3.0 - LEEWAY as f64).into();
        Peer::join(&edge, "math", &north.sign(&claims), SCHOOL)
            .await
            .ok()
    });
    assert_eq!(expiring.await.close_reason().await, "token_expired");

    let mut confused = join(&north, "math", "dan", SCHOOL).await;
    confused.send(json!({"offers": 5})).await;
    assert_eq!(confused.close_reason().await, "bad_message");

    let lecture = json!({"mode": "lecture", "reason": "questions"});
    north.api.post("/rooms/math/policy", lecture).await;
    assert_eq!(anna.close_reason().await, "p2p_disabled");
    assert_eq!(north.api.get("/rooms/math").await["p2p"], false);
}
