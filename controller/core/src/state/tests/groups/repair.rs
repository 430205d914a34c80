//! Replacement of members whose relays are lost, have a new disk, or drain.

use super::*;

#[test]
fn lost_member_is_replaced_after_the_grace_period() {
    let (mut world, relays, edge, ids) = led_groups();
    let spare = world.join_with(0, relay_with_disk("hk-relay-4", 1, 4));
    let other = world.join_with(0, relay_with_disk("hk-relay-5", 1, 5));
    let live = [relays[0], relays[1], spare, other, edge];
    let id = ids[0];
    world.input(0, Input::Disconnected(relays[2]));
    // The lease lasts 15 s, the grace period 10 s.
    world.advance_with_heartbeats(&live, 14);
    assert_eq!(
        view(&world, 0, id).state.as_str(),
        "whole",
        "its lease lives"
    );
    world.advance_with_heartbeats(&live, 9);
    assert_eq!(view(&world, 0, id).state.as_str(), "reduced");
    assert!(
        ids.iter().all(|id| stored(&world, *id).revision == 1),
        "a blip costs no member"
    );
    world.advance_with_heartbeats(&live, 4);
    let lost = number_of(&world, id, "hk-relay-3");
    for id in &ids {
        let group = stored(&world, *id);
        assert_eq!((group.revision, group.next), (2, 5));
        assert_eq!(numbers(&group).1.len(), 1);
        assert!(numbers(&group).0.contains(&4), "a number that nobody had");
    }
    let newcomer = stored(&world, id).members.last().unwrap().node.clone();
    let taken: BTreeSet<NodeId> = ids
        .iter()
        .map(|id| stored(&world, *id).members[2].node.clone())
        .collect();
    assert_eq!(
        taken.len(),
        2,
        "its parts are shared by those who have the fewest"
    );
    let conn = if *newcomer == *"hk-relay-4" {
        spare
    } else {
        other
    };
    assert!(
        groups_sent(&world, 0, conn)
            .iter()
            .any(|g| g.id == id.0 && g.leaving.len() == 1)
    );
    assert!(
        groups_sent(&world, 0, relays[0])
            .iter()
            .all(|g| g.revision == 2)
    );

    // The next replacement waits until the first is complete, so that the group keeps its majority.
    let first = member_number(&world, id, "hk-relay-1");
    report_status(
        &mut world,
        0,
        relays[0],
        vec![status_of(id, first, first, 1, &[1, 2, 3])],
    );
    assert_eq!(
        stored(&world, id).revision,
        2,
        "the group has not changed yet"
    );
    let (members, _) = numbers(&stored(&world, id));
    report_status(
        &mut world,
        0,
        relays[0],
        vec![status_of(id, first, first, 1, &members)],
    );
    let group = stored(&world, id);
    assert_eq!((group.revision, numbers(&group)), (3, (members, vec![])));
    assert_eq!(view(&world, 0, id).state.as_str(), "whole");
    assert!(
        groups_sent(&world, 0, conn)
            .iter()
            .any(|g| g.id == id.0 && g.revision == 3)
    );

    // The relay returns with its old disk and is sent the resource without it.
    let mut back = relay_with_disk("hk-relay-3", 2, 3);
    let held = |id: GroupId| HeldGroup {
        id,
        era: 1,
        revision: 1,
        members: [(1, "hk-relay-1"), (2, "hk-relay-2"), (3, "hk-relay-3")]
            .map(|(number, id)| resource::Member {
                number,
                node: node(id),
                disk: number,
            })
            .to_vec(),
        born: vec![1, 2, 3],
        leaving: Vec::new(),
    };
    back.groups = vec![held(id)];
    let conn = world.join_with(0, back);
    world.settle();
    let answer = groups_sent(&world, 0, conn);
    let group = answer
        .iter()
        .find(|g| g.id == id.0)
        .expect("it says that it has a part");
    assert!(
        group
            .members
            .iter()
            .chain(&group.leaving)
            .all(|m| m.number != lost)
    );
    assert_eq!(
        stored(&world, id).revision,
        3,
        "what is older changes nothing"
    );
}

#[test]
fn relay_with_a_new_disk_becomes_a_new_member() {
    let (mut world, relays, _, ids) = led_groups();
    let id = ids[0];
    let lost = member_number(&world, id, "hk-relay-2");
    world.join_with(0, relay_with_disk("hk-relay-2", 2, 22));
    reconcile(&mut world);
    let group = stored(&world, id);
    assert_eq!(numbers(&group).1, [lost]);
    let new = group.members.last().unwrap();
    assert_eq!(
        (new.number, new.node.as_str(), new.disk),
        (4, "hk-relay-2", 22)
    );
    // It loses this disk too before the new member has joined.
    world.join_with(0, relay_with_disk("hk-relay-2", 3, 23));
    reconcile(&mut world);
    let group = stored(&world, id);
    let new = group.members.last().unwrap();
    assert_eq!((new.number, new.disk), (5, 23));
    // The leader's last report is older than the fourth member, which may have joined by now.
    assert_eq!(numbers(&group).1, [lost, 4]);
    let rooms = query::view_rooms(world.state());
    assert!(rooms[0].group.is_some());
    let first = member_number(&world, id, "hk-relay-1");
    let voters: Vec<u64> = numbers(&group).0;
    report_status(
        &mut world,
        0,
        relays[0],
        vec![status_of(id, first, first, 2, &voters)],
    );
    assert_eq!(view(&world, 0, id).state.as_str(), "whole");
    assert!(view(&world, 0, id).waits.is_none());
}

#[test]
fn no_member_is_replaced_without_leader_or_majority() {
    let (mut world, relays, edge, ids) = led_groups();
    let spare = world.join_with(0, relay_with_disk("hk-relay-4", 1, 4));
    let id = ids[0];
    // The leader is lost, and no other member reports to lead.
    world.input(0, Input::Disconnected(relays[0]));
    let live = [relays[1], relays[2], spare, edge];
    world.advance_with_heartbeats(&live, 30);
    assert_eq!(stored(&world, id).revision, 1);
    let seen = view(&world, 0, id);
    assert_eq!(seen.state.as_str(), "stopped");
    assert!(
        seen.waits.as_ref().unwrap().contains("no member reports"),
        "{seen:?}"
    );
    // One of the remaining two leads: now the first is replaced.
    let second = member_number(&world, id, "hk-relay-2");
    let status = status_of(id, second, second, 2, &[1, 2, 3]);
    report_status(&mut world, 0, relays[1], vec![status.clone()]);
    assert_eq!(stored(&world, id).revision, 2);

    // In another group two members are lost, and the last one still believes that it leads.
    let id = ids[1];
    let second = member_number(&world, id, "hk-relay-2");
    world.input(0, Input::Disconnected(relays[2]));
    world.advance_with_heartbeats(&[relays[1], spare, edge], 30);
    let status = status_of(id, second, second, 2, &[1, 2, 3]);
    report_status(&mut world, 0, relays[1], vec![status]);
    assert_eq!(stored(&world, id).revision, 1);
    let waits = view(&world, 0, id).waits.unwrap();
    assert!(waits.contains("2 of 3 members are lost"), "{waits}");
    assert!(waits.contains("hk-relay-1 is down"), "{waits}");
    assert_eq!(query::counts(world.state()).groups[0], 3);
    assert!(query::counts(world.state()).groups[1] + query::counts(world.state()).groups[2] >= 2);
}

#[test]
fn draining_relay_leaves_its_groups_even_without_a_replacement() {
    let (mut world, relays, _, ids) = led_groups();
    let leads = query::view_nodes(world.state())
        .into_iter()
        .find(|n| *n.info.id == *"hk-relay-1");
    assert_eq!(leads.map(|n| (n.groups.len(), n.leads)), Some((3, 3)));
    set_override(&mut world, "hk-relay-1", DRAIN);
    reconcile(&mut world);
    // It still reports to lead.
    for id in &ids {
        let group = stored(&world, *id);
        assert_eq!(group.members.len(), 2, "nobody else is there");
        assert_eq!(group.leaving[0].node.as_str(), "hk-relay-1");
    }
    let plan = query::view_drain(world.state(), &node("hk-relay-1")).unwrap();
    assert_eq!(plan.groups.len(), 3);
    let ended: Vec<GroupStatus> = ids
        .iter()
        .map(|id| {
            let second = member_number(&world, *id, "hk-relay-2");
            let members = numbers(&stored(&world, *id)).0;
            status_of(*id, second, second, 2, &members)
        })
        .collect();
    assert_eq!(state_of(&world, "hk-relay-1"), "draining");
    report_status(&mut world, 0, relays[0], Vec::new());
    report_status(&mut world, 0, relays[1], ended[..2].to_vec());
    assert_eq!(
        state_of(&world, "hk-relay-1"),
        "draining",
        "one group has it still"
    );
    report_status(&mut world, 0, relays[1], ended);
    assert_eq!(state_of(&world, "hk-relay-1"), "drained");
    let id = ids[0];
    assert_eq!(numbers(&stored(&world, id)).0.len(), 2);
    // After the drain is ended it joins again as a new member.
    set_override(&mut world, "hk-relay-1", OverrideAction::Undrain);
    reconcile(&mut world);
    let group = stored(&world, id);
    assert_eq!(
        group.members.last().map(|m| (m.number, m.node.as_str())),
        Some((4, "hk-relay-1"))
    );
}

#[test]
fn a_drain_is_warned_of_what_no_other_relay_can_take_over() {
    let (mut world, ..) = led_groups();
    let warnings = |world: &World| {
        let plan = query::view_drain(world.state(), &node("hk-relay-1")).unwrap();
        plan.warnings.join("\n")
    };
    let expect = |world: &World, part: &str| {
        assert!(warnings(world).contains(part), "{}", warnings(world));
    };
    expect(&world, "in 3 of its placement groups");
    expect(&world, "2 of 3 replicas");

    world.join_with(0, relay_with_disk("hk-relay-4", 1, 4));
    assert_eq!(warnings(&world), "");
    set_override(
        &mut world,
        "hk-relay-4",
        OverrideAction::Set(OverrideKind::Cordon),
    );
    expect(&world, "2 of 3 replicas");

    set_override(&mut world, "hk-relay-4", DRAIN);
    set_override(&mut world, "hk-relay-3", DRAIN);
    expect(&world, "1 of 3 replicas");
    set_override(&mut world, "hk-relay-2", DRAIN);
    expect(&world, "accept no messages");
    expect(&world, "no other relay is in service");
}
