//! Outages of the store, with a real etcd.

use std::time::Duration;

use longspan_proto::control::{HeldStream, Join, Role};
use longspan_tests::{eventually, within};
use tonic::Code;

use crate::EtcdConfig;
use crate::tests::{
    Running, StoreConfig, TOKEN,
    node::{self, Node},
    test_etcd,
};
use longspan_store::{Error, Store};

fn config(id: &str, etcd: &test_etcd::Server) -> crate::Config {
    let endpoints = vec![etcd.endpoint()];
    Running::config(id, StoreConfig::Etcd(EtcdConfig::open_to_all(endpoints)))
}

async fn keys(etcd: &test_etcd::Server) -> Vec<String> {
    let snapshot = etcd.store().await.read("/longspan/v1/", None).await;
    let entries = snapshot.expect("etcd answers").entries;
    let keys = entries.iter().map(|e| e.key.to_string());
    // What outlives all of them is of no interest here.
    let stays = |key: &String| key.contains("/v1/known/") || key.contains("/v1/controllers/");
    keys.filter(|key| !stays(key)).collect()
}

/// Sends heartbeats of these nodes until `what` completes.
async fn while_alive<T>(nodes: &[&Node], what: impl Future<Output = T>) -> T {
    let alive = async {
        let mut every = tokio::time::interval(Duration::from_millis(400));
        loop {
            every.tick().await;
            for node in nodes {
                node.heartbeat().await;
            }
        }
    };
    tokio::select! {
        never = alive => never,
        done = what => done,
    }
}

async fn until_keys(etcd: &test_etcd::Server, right: impl Fn(&[String]) -> bool) -> Vec<String> {
    eventually("the keys", async || match keys(etcd).await {
        keys if right(&keys) => Ok(keys),
        keys => Err(keys.join(", ")),
    })
    .await
}

const STREAM: &str = "/longspan/v1/tenants/default/rooms/class/streams/teacher";

/// What has to work during and after any outage of etcd.
async fn lost_and_found(
    program: &str,
    lose: impl AsyncFnOnce(&mut test_etcd::Server),
    find: impl AsyncFnOnce(&mut test_etcd::Server),
) {
    let mut etcd = test_etcd::Server::start(program).await;
    let controller = Running::start(config("controller-1", &etcd)).await;
    let mut relay = Node::relay(&controller.grpc, "hk-relay").await;
    let edge = Node::edge(&controller.grpc, "hk-edge").await;
    let dying = Node::edge(&controller.grpc, "sg-edge").await;
    edge.watch("class").await;
    dying.watch("class").await;
    let claim = edge.claim("class", "teacher", "ann").await.unwrap();
    let expected = [
        "/longspan/v1/election",
        "/longspan/v1/era",
        "/longspan/v1/generations/default/class/teacher",
        "/longspan/v1/nodes/hk-edge",
        "/longspan/v1/nodes/hk-relay",
        "/longspan/v1/nodes/sg-edge",
        "/longspan/v1/tenants/default/rooms/class",
        "/longspan/v1/tenants/default/rooms/class/edges/hk-edge",
        "/longspan/v1/tenants/default/rooms/class/edges/sg-edge",
        STREAM,
    ];
    let held = |keys: &[String]| {
        // Timers write the last two.
        let others = ["/audit/", "/history/", "/platform/"];
        let is_ours = |key: &&String| !others.iter().any(|other| key.contains(other));
        let ours = keys.iter().filter(is_ours);
        ours.eq(expected.iter())
    };
    while_alive(&[&relay, &edge, &dying], until_keys(&etcd, held)).await;
    relay.until(|r| r.table.is_some()).await.unwrap();
    let before = relay.version();

    lose(&mut etcd).await;
    drop(dying);
    // Claims are refused with the reason. Running streams are still known.
    let refused = loop {
        match edge.claim("evening", "teacher", "ann").await {
            Err(refused) => break refused,
            // Changes from before the outage.
            Ok(_) => edge.heartbeat().await,
        }
    };
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    assert!(refused.message().contains("store"), "{refused}");
    while_alive(
        &[&relay, &edge],
        controller.until("/api/v1/nodes", |n| n[2]["up"] == false),
    )
    .await;
    let room = controller.get("/api/v1/rooms/class").await;
    assert_eq!(room["streams"][0]["generation"], "0.1");
    // New nodes can still join, and others learn of them.
    let late = Node::relay(&controller.grpc, "sg-relay").await;
    relay
        .until(|r| r.directory.iter().any(|id| id == "sg-relay"))
        .await
        .expect("the session goes on");

    find(&mut etcd).await;
    let alive = [&relay, &edge, &late];
    let healed = |keys: &[String]| {
        let has = |key: &str| keys.iter().any(|k| k == key);
        has(STREAM) && has("/longspan/v1/nodes/sg-relay") && !has("/longspan/v1/nodes/sg-edge")
    };
    while_alive(&alive, until_keys(&etcd, healed)).await;
    let evening = while_alive(&alive, async {
        loop {
            match edge.claim("evening", "teacher", "ann").await {
                Ok(claim) => break claim,
                Err(why) => assert_eq!(why.code(), Code::Unavailable, "{why}"),
            }
        }
    })
    .await;
    assert!(evening.generation >= 1);
    let room = controller.get("/api/v1/rooms/class").await;
    assert_eq!(room["streams"][0]["generation"], "0.1", "it is still held");
    relay
        .until(|r| r.version() > before)
        .await
        .expect("the table version advances");
    // A new claim of the same publisher gets a higher generation.
    let again = edge.claim("class", "teacher", "ann").await.unwrap();
    assert_eq!(again.generation, claim.generation + 1);
    controller.stop().await;
}

#[tokio::test]
async fn etcd_killed_and_started_again() {
    for program in test_etcd::programs() {
        lost_and_found(
            &program,
            async |etcd| etcd.kill(),
            async |etcd| {
                etcd.run();
                etcd.answers().await;
            },
        )
        .await;
    }
}

#[tokio::test]
async fn etcd_stopped_longer_than_all_leases() {
    lost_and_found(
        &test_etcd::programs()[0],
        async |etcd| etcd.stop(),
        async |etcd| {
            // All leases (2 s) have expired by then.
            tokio::time::sleep(Duration::from_secs(4)).await;
            etcd.signal("CONT");
            etcd.answers().await;
        },
    )
    .await;
}

#[tokio::test]
async fn controller_waits_for_etcd_to_start() {
    let mut etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    etcd.kill();
    let mut controller = Running::begin(config("controller-1", &etcd)).await;
    let mut every = tokio::time::interval(Duration::from_millis(20));
    let why = loop {
        every.tick().await;
        match controller.ready.check() {
            Err(why) if why.contains("refused") => break why,
            result => assert!(result.is_err()),
        }
    };
    assert!(why.contains(&etcd.endpoint()), "{why}");
    let result = Node::join(&controller.grpc, node::info("a", Role::Relay, 1), 0).await;
    let result = result.err().expect("nobody leads");
    assert_eq!(result.code(), Code::Unavailable);
    etcd.run();
    within("it is ready", controller.ready.wait()).await;
    Node::relay(&controller.grpc, "hk-relay").await;
}

#[tokio::test]
async fn lost_embedded_store_is_named_and_needs_no_restart() {
    let data = tempfile::tempdir().unwrap();
    let [folder, away] = ["here", "away"].map(|name| data.path().join(name));
    std::fs::create_dir(&folder).unwrap();
    let path = folder.join("store.redb");
    let store = StoreConfig::Embedded { path };
    let controller = Running::start(Running::config("controller-1", store)).await;
    let edge = Node::edge(&controller.grpc, "hk-edge").await;
    edge.watch("class").await;
    let claim = edge.claim("class", "teacher", "ann").await.unwrap();

    std::fs::rename(&folder, &away).unwrap();
    for _ in 0..2 {
        let refused = edge.claim("evening", "teacher", "ann").await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "{refused}");
        assert!(refused.message().contains("here/store.redb"), "{refused}");
    }
    let policy = || serde_json::json!({ "messages": 500, "reason": "exams" });
    let keep = async |room: &str| {
        let path = format!("/api/v1/rooms/{room}/policy");
        controller.post(&path, policy()).await
    };
    let (status, refused) = keep("class").await;
    let why = refused["message"].as_str().unwrap();
    assert!(
        status == 503 && why.contains("here/store.redb"),
        "{refused}"
    );
    let why = controller.ready.check().unwrap_err();
    assert!(why.contains("here/store.redb"), "{why}");
    let room = controller.get("/api/v1/rooms/class").await;
    assert_eq!(room["streams"][0]["generation"], "0.1", "what runs goes on");

    std::fs::rename(&away, &folder).unwrap();
    let ready = eventually("it is ready", async || controller.ready.check());
    while_alive(&[&edge], ready).await;
    let again = edge.claim("class", "teacher", "ann").await.unwrap();
    assert_eq!(again.generation, claim.generation + 1);
    edge.claim("evening", "teacher", "ann").await.unwrap();
    assert_eq!(keep("class").await.0, 200);
    controller.stop().await;
}

#[tokio::test]
async fn another_controller_takes_over_all_records() {
    let etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let first = Running::start(config("controller-1", &etcd)).await;
    let second = Running::start(config("controller-2", &etcd)).await;
    let info = node::info("hk-edge", Role::Edge, 1);
    let result = Node::join(&second.grpc, info.clone(), 0).await;
    let result = result.err().expect("it does not lead");
    assert_eq!(result.code(), Code::Unavailable);
    assert!(
        result.message().contains("controller-1") && result.message().contains(&first.grpc),
        "{result}"
    );
    let (status, body) = second.get_as("/api/v1/nodes", Some(TOKEN)).await;
    assert_eq!(status, 200, "{body}");

    let mut edge = Node::join(&first.grpc, info.clone(), 0).await.unwrap();
    edge.watch("class").await;
    let claim = edge.claim("class", "teacher", "ann").await.unwrap();
    edge.until(|e| e.rooms.get("class").is_some_and(|r| r.streams.len() == 1))
        .await
        .unwrap();
    first.stop().await;
    let ended = edge.until(|_| false).await.unwrap_err();
    assert_eq!(ended.code(), Code::Unavailable, "{ended}");

    let again = Join {
        node: Some(info),
        session: edge.session,
        streams: vec![HeldStream {
            tenant: "default".into(),
            room: "class".into(),
            stream: "teacher".into(),
            generation: claim.generation,
            hls_base: claim.hls_base,
            identity: "ann".into(),
        }],
        ..Join::default()
    };
    let mut edge = loop {
        match Node::join_as(node::client(&second.grpc).await, again.clone()).await {
            Ok(edge) => break edge,
            Err(why) => assert_eq!(why.code(), Code::Unavailable, "{why}"),
        }
    };
    edge.watch("class").await;
    edge.until(|e| e.rooms.get("class").is_some_and(|r| r.streams.len() == 1))
        .await
        .unwrap();
    let streams = &edge.rooms["class"].streams;
    assert_eq!(streams[0].generation, claim.generation);
    let other = Node::edge(&second.grpc, "sg-edge").await;
    let result = other.claim("class", "teacher", "bob").await.unwrap_err();
    assert_eq!(result.code(), Code::FailedPrecondition, "{result}");
    let next = other.claim("class", "teacher", "ann").await.unwrap();
    assert_eq!(next.generation, claim.generation + 1);
}

#[tokio::test]
async fn a_second_controller_of_the_same_name_does_not_take_over() {
    let etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let first = Running::start(config("controller-1", &etcd)).await;
    let second = Running::begin(config("controller-1", &etcd)).await;
    let refused = async {
        let mut every = tokio::time::interval(Duration::from_millis(20));
        loop {
            every.tick().await;
            match second.ready.check() {
                Err(why) if why.contains("another controller") => return why,
                ready => assert!(ready.is_err(), "two of one name lead or follow"),
            }
        }
    };
    let why = within("refused", refused).await;
    assert!(
        why.contains(&first.grpc) && why.contains(&second.grpc),
        "{why}"
    );
    assert_eq!(first.ready.check(), Ok(()));
    let edge = Node::edge(&first.grpc, "hk-edge").await;
    edge.claim("class", "teacher", "ann").await.unwrap();
    // It may have been an earlier run on a machine that is gone.
    first.stop().await;
    let mut ready = second.ready.clone();
    within("it is ready", ready.wait()).await;
}

#[tokio::test]
async fn leader_compacts_etcd_and_others_can_still_take_over() {
    let mut etcd = test_etcd::Server::start(&test_etcd::programs()[0]).await;
    let start = async |id| {
        let mut config = config(id, &etcd);
        config.limits.store_history = Duration::from_millis(100);
        Running::start(config).await
    };
    let first = start("controller-1").await;
    let second = start("controller-2").await;
    let store = etcd.store().await;
    // The first revision of all.
    let read = async || store.read("/", Some(2)).await;
    eventually("it is compacted", async || read().await.is_err()).await;
    let result = read().await;
    assert!(matches!(result, Err(Error::Compacted { .. })), "{result:?}");
    // The follower has to watch again, from a revision that was compacted.
    etcd.kill();
    etcd.run();
    etcd.answers().await;
    first.stop().await;
    let info = node::info("hk-relay", Role::Relay, 1);
    let joined = async {
        while let Err(why) = Node::join(&second.grpc, info.clone(), 0).await {
            assert_eq!(why.code(), Code::Unavailable, "{why}");
        }
    };
    within("joined", joined).await;
}

#[tokio::test]
async fn node_with_a_later_era_raises_the_stores() {
    let controller = Running::embedded().await;
    let client = node::client(&controller.grpc).await;
    let seen = longspan_proto::ids::Generation::new(3, 9).0;
    let info = node::info("hk-edge", Role::Edge, 1);
    let edge = Node::join_by(client, info, 0, seen, None).await.unwrap();
    controller
        .until("/api/v1/topology", |t| {
            t["version"].as_str().unwrap().starts_with("4.")
        })
        .await;
    let claim = edge.claim("class", "teacher", "").await.unwrap();
    assert!(claim.generation > seen);
}

#[tokio::test]
async fn node_with_a_later_table_raises_the_era() {
    let controller = Running::embedded().await;
    let client = node::client(&controller.grpc).await;
    let held = longspan_proto::control::TableVersion {
        era: 0,
        election: 1_000_000,
        n: 7,
    };
    let info = node::info("hk-relay", Role::Relay, 1);
    let mut relay = Node::join_by(client, info, 0, 0, Some(held)).await.unwrap();
    relay
        .until(|r| r.version() > (held.era, held.election, held.n))
        .await
        .expect("a table it can take comes");
}

#[tokio::test]
async fn leases_of_an_earlier_run_are_cleared_on_request() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("store.redb");
    let config = || {
        let path = path.clone();
        let mut config = Running::config("controller-1", StoreConfig::Embedded { path });
        config.limits.lease_ttl = Duration::from_secs(600);
        config
    };
    let first = Running::start(config()).await;
    let edge = Node::edge(&first.grpc, "hk-edge").await;
    edge.watch("class").await;
    edge.claim("class", "teacher", "ann").await.unwrap();
    first
        .until("/api/v1/rooms/class", |r| {
            r["streams"][0]["origin"] == "hk-edge"
        })
        .await;
    first.stop().await;

    let kept = Running::start(config()).await;
    let room = kept.get("/api/v1/rooms/class").await;
    assert_eq!(
        room["streams"][0]["generation"], "0.1",
        "it survives a restart"
    );
    kept.stop().await;

    let mut clearing = config();
    clearing.clear_leases = true;
    let cleared = Running::start(clearing).await;
    let room = cleared.get("/api/v1/rooms/class").await;
    assert_eq!(room["streams"].as_array().unwrap().len(), 0);
    assert_eq!(
        cleared.get("/api/v1/nodes").await.as_array().unwrap().len(),
        0
    );
    let edge = Node::edge(&cleared.grpc, "hk-edge").await;
    let next = edge.claim("class", "teacher", "bob").await.unwrap();
    assert_eq!(next.generation, 2);
}
