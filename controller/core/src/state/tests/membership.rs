//! Nodes that are gone stay on the list, revoked ones stay out, and a name has one process.

use longspan_api::NodeState;

use super::*;

const LATER: Duration = Duration::from_secs(120);

/// The state that operators see; none: the node is not on the list.
fn seen(world: &World, index: usize, id: &str) -> Option<(NodeState, bool)> {
    let nodes = query::view_members(&world.controllers[index].state);
    let found = nodes.into_iter().find(|seen| *seen.info.id == *id)?;
    Some((found.state, found.down_ms.is_some()))
}

pub fn change(world: &mut World, id: &str, action: MembershipAction) -> Result<bool, RequestError> {
    let request = world.next_id();
    let asked = MembershipRequest {
        node: node(id),
        action,
        reason: "it was sold".into(),
        owner: "ann".into(),
    };
    world.input(0, Input::Membership(request, asked));
    world.settle();
    let answer = world.controllers[0].change_answers.remove(&request);
    answer.expect("the request is answered")
}

#[test]
fn a_node_that_is_gone_is_listed_until_it_is_removed_and_disturbs_nobody() {
    let mut world = World::new();
    let relay = world.join("hk-relay-1", 1, 0);
    let other = world.join("sg-relay-1", 1, 0);
    world.settle();
    assert_eq!(seen(&world, 0, "hk-relay-1"), Some((NodeState::Up, false)));
    assert!(matches!(
        change(&mut world, "hk-relay-1", MembershipAction::Remove),
        Err(RequestError::Refused(why)) if why.contains("is up")
    ));
    world.input(0, Input::Disconnected(relay));
    assert_eq!(seen(&world, 0, "hk-relay-1"), Some((NodeState::Down, true)));
    world.advance_with_heartbeats(&[other], 30);
    assert_eq!(seen(&world, 0, "hk-relay-1"), Some((NodeState::Down, true)));
    let routed = world.state().delivery.routing_nodes(&world.state().nodes);
    assert_eq!(routed.len(), 1, "it is on the list only: {routed:?}");

    // A controller that leads later knows it, too.
    let next = world.elect();
    world.settle();
    assert_eq!(
        seen(&world, next, "hk-relay-1"),
        Some((NodeState::Down, true))
    );

    let mut world = World::new();
    let relay = world.join("hk-relay-1", 1, 0);
    world.settle();
    world.input(0, Input::Disconnected(relay));
    assert_eq!(
        change(&mut world, "hk-relay-1", MembershipAction::Remove),
        Ok(true)
    );
    assert_eq!(seen(&world, 0, "hk-relay-1"), None);
    world.advance(LATER);
    assert_eq!(seen(&world, 0, "hk-relay-1"), None);
    assert!(world.state().nodes.is_empty());
    let returned = world.join("hk-relay-1", 2, 0);
    let closed = &world.controllers[0].closed[&returned];
    assert!(matches!(closed, CloseReason::Revoked { .. }), "{closed}");
    assert_eq!(seen(&world, 0, "hk-relay-1"), None);

    change(&mut world, "hk-relay-1", MembershipAction::Unrevoke).unwrap();
    world.join("hk-relay-1", 3, 0);
    world.settle();
    assert_eq!(seen(&world, 0, "hk-relay-1"), Some((NodeState::Up, false)));
}

#[test]
fn a_revoked_node_loses_its_session_and_its_streams() {
    let mut world = World::new();
    let edge = world.join("hk-edge-1", 1, 0);
    let relay = world.join("hk-relay-1", 1, 0);
    world.settle();
    world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .expect("granted");
    assert_eq!(
        change(&mut world, "hk-edge-1", MembershipAction::Revoke),
        Ok(true)
    );
    assert_eq!(
        change(&mut world, "hk-edge-1", MembershipAction::Revoke),
        Ok(false)
    );
    let closed = &world.controllers[0].closed[&edge];
    assert!(matches!(closed, CloseReason::Revoked { reason, .. } if reason == "it was sold"));
    assert_eq!(
        seen(&world, 0, "hk-edge-1"),
        Some((NodeState::Revoked, false))
    );
    assert!(
        world
            .state()
            .rooms
            .values()
            .all(|room| room.streams.is_empty())
    );
    world.advance(Duration::from_secs(1));
    let told = world.controllers[0].pushed[&relay].iter().rev();
    let told = told.filter_map(|message| match message {
        to_node::Message::Directory(directory) => Some(directory),
        _ => None,
    });
    let directory = told.into_iter().next().expect("a directory");
    assert_eq!(directory.revoked[0].node, "hk-edge-1");
    assert!(directory.nodes.iter().all(|node| node.id != "hk-edge-1"));

    // Reported once, however often it tries.
    for boot in 1..4 {
        let again = world.join("hk-edge-1", boot, 0);
        assert!(world.controllers[0].closed.contains_key(&again));
    }
    let refused = |event: &&Event| matches!(event, Event::NodeRefused { .. });
    assert_eq!(
        world.controllers[0].events.iter().filter(refused).count(),
        1
    );
    let next = world.elect();
    world.settle();
    let again = world.join_at(next, "hk-edge-1", 9, 0);
    assert!(world.controllers[next].closed.contains_key(&again));
}

#[test]
fn a_second_process_of_a_name_is_refused_while_the_first_one_answers() {
    let mut world = World::new();
    let process = |boot, address: &str| {
        let mut join = join("hk-relay-1", boot, 0);
        join.node.quic = vec![address.into()];
        join
    };
    let first = world.join_beside(0, process(1, "10.0.0.1:7443"));
    world.settle();
    let second = world.join_beside(0, process(2, "10.0.0.2:7443"));
    let asked = world.controllers[0].pushed[&first].last();
    let Some(to_node::Message::Trace(question)) = asked else {
        panic!("it is not asked: {asked:?}");
    };
    let answer = NodeMessage::Traced(question.id, Vec::new());
    world.receive(first, answer);
    let why = world.controllers[0].closed[&second].to_string();
    assert!(
        why.contains("runs at 10.0.0.1:7443, this one at 10.0.0.2:7443"),
        "{why}"
    );
    assert_eq!(world.state().nodes[&node("hk-relay-1")].conn, Some(first));

    // The first one has hung: it does not answer.
    let third = world.join_beside(0, process(3, "10.0.0.3:7443"));
    world.advance(Duration::from_secs(2));
    assert_eq!(world.state().nodes[&node("hk-relay-1")].conn, Some(third));
    // A process that was restarted takes its place at once, whether its old connection ends before or after that.
    let fourth = world.join_beside(0, process(4, "10.0.0.3:7443"));
    world.input(0, Input::Disconnected(third));
    assert_eq!(world.state().nodes[&node("hk-relay-1")].conn, Some(fourth));
    world.input(0, Input::Disconnected(fourth));
    let fifth = world.join_beside(0, process(5, "10.0.0.3:7443"));
    assert_eq!(world.state().nodes[&node("hk-relay-1")].conn, Some(fifth));
}
