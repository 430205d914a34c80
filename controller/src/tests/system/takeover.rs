//! Takeovers with a real etcd.

use std::time::{Duration, Instant};

use longspan_proto::{
    LEADER_METADATA,
    control::{self, Role},
};
use longspan_tests::{eventually, within};
use longspan_topology::encoding;
use tonic::{Code, Status};

use crate::tests::{
    Running, StoreConfig, TOKEN,
    node::{self, Node, info},
    test_etcd,
};
use crate::{EtcdConfig, Limits};

/// With the default election TTL.
async fn start(id: &str, etcd: &test_etcd::Server) -> Running {
    let endpoints = vec![etcd.endpoint()];
    let mut config = Running::config(id, StoreConfig::Etcd(EtcdConfig::open_to_all(endpoints)));
    config.limits.election_ttl = Limits::default().election_ttl;
    Running::start(config).await
}

/// Joins the leader, starting with any controller, and sends what a real node would.
async fn rejoin(controllers: &[&Running], before: &Node, carries: bool) -> Node {
    let mut at = controllers[0].grpc.clone();
    let mut turn = 0;
    loop {
        let join = control::Join {
            node: Some(before.info.clone()),
            session: before.session,
            held: before.table.as_ref().map(encoding::encode),
            table: before
                .table
                .as_ref()
                .map(|t| encoding::encode_version(t.version)),
            carries,
            ..Default::default()
        };
        let result: Result<Node, Status> = Node::join_as(node::client(&at).await, join).await;
        match result {
            Ok(node) => return node,
            Err(why) => {
                assert_eq!(why.code(), Code::Unavailable, "{why}");
                let leader = why.metadata().get(LEADER_METADATA);
                turn += 1;
                at = match leader.and_then(|url| url.to_str().ok()) {
                    // A lost leader is named until its lease ends.
                    Some(url) if controllers.iter().any(|c| c.grpc == url) => url.to_owned(),
                    _ => controllers[turn % controllers.len()].grpc.clone(),
                };
                tokio::task::yield_now().await;
            }
        }
    }
}

#[tokio::test]
async fn takeover_is_fast_and_changes_no_route() {
    let etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let mut first = start("controller-1", &etcd).await;
    let second = start("controller-2", &etcd).await;
    let third = start("controller-3", &etcd).await;

    let mut bj = Node::relay(&first.grpc, "bj-relay").await;
    let mut hk = Node::relay(&first.grpc, "hk-relay").await;
    let mut sg = Node::relay(&first.grpc, "sg-relay").await;
    bj.links(&[("hk-relay", 40), ("sg-relay", 80)]).await;
    hk.links(&[("bj-relay", 40), ("sg-relay", 38)]).await;
    sg.links(&[("bj-relay", 80), ("hk-relay", 38)]).await;
    let has_ways = |node: &Node| node.table.as_ref().is_some_and(|t| t.paths.len() == 2);
    for relay in [&mut bj, &mut hk, &mut sg] {
        relay.until(has_ways).await.unwrap();
    }
    let way = bj.path("sg-relay").join(" ");
    let version = bj.version();
    let pinned = serde_json::json!({"reason": "stays", "added_ms": 7});
    let (status, result) = first
        .post("/api/v1/links/bj-relay/sg-relay/cost", pinned)
        .await;
    assert_eq!(status, 200, "{result}");

    // As after `kill -9`: no session is closed, no lease revoked.
    first.task.take().expect("it runs").abort();
    let lost = Instant::now();
    let left = [&second, &third];
    let mut bj = rejoin(&left, &bj, true).await;
    println!("another controller leads after {:?}", lost.elapsed());
    let hk = rejoin(&left, &hk, true).await;
    let sg = rejoin(&left, &sg, true).await;
    // The measurements have changed a little: the other path is slightly better now.
    let over_hk = way.contains("hk");
    let (direct, around) = if over_hk { (79, 40) } else { (80, 39) };
    bj.links(&[("hk-relay", around), ("sg-relay", direct)])
        .await;
    hk.links(&[("bj-relay", around), ("sg-relay", 38)]).await;
    sg.links(&[("bj-relay", direct), ("hk-relay", 38)]).await;
    bj.until(|bj| bj.version() > version).await.unwrap();
    assert_eq!(bj.path("sg-relay").join(" "), way);

    // One of them forwards to the other.
    for controller in [&second, &third] {
        let asked = eventually("it knows the leader", async || {
            let (status, body) = controller.get_as("/api/v1/overrides", Some(TOKEN)).await;
            (status == 200).then_some(body)
        });
        // A forwarded response is chunked.
        let body = asked.await;
        assert!(body.contains(r#""reason":"stays""#), "{body}");
        assert_eq!(
            controller
                .get_as("/api/v1/overrides", Some("wrong"))
                .await
                .0,
            401
        );
    }
}

#[tokio::test]
async fn loss_of_all_controllers_and_etcd_changes_no_route() {
    let mut etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let mut first = start("controller-1", &etcd).await;
    let mut relay = Node::relay(&first.grpc, "hk-relay").await;
    let other = Node::relay(&first.grpc, "sg-relay").await;
    let mut edge = Node::edge(&first.grpc, "hk-edge").await;
    relay.links(&[("sg-relay", 20)]).await;
    other.links(&[("hk-relay", 20)]).await;
    edge.watch("class").await;
    let claim = edge.claim("class", "teacher", "ann").await.unwrap();
    edge.until(|e| e.rooms.contains_key("class")).await.unwrap();
    relay
        .until(|r| !r.path("sg-relay").is_empty())
        .await
        .unwrap();

    // First all controllers stop, until every lease (2 s) has expired, then etcd.
    first.task.take().expect("it runs").abort();
    let mut every = tokio::time::interval(Duration::from_millis(100));
    let store = etcd.store().await;
    use longspan_store::Store;
    let gone = async {
        loop {
            every.tick().await;
            let held = store.read("/longspan/v1/nodes/", None).await.unwrap();
            if held.entries.is_empty() {
                return;
            }
        }
    };
    within("gone", gone).await;
    etcd.kill();
    etcd.run();
    etcd.answers().await;

    let second = start("controller-2", &etcd).await;
    let join = control::Join {
        node: Some(info("hk-edge", Role::Edge, 1)),
        session: edge.session,
        held: relay.table.as_ref().map(encoding::encode),
        streams: vec![control::HeldStream {
            tenant: "default".into(),
            room: "class".into(),
            stream: "teacher".into(),
            generation: claim.generation,
            hls_base: claim.hls_base,
            identity: "ann".into(),
        }],
        carries: true,
        ..Default::default()
    };
    // The election record of the lost leader exists until its lease ends.
    let client = node::client(&second.grpc).await;
    let joined = async {
        loop {
            match Node::join_as(client.clone(), join.clone()).await {
                Ok(node) => return node,
                Err(why) => assert_eq!(why.code(), Code::Unavailable, "{why}"),
            }
        }
    };
    let mut back = within("joined", joined).await;
    back.watch("class").await;
    let relay = rejoin(&[&second], &relay, true).await;
    let other = rejoin(&[&second], &other, true).await;
    relay.links(&[("sg-relay", 20)]).await;
    other.links(&[("hk-relay", 20)]).await;
    back.until(|back| back.rooms.contains_key("class"))
        .await
        .unwrap();
    let result = &back.rooms["class"];
    assert_eq!(result.streams[0].generation, claim.generation);
    assert_eq!(back.directory.len(), 3, "and nobody is missing");
}

#[tokio::test]
async fn operators_are_sent_to_a_leader_that_followers_cannot_reach() {
    let etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let start = async |id: &str, http_url: &str| {
        let endpoints = vec![etcd.endpoint()];
        let mut config = Running::config(id, StoreConfig::Etcd(EtcdConfig::open_to_all(endpoints)));
        config.http_url = Some(http_url.into());
        config.grpc_url = Some("http://127.0.0.1:0".into());
        Running::start(config).await
    };
    let leader = start("controller-1", "http://127.0.0.1:7480").await;
    let other = start("controller-2", "http://c2:7480").await;
    // A controller on another machine, where the leader's URL is its own.
    let far = start("controller-3", "http://127.0.0.1:7480").await;
    assert_eq!(leader.get_as("/api/v1/nodes", Some(TOKEN)).await.0, 200);
    let asked = async |follower: &Running| {
        let (status, body) = follower.get_as("/api/v1/nodes", Some(TOKEN)).await;
        assert_eq!(status, 503, "{body}");
        serde_json::from_str::<serde_json::Value>(&body).unwrap()
    };
    assert_eq!(asked(&other).await["leader"], "http://127.0.0.1:7480");
    let result = asked(&far).await;
    assert_eq!(result["leader"], serde_json::Value::Null);
    assert!(
        result["message"].as_str().unwrap().contains("http_url"),
        "{result}"
    );
}

#[tokio::test]
async fn only_a_stopped_controller_is_removed() {
    let etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let leader = start("controller-1", &etcd).await;
    let standby = start("controller-2", &etcd).await;
    let both = |all: &serde_json::Value| all["controllers"].as_array().unwrap().len() == 2;
    leader.until("/api/v1/controllers", both).await;
    // That list is read from the store. A change returns once the leader's state has caught up with the store.
    let tenant = serde_json::json!({"tenant": "north"});
    assert_eq!(leader.post("/api/v1/tenants", tenant).await.0, 200);
    let remove = async |id: &str| {
        let body = serde_json::json!({"reason": "retired"});
        leader
            .post(&format!("/api/v1/nodes/{id}/remove"), body)
            .await
    };
    for id in ["controller-1", "controller-2"] {
        let (status, answer) = remove(id).await;
        assert_eq!(status, 409, "{id}: {answer}");
    }
    standby.stop().await;
    let (status, answer) = remove("controller-2").await;
    assert_eq!(status, 200, "{answer}");
}

#[tokio::test]
async fn a_standby_is_not_ready_while_etcd_is_down() {
    let mut etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let _leader = start("controller-1", &etcd).await;
    let standby = start("controller-2", &etcd).await;
    let until_ready_is = async |expected: bool| {
        let has_changed = async || standby.ready.check().is_ok() == expected;
        eventually("its readiness changes", has_changed).await;
    };
    etcd.kill();
    until_ready_is(false).await;
    etcd.run();
    until_ready_is(true).await;
}
