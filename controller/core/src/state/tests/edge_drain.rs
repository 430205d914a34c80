//! Cordoned and draining edges.

use super::*;
use crate::state::resource::OverrideKind;

/// The deadline of drains, Unix ms. The clock starts at 1,000,001,000.
const DEADLINE_MS: u64 = 1_000_061_000;

/// Two edges in Hong Kong and one in Singapore that users reach, and a relay.
fn edges() -> (World, [Conn; 4]) {
    let mut world = World::new();
    let join_edge = |world: &mut World, id: &str| {
        let mut join = join(id, 1, 0);
        join.node.http = format!("http://{id}");
        world.join_with(0, join)
    };
    let conns = [
        join_edge(&mut world, "hk-edge-1"),
        join_edge(&mut world, "hk-edge-2"),
        join_edge(&mut world, "sg-edge-1"),
        world.join("hk-relay-1", 1, 0),
    ];
    world.settle();
    (world, conns)
}

fn change(id: &str, action: OverrideAction) -> OverrideRequest {
    OverrideRequest {
        target: Target::Node(node(id)),
        action,
        reason: "new disks".into(),
        owner: "ann".into(),
        ttl: None,
        force: false,
        both: false,
    }
}

fn drain() -> OverrideAction {
    OverrideAction::Set(OverrideKind::Drain {
        deadline_ms: DEADLINE_MS,
    })
}

fn set(world: &mut World, change: OverrideRequest) -> Result<bool, RequestError> {
    let answer = world.set_override(0, &change);
    // The directory is sent after a delay.
    world.advance(Duration::from_millis(100));
    answer
}

/// Whether a node drains and is cordoned, and the remaining ms, in the directory that was last sent.
fn in_directory(world: &World, index: usize, conn: Conn, id: &str) -> (bool, bool, u32) {
    let pushed = world.controllers[index].pushed[&conn].iter().rev();
    let mut directories = pushed.filter_map(|message| match message {
        to_node::Message::Directory(directory) => Some(directory),
        _ => None,
    });
    let newest = directories.next().expect("a directory");
    let entry = newest.nodes.iter().find(|entry| entry.id == id);
    let entry = entry.expect("it stands in the directory");
    (entry.draining, entry.cordoned, entry.drain_left_ms)
}

fn view(world: &World, id: &str) -> api::Node {
    let nodes = query::view_nodes(world.state());
    let found = nodes.into_iter().find(|n| *n.info.id == *id);
    found.expect("it is known")
}

const CHANGED: Result<bool, RequestError> = Ok(true);

fn watches(room_name: &str, viewers: u32, members: u32) -> NodeMessage {
    NodeMessage::Watch {
        held: None,
        room: room(room_name),
        viewers,
        members,
    }
}

fn subscriptions(subscriptions: u32) -> NodeMessage {
    let status = NodeStatus {
        subscriptions,
        ..NodeStatus::default()
    };
    NodeMessage::Status(status, Vec::new(), Vec::new(), Vec::new())
}

#[test]
fn drain_and_its_remaining_time_are_in_the_directory() {
    let (mut world, [hk, _, sg, relay]) = edges();
    assert_eq!(set(&mut world, change("hk-edge-1", drain())), CHANGED);
    for conn in [hk, sg, relay] {
        let (draining, cordoned, left) = in_directory(&world, 0, conn, "hk-edge-1");
        assert!(draining && !cordoned);
        assert!((59_000..=60_000).contains(&left), "{left}");
        assert_eq!(
            in_directory(&world, 0, conn, "hk-edge-2"),
            (false, false, 0)
        );
    }
    let cordon = OverrideAction::Set(OverrideKind::Cordon);
    assert_eq!(set(&mut world, change("sg-edge-1", cordon)), CHANGED);
    assert_eq!(in_directory(&world, 0, hk, "sg-edge-1"), (false, true, 0));
    assert_eq!(view(&world, "sg-edge-1").state.as_str(), "cordoned");
    assert_eq!(
        set(&mut world, change("hk-edge-1", OverrideAction::Undrain)),
        CHANGED
    );
    assert_eq!(in_directory(&world, 0, hk, "hk-edge-1"), (false, false, 0));
}

#[test]
fn drain_continues_after_restarts_of_the_edge_and_a_takeover() {
    let (mut world, _) = edges();
    assert_eq!(set(&mut world, change("hk-edge-1", drain())), CHANGED);
    world.advance(Duration::from_secs(20));
    let conn = world.join("hk-edge-1", 2, 0);
    world.settle();
    world.advance(Duration::from_millis(100));
    let (draining, _, left) = in_directory(&world, 0, conn, "hk-edge-1");
    assert!(draining);
    assert!((39_000..=40_000).contains(&left), "{left}");

    let second = world.elect();
    world.settle();
    world.at += Duration::from_secs(60);
    let conn = world.join_at(second, "hk-edge-1", 3, 0);
    world.settle();
    world.advance(Duration::from_millis(100));
    assert_eq!(
        in_directory(&world, second, conn, "hk-edge-1"),
        (true, false, 0)
    );
}

#[test]
fn edge_is_drained_when_it_has_no_clients() {
    let (mut world, [hk, ..]) = edges();
    world.receive(hk, watches("class", 2, 30));
    world.receive(hk, watches("talk", 1, 12));
    world.receive(hk, subscriptions(5));
    world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    let load = api::ClientCounts {
        members: 42,
        viewers: 3,
        publishers: 1,
    };
    assert_eq!(view(&world, "hk-edge-1").load, load);
    assert_eq!(view(&world, "hk-edge-2").load, api::ClientCounts::default());
    assert_eq!(set(&mut world, change("hk-edge-1", drain())), CHANGED);
    let state = |world: &World| view(world, "hk-edge-1").state.to_string();
    // The clients leave one after the other.
    world.receive(hk, watches("class", 0, 0));
    world.receive(hk, watches("talk", 0, 1));
    world.receive(hk, subscriptions(0));
    assert_eq!(state(&world), "draining");
    world.receive(hk, watches("talk", 0, 0));
    assert_eq!(state(&world), "draining", "a stream is published there");
    let held = view_stream(&world);
    world.input(
        0,
        Input::Release {
            session: world.state().nodes[&node("hk-edge-1")].lease,
            room: room("class"),
            stream: stream("teacher"),
            generation: held,
        },
    );
    world.settle();
    assert_eq!(state(&world), "drained");
    // An HLS viewer only shows as a subscription.
    world.receive(hk, subscriptions(1));
    assert_eq!(state(&world), "draining");
}

fn view_stream(world: &World) -> Generation {
    let held = &world.state().rooms[&room("class")].streams[&stream("teacher")];
    held.resource.generation
}

#[test]
fn last_edge_is_only_drained_with_force() {
    let (mut world, [_, hk_2, ..]) = edges();
    assert_eq!(set(&mut world, change("sg-edge-1", drain())), CHANGED);
    world.input(0, Input::Disconnected(hk_2));
    let refused = |answer: Result<bool, RequestError>| match answer {
        Err(RequestError::Refused(why)) => why,
        other => panic!("{other:?}"),
    };
    let why = refused(set(&mut world, change("hk-edge-1", drain())));
    assert!(
        why.contains("hk-edge-2 is down, sg-edge-1 is also draining"),
        "{why}"
    );
    let plan = query::view_edge_drain(world.state(), &node("hk-edge-1")).unwrap();
    assert_eq!(plan.refused, Some(why));
    // The deadline of a draining edge can be changed.
    let mut later = change("sg-edge-1", drain());
    later.action = OverrideAction::Set(OverrideKind::Drain {
        deadline_ms: DEADLINE_MS + 1,
    });
    assert_eq!(set(&mut world, later), CHANGED);
    let mut forced = change("hk-edge-1", drain());
    forced.force = true;
    assert_eq!(set(&mut world, forced), CHANGED);
    assert_eq!(view(&world, "hk-edge-1").state.as_str(), "draining");
}

#[test]
fn dry_run_lists_the_edges_that_take_members_nearest_first() {
    let (mut world, [hk, ..]) = edges();
    world.receive(hk, watches("class", 1, 2));
    world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    let plan = query::view_edge_drain(world.state(), &node("hk-edge-1")).unwrap();
    assert_eq!(plan.takers, [node("hk-edge-2"), node("sg-edge-1")]);
    assert_eq!(plan.streams, ["default/class/teacher"]);
    assert_eq!((plan.load.members, plan.load.viewers), (2, 1));
    assert_eq!(plan.refused, None);
    let cordon = OverrideAction::Set(OverrideKind::Cordon);
    assert_eq!(set(&mut world, change("hk-edge-2", cordon)), CHANGED);
    let plan = query::view_edge_drain(world.state(), &node("hk-edge-1")).unwrap();
    assert_eq!(plan.takers, [node("sg-edge-1")]);
    assert!(
        world
            .keys()
            .iter()
            .all(|key| key != "overrides/nodes/hk-edge-1")
    );
}
