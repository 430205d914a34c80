//! A class at edges that are cut off is unknown, not over.

use super::{impact::class, membership::change, *};

/// The leases of the nodes with these numbers have expired.
pub fn without(lost: &[usize]) -> World {
    let (mut world, mut conns) = class();
    for at in lost.iter().rev() {
        world.input(0, Input::Disconnected(conns.remove(*at)));
    }
    world.advance_with_heartbeats(&conns, 30);
    world
}

#[test]
fn a_region_that_is_cut_off_keeps_its_room_for_two_hours_also_under_a_new_leader() {
    let mut world = without(&[0, 3, 4]);
    let next = world.elect();
    let partition = query::view_partition(&world.controllers[next].state).unwrap();
    assert_eq!(
        (partition.regions, partition.rooms),
        (vec!["hk".into()], vec!["default/class".into()])
    );

    let mut world = without(&[0, 3, 4]);
    for (minutes, is_kept) in [(115, true), (10, false)] {
        (0..minutes).for_each(|_| world.advance(Duration::from_secs(60)));
        assert_eq!(world.state().rooms.contains_key(&room("class")), is_kept);
    }
}

#[test]
fn edges_that_have_failed_beside_their_relay_or_are_removed_are_not_waited_for() {
    let world = without(&[3, 4]);
    assert!(
        !query::is_unheard(world.state(), &room("class"))
            && query::view_partition(world.state()).is_none()
    );

    let mut world = without(&[0, 3, 4]);
    for edge in ["hk-edge-1", "hk-edge-2"] {
        assert!(query::is_unheard(world.state(), &room("class")));
        change(&mut world, edge, MembershipAction::Remove).unwrap();
    }
    assert!(!query::is_unheard(world.state(), &room("class")));
}

#[test]
fn a_mute_names_the_failed_edges_of_its_own_room() {
    let world = without(&[3, 4]);
    let doubts = |name| query::edges_in_doubt(world.state(), &room(name), None).len();
    assert_eq!((doubts("class"), doubts("other")), (2, 0));
}

#[test]
fn a_ban_names_an_edge_that_is_connected_but_silent() {
    let (mut world, conns) = class();
    world.advance_with_heartbeats(&conns[..4], 10);
    let doubts = query::edges_in_doubt(world.state(), &room("other"), Some(&[]));
    assert_eq!(
        Vec::from_iter(doubts.iter().map(|it| it.0.as_str())),
        ["hk-edge-2"]
    );
}

#[test]
fn an_edge_that_gets_through_does_not_end_the_partition() {
    let partition = query::view_partition(without(&[0, 3]).state()).unwrap();
    assert_eq!(partition.nodes, ["hk-edge-1", "hk-relay-1"]);
}

#[test]
fn removing_a_cut_off_relay_warns_of_the_classes_of_its_region() {
    let remove = MembershipRequest {
        node: node("hk-relay-1"),
        action: MembershipAction::Remove,
        reason: String::new(),
        owner: String::new(),
    };
    let impact = query::membership_impact(without(&[0, 3, 4]).state(), &remove);
    assert_eq!(impact.unwrap().unwrap().rooms, ["default/class"]);
}

#[test]
fn relays_that_fail_beside_working_edges_are_no_partition() {
    let partition = query::view_partition(without(&[0, 1, 2]).state()).unwrap();
    assert_eq!(partition.regions, ["jp", "sg"]);
}
