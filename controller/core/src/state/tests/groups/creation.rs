//! Creation of groups, and the choice of their members.

use super::*;

#[test]
fn first_room_of_a_region_creates_its_groups() {
    let (mut world, relays, edge) = hong_kong();
    let far = world.join_with(0, relay_with_disk("sg-relay-1", 1, 9));
    assert!(all_stored(&world).is_empty(), "nobody needs any yet");
    world.watch(edge, "class");
    reconcile(&mut world);
    let ids = all_stored(&world);
    assert_eq!(ids.len(), 3, "as many as the region has relays");
    for id in &ids {
        let group = stored(&world, *id);
        assert_eq!(numbers(&group), (vec![1, 2, 3], vec![]));
        assert_eq!((group.born.clone(), group.next), (vec![1, 2, 3], 4));
        let nodes: BTreeSet<&str> = group.members.iter().map(|m| m.node.as_str()).collect();
        assert_eq!(nodes.len(), 3);
        assert!(nodes.iter().all(|node| node.starts_with("hk")), "{nodes:?}");
    }
    for conn in relays {
        let answer = groups_sent(&world, 0, conn);
        assert_eq!(answer.len(), 3, "each has a part in each");
        assert!(
            answer
                .iter()
                .all(|g| g.revision == 1 && g.members.len() == 3)
        );
    }
    assert!(groups_sent(&world, 0, far).is_empty());
    let room = world.room_sent(edge, "class").unwrap().clone();
    assert!(ids.contains(&Generation(room.group)));
    assert_eq!(room.members.len(), 3);

    // Further rooms are spread over the groups.
    for n in 0..20 {
        world.watch(edge, &format!("room-{n}"));
    }
    reconcile(&mut world);
    let rooms = query::view_rooms(world.state());
    let groups: BTreeSet<String> = rooms.iter().map(|r| r.group.clone().unwrap()).collect();
    assert_eq!(groups.len(), 3);
    assert_eq!(all_stored(&world).len(), 3);

    // The leader is named first.
    let id = Generation(room.group);
    let third = member_number(&world, id, "hk-relay-3");
    report_status(
        &mut world,
        0,
        relays[2],
        vec![status_of(id, third, third, 4, &[1, 2, 3])],
    );
    let members = || world.room_sent(edge, "class").unwrap().members.clone();
    assert_eq!(members()[0], "hk-relay-3");
    // A report of an earlier leader is ignored.
    let first = member_number(&world, id, "hk-relay-1");
    report_status(
        &mut world,
        0,
        relays[0],
        vec![status_of(id, first, first, 3, &[1, 2, 3])],
    );
    let members = world.room_sent(edge, "class").unwrap().members.clone();
    assert_eq!(members[0], "hk-relay-3");
    assert_eq!(view(&world, 0, id).leader, Some(node("hk-relay-3")));
    assert_eq!(view(&world, 0, id).state.as_str(), "whole");
}

#[test]
fn watch_may_report_a_commit_before_its_answer() {
    let (mut world, relays, edge) = hong_kong();
    world.watch(edge, "class");
    for _ in 0..5 {
        world.at += Duration::from_millis(100);
        let now = world.now();
        world.controllers[0].state.handle_timeout(now);
        world.controllers[0].drain();
        while world.step(0) || world.deliver_watch(0) || world.answer(0) {}
    }
    assert_eq!(all_stored(&world).len(), 3);
    assert_ne!(world.room_sent(edge, "class").unwrap().group, 0);
    assert_eq!(groups_sent(&world, 0, relays[0]).len(), 3);
    // Groups of another region can still be created.
    let far = world.join("sg-edge-1", 1, 0);
    world.join_with(0, relay_with_disk("sg-relay-1", 1, 9));
    world.watch(far, "other");
    reconcile(&mut world);
    assert_eq!(all_stored(&world).len(), 4);
}

#[test]
fn relays_without_disk_cordoned_or_draining_join_no_group() {
    let (mut world, [..], edge) = {
        let mut world = World::new();
        let conns = ["hk-relay-1", "hk-relay-2"].map(|id| world.join(id, 1, 0));
        let edge = world.join("hk-edge-1", 1, 0);
        (world, conns, edge)
    };
    world.watch(edge, "class");
    reconcile(&mut world);
    assert!(all_stored(&world).is_empty());
    assert_eq!(world.room_sent(edge, "class").unwrap().group, 0);

    // Three relays with disks join; one is cordoned and one drains.
    for (id, disk) in [("hk-relay-3", 3), ("hk-relay-4", 4), ("hk-relay-5", 5)] {
        world.join_with(0, relay_with_disk(id, 1, disk));
    }
    world.settle();
    set_override(
        &mut world,
        "hk-relay-4",
        OverrideAction::Set(OverrideKind::Cordon),
    );
    set_override(&mut world, "hk-relay-5", DRAIN);
    reconcile(&mut world);
    let ids = all_stored(&world);
    for id in &ids {
        let group = stored(&world, *id);
        let nodes: Vec<&str> = group.members.iter().map(|m| m.node.as_str()).collect();
        assert!(!nodes.contains(&"hk-relay-1"), "{nodes:?}");
    }
    assert_eq!(
        stored(&world, ids[0]).members[0].node.as_str(),
        "hk-relay-3"
    );
    assert_ne!(world.room_sent(edge, "class").unwrap().group, 0);
}

#[test]
fn group_of_one_relay_grows_to_three() {
    let mut world = World::new();
    let first = world.join_with(0, relay_with_disk("hk-relay-1", 1, 1));
    let edge = world.join("hk-edge-1", 1, 0);
    world.watch(edge, "class");
    reconcile(&mut world);
    let id = all_stored(&world)[0];
    assert_eq!(numbers(&stored(&world, id)), (vec![1], vec![]));
    world.join_with(0, relay_with_disk("sg-relay-1", 1, 2));
    world.join_with(0, relay_with_disk("sg-relay-2", 1, 3));
    reconcile(&mut world);
    assert_eq!(stored(&world, id).revision, 1, "nobody leads yet");
    report_status(&mut world, 0, first, vec![status_of(id, 1, 1, 1, &[1])]);
    assert_eq!(numbers(&stored(&world, id)), (vec![1, 2], vec![]));
    reconcile(&mut world);
    assert_eq!(stored(&world, id).revision, 2, "the second has no vote yet");
    report_status(&mut world, 0, first, vec![status_of(id, 1, 1, 1, &[1, 2])]);
    assert_eq!(numbers(&stored(&world, id)), (vec![1, 2, 3], vec![]));
    assert_eq!(view(&world, 0, id).state.as_str(), "reduced");
    report_status(
        &mut world,
        0,
        first,
        vec![status_of(id, 1, 1, 1, &[1, 2, 3])],
    );
    assert_eq!(view(&world, 0, id).state.as_str(), "whole");
    assert_eq!(stored(&world, id).born, [1]);
}

#[test]
fn messages_are_traced_from_the_group_leader() {
    let (mut world, _, edge, _) = led_groups();
    let group = world.room_sent(edge, "class").unwrap().group;
    let led = view(&world, 0, Generation(group));
    let id = world.next_id();
    world.input(0, Input::Trace(id, room("class")));
    world.advance(Duration::from_secs(2));
    let trace = world.controllers[0].trace_answers[&id].clone().unwrap();
    let [messages] = &trace.streams[..] else {
        panic!("{trace:?}");
    };
    assert_eq!(messages.stream, Stream::room());
    assert_eq!(Some(&messages.origin), led.leader.as_ref());
    assert_eq!(Some(&messages.generation), led.generation.as_ref());
}

#[test]
fn group_limit_is_enforced_and_deleted_resources_are_restored() {
    let (mut world, _, _, ids) = led_groups();
    let mut flood = relay_with_disk("hk-relay-4", 1, 4);
    let limit = Limits::default().groups;
    let member = resource::Member {
        number: 1,
        node: node("hk-relay-4"),
        disk: 4,
    };
    let group = |n: usize| HeldGroup {
        id: Generation::new(3, n as u64 + 1),
        era: 1,
        revision: 1,
        members: vec![member.clone()],
        born: vec![1],
        leaving: Vec::new(),
    };
    flood.groups = (0..limit + 10).map(group).collect();
    world.join_with(0, flood);
    reconcile(&mut world);
    assert_eq!(query::counts(world.state()).groups[0], limit);
    let events = world.controllers[0].events.iter();
    let refused = events.filter_map(|event| match event {
        Event::GroupsRefused { groups, reason, .. } => Some((*groups, reason.clone())),
        _ => None,
    });
    let refused: Vec<_> = refused.collect();
    assert_eq!(refused.len(), 1, "one word about all of them");
    assert_eq!(refused[0].0, 13);
    assert!(
        refused[0].1.contains(&format!("the limit of {limit}")),
        "{refused:?}"
    );

    let key = key::Key::Group(ids[0]).to_string();
    let before = stored(&world, ids[0]);
    let txn = Txn {
        compares: Vec::new(),
        writes: vec![Write::Delete(key)],
    };
    world.engine.commit(&txn).unwrap();
    world.settle();
    reconcile(&mut world);
    assert_eq!(stored(&world, ids[0]), before);
}
