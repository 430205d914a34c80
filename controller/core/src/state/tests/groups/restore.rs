//! Groups after takeovers, with a lost store, and restored from relays' disks.

use super::*;

#[test]
fn next_controller_continues_a_replacement() {
    let (mut world, relays, _, ids) = led_groups();
    let spare = world.join_with(0, relay_with_disk("hk-relay-4", 1, 4));
    world.join_with(0, relay_with_disk("hk-relay-2", 2, 22));
    reconcile(&mut world);
    let id = ids[0];
    assert_eq!(stored(&world, id).revision, 2, "a replacement is under way");
    let before = stored(&world, id);

    let second = world.elect();
    world.settle();
    assert_eq!(view(&world, second, id).revision, 2);
    let keepers = [
        ("hk-relay-1", 1, 1),
        ("hk-relay-2", 2, 22),
        ("hk-relay-3", 1, 3),
    ];
    let conns = keepers.map(|(id, boot, disk)| {
        let lease = world.controllers[second].state.nodes[&node(id)].lease;
        let conn = world.join_with(
            second,
            Join {
                session: lease,
                ..relay_with_disk(id, boot, disk)
            },
        );
        world.input(
            second,
            Input::Received(conn, NodeMessage::Links(Vec::new())),
        );
        conn
    });
    world.settle();
    world.advance(Duration::from_secs(11));
    reconcile(&mut world);
    assert_eq!(stored(&world, id), before, "it waits for the group");
    assert!(
        !groups_sent(&world, second, conns[0]).is_empty(),
        "and tells relays of it"
    );
    let first = member_number(&world, id, "hk-relay-1");
    let members = numbers(&before).0;
    report_status(
        &mut world,
        second,
        conns[0],
        vec![status_of(id, first, first, 1, &members)],
    );
    let after = stored(&world, id);
    assert_eq!((after.revision, after.leaving.len()), (3, 0));

    // The first controller has not noticed that it was deposed, and sees another relay lose its disk.
    world.join_with(0, relay_with_disk("hk-relay-3", 2, 33));
    let number = member_number(&world, id, "hk-relay-1");
    report_status(
        &mut world,
        0,
        relays[0],
        vec![status_of(id, number, number, 9, &members)],
    );
    for _ in 0..20 {
        reconcile(&mut world);
    }
    assert_eq!(stored(&world, id), after);
    let _ = spare;
}

/// The group as a relay has it on its disk.
fn held(id: GroupId, group: &resource::Group) -> HeldGroup {
    HeldGroup {
        id,
        era: group.era,
        revision: group.revision,
        members: group.members.clone(),
        born: group.born.clone(),
        leaving: group.leaving.clone(),
    }
}

#[test]
fn groups_are_restored_from_relays_disks() {
    let (mut world, _, _, ids) = led_groups();
    world.join_with(0, relay_with_disk("hk-relay-2", 2, 22));
    reconcile(&mut world);
    let groups: Vec<(GroupId, resource::Group)> =
        ids.iter().map(|id| (*id, stored(&world, *id))).collect();
    // An empty store.
    let mut world = World::new();
    let mut back = relay_with_disk("hk-relay-1", 1, 1);
    back.groups = groups.iter().map(|(id, group)| held(*id, group)).collect();
    // Another relay has an older resource of one group, and a resource that does not name it.
    let mut other = relay_with_disk("hk-relay-3", 1, 3);
    let mut older = held(ids[0], &groups[0].1);
    older.revision -= 1;
    older.members[0].number = 99;
    let mut foreign = held(Generation::new(0, 50), &groups[0].1);
    foreign.members.retain(|m| *m.node != *"hk-relay-3");
    other.groups = vec![older, foreign];
    world.join_with(0, back.clone());
    world.join_with(0, other);
    reconcile(&mut world);
    for (id, group) in &groups {
        let now = stored(&world, *id);
        assert_eq!(held(*id, &now), held(*id, group));
        assert!(now.next > group.members.iter().map(|m| m.number).max().unwrap());
        assert_eq!(now.region.as_str(), "hk");
    }
    assert_eq!(
        all_stored(&world).len(),
        3,
        "what names nobody is not believed"
    );
    let events = &world.controllers[0].events;
    let refused = events.iter().find_map(|event| match event {
        Event::GroupsRefused {
            node,
            groups,
            reason,
        } => Some((node, groups, reason)),
        _ => None,
    });
    let (who, count, why) = refused.expect("it is told");
    assert_eq!((who.as_str(), *count), ("hk-relay-3", 1));
    assert!(
        why.contains("0.50") && why.contains("does not list hk-relay-3"),
        "{why}"
    );

    // New groups get higher ids than all restored ones.
    let edge = world.join("sg-edge-1", 1, 0);
    world.join_with(0, relay_with_disk("sg-relay-1", 1, 9));
    world.watch(edge, "class");
    reconcile(&mut world);
    let new: Vec<GroupId> = all_stored(&world)
        .into_iter()
        .filter(|id| !ids.contains(id))
        .collect();
    assert_eq!(new.len(), 1);
    assert!(ids.iter().all(|id| *id < new[0]));

    // The same resources and older ones change nothing.
    let before = stored(&world, ids[1]);
    let mut again = back.clone();
    again.groups[1].revision -= 1;
    again.groups[1].leaving.clear();
    world.join_with(0, again);
    reconcile(&mut world);
    assert_eq!(stored(&world, ids[1]), before);
    // A higher era replaces the resource, whatever its revision.
    let mut anew = back;
    (anew.groups[1].era, anew.groups[1].revision) = (2, 1);
    world.join_with(0, anew);
    reconcile(&mut world);
    assert_eq!(stored(&world, ids[1]).age(), (2, 1));
}

#[test]
fn copied_disks_and_false_reports_are_ignored() {
    let (mut world, relays, edge, ids) = led_groups();
    // Another relay joins with a copy of the first one's disk.
    let mut copy = relay_with_disk("hk-relay-9", 1, 1);
    copy.groups = vec![HeldGroup {
        revision: 40,
        ..held(ids[0], &stored(&world, ids[0]))
    }];
    let conn = world.join_with(0, copy);
    reconcile(&mut world);
    assert_eq!(stored(&world, ids[0]).revision, 1);
    let events = &world.controllers[0].events;
    let refused = events.iter().any(|event| {
        matches!(event, Event::DiskRefused { node, of, .. }
            if **node == *"hk-relay-9" && **of == *"hk-relay-1")
    });
    assert!(refused, "{events:?}");
    // It reports to lead, and so does an edge. It also reports an unknown group.
    let lie = status_of(ids[0], 1, 1, 99, &[1]);
    report_status(
        &mut world,
        0,
        conn,
        vec![lie.clone(), status_of(Generation::new(9, 9), 1, 1, 1, &[1])],
    );
    report_status(&mut world, 0, edge, vec![lie]);
    assert_eq!(view(&world, 0, ids[0]).leader, Some(node("hk-relay-1")));
    assert_eq!(stored(&world, ids[0]).revision, 1);
    let nodes = query::view_nodes(world.state());
    let seen = nodes.iter().find(|n| *n.info.id == *"hk-relay-9").unwrap();
    assert_eq!(seen.disk, None);
    assert!(
        seen.groups
            .iter()
            .any(|g| g.group == "9.9" && g.number.is_none())
    );
    // A report under another member's number is ignored.
    let first = member_number(&world, ids[0], "hk-relay-1");
    let second = member_number(&world, ids[0], "hk-relay-2");
    report_status(
        &mut world,
        0,
        relays[1],
        vec![status_of(ids[0], first, first, 50, &[1, 2, 3])],
    );
    assert_eq!(view(&world, 0, ids[0]).leader, Some(node("hk-relay-1")));
    // A halted member does not lead, and its reason is shown.
    let mut halted = status_of(ids[0], second, 0, 1, &[]);
    halted.halted = "entry 7 cannot be read".into();
    report_status(&mut world, 0, relays[1], vec![halted]);
    let members = view(&world, 0, ids[0]).members;
    let seen = members.iter().find(|m| m.number == second).unwrap();
    assert_eq!(seen.halted.as_deref(), Some("entry 7 cannot be read"));
}

#[test]
fn resources_of_newer_versions_are_not_overwritten() {
    let (mut world, _, edge) = hong_kong();
    let id = Generation::new(0, 7);
    let later = r#"{"v":2,"what":"nobody knows"}"#;
    let put = |key: key::Key| Write::Put {
        key: key.to_string(),
        value: later.into(),
        lease: None,
    };
    let txn = Txn {
        compares: Vec::new(),
        writes: vec![put(key::Key::Group(id)), put(key::Key::LastGroup)],
    };
    world.engine.commit(&txn).unwrap();
    world.settle();
    world.watch(edge, "class");
    reconcile(&mut world);
    assert_eq!(
        all_stored(&world),
        [id],
        "nothing is given out below what cannot be read"
    );
    let mut back = relay_with_disk("hk-relay-1", 1, 1);
    back.groups = vec![HeldGroup {
        id,
        era: 1,
        revision: 9,
        members: vec![resource::Member {
            number: 1,
            node: node("hk-relay-1"),
            disk: 1,
        }],
        born: vec![1],
        leaving: Vec::new(),
    }];
    world.join_with(0, back);
    reconcile(&mut world);
    let key = key::Key::Group(id).to_string();
    let found = world.engine.read(&key, None).unwrap().entries;
    assert_eq!(&*found[0].value, later);
}

#[test]
fn group_changes_are_committed_after_the_store_is_back() {
    let (mut world, _, _, ids) = led_groups();
    let id = ids[0];
    world.store_cut = true;
    world.input(0, Input::StoreLost("it is full".into()));
    world.join_with(0, relay_with_disk("hk-relay-2", 2, 22));
    reconcile(&mut world);
    assert_eq!(stored(&world, id).revision, 1);
    world.store_cut = false;
    world.lead(0, false);
    reconcile(&mut world);
    assert_eq!(
        stored(&world, id).revision,
        2,
        "it is done when the store is back"
    );
    // The commit's answer is lost. Its effect is found when the store is read again.
    let first = member_number(&world, id, "hk-relay-1");
    let members = numbers(&stored(&world, id)).0;
    let groups = vec![status_of(id, first, first, 1, &members)];
    let message = NodeMessage::Status(NodeStatus::default(), groups, Vec::new(), Vec::new());
    let conn = world.state().nodes[&node("hk-relay-1")].conn.unwrap();
    world.receive(conn, message);
    world.at += Duration::from_millis(100);
    let now = world.now();
    world.controllers[0].state.handle_timeout(now);
    world.controllers[0].drain();
    while world.lose(0, true) {}
    world.settle();
    world.lead(0, false);
    reconcile(&mut world);
    assert_eq!(stored(&world, id).revision, 3);
    assert!(view(&world, 0, id).waits.is_none());
}

#[test]
fn a_running_room_returns_to_its_group_after_a_restart_with_an_empty_store() {
    let (before, _, _, ids) = led_groups();
    for id in &ids {
        let mut world = World::new();
        let mut relay = relay_with_disk("hk-relay-1", 1, 1);
        relay.groups = ids
            .iter()
            .map(|id| held(*id, &stored(&before, *id)))
            .collect();
        relay.store = Some(control::StoreState {
            audit: 99,
            ..Default::default()
        });
        let conns = [world.join_with(0, relay), world.join("hk-edge-1", 1, 0)];
        world.input(0, Input::EraRaised(1));
        let digest = rooms::with_group(7, *id);
        let held = Some(HeldRoom {
            digest,
            tickets_expire: 0,
        });
        world.input(
            0,
            Input::Received(
                conns[1],
                NodeMessage::Watch {
                    room: room("class"),
                    viewers: 0,
                    members: 1,
                    held,
                },
            ),
        );
        world.advance_with_heartbeats(&conns, 12);
        let sent = world.room_sent(conns[1], "class").unwrap();
        assert_eq!((sent.group, sent.digest >> 44), (id.0, digest >> 44));
    }
}
