//! The session with a controller.

use std::{net::SocketAddr, time::Duration};

use longspan_proto::{
    RETRY_METADATA,
    control::{self, from_node, to_node},
    directory::{Entry, Snapshot, hash_of},
    ids::Net,
    wire::Start,
};
use longspan_relay::{
    forward::LocalEvent,
    node::{ClaimError, Config, Node},
};
use longspan_tests::{
    controller::{Controller, Session},
    eventually, free_address,
    nodes::Ca,
    within,
};
use longspan_topology::{
    encoding,
    routes::{Hop, Path, Routes, Version},
};

use super::world::{Running, config, frame, id, next, room, track};

pub fn free() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

fn node(controller: SocketAddr) -> Config {
    let mut config = config("a", Ca::default().identity("a"));
    config.controllers = vec![format!("http://{controller}")];
    config
}

pub fn directory(names: &[&str]) -> to_node::Message {
    to_node::Message::Directory(control::Directory {
        nodes: names
            .iter()
            .map(|name| control::Node {
                id: (*name).into(),
                role: control::Role::Relay.into(),
                region: "hk".into(),
                quic_addresses: vec!["127.0.0.1:9".into()],
                ..control::Node::default()
            })
            .collect(),
        ..control::Directory::default()
    })
}

/// The table of a node that reaches the last of `hops` over the others.
fn routes(n: u64, hops: &[&str]) -> Routes {
    let path = Path {
        hops: hops
            .iter()
            .map(|node| Hop {
                node: id(node),
                net: Net::internet(),
            })
            .collect(),
        cost_us: 1,
    };
    Routes {
        version: Version {
            era: 1,
            election: 1,
            n,
        },
        paths: [(id(hops[hops.len() - 1]), vec![path])].into(),
        ..Routes::default()
    }
}

fn table(n: u64, hops: &[&str]) -> to_node::Message {
    to_node::Message::Table(encoding::encode(&routes(n, hops)))
}

fn change(from: &Routes, to: &Routes) -> to_node::Message {
    to_node::Message::Table(encoding::encode_change(from, to))
}

async fn nacked(seen: &mut Session) -> String {
    match seen.receive().await {
        from_node::Message::TableNack(nack) => nack.reason,
        other => panic!("a NACK was expected: {other:?}"),
    }
}

async fn acked(seen: &mut Session, n: u64) {
    match seen.receive().await {
        from_node::Message::TableAck(ack) => assert_eq!(ack.version.unwrap().n, n),
        other => panic!("an ACK was expected: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_accepted_or_refused_and_the_last_good_one_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut controller = Controller::manual();
    let mut config = node(controller.address);
    config.data_dir = Some(dir.path().into());
    let running = Running::start(config.clone()).await;
    let mut seen = controller.session().await;
    let join = seen.welcome(7).await;
    let told = join.node.unwrap();
    assert_eq!((told.id.as_str(), join.session), ("a", 0));
    assert_eq!(told.quic_addresses, [running.handle.address().to_string()]);

    seen.send(directory(&["a", "b", "c"])).await;
    seen.send(table(2, &["b", "c"])).await;
    acked(&mut seen, 2).await;
    let ways = || running.handle.paths(&id("c"));
    eventually("the table is used", async || ways() == [[id("b"), id("c")]]).await;
    assert_eq!(running.handle.ready(), Ok(()));

    seen.send(table(1, &["c"])).await;
    assert!(nacked(&mut seen).await.contains("older"));
    seen.send(table(3, &["x", "c"])).await;
    assert_eq!(
        nacked(&mut seen).await,
        "the path to c refers to x, which is not in the directory"
    );
    seen.send(table(3, &["b", "a", "c"])).await;
    assert_eq!(nacked(&mut seen).await, "the path to c crosses a twice");
    let held = routes(2, &["b", "c"]);
    seen.send(change(&routes(1, &["c"]), &routes(3, &["c"])))
        .await;
    match seen.receive().await {
        from_node::Message::TableNack(nack) => {
            assert!(nack.send_whole, "{}", nack.reason);
            assert!(
                nack.reason.contains("send the complete table"),
                "{}",
                nack.reason
            );
        }
        other => panic!("a NACK was expected: {other:?}"),
    }
    let mut last = routes(4, &["c"]);
    last.capacities = [((id("c"), Net::internet()), 0)].into();
    seen.send(change(&held, &last)).await;
    assert_eq!(
        nacked(&mut seen).await,
        "the link to c over internet has zero capacity"
    );
    assert_eq!(ways(), [[id("b"), id("c")]], "the held one stays");
    last.capacities = [((id("c"), Net::internet()), 20_000_000)].into();
    seen.send(change(&held, &last)).await;
    acked(&mut seen, 4).await;
    eventually("the change is used", async || ways() == [[id("c")]]).await;

    // After a restart without a controller directory and table are as before.
    controller.kill().await;
    running.stop().await;
    let again = Node::bind(config.clone()).await.unwrap();
    assert_eq!(again.handle().paths(&id("c")), [[id("c")]]);
    assert_eq!(again.handle().ready(), Ok(()));
    drop(again);

    // The next controller learns which table the node uses.
    let mut controller = Controller::manual();
    config.controllers = vec![format!("http://{}", controller.address)];
    let _running = Running::start(config).await;
    let join = controller.session().await.welcome(7).await;
    assert_eq!(join.table, None, "no controller told this process one");
    let told = encoding::decode(&join.held.unwrap(), &Routes::default());
    assert_eq!(told, Ok(last));
    let key = std::fs::read(dir.path().join("stateless-reset.key")).unwrap();
    assert_eq!(key.len(), 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_controller_gets_the_whole_state() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let watch = running.handle.watch_room(room());
    let again = running.handle.watch_room(room());
    watch.set_counts(2, 1);
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    match seen.receive().await {
        from_node::Message::WatchRoom(word) => {
            assert_eq!(
                (word.room.as_str(), word.viewers, word.members),
                ("math", 2, 1)
            );
        }
        other => panic!("a watch was expected: {other:?}"),
    }
    let mut state = watch.state();
    seen.send(to_node::Message::Room(control::RoomState {
        tenant: "default".into(),
        room: "math".into(),
        revision: 9,
        streams: vec![control::StreamState {
            stream: "teacher".into(),
            origin: "b".into(),
            generation: 12,
            hls_base: 0,
            claimed_ms: 0,
            ticket: Vec::new().into(),
        }],
        ..control::RoomState::default()
    }))
    .await;
    within("the room", state.changed()).await.unwrap();

    drop(seen);
    let address = controller.kill().await;
    let mut controller = Controller::manual_on(address.port(), Default::default());
    let mut seen = controller.session().await;
    let join = seen.welcome(7).await;
    assert_eq!(join.session, 7, "the session is the node's");
    assert_eq!((join.highest_generation, join.highest_revision), (12, 9));
    assert!(matches!(
        seen.receive().await,
        from_node::Message::WatchRoom(_)
    ));
    assert_eq!(
        watch.state().borrow().as_ref().unwrap().revision,
        9,
        "what is known stays"
    );

    again.set_counts(1, 0);
    match seen.receive().await {
        from_node::Message::WatchRoom(word) => assert_eq!(word.viewers, 3),
        other => panic!("counts were expected: {other:?}"),
    }
    drop((watch, again));
    match seen.receive().await {
        from_node::Message::UnwatchRoom(word) => assert_eq!(word.room, "math"),
        other => panic!("an unwatch was expected: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_session_is_kept_alive() {
    let mut controller = Controller::manual();
    let _running = Running::start(node(controller.address)).await;
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    for _ in 0..3 {
        let heartbeat = async {
            loop {
                let word = seen.received.message().await.unwrap().unwrap();
                if let Some(from_node::Message::Heartbeat(_)) = word.message {
                    return;
                }
            }
        };
        within("a heartbeat", heartbeat).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_are_granted_held_refused_or_unavailable() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    let stream = longspan_proto::ids::Stream::new("screen").unwrap();
    let claim = async |identity: &str| {
        within("a claim", running.handle.claim(&room(), &stream, identity)).await
    };
    let granted = claim("teacher").await.unwrap();
    assert_eq!((granted.generation.0, granted.hls_base), (1, 1_000));
    assert_eq!(
        claim("late").await,
        Err(ClaimError::Held {
            message: "screen is published by another identity".into()
        })
    );
    controller.deny("stranger");
    assert_eq!(
        claim("stranger").await,
        Err(ClaimError::Refused {
            message: "unknown identity".into()
        })
    );
    running
        .handle
        .release(&room(), &stream, granted.generation)
        .await
        .unwrap();
    claim("late").await.expect("that generation was released");
    drop(seen);
    controller.kill().await;
    eventually("the loss is noticed", async || {
        running.handle.debug()["controller"].is_string()
    })
    .await;
    assert!(matches!(
        claim("teacher").await,
        Err(ClaimError::Unavailable(_))
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_waits_longer_for_a_leader_than_other_requests() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let mut seen = controller.session().await;
    let (room, stream) = (room(), longspan_proto::ids::Stream::new("screen").unwrap());
    let (claimed, ()) = tokio::join!(biased; running.handle.claim(&room, &stream, "teacher"), async {
        let other = running.handle.request(async |_| Ok(tonic::Response::new(())));
        assert!(matches!(other.await, Err(ClaimError::Unavailable(_))));
        seen.welcome(7).await;
    });
    assert_eq!(claimed.unwrap().generation.0, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_finds_controllers_that_replaced_all_it_knew() {
    let data = tempfile::tempdir().unwrap();
    let mut first = Controller::manual();
    let mut second = Controller::manual();
    let mut config = node(first.address);
    config.data_dir = Some(data.path().to_owned());
    let running = Running::start(config.clone()).await;
    let mut seen = first.session().await;
    seen.welcome(7).await;
    let others = vec![format!("http://{}", second.address)];
    seen.send(to_node::Message::Directory(control::Directory {
        controllers: others,
        ..control::Directory::default()
    }))
    .await;
    eventually("it knows both", async || {
        running.handle.controllers().len() == 2
    })
    .await;
    drop(seen);
    first.kill().await;
    second.session().await.welcome(7).await;
    within("the end", running.stop()).await;

    // Its configuration still names the first one only.
    let running = Running::start(config).await;
    second.session().await.welcome(7).await;
    within("the end", running.stop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_applies_changes_of_the_directory_or_joins_again_without_one() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let url = format!("http://{}", controller.address);
    let version = |digest, controllers| control::Directory {
        digest,
        controllers,
        ..control::Directory::default()
    };
    let change = |base| {
        to_node::Message::DirectoryChange(longspan_proto::directory::encode_change(
            &control::DirectoryChange {
                gone_entries: Vec::new(),
                base,
                changed: Some(version(2, vec![format!("{url}/")])),
                gone: Vec::new(),
            },
        ))
    };
    let mut seen = controller.session().await;
    assert_eq!(seen.welcome(7).await.directory, 0);
    seen.send(to_node::Message::Directory(version(1, Vec::new())))
        .await;
    seen.send(change(1)).await;
    eventually("it has applied the change", async || {
        running.handle.controllers().len() == 2
    })
    .await;
    drop(seen);
    let mut seen = controller.session().await;
    assert_eq!(seen.welcome(7).await.directory, 2);
    seen.send(change(1)).await;
    assert_eq!(controller.session().await.welcome(7).await.directory, 0);
    within("the end", running.stop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_not_admitted_asks_again_on_the_same_connection_with_what_it_holds() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let _watch = running.handle.watch_room(room());
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    let to_node::Message::Directory(whole) = directory(&["a", "b", "c"]) else {
        unreachable!();
    };
    let entries = whole.nodes.iter().cloned().map(Entry::new).collect();
    let mut encoded = Snapshot::new(entries, Default::default()).encoded();
    seen.send(to_node::Message::DirectoryPart(encoded.split_to(20)))
        .await;
    seen.send(to_node::Message::EncodedDirectory(encoded)).await;
    seen.send(to_node::Message::Room(control::RoomState {
        tenant: room().tenant.to_string(),
        room: room().room.to_string(),
        digest: 99,
        ..Default::default()
    }))
    .await;
    seen.send(table(2, &["b", "c"])).await;
    while !matches!(seen.receive().await, from_node::Message::TableAck(_)) {}

    let (first, mut busy) = (seen.from, tonic::Status::unavailable("busy"));
    busy.metadata_mut().insert(RETRY_METADATA, 50.into());
    seen.refuse(busy).await;
    let mut seen = controller.session().await;
    assert!(first.is_some() && seen.from == first);
    let join = seen.welcome(7).await;
    assert_eq!((join.session, join.ttl_ms), (7, 600));
    assert_eq!(
        join.directory_entries,
        Vec::from_iter(whole.nodes.iter().map(hash_of))
    );
    assert!(matches!(seen.receive().await, from_node::Message::WatchRoom(it) if it.digest == 99));
    within("the end", running.stop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_still_sending_reads_why_its_session_has_ended() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    seen.send(directory(&["a", "b"])).await;
    // It acknowledges each table, the later ones to a closed stream.
    for version in 1..500 {
        seen.send(table(version, &["b"])).await;
    }
    seen.refuse(tonic::Status::already_exists("name in use"))
        .await;
    let _next = controller.session().await;
    let why = running.handle.ready().unwrap_err();
    assert!(why.contains("name in use"), "{why}");
    within("the end", running.stop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_without_a_controller_and_is_not_ready() {
    let address = free_address();
    let running = Running::start(node(address)).await;
    let why = || running.handle.ready().err().unwrap_or_default();
    eventually("it says why", async || {
        why().starts_with("no controller is reachable and no saved state exists: http://")
    })
    .await;
    assert!(why().contains("refused"), "{}", why());
    within("the end", running.stop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_url_is_refused_at_the_start() {
    let mut config = node(free());
    config.controllers = vec!["ftp://host".into()];
    match Node::bind(config).await {
        Err(error) => assert_eq!(
            error.to_string(),
            "invalid controller URL \"ftp://host\" (expected http://host:7440): the scheme must be \
             http or https"
        ),
        Ok(_) => panic!("it was taken"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_without_a_controller_use_the_last_good_state() {
    let ca = Ca::default();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let names = ["a", "b"];
    let mut controllers = Vec::new();
    let mut configs = Vec::new();
    let mut nodes = Vec::new();
    for (name, dir) in names.iter().zip(&dirs) {
        let controller = Controller::manual();
        let mut config = config(name, ca.identity(name));
        config.data_dir = Some(dir.path().into());
        config.controllers = vec![format!("http://{}", controller.address)];
        let running = Running::start(config.clone()).await;
        // The next start uses the same port, as in production.
        config.internet.listen = running.handle.address();
        controllers.push(controller);
        configs.push(config);
        nodes.push(running);
    }
    let relay = |name: &str, at: SocketAddr| control::Node {
        id: name.into(),
        role: control::Role::Relay.into(),
        region: "hk".into(),
        quic_addresses: vec![at.to_string()],
        ..control::Node::default()
    };
    let mut everybody: Vec<control::Node> = names
        .iter()
        .zip(&nodes)
        .map(|(name, running)| relay(name, running.handle.address()))
        .collect();
    everybody.push(control::Node {
        id: "edge-e".into(),
        role: control::Role::Edge.into(),
        region: "hk".into(),
        attached: vec!["b".into()],
        ..control::Node::default()
    });
    for (at, controller) in controllers.iter_mut().enumerate() {
        let mut seen = controller.session().await;
        seen.welcome(7).await;
        let nodes = everybody.clone();
        seen.send(to_node::Message::Directory(control::Directory {
            nodes,
            ..control::Directory::default()
        }))
        .await;
        let other = names[1 - at];
        let mut table = routes(5, &[other]);
        table.neighbours = vec![id(other)];
        seen.send(to_node::Message::Table(encoding::encode(&table)))
            .await;
        acked(&mut seen, 5).await;
    }
    for controller in controllers {
        controller.kill().await;
    }
    for running in nodes {
        running.stop().await;
    }

    let mut nodes = Vec::new();
    for config in configs {
        nodes.push(Running::start(config).await);
    }
    let (a, b) = (&nodes[0], &nodes[1]);
    eventually("they find each other", async || {
        a.peer("b").is_some() && b.peer("a").is_some()
    })
    .await;
    assert_eq!(a.handle.paths(&id("edge-e")), [[id("b"), id("edge-e")]]);
    let publisher = b.handle.publish(track("video"));
    let mut subscription =
        a.handle
            .subscribe(track("video"), id("b"), Start::Latest, Duration::ZERO);
    publisher.group(1, 0, 0);
    let sent = frame(1, 0, 900);
    publisher.frame(sent.clone());
    loop {
        if let LocalEvent::Frame { frame, .. } = next(&mut subscription).await {
            assert_eq!(frame.payload, sent.payload);
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_connects_to_the_leader_that_a_controller_names() {
    let mut leader = Controller::manual();
    // The node's own list has only the other controller.
    let follower = Controller::follower(leader.address);
    let config = node(follower.address);
    let _running = Running::start(config).await;
    leader.session().await.welcome(7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_that_name_each_other_are_no_endless_loop() {
    // A free port, and a controller that names it.
    let nobody = free_address();
    let mut leader = Controller::manual();
    let follower = Controller::follower(nobody);
    let mut config = node(follower.address);
    config
        .controllers
        .push(format!("http://{}", leader.address));
    let _running = Running::start(config).await;
    leader.session().await.welcome(7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_and_paths_of_tracks_are_reported() {
    let mut controller = Controller::manual();
    let running = Running::start(node(controller.address)).await;
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    let _publisher = running.handle.publish(track("video"));
    let status = async {
        loop {
            let word = seen.received.message().await.unwrap().unwrap();
            if let Some(from_node::Message::Status(status)) = word.message
                && status.tracks == 1
            {
                return status;
            }
        }
    };
    let status = within("a status", status).await;
    assert_eq!((status.subscriptions, status.edges), (0, 0));
    for (name, tracks) in [("math", 1), ("physics", 0)] {
        seen.send(to_node::Message::Trace(control::Trace {
            id: 3,
            tenant: "default".into(),
            room: name.into(),
        }))
        .await;
        match seen.receive().await {
            from_node::Message::Traced(traced) => {
                assert_eq!((traced.id, traced.tracks.len()), (3, tracks));
                let chains = traced.tracks.iter().map(|track| &track.chain);
                chains.for_each(|chain| assert_eq!(chain, &["a"]));
            }
            other => panic!("a trace was expected: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_reports_its_best_relay_at_once_when_one_drains() {
    let ca = Ca::default();
    let relays = ["b", "c"].map(|name| config(name, ca.identity(name)));
    let mut running = Vec::new();
    for relay in relays {
        running.push(Running::start(relay).await);
    }
    let directory = |draining: &str| {
        let nodes = running.iter().map(|relay| control::Node {
            id: relay.handle.id().to_string(),
            role: control::Role::Relay.into(),
            region: "r".into(),
            quic_addresses: vec![relay.handle.address().to_string()],
            draining: relay.handle.id().as_str() == draining,
            ..control::Node::default()
        });
        to_node::Message::Directory(control::Directory {
            nodes: nodes.collect(),
            ..control::Directory::default()
        })
    };
    let mut controller = Controller::manual();
    let mut edge = config("edge-e", ca.identity("edge-e"));
    edge.controllers = vec![format!("http://{}", controller.address)];
    let _edge = Running::start(edge).await;
    let mut seen = controller.session().await;
    seen.welcome(7).await;
    seen.send(directory("nobody")).await;
    let told = async |seen: &mut Session, relays: &[&str]| loop {
        // First without relays, then with one.
        if let from_node::Message::Attached(told) = seen.receive().await
            && told.relays == relays
        {
            break;
        }
    };
    told(&mut seen, &["b", "c"]).await;
    // It stays connected to both; only their order changes.
    seen.send(directory("b")).await;
    told(&mut seen, &["c", "b"]).await;
}
