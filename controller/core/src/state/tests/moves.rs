//! Moves of rooms between placement groups.

use super::{
    groups::{led_groups, member_number, reconcile, relay_with_disk, status_of},
    *,
};
use crate::state::key::GroupId;

fn ask(world: &mut World, name: &str, to: MoveTarget) -> RequestId {
    let id = world.next_id();
    let request = MoveRequest {
        room: room(name),
        to,
        reason: "new disks".into(),
        owner: "ann".into(),
    };
    world.input(0, Input::MoveRoom(id, request));
    world.settle();
    id
}

fn answer(world: &World, id: RequestId) -> Option<&Result<MoveStarted, RequestError>> {
    world.controllers[0].move_answers.get(&id)
}

fn refused(world: &World, id: RequestId) -> String {
    match answer(world, id) {
        Some(Err(RequestError::Refused(why))) => why.clone(),
        Some(Err(RequestError::NotFound { what, near })) => format!("{what}; near {near:?}"),
        other => panic!("{other:?}"),
    }
}

/// The moves that a relay was last sent.
fn moves_sent(world: &World, index: usize, conn: Conn) -> Vec<control::RoomMove> {
    let pushed = world.controllers[index].pushed.get(&conn).into_iter();
    let mut moves = pushed.flatten().rev().filter_map(|m| match m {
        to_node::Message::Moves(moves) => Some(moves.moves.clone()),
        _ => None,
    });
    moves.next().unwrap_or_default()
}

/// The relay that leads all groups reports a move.
fn report(world: &mut World, index: usize, conn: Conn, ids: &[GroupId], report: MoveReport) {
    let groups = ids.iter().map(|id| {
        let first = member_number(world, *id, "hk-relay-1");
        status_of(*id, first, first, 1, &[1, 2, 3])
    });
    let message = NodeMessage::Status(
        NodeStatus::default(),
        groups.collect(),
        vec![report],
        Vec::new(),
    );
    world.input(index, Input::Received(conn, message));
    reconcile(world);
}

fn view(world: &World, index: usize, name: &str) -> api::Room {
    let state = &world.controllers[index].state;
    query::view_room(state, &room(name)).expect("it is there")
}

fn group_of(world: &World, name: &str) -> GroupId {
    let group = view(world, 0, name).group.expect("it is in a group");
    key::parse_generation(&group).expect("a name")
}

/// A room that is being moved: the move, the present group, the target.
fn moving_room() -> (World, [Conn; 3], Conn, Vec<GroupId>, [Generation; 3]) {
    let (mut world, relays, edge, ids) = led_groups();
    let from = group_of(&world, "class");
    let to = *ids.iter().find(|id| **id != from).expect("another");
    let id = ask(&mut world, "class", MoveTarget::Group(to));
    let started = answer(&world, id)
        .expect("an answer")
        .as_ref()
        .expect("it begins");
    assert_eq!(
        (&started.from, &started.to),
        (&from.to_string(), &to.to_string())
    );
    let transfer_id = key::parse_generation(&started.transfer_id).expect("a name");
    (world, relays, edge, ids, [transfer_id, from, to])
}

fn progress([transfer_id, from, _]: [Generation; 3], progress: MoveProgress) -> MoveReport {
    MoveReport {
        room: room("class"),
        transfer_id,
        from,
        progress,
    }
}

#[test]
fn room_moves_when_its_group_reports_it() {
    let (mut world, relays, edge, ids, the_move) = moving_room();
    let [transfer_id, from, to] = the_move;
    assert_eq!(group_of(&world, "class"), from, "not yet");
    let list = moves_sent(&world, 0, relays[0]);
    assert_eq!(list.len(), 1);
    assert_eq!(
        (list[0].word, list[0].from, list[0].to),
        (transfer_id.0, from.0, to.0)
    );
    assert_eq!(list[0].nodes[0], "hk-relay-1", "the likely leader first");
    let audit = world.controllers[0].audit.last().expect("it is audited");
    assert_eq!(audit["what"]["reason"], "new disks", "{audit}");
    assert_eq!(audit["actor"], "operator ann");

    report(
        &mut world,
        0,
        relays[0],
        &ids,
        progress(the_move, MoveProgress::InProgress(MoveStage::Closed)),
    );
    let moving = view(&world, 0, "class").moving.expect("it moves");
    assert_eq!(moving.stage, MoveStage::Closed);
    // A second move is refused.
    let id = ask(&mut world, "class", MoveTarget::Any);
    assert!(refused(&world, id).contains("already moving to group"));

    // Reports of another move or group are ignored.
    for wrong in [
        [Generation(transfer_id.0 - 1), from, to],
        [transfer_id, to, from],
    ] {
        report(
            &mut world,
            0,
            relays[0],
            &ids,
            progress(wrong, MoveProgress::Moved),
        );
        assert_eq!(group_of(&world, "class"), from);
    }
    report(
        &mut world,
        0,
        relays[1],
        &[],
        progress(the_move, MoveProgress::Moved),
    );
    let room = view(&world, 0, "class");
    assert_eq!(room.group, Some(to.to_string()));
    assert_eq!(room.moved, Some(transfer_id.to_string()));
    assert!(room.moving.is_none());
    let last = room.last_move.expect("it ended");
    assert_eq!(
        (last.transfer_id, last.from, last.to, last.failed),
        (
            transfer_id.to_string(),
            from.to_string(),
            to.to_string(),
            None
        )
    );
    let state = world.room_sent(edge, "class").expect("edges are told");
    assert_eq!((state.group, state.moved), (to.0, transfer_id.0));
    assert!(
        moves_sent(&world, 0, relays[0]).is_empty(),
        "nothing is to be done any more"
    );
    let events = &world.controllers[0].events;
    assert!(
        events
            .iter()
            .any(|event| matches!(event, Event::RoomMoved { .. }))
    );

    // The next move of the room has a higher id.
    let id = ask(&mut world, "class", MoveTarget::Group(from));
    let next = answer(&world, id)
        .expect("an answer")
        .as_ref()
        .expect("it begins");
    assert!(key::parse_generation(&next.transfer_id) > Some(transfer_id));
}

#[test]
fn aborted_move_leaves_the_room_and_names_the_reason() {
    let (mut world, relays, _, ids, the_move) = moving_room();
    let [_, from, to] = the_move;
    // A member that does not know the reason is ignored unless it leads.
    report(
        &mut world,
        0,
        relays[1],
        &[],
        progress(the_move, MoveProgress::Aborted(String::new())),
    );
    assert!(view(&world, 0, "class").moving.is_some());
    let why = "group was not reached".to_owned();
    report(
        &mut world,
        0,
        relays[0],
        &ids,
        progress(the_move, MoveProgress::Aborted(why.clone())),
    );
    let room = view(&world, 0, "class");
    assert_eq!((room.group, room.moved), (Some(from.to_string()), None));
    assert_eq!(room.last_move.expect("it ended").failed, Some(why));
    assert!(moves_sent(&world, 0, relays[0]).is_empty());
    let id = ask(&mut world, "class", MoveTarget::Group(to));
    assert!(
        answer(&world, id).expect("an answer").is_ok(),
        "it may be asked again"
    );
}

#[test]
fn room_moved_earlier_is_found_in_its_group() {
    let (mut world, relays, _, ids, the_move) = moving_room();
    let [transfer_id, _, to] = the_move;
    let there = *ids.iter().rfind(|id| **id != to).expect("another");
    let earlier = Generation(transfer_id.0 - 1);
    let moved_earlier = MoveProgress::MovedEarlier {
        group: there,
        transfer_id: earlier,
    };
    report(
        &mut world,
        0,
        relays[0],
        &ids,
        progress(the_move, moved_earlier),
    );
    let room = view(&world, 0, "class");
    assert_eq!(room.group, Some(there.to_string()));
    assert_eq!(room.moved, Some(earlier.to_string()));
    let failed = room.last_move.expect("it ended").failed.expect("why");
    assert!(failed.contains("already moved"), "{failed}");
}

#[test]
fn impossible_moves_are_refused_with_the_reason() {
    let (mut world, relays, edge, ids) = led_groups();
    let from = group_of(&world, "class");
    let no = |world: &mut World, name: &str, to: MoveTarget| {
        let id = ask(world, name, to);
        refused(world, id)
    };
    assert_eq!(
        no(&mut world, "clas", MoveTarget::Any),
        "room default/clas not found; near Some(\"class\")"
    );
    let unknown = Generation::new(1, 999);
    let why = no(&mut world, "class", MoveTarget::Group(unknown));
    assert!(why.contains("placement group 1.999 not found"), "{why}");
    let why = no(&mut world, "class", MoveTarget::Group(from));
    assert!(why.contains("already"), "{why}");
    let why = no(
        &mut world,
        "class",
        MoveTarget::Region("hkk".parse().unwrap()),
    );
    assert_eq!(why, "region hkk has no nodes; near Some(\"hk\")");
    // One group loses its leader.
    let to = *ids.iter().find(|id| **id != from).expect("another");
    let groups = ids.iter().map(|id| {
        let first = member_number(&world, *id, "hk-relay-1");
        status_of(*id, first, if *id == to { 0 } else { first }, 1, &[1, 2, 3])
    });
    let message = NodeMessage::Status(
        NodeStatus::default(),
        groups.collect(),
        Vec::new(),
        Vec::new(),
    );
    world.receive(relays[0], message);
    reconcile(&mut world);
    let why = no(&mut world, "class", MoveTarget::Group(to));
    assert!(why.contains("currently has no leader"), "{why}");
    // Without a target, the group with the fewest rooms is chosen among those with a leader.
    let id = ask(&mut world, "class", MoveTarget::Any);
    let started = answer(&world, id)
        .expect("an answer")
        .as_ref()
        .expect("it begins");
    assert!(started.to != to.to_string() && started.to != from.to_string());
    // A room in no group is refused, at once or later.
    world.watch(edge, "other");
    world.store_cut = true;
    let id = ask(&mut world, "other", MoveTarget::Any);
    assert!(answer(&world, id).is_none_or(Result::is_err));
}

#[test]
fn move_waits_for_groups_of_a_new_region() {
    let (mut world, _, _, _) = led_groups();
    let region: Region = "sg".parse().unwrap();
    let relay = world.join_with(0, relay_with_disk("sg-relay-1", 1, 9));
    world.settle();
    let request = ask(&mut world, "class", MoveTarget::Region(region.clone()));
    assert!(answer(&world, request).is_none(), "it waits");
    reconcile(&mut world);
    let groups = query::view_groups(world.state());
    let made = groups
        .iter()
        .find(|group| group.region == region)
        .expect("it is made");
    let id = key::parse_generation(&made.group).expect("a name");
    let first = member_number(&world, id, "sg-relay-1");
    let message = NodeMessage::Status(
        NodeStatus::default(),
        vec![status_of(id, first, first, 1, &[1, 2, 3])],
        Vec::new(),
        Vec::new(),
    );
    world.receive(relay, message);
    world.advance(Duration::from_secs(1));
    let started = answer(&world, request)
        .expect("an answer")
        .as_ref()
        .expect("it begins");
    assert_eq!(started.to, id.to_string());

    // Without a leader the request is refused in the end.
    let mut world = led_groups().0;
    world.join_with(0, relay_with_disk("sg-relay-1", 1, 9));
    world.settle();
    let request = ask(&mut world, "class", MoveTarget::Region(region));
    for _ in 0..25 {
        world.advance(Duration::from_millis(500));
    }
    let why = refused(&world, request);
    assert!(
        why.contains("region sg has no other placement group"),
        "{why}"
    );
}

#[test]
fn move_ends_after_a_takeover_or_a_lost_store() {
    let (mut world, relays, _, ids, the_move) = moving_room();
    let [transfer_id, _, to] = the_move;
    // The move succeeds while the store is lost.
    world.store_cut = true;
    report(
        &mut world,
        0,
        relays[0],
        &ids,
        progress(the_move, MoveProgress::Moved),
    );
    assert!(
        view(&world, 0, "class").moving.is_some(),
        "the store decides"
    );
    world.store_cut = false;
    world.lead(0, true);
    world.settle();
    for _ in 0..4 {
        world.advance(Duration::from_millis(500));
    }
    let room = view(&world, 0, "class");
    assert_eq!(
        (room.group, room.moved),
        (Some(to.to_string()), Some(transfer_id.to_string()))
    );

    // After a takeover the move is read from the store and sent to relays again.
    let (mut world, _, _, ids, the_move) = moving_room();
    let next = world.elect();
    world.settle();
    let relay = world.join_with(next, relay_with_disk("hk-relay-1", 1, 1));
    world.settle();
    for _ in 0..30 {
        world.advance(Duration::from_millis(500));
    }
    assert_eq!(moves_sent(&world, next, relay)[0].word, the_move[0].0);
    report(
        &mut world,
        next,
        relay,
        &ids,
        progress(the_move, MoveProgress::Moved),
    );
    let room = view(&world, next, "class");
    assert_eq!(room.group, Some(the_move[2].to_string()));
}
