//! What the edges of a large backbone are sent, also by a new leader.

use std::collections::BTreeSet;

use longspan_proto::wire::ticket::Signer;

use super::*;

const REGIONS: [&str; 3] = ["bj", "hk", "sg"];

fn edge(id: &str) -> Join {
    let mut join = join(id, 1, 0);
    let region = join.node.region.to_string();
    join.node.attached = vec![node(&format!("{region}-relay-1"))];
    join.node.http = format!("https://{id}");
    join
}

/// Connects a relay for each region, linked to the others and to the region's first edge.
fn join_relays(world: &mut World, index: usize) {
    let relays = REGIONS.map(|region| world.join_at(index, &format!("{region}-relay-1"), 1, 0));
    for (region, conn) in REGIONS.into_iter().zip(relays) {
        let others = REGIONS.iter().filter(|it| **it != region);
        let others = others.map(|it| report(&format!("{it}-relay-1"), 20));
        let links = others.chain([report(&format!("{region}-edge-0"), 1)]);
        world.input(
            index,
            Input::Received(conn, NodeMessage::Links(links.collect())),
        );
    }
}

/// Returns the connections of the edges.
fn backbone(edges_per_region: usize) -> (World, BTreeMap<String, Conn>) {
    let (mut world, mut conns) = (World::new(), BTreeMap::new());
    for region in REGIONS {
        for id in (0..edges_per_region).map(|n| format!("{region}-edge-{n}")) {
            conns.insert(id.clone(), world.join_with(0, edge(&id)));
        }
    }
    join_relays(&mut world, 0);
    for region in REGIONS {
        let links = vec![report(&format!("{region}-relay-1"), 1)];
        world.receive(
            conns[&format!("{region}-edge-0")],
            NodeMessage::Links(links),
        );
    }
    world.advance(Duration::from_secs(1));
    (world, conns)
}

fn known(world: &World, conn: Conn) -> BTreeSet<String> {
    let mut pushed = world.controllers[0].pushed[&conn].iter().rev();
    let nodes = pushed.find_map(|message| match message {
        to_node::Message::Directory(directory) => Some(&directory.nodes),
        _ => None,
    });
    nodes.unwrap().iter().map(|it| it.id.clone()).collect()
}

fn destinations(world: &World, conn: Conn) -> Vec<String> {
    let paths = world.table(conn).unwrap().paths.into_keys();
    paths.map(String::from).collect()
}

#[test]
fn an_edge_knows_its_region_and_some_edges_of_each_other_unless_it_steers_users_there() {
    let (mut world, conns) = backbone(100);
    let mut together = BTreeSet::new();
    for (_, conn) in conns.iter().filter(|(id, _)| id.starts_with("hk")) {
        let known = known(&world, *conn);
        let count = |prefix: &str| known.iter().filter(|it| it.starts_with(prefix)).count();
        assert_eq!(
            [
                count("hk-edge"),
                count("bj-edge"),
                count("sg-edge"),
                known.len()
            ],
            [100, 3, 3, 109]
        );
        together.extend(known);
    }
    assert!(together.len() > 250, "{}", together.len());

    let status = NodeStatus {
        load: Some(api::EdgeLoad {
            steers_afar: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    let entry = conns["hk-edge-7"];
    world.receive(
        entry,
        NodeMessage::Status(status, Vec::new(), Vec::new(), Vec::new()),
    );
    assert_eq!(known(&world, entry).len(), 303);
}

#[test]
fn an_edge_gets_the_origin_and_the_paths_to_it_before_the_room_and_until_it_has_left() {
    let (mut world, conns) = backbone(100);
    let viewer = conns["hk-edge-0"];
    assert_eq!(destinations(&world, viewer), ["hk-relay-1"]);
    let is_unknown = |id: &&String| id.starts_with("sg") && !known(&world, viewer).contains(*id);
    let origin = conns.keys().find(is_unknown).unwrap();
    world.claim(origin, ("class", "teacher"), "ann").unwrap();

    world.controllers[0].state.cx.limits.inline_pairs = 0;
    world.receive(conns["bj-edge-0"], NodeMessage::Links(Vec::new()));
    world.advance(Duration::from_millis(300));
    assert!(query::is_computing(world.state()));
    world.watch(viewer, "class");
    use to_node::Message::{Directory, Room, Table};
    let pushed = &world.controllers[0].pushed[&viewer][..];
    assert!(matches!(pushed, [.., Directory(_), Table(_), Room(_)]));
    assert!(known(&world, viewer).contains(origin));
    assert_eq!(destinations(&world, viewer), ["hk-relay-1", "sg-relay-1"]);

    world.receive(viewer, NodeMessage::Unwatch(room("class")));
    world.advance_with_heartbeats(&[viewer], 62);
    assert!(!known(&world, viewer).contains(origin));
    assert_eq!(destinations(&world, viewer), ["hk-relay-1"]);
}

#[test]
fn edges_are_slowed_as_the_backbone_grows_and_keep_the_ttl_of_their_lease() {
    let (mut world, conns) = backbone(700);
    let pushed = world.controllers[0].pushed[&conns["bj-edge-0"]].iter();
    let paces = pushed.filter_map(|message| match message {
        to_node::Message::Welcome(welcome) => welcome.pace,
        to_node::Message::Pace(pace) => Some(*pace),
        _ => None,
    });
    assert_eq!(Vec::from_iter(paces.map(|it| it.interval_ms)), [0, 4_500]);

    let mut welcome = |join| {
        let conn = world.join_with(0, join);
        match &world.controllers[0].pushed[&conn][0] {
            to_node::Message::Welcome(welcome) => (welcome.session, welcome.ttl_ms),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(welcome(join("hk-relay-2", 1, 0)).1, 15_000);
    let (session, ttl_ms) = welcome(edge("hk-edge-new"));
    assert_eq!(ttl_ms, 30_000);
    for (told, ttl_ms) in [(30, 30_000), (0, 15_000), (86_400, 240_000)] {
        let ttl = Duration::from_secs(told);
        let again = Join {
            session,
            ttl,
            ..edge("hk-edge-new")
        };
        assert_eq!(welcome(again), (session, ttl_ms));
    }
}

#[test]
fn a_new_leader_sends_only_the_rooms_and_tickets_that_a_node_lacks() {
    let signer = || Signer::from_secret(b"secret").unwrap().into();
    let (mut world, conns) = backbone(1);
    world.controllers[0].state.sign_tickets(signer());
    let (old, rooms) = (conns["hk-edge-0"], ["same", "changed", "expiring"]);
    rooms.iter().for_each(|name| world.watch(old, name));
    world.settle();
    let digests = rooms.map(|name| world.room_sent(old, name).unwrap().digest);
    world
        .claim("sg-edge-0", ("changed", "teacher"), "ann")
        .unwrap();

    let second = world.elect();
    world.controllers[second].state.sign_tickets(signer());
    let new = world.join_with(second, edge("hk-edge-0"));
    for (name, digest) in rooms.into_iter().zip(digests) {
        let left_s = if name == "expiring" { 60 } else { 10 * 3_600 };
        let tickets_expire = world.now().unix_ms / 1_000 + left_s;
        let watch = NodeMessage::Watch {
            room: room(name),
            viewers: 0,
            members: 0,
            held: Some(HeldRoom {
                digest,
                tickets_expire,
            }),
        };
        world.input(second, Input::Received(new, watch));
    }
    join_relays(&mut world, second);
    world.advance(Duration::from_secs(1));
    let sent = world.controllers[second].pushed[&new].iter();
    let sent = sent.filter_map(|message| match message {
        to_node::Message::Room(it) => Some(format!("room {}", it.room)),
        to_node::Message::Ticket(it) => Some(format!("ticket {}", it.room)),
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(sent),
        ["ticket changed", "room changed", "ticket expiring"]
    );
}
