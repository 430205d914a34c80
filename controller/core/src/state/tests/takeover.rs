//! Takeovers: a new leader must not disturb what runs.

use super::*;

const CLASS: (&str, &str) = ("class", "teacher");

/// Three relays. The paths from Beijing to Singapore, direct and over Hong Kong, have nearly the same cost.
fn triangle(world: &mut World, index: usize, held: Option<Routes>) -> [Conn; 3] {
    let relays = ["bj-relay-1", "hk-relay-1", "sg-relay-1"];
    let conns = relays.map(|relay| {
        let lease = world.controllers[index].state.nodes.get(&node(relay));
        let lease = lease.map_or(0, |n| n.lease);
        let mut join = join(relay, 1, lease);
        join.held = held.clone().filter(|_| relay == "bj-relay-1");
        join.carries = join.held.is_some();
        world.join_with(index, join)
    });
    let ms = |a: &str, b: &str| match (a.starts_with("hk"), b.starts_with("hk")) {
        (false, false) => 40,
        _ => 19,
    };
    for (relay, conn) in relays.iter().zip(conns) {
        let others = relays.iter().filter(|other| *other != relay);
        let reports = others.map(|from| report(from, ms(from, relay))).collect();
        world.input(index, Input::Received(conn, NodeMessage::Links(reports)));
    }
    world.settle();
    world.advance(Duration::from_secs(1));
    conns
}

fn way(routes: &Routes) -> Vec<&str> {
    let path = &routes.paths["sg-relay-1"][0];
    path.hops.iter().map(|hop| hop.node.as_str()).collect()
}

#[test]
fn new_leader_starts_with_the_paths_in_use() {
    let mut world = World::new();
    let [bj, ..] = triangle(&mut world, 0, None);
    let computed = world.table(bj).unwrap();
    let direct = ["sg-relay-1"];
    let (used, other): (&[&str], _) = match way(&computed) == direct {
        true => (&["hk-relay-1", "sg-relay-1"], direct.to_vec()),
        false => (&direct, way(&computed)),
    };
    // Beijing uses the slightly worse path, the backup in its last table.
    let mut held = computed.clone();
    held.paths.get_mut("sg-relay-1").unwrap().swap(0, 1);
    assert_eq!(way(&held), used);
    assert_ne!(way(&held), other);

    let second = world.elect();
    world.settle();
    let [bj, ..] = triangle(&mut world, second, Some(held.clone()));
    let pushed = &world.controllers[second].pushed[&bj];
    let tables = pushed.iter().filter_map(|m| match m {
        to_node::Message::Table(table) => Some(table),
        _ => None,
    });
    let answer = tables.fold(held.clone(), |held, answer| {
        encoding::decode(answer, &held).expect("a change of what it holds")
    });
    assert!(
        answer.version > held.version,
        "nodes see that somebody leads"
    );
    assert_eq!(way(&answer), used, "and go on as before");
    let switches = query::router(&world.controllers[second].state)
        .switches()
        .count();
    assert_eq!(switches, 0);
}

#[test]
fn no_path_is_reported_lost_before_its_edge_has_reported_links() {
    let mut world = World::new();
    triangle(&mut world, 0, None);
    let edge = world.join("hk-edge-1", 1, 0);
    let links = NodeMessage::Links(vec![report("hk-relay-1", 1)]);
    world.input(0, Input::Received(edge, links));
    let relay = world.state().nodes[&node("hk-relay-1")].conn.unwrap();
    let links = [("bj-relay-1", 19), ("sg-relay-1", 19), ("hk-edge-1", 1)];
    let links = NodeMessage::Links(links.map(|(from, ms)| report(from, ms)).into());
    world.input(0, Input::Received(relay, links));
    world.advance(Duration::from_secs(1));
    let held = world.table(edge).unwrap();
    assert!(!held.paths.is_empty());

    let second = world.elect();
    world.settle();
    let lease = world.controllers[second].state.nodes[&node("hk-edge-1")].lease;
    let mut joins = join("hk-edge-1", 1, lease);
    (joins.held, joins.carries) = (Some(held), true);
    world.join_with(second, joins);
    triangle(&mut world, second, None);
    let router = query::router(&world.controllers[second].state);
    assert_eq!(router.switches().next(), None);
}

#[test]
fn resources_that_expired_while_no_controller_ran_are_restored() {
    let mut world = World::new();
    let [bj, ..] = triangle(&mut world, 0, None);
    let edge = world.join("hk-edge-1", 1, 0);
    world.watch(edge, "class");
    let claim = world.claim("hk-edge-1", CLASS, "ann").unwrap();
    world.advance(Duration::from_millis(200));
    let held = world.table(bj).unwrap();

    // No controller runs for longer than the leases live.
    for id in ["bj-relay-1", "hk-relay-1", "sg-relay-1", "hk-edge-1"] {
        let lease = world.state().nodes[&node(id)].lease;
        world.engine.revoke(lease).unwrap();
    }
    world.at += Duration::from_secs(60);
    let second = world.elect();
    world.settle();
    assert!(world.controllers[second].state.nodes.is_empty());

    // The edge joins first. It must not be sent a directory without the other nodes, or a room without its
    // stream.
    let mut joins = join("hk-edge-1", 1, 77);
    joins.carries = true;
    joins.held = Some(held.clone());
    joins.streams = vec![HeldStream {
        room: room("class"),
        stream: stream("teacher"),
        generation: claim.generation,
        hls_base: claim.hls_base,
        identity: "ann".into(),
    }];
    let edge = world.join_with(second, joins);
    let watch = NodeMessage::Watch {
        held: None,
        room: room("class"),
        viewers: 1,
        members: 0,
    };
    world.input(second, Input::Received(edge, watch));
    world.settle();
    world.advance(Duration::from_secs(1));
    let sent = |world: &World| world.controllers[second].pushed[&edge].clone();
    let mut early = sent(&world);
    early.retain(|message| !matches!(message, to_node::Message::Tenancy(_)));
    assert_eq!(early.len(), 1, "a welcome: {early:?}");
    let relay = {
        let mut joins = join("hk-relay-1", 1, 78);
        joins.held = Some(Routes {
            paths: Default::default(),
            ..held.clone()
        });
        world.join_with(second, joins)
    };
    world.input(
        second,
        Input::Received(relay, NodeMessage::Links(Vec::new())),
    );
    world.settle();
    world.advance(Duration::from_secs(10));
    let sent = sent(&world);
    let rooms = sent.iter().filter_map(|m| match m {
        to_node::Message::Room(room) => Some(room),
        _ => None,
    });
    for state in rooms.clone() {
        assert_eq!(state.streams[0].generation, claim.generation.0);
    }
    assert!(rooms.count() > 0, "it is told in the end: {sent:?}");
    let key = "tenants/default/rooms/class/streams/teacher".to_owned();
    assert!(world.keys().contains(&key), "{:?}", world.keys());
}

#[test]
fn leases_that_expire_in_the_grace_period_remove_no_streams() {
    let mut world = World::new();
    let [bj, ..] = triangle(&mut world, 0, None);
    let edge = world.join("hk-edge-1", 1, 0);
    world.watch(edge, "class");
    let claim = world.claim("hk-edge-1", CLASS, "ann").unwrap();
    world.advance(Duration::from_millis(200));
    let held = world.table(bj).unwrap();
    let nodes = ["bj-relay-1", "hk-relay-1", "sg-relay-1", "hk-edge-1"];
    let leases = nodes.map(|id| world.state().nodes[&node(id)].lease);

    // The next leader reads all resources, and then all leases expire at once.
    world.at += Duration::from_secs(60);
    let second = world.elect();
    world.settle();
    assert_eq!(world.controllers[second].state.nodes.len(), nodes.len());
    let mut joins = join("hk-edge-1", 1, leases[3]);
    joins.carries = true;
    joins.held = Some(held.clone());
    joins.streams = vec![HeldStream {
        room: room("class"),
        stream: stream("teacher"),
        generation: claim.generation,
        hls_base: claim.hls_base,
        identity: "ann".into(),
    }];
    let edge = world.join_with(second, joins);
    for lease in leases {
        world.engine.revoke(lease).unwrap();
    }
    world.settle();
    let watch = NodeMessage::Watch {
        held: None,
        room: room("class"),
        viewers: 1,
        members: 0,
    };
    world.input(second, Input::Received(edge, watch));
    world.settle();
    world.advance(Duration::from_secs(5));
    let sent = world.controllers[second].pushed[&edge].clone();
    let early =
        |m: &to_node::Message| matches!(m, to_node::Message::Room(_) | to_node::Message::Table(_));
    assert!(!sent.iter().any(early), "{sent:?}");
    world.advance(Duration::from_secs(6));
    let sent = world.controllers[second].pushed[&edge].clone();
    let rooms = sent.iter().filter_map(|m| match m {
        to_node::Message::Room(room) => Some(room.streams.len()),
        _ => None,
    });
    let rooms: Vec<usize> = rooms.collect();
    assert!(
        !rooms.is_empty() && rooms.iter().all(|n| *n == 1),
        "{rooms:?}"
    );
}

#[test]
fn stream_granted_to_another_edge_is_not_restored() {
    let mut world = World::new();
    world.join("hk-relay-1", 1, 0);
    world.join("hk-edge-1", 1, 0);
    world.join("sg-edge-1", 1, 0);
    world.settle();
    let first = world.claim("hk-edge-1", CLASS, "ann").unwrap();
    let second = world.claim("sg-edge-1", CLASS, "ann").unwrap();
    // Hong Kong's edge joins again and names its old stream.
    let mut back = join(
        "hk-edge-1",
        1,
        world.state().nodes[&node("hk-edge-1")].lease,
    );
    back.streams = vec![HeldStream {
        room: room("class"),
        stream: stream("teacher"),
        generation: first.generation,
        hls_base: first.hls_base,
        identity: "ann".into(),
    }];
    world.join_with(0, back.clone());
    world.settle();
    let held = &world.state().rooms[&room("class")].streams[&stream("teacher")];
    assert_eq!(held.resource.generation, second.generation);

    // Also after the other edge has released the stream, its generation stays the last one.
    let release = Input::Release {
        session: world.state().nodes[&node("sg-edge-1")].lease,
        room: room("class"),
        stream: stream("teacher"),
        generation: second.generation,
    };
    world.input(0, release);
    world.settle();
    world.join_with(0, back);
    world.settle();
    assert!(world.state().rooms[&room("class")].streams.is_empty());
}

/// The store executes each call, answers it and reports its change, and the release falls anywhere among these.
#[test]
fn a_stream_that_is_released_during_its_restoration_stays_ended() {
    type Step = fn(&mut World, usize) -> bool;
    let (call, answer, watch): (Step, Step, Step) =
        (World::step, World::answer, World::deliver_watch);
    for order in [
        [call, answer, watch],
        [watch, call, answer],
        [call, watch, answer],
    ] {
        for (steps, is_eager) in (0..40).flat_map(|steps| [(steps, true), (steps, false)]) {
            let mut world = World::new();
            world.join("hk-relay-1", 1, 0);
            world.join("hk-edge-1", 1, 0);
            let claim = world.claim("hk-edge-1", CLASS, "ann").unwrap();
            let lease = world.state().nodes[&node("hk-edge-1")].lease;
            world.engine.revoke(lease).unwrap();
            let leader = world.elect();
            world.settle();
            let mut back = join("hk-edge-1", 1, lease);
            back.streams = vec![HeldStream {
                room: room("class"),
                stream: stream("teacher"),
                generation: claim.generation,
                hls_base: claim.hls_base,
                identity: "ann".into(),
            }];
            world.join_with(leader, back);
            // Unless it is eager, a step waits until the earlier ones have nothing left to do.
            let mut turns = order.iter().cycle();
            let mut next = |world: &mut World| match is_eager {
                true => turns.by_ref().take(3).any(|step| step(world, leader)),
                false => order.iter().any(|step| step(world, leader)),
            };
            (0..steps).for_each(|_| _ = next(&mut world));
            let release = Input::Release {
                session: world.controllers[leader].state.nodes[&node("hk-edge-1")].lease,
                room: room("class"),
                stream: stream("teacher"),
                generation: claim.generation,
            };
            world.input(leader, release);
            while next(&mut world) {}
            let rooms = &world.controllers[leader].state.rooms;
            let published = rooms.published(&room("class"), &stream("teacher"));
            assert!(published.is_none(), "released after {steps} steps");
            let key = "tenants/default/rooms/class/streams/teacher".to_owned();
            assert!(!world.keys().contains(&key), "released after {steps} steps");
        }
    }
}

/// The states of rooms that were sent on a connection, in order.
fn rooms_sent(world: &World, index: usize, conn: Conn) -> Vec<control::RoomState> {
    let pushed = world.controllers[index].pushed[&conn].iter();
    let rooms = pushed.filter_map(|m| match m {
        to_node::Message::Room(room) => Some(room.clone()),
        _ => None,
    });
    rooms.collect()
}

#[test]
fn many_changed_rooms_are_sent_in_batches_in_their_newest_state() {
    const ROOMS: usize = 600;
    const AT_ONCE: usize = 256;
    const EDGES: [&str; 2] = ["hk-edge-1", "sg-edge-1"];
    let mut world = World::new();
    world.join("hk-relay-1", 1, 0);
    let watch = |world: &mut World, index: usize, conn: Conn| {
        for n in 0..ROOMS {
            let watch = NodeMessage::Watch {
                held: None,
                room: room(&format!("room-{n:03}")),
                viewers: 1,
                members: 0,
            };
            world.input(index, Input::Received(conn, watch));
        }
        world.settle();
    };
    for edge in EDGES {
        let conn = world.join(edge, 1, 0);
        watch(&mut world, 0, conn);
    }

    // A new leader sends no rooms before the relay has reported its links.
    let second = world.elect();
    world.settle();
    let lease = |world: &World, id: &str| world.controllers[second].state.nodes[&node(id)].lease;
    let [relay, hk, sg] = ["hk-relay-1", EDGES[0], EDGES[1]].map(|id| {
        let lease = lease(&world, id);
        world.join_at(second, id, 1, lease)
    });
    watch(&mut world, second, hk);
    watch(&mut world, second, sg);
    assert!(rooms_sent(&world, second, hk).is_empty());
    world.input(
        second,
        Input::Received(relay, NodeMessage::Links(Vec::new())),
    );
    assert_eq!(rooms_sent(&world, second, hk).len(), AT_ONCE);
    // A stream is published in the room that is sent last.
    world.start_claim_at(second, EDGES[0], ("room-599", "teacher"), "ann");
    world.settle();
    let in_turns = |world: &mut World| {
        for _ in 0..4 {
            let before = rooms_sent(world, second, hk).len();
            world.advance(Duration::from_millis(100));
            let sent = rooms_sent(world, second, hk).len() - before;
            assert!(sent <= AT_ONCE, "{sent} at once");
        }
        let mut newest: BTreeMap<String, control::RoomState> = BTreeMap::new();
        for sent in rooms_sent(world, second, hk) {
            let before = newest.insert(sent.room.clone(), sent.clone());
            assert!(before.is_none_or(|before| before.revision <= sent.revision));
        }
        assert_eq!(newest.len(), ROOMS);
        assert_eq!(newest["room-599"].streams.len(), 1);
        newest
    };
    let newest = in_turns(&mut world);
    assert!(newest.values().all(|room| room.edges == EDGES));

    // The other edge dies, which changes all rooms at once.
    world.input(second, Input::Disconnected(sg));
    let lease = lease(&world, EDGES[1]);
    world.engine.revoke(lease).unwrap();
    let before = rooms_sent(&world, second, hk).len();
    world.settle();
    assert!(rooms_sent(&world, second, hk).len() - before <= AT_ONCE);
    let newest = in_turns(&mut world);
    assert!(newest.values().all(|room| room.edges == EDGES[..1]));
}
