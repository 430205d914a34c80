//! What only a large backbone needs: routes that are computed elsewhere, and a directory that outlives its leader.

use super::*;

#[test]
fn nothing_waits_for_a_computation_of_routes() {
    let mut world = World::new();
    let relay = world.join("hk-relay-1", 1, 0);
    let edge = world.join("hk-edge-1", 1, 0);
    world.advance(Duration::from_millis(300));
    world.controllers[0].state.cx.limits.inline_pairs = 0;
    world.receive(relay, NodeMessage::Links(vec![report("hk-edge-1", 1)]));
    world.receive(edge, NodeMessage::Links(vec![report("hk-relay-1", 1)]));
    world.advance(Duration::from_millis(300));
    assert!(query::is_computing(world.state()));
    let edge = world.join("hk-edge-1", 1, 0);

    let watch = NodeMessage::Watch {
        room: room("class"),
        viewers: 1,
        members: 0,
        held: None,
    };
    world.receive(edge, watch);
    assert!(
        world
            .claim("hk-edge-1", ("class", "teacher"), "ann")
            .is_ok()
    );
    assert_eq!(world.room_sent(edge, "class").unwrap().streams.len(), 1);
    let late = world.join("sg-relay-1", 1, 0);
    assert!(query::is_connected(world.state(), &node("sg-relay-1")));
    assert_eq!(world.table(edge), None);

    let finish = |world: &mut World| {
        let mut computation = world.controllers[0].computation.take().unwrap();
        computation.run();
        world.input(0, Input::Computed(computation));
        world.settle();
    };
    finish(&mut world);
    assert_eq!(
        world.table(edge),
        None,
        "the change was for its old session"
    );
    world.advance(Duration::from_millis(300));
    finish(&mut world);
    assert_eq!(world.table(late).unwrap().neighbours, [node("hk-relay-1")]);
    assert_eq!(world.table(edge).unwrap().paths.len(), 1);
}

#[test]
fn a_new_leader_knows_the_directory_that_nodes_hold() {
    let mut world = World::new();
    version::store(&mut world, longspan_proto::version::CURRENT, false);
    world.join("hk-relay-1", 1, 0);
    let edge = world.join("hk-edge-1", 1, 0);
    world.receive(edge, NodeMessage::Attached(vec![node("hk-relay-1")]));
    world.advance(Duration::from_millis(300));
    let mut pushed = world.controllers[0].pushed[&edge].iter().rev();
    let held = pushed.find_map(|message| match message {
        to_node::Message::Directory(directory) => Some(directory.clone()),
        _ => None,
    });
    let held = held.unwrap();
    let second = world.elect();
    world.settle();
    let known = query::recent_directory(&world.controllers[second].state, held.digest);
    assert_eq!(known.map(|it| it.whole()), Some(held));
}

#[test]
fn nodes_that_join_a_large_backbone_share_its_last_directory_and_get_the_next_one_together() {
    let mut world = World::new();
    for n in 0..256 {
        world.join(&format!("hk-edge-{n}"), 1, 0);
    }
    world.advance(Duration::from_millis(300));
    let late = ["hk-edge-256", "hk-edge-257"].map(|id| world.join(id, 1, 0));
    world.advance(Duration::from_millis(300));
    for conn in late {
        let pushed = world.controllers[0].pushed[&conn].iter();
        let sizes = pushed.filter_map(|message| match message {
            to_node::Message::Directory(directory) => Some(directory.nodes.len()),
            _ => None,
        });
        assert_eq!(Vec::from_iter(sizes), [256, 258]);
    }
}
