//! Nodes, streams, rooms and the store, step by step.

use super::*;

const CLASS: (&str, &str) = ("class", "teacher");

/// A relay and an edge in Hong Kong, and an edge in Singapore. Both edges serve the room `class`.
fn class() -> (World, [Conn; 3]) {
    let mut world = World::without_autonomy();
    let relay = world.join("hk-relay-1", 1, 0);
    let hk = world.join("hk-edge-1", 1, 0);
    let sg = world.join("sg-edge-1", 1, 0);
    world.watch(hk, "class");
    world.watch(sg, "class");
    world.settle();
    (world, [relay, hk, sg])
}

fn granted(generation: u64, claim: Result<Granted, ClaimError>) {
    let claim = claim.expect("granted");
    assert_eq!(claim.generation, Generation::new(0, generation));
}

/// The edge in Hong Kong releases the teacher's stream.
fn release(world: &mut World, generation: Generation) {
    let release = Input::Release {
        session: world.state().nodes[&node("hk-edge-1")].lease,
        room: room("class"),
        stream: stream("teacher"),
        generation,
    };
    world.input(0, release);
}

fn unavailable(claim: Result<Granted, ClaimError>) {
    assert!(
        matches!(claim, Err(ClaimError::Unavailable(_))),
        "{claim:?}"
    );
}

#[test]
fn resources_end_with_the_lease_of_their_node() {
    let (mut world, [relay, hk, sg]) = class();
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    let all = [
        "generations/default/class/teacher",
        "nodes/hk-edge-1",
        "nodes/hk-relay-1",
        "nodes/sg-edge-1",
        "tenants/default/rooms/class",
        "tenants/default/rooms/class/edges/hk-edge-1",
        "tenants/default/rooms/class/edges/sg-edge-1",
        "tenants/default/rooms/class/streams/teacher",
    ];
    assert_eq!(world.keys(), all);
    // Hong Kong's edge dies. Its session ends at once, its resources with its lease.
    world.input(0, Input::Disconnected(hk));
    world.advance_with_heartbeats(&[relay, sg], 14);
    assert_eq!(world.keys(), all);
    assert_eq!(world.room_sent(sg, "class").unwrap().streams.len(), 1);
    world.advance_with_heartbeats(&[relay, sg], 2);
    let left = world.keys();
    assert_eq!(
        left,
        [
            "generations/default/class/teacher",
            "nodes/hk-relay-1",
            "nodes/sg-edge-1",
            "tenants/default/rooms/class",
            "tenants/default/rooms/class/edges/sg-edge-1",
        ]
    );
    let sent = world.room_sent(sg, "class").unwrap();
    assert!(sent.streams.is_empty() && sent.edges == ["sg-edge-1"]);
    granted(2, world.claim("sg-edge-1", CLASS, "bob"));
}

#[test]
fn room_is_sent_again_on_a_new_connection() {
    let (mut world, [_, _, before]) = class();
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    assert_eq!(world.room_sent(before, "class").unwrap().streams.len(), 1);
    // The same process connects again. It missed all changes in between.
    let session = world.state().nodes[&node("sg-edge-1")].lease;
    let again = world.join("sg-edge-1", 1, session);
    world.watch(again, "class");
    world.settle();
    let sent = world.room_sent(again, "class");
    assert_eq!(sent.map(|room| room.streams.len()), Some(1));
}

#[test]
fn only_the_same_identity_can_take_over_a_stream() {
    let (mut world, [_, hk, _]) = class();
    granted(1, world.claim("hk-edge-1", CLASS, ""));
    let base = world.room_sent(hk, "class").unwrap().streams[0].hls_base;
    assert_eq!(base, 1_000_001, "Unix seconds at the claim");
    let held = world.claim("sg-edge-1", CLASS, "bob").unwrap_err();
    assert_eq!(
        held.to_string(),
        "stream teacher in room default/class already has a publisher, at hk-edge-1"
    );
    granted(2, world.claim("sg-edge-1", CLASS, ""));
    let streams = &world.room_sent(hk, "class").unwrap().streams;
    assert_eq!(streams[0].origin, "sg-edge-1");
    assert_eq!(streams[0].hls_base, base + 1, "within the same second");
    assert_eq!(
        world.claim("hk-edge-1", ("class", "@room"), ""),
        Err(ClaimError::Reserved(stream("@room")))
    );
}

#[test]
fn claims_of_one_stream_are_processed_in_order() {
    let (mut world, _) = class();
    let ids = [
        world.start_claim("hk-edge-1", CLASS, "ann"),
        world.start_claim("sg-edge-1", CLASS, "bob"),
        world.start_claim("sg-edge-1", CLASS, "ann"),
        world.start_claim("hk-edge-1", ("class", "screen"), "ann"),
    ];
    world.settle();
    let answer: Vec<Option<u64>> = ids
        .iter()
        .map(|t| {
            let answer = world.controllers[0].claim_answers[t].as_ref();
            answer.ok().map(|g| g.generation.counter())
        })
        .collect();
    assert_eq!(answer, [Some(1), None, Some(2), Some(1)]);
}

#[test]
fn room_without_relays_has_a_resource_and_no_group() {
    let mut world = World::new();
    let edge = world.join("bj-edge-1", 1, 0);
    world.watch(edge, "class");
    world.settle();
    let key = "tenants/default/rooms/class".to_owned();
    assert!(world.keys().contains(&key), "it has a resource meanwhile");
    assert_eq!(world.state().rooms[&room("class")].group, None);
    // For rooms with relays that keep logs see `groups`.
}

#[test]
fn claim_with_unknown_outcome_does_not_block_other_publishers() {
    let (mut world, _) = class();
    let id = world.start_claim("hk-edge-1", CLASS, "ann");
    world.step(0);
    world.answer(0);
    // The commit succeeds, but its answer is lost.
    assert!(world.lose(0, true) && world.answer(0));
    let claim = world.controllers[0].claim_answers.remove(&id).unwrap();
    unavailable(claim);
    let resource = "tenants/default/rooms/class/streams/teacher".to_owned();
    assert!(world.keys().contains(&resource));
    unavailable(world.claim("sg-edge-1", CLASS, "bob"));
    world.lead(0, false);
    world.settle();
    assert!(!world.keys().contains(&resource), "nobody holds it");
    granted(2, world.claim("sg-edge-1", CLASS, "bob"));
}

#[test]
fn resources_of_connected_nodes_survive_leases_that_expire_in_an_outage() {
    let (mut world, [relay, hk, sg]) = class();
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    granted(1, world.claim("sg-edge-1", ("class", "screen"), "bob"));
    let before = world.keys();
    world.store_cut = true;
    for conn in [relay, hk, sg] {
        world.receive(conn, NodeMessage::Heartbeat);
    }
    world.settle();
    unavailable(world.claim("hk-edge-1", ("class", "other"), "ann"));
    // In the meantime Singapore's edge dies and a relay joins.
    world.input(0, Input::Disconnected(sg));
    let late = world.join("sg-relay-1", 1, 0);
    world.at += Duration::from_secs(100);
    assert_eq!(world.state().rooms[&room("class")].streams.len(), 2);
    // The store is back, and all leases expire at once.
    world.store_cut = false;
    let now = world.now().time;
    world.engine.expire(now);
    assert_eq!(world.keys().len(), 3, "two generations and the room");
    world.lead(0, false);
    world.settle();
    let mut expected: Vec<String> = before
        .into_iter()
        .filter(|key| !key.ends_with("/sg-edge-1") && !key.ends_with("/streams/screen"))
        .collect();
    expected.push("nodes/sg-relay-1".into());
    expected.sort();
    assert_eq!(world.keys(), expected);
    let sent = world.room_sent(hk, "class").unwrap();
    assert_eq!(sent.streams.len(), 1);
    assert_eq!(sent.streams[0].generation, 1, "under the same generation");
    assert_eq!(sent.edges, ["hk-edge-1"]);
    world.advance_with_heartbeats(&[relay, hk, late], 20);
    assert_eq!(world.keys(), expected, "and their leases live on");
}

#[test]
fn resources_of_connected_nodes_are_written_again_after_their_leases_expire() {
    let (mut world, [_, hk, sg]) = class();
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    let before = world.keys();
    // No heartbeat came in time, but the sessions are still open.
    world.advance(Duration::from_secs(16));
    world.settle();
    assert_eq!(world.keys(), before);
    assert_eq!(
        world.room_sent(sg, "class").unwrap().streams[0].generation,
        1
    );
    world.receive(hk, NodeMessage::Heartbeat);
    world.settle();
    assert_eq!(world.keys(), before);
}

#[test]
fn nobody_waits_for_an_edge_that_has_handed_over() {
    use crate::state::query::{handed_over, is_any_edge_away};

    for has_handed_over in [false, true] {
        let (mut world, [relay, hk, sg]) = class();
        if has_handed_over {
            world.receive(sg, NodeMessage::HandedOver);
        }
        let state = &world.controllers[0].state;
        let served = &state.nodes.get(&node("sg-edge-1")).unwrap().rooms;
        assert_eq!(served.is_empty(), has_handed_over);
        world.input(0, Input::Disconnected(sg));
        world.advance_with_heartbeats(&[relay, hk], 20);
        assert_eq!(
            is_any_edge_away(&world.controllers[0].state),
            !has_handed_over
        );

        let second = world.elect();
        world.settle();
        let edges = handed_over(&world.controllers[second].state);
        assert_eq!(edges.contains("sg-edge-1"), has_handed_over);
        world.join_at(second, "sg-edge-1", 2, 0);
        world.settle();
        assert!(handed_over(&world.controllers[second].state).is_empty());
    }
}

#[test]
fn deposed_controller_writes_nothing() {
    let (mut world, [_, hk, _]) = class();
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    let second = world.elect();
    world.settle();
    let before = world.keys();
    unavailable(world.claim("hk-edge-1", CLASS, "ann"));
    world.watch(hk, "another");
    world.input(0, Input::Disconnected(hk));
    world.settle();
    assert_eq!(world.keys(), before);
    // The present leader has read all resources and continues from the last generation.
    let lease = world.controllers[second].state.nodes[&node("sg-edge-1")].lease;
    world.join_at(second, "sg-edge-1", 1, lease);
    world.settle();
    let id = world.start_claim_at(second, "sg-edge-1", CLASS, "ann");
    world.settle();
    granted(
        2,
        world.controllers[second].claim_answers.remove(&id).unwrap(),
    );
}

#[test]
fn route_tables_wait_for_known_relays_after_a_takeover() {
    let (mut world, [relay, ..]) = class();
    world.join("sg-relay-1", 1, 0);
    world.settle();
    world.advance_with_heartbeats(&[relay], 1);
    assert!(
        world.table(relay).is_some(),
        "a new backbone waits for nobody"
    );

    let second = world.elect();
    world.settle();
    let hk = world.controllers[second].state.nodes[&node("hk-relay-1")].lease;
    let conn = world.join_at(second, "hk-relay-1", 1, hk);
    let links = NodeMessage::Links(Vec::new());
    world.input(second, Input::Received(conn, links.clone()));
    let pushed = |world: &World| {
        let pushed = &world.controllers[second].pushed[&conn];
        pushed
            .iter()
            .any(|m| matches!(m, to_node::Message::Table(_)))
    };
    world.advance(Duration::from_millis(9_900));
    assert!(!pushed(&world), "the other relay has not come back");
    let renewed = Input::ElectionRenewed(world.now().time);
    world.input(second, renewed);
    world.advance(Duration::from_millis(100));
    assert!(pushed(&world), "and is not waited for forever");
}

#[test]
fn no_route_table_is_pushed_after_the_election_may_have_expired() {
    let (mut world, [relay, ..]) = class();
    world.advance_with_heartbeats(&[relay], 1);
    let before = world.table(relay).unwrap();
    // The election was renewed a second ago.
    world.at += Limits::default().election_ttl - Duration::from_secs(1);
    world.join("sg-relay-1", 1, 0);
    world.advance(Duration::ZERO);
    assert_eq!(world.table(relay).as_ref(), Some(&before));
    let timeout = world.state().poll_timeout().unwrap();
    assert!(timeout > world.now().time, "no busy loop: {timeout:?}");
    let renewed = Input::ElectionRenewed(world.now().time);
    world.input(0, renewed);
    world.advance(Duration::ZERO);
    let after = world.table(relay).unwrap();
    assert_eq!(after.neighbours, [node("sg-relay-1")]);
    assert!(after.version > before.version);
}

#[test]
fn exceeded_limits_are_named() {
    let (mut world, [_, hk, _]) = class();
    world.controllers[0].state.cx.limits.streams_per_room = 1;
    world.controllers[0].state.cx.limits.rooms_per_node = 2;
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    let answer = world.claim("hk-edge-1", ("class", "screen"), "ann");
    assert_eq!(
        answer.unwrap_err().to_string(),
        "streams per room: the limit of 1 is reached"
    );
    granted(2, world.claim("hk-edge-1", CLASS, "ann"));
    world.watch(hk, "second");
    world.watch(hk, "third");
    assert!(world.controllers[0].closed.is_empty());
    let is_served = |name| world.room_sent(hk, name).is_some();
    assert!(is_served("second") && !is_served("third"));
    world.controllers[0].state.cx.limits.commits = 0;
    unavailable(world.claim("hk-edge-1", CLASS, "ann"));
}

#[test]
fn idle_room_is_deleted_but_not_its_generations() {
    let (mut world, [relay, hk, sg]) = class();
    let claim = world.claim("hk-edge-1", CLASS, "ann").unwrap();
    release(&mut world, claim.generation);
    for conn in [hk, sg] {
        world.receive(conn, NodeMessage::Unwatch(room("class")));
    }
    world.settle();
    let lives = "tenants/default/rooms/class".to_owned();
    world.advance_with_heartbeats(&[relay, hk, sg], 3_590);
    assert!(world.keys().contains(&lives));
    world.advance_with_heartbeats(&[relay, hk, sg], 80);
    assert!(!world.keys().contains(&lives));
    assert!(world.state().rooms.is_empty());
    world.watch(hk, "class");
    world.settle();
    assert!(world.keys().contains(&lives));
    granted(2, world.claim("hk-edge-1", CLASS, "bob"));
}

#[test]
fn room_that_was_idle_at_a_takeover_is_deleted() {
    let (mut world, [_, hk, sg]) = class();
    for conn in [hk, sg] {
        world.receive(conn, NodeMessage::Unwatch(room("class")));
    }
    world.settle();
    let second = world.elect();
    assert_eq!(world.controllers[second].state.rooms.len(), 1);
    for _ in 0..62 {
        world.advance(Duration::from_secs(60));
    }
    assert!(world.controllers[second].state.rooms.is_empty());
    assert!(!world.keys().iter().any(|key| key.ends_with("rooms/class")));
}

#[test]
fn era_is_raised_when_the_store_has_lost_revisions() {
    let (mut world, _) = class();
    world.lead(0, false);
    assert!(world.controllers[0].eras.is_empty());
    world.engine = Engine::new(world.now().time, 0, 0, [], [], []);
    world.lead(0, true);
    assert_eq!(world.controllers[0].eras, [1], "it came back empty");
    world.lead(0, false);
    assert_eq!(world.controllers[0].eras, [1, 1], "until it is raised");
    world.input(0, Input::EraRaised(1));
    world.lead(0, false);
    assert_eq!(world.controllers[0].eras, [1, 1]);

    let mut knows = join("jp-edge-1", 1, 0);
    knows.revision = 1 << 48 | 1_000;
    world.join_with(0, knows);
    assert_eq!(
        world.controllers[0].eras,
        [1, 1, 2],
        "for what a node knows"
    );
}

#[test]
fn unreadable_generation_is_not_overwritten() {
    let (mut world, _) = class();
    let put = Write::Put {
        key: key::Key::Generation(room("class"), stream("teacher")).to_string(),
        value: r#"{"v":2,"generation":"a new form"}"#.into(),
        lease: None,
    };
    let txn = Txn {
        compares: vec![],
        writes: vec![put],
    };
    world.engine.commit(&txn).unwrap();
    let answer = world.claim("hk-edge-1", CLASS, "ann").unwrap_err();
    assert!(
        answer
            .to_string()
            .contains("generations/default/class/teacher")
    );
}

#[test]
fn directory_is_sent_once_for_many_changes() {
    let (mut world, [relay, ..]) = class();
    world.advance(Duration::from_millis(100));
    let directories = |world: &World| {
        let pushed = &world.controllers[0].pushed[&relay];
        pushed
            .iter()
            .filter_map(|m| match m {
                to_node::Message::Directory(d) => Some(d.nodes.len()),
                _ => None,
            })
            .collect::<Vec<_>>()
    };
    let before = directories(&world).len();
    for n in 2..20 {
        world.join(&format!("hk-edge-{n}"), 1, 0);
    }
    world.advance(Duration::from_millis(100));
    assert_eq!(directories(&world)[before..], [21]);
}

#[test]
fn an_edge_that_is_cut_off_is_told_of_where_relays_still_hear_it() {
    let mut world = World::new();
    let edge = world.join("hk-edge-1", 1, 0);
    let relays = ["hk-relay-1", "hk-relay-2"].map(|id| world.join(id, 1, 0));
    let both = vec![node("hk-relay-1"), node("hk-relay-2")];
    world.receive(edge, NodeMessage::Attached(both));
    let attached = |world: &mut World| {
        world.advance(Duration::from_millis(100));
        let sent = world.controllers[0].pushed[&relays[0]].iter().rev();
        let mut directories = sent.filter_map(|message| match message {
            to_node::Message::Directory(directory) => Some(directory),
            _ => None,
        });
        let nodes = &directories.next().expect("a directory").nodes;
        let edge = nodes.iter().find(|node| node.id == "hk-edge-1");
        edge.expect("the edge").attached.clone()
    };
    let heard = || NodeMessage::Links(vec![report("hk-edge-1", 5)]);
    for relay in relays {
        world.receive(relay, heard());
    }
    assert_eq!(attached(&mut world), ["hk-relay-1", "hk-relay-2"]);
    world.receive(relays[0], NodeMessage::Links(Vec::new()));
    assert_eq!(attached(&mut world), ["hk-relay-2"]);
    world.receive(relays[0], heard());
    assert_eq!(attached(&mut world), ["hk-relay-1", "hk-relay-2"]);
    // The last report of a relay without a session is ignored.
    world.receive(relays[1], NodeMessage::Links(Vec::new()));
    assert_eq!(attached(&mut world), ["hk-relay-1"]);
    world.input(0, Input::Disconnected(relays[1]));
    assert_eq!(attached(&mut world), ["hk-relay-1", "hk-relay-2"]);
}

#[test]
fn links_from_unknown_nodes_are_ignored() {
    let mut world = World::new();
    let [hk, sg] = ["hk-relay-1", "sg-relay-1"].map(|id| world.join(id, 1, 0));
    let heard = |number: u64| {
        let stranger = format!("stranger-{number}");
        NodeMessage::Links(vec![report("sg-relay-1", 20), report(&stranger, 20)])
    };
    let from = |world: &World| {
        let links = query::view_links(world.state()).into_iter();
        links.map(|it| it.link.from).collect::<Vec<_>>()
    };
    for number in 0..100 {
        world.receive(hk, heard(number));
    }
    assert_eq!(from(&world), [node("sg-relay-1")]);
    // Other relays still report links from a relay that has left.
    world.input(0, Input::Disconnected(sg));
    world.advance_with_heartbeats(&[hk], 30);
    assert_eq!(from(&world), []);
    world.receive(hk, heard(0));
    assert_eq!(from(&world), []);
}

#[test]
fn operators_learn_that_an_outcome_was_lost_with_the_store() {
    let (mut world, ..) = groups::led_groups();
    let move_id = world.next_id();
    let (name, reason, owner) = (room("class"), "new disks".to_owned(), "ann".to_owned());
    let request = MoveRequest {
        room: name,
        to: MoveTarget::Any,
        reason,
        owner,
    };
    world.input(0, Input::MoveRoom(move_id, request));
    // Another call notices the loss, and the store is back before this call has failed.
    world.input(0, Input::StoreLost("it is full".into()));
    world.lead(0, false);
    let answer = world.controllers[0].move_answers.remove(&move_id);
    let Some(Err(RequestError::Unavailable(why))) = answer else {
        panic!("{answer:?}");
    };
    assert!(why.contains("unknown whether"), "{why}");
}

#[test]
fn stream_released_while_the_store_is_lost_stays_released() {
    let (mut world, [_, hk, _]) = class();
    let claim = world.claim("hk-edge-1", CLASS, "ann").unwrap();
    release(&mut world, claim.generation);
    // Another call notices the loss during the deletion, which never arrives.
    world.input(0, Input::StoreLost("it is full".into()));
    world.lead(0, false);
    world.settle();
    assert!(!world.keys().iter().any(|key| key.contains("/streams/")));
    assert!(world.room_sent(hk, "class").unwrap().streams.is_empty());
}

#[test]
fn room_left_on_a_silent_connection_is_left_after_reconnecting() {
    let (mut world, [_, hk, _]) = class();
    world.watch(hk, "evening");
    world.settle();
    let watched = |world: &World| {
        let edge = |key: &String| key.ends_with("/edges/hk-edge-1");
        world.keys().into_iter().filter(edge).count()
    };
    assert_eq!(watched(&world), 2);
    let session = world.state().nodes[&node("hk-edge-1")].lease;
    let again = world.join("hk-edge-1", 1, session);
    world.watch(again, "evening");
    world.settle();
    assert_eq!(watched(&world), 2, "it may not have named all yet");
    world.receive(again, NodeMessage::Heartbeat);
    world.settle();
    assert_eq!(watched(&world), 1);
    assert!(
        !world.state().rooms[&room("class")]
            .edges
            .contains_key(&node("hk-edge-1"))
    );
}

#[test]
fn room_left_while_the_store_is_lost_is_left_when_it_is_back() {
    let (mut world, [_, hk, _]) = class();
    let edges = |world: &World| {
        let keys = world.keys().into_iter();
        keys.filter(|key| key.contains("/edges/")).count()
    };
    world.receive(hk, NodeMessage::Heartbeat);
    world.settle();
    assert_eq!(edges(&world), 2);
    world.input(0, Input::StoreLost("it is full".into()));
    world.receive(hk, NodeMessage::Unwatch(room("class")));
    world.lead(0, false);
    world.settle();
    world.receive(hk, NodeMessage::Heartbeat);
    world.settle();
    assert_eq!(edges(&world), 1);
}

#[test]
fn claim_delayed_on_an_old_connection_is_refused() {
    let (mut world, _) = class();
    let known = &world.state().nodes[&node("hk-edge-1")];
    let stuck = Claim {
        proposal: Default::default(),
        session: known.lease,
        conn: known.conn,
        edge: node("hk-edge-1"),
        room: room("class"),
        stream: stream("teacher"),
        identity: "ann".into(),
    };
    world.join("hk-edge-1", 1, stuck.session);
    granted(1, world.claim("hk-edge-1", CLASS, "ann"));
    let id = world.next_id();
    world.input(0, Input::Claim(id, stuck));
    world.settle();
    let answer = world.controllers[0].claim_answers.remove(&id);
    assert!(
        matches!(answer, Some(Err(ClaimError::NoSession { .. }))),
        "{answer:?}"
    );
    let held = &world.state().rooms[&room("class")].streams[&stream("teacher")];
    assert_eq!(held.resource.generation.counter(), 1);
}
