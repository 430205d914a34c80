//! Retention policies of rooms.

use super::{
    groups::{LIMITS, led_groups, member_number, reconcile, relay_with_disk, status_of},
    *,
};
use crate::state::{key::GroupId, resource::Retention};

fn messages(messages: u64) -> Retention {
    Retention {
        messages: Some(messages),
        ..Retention::default()
    }
}

fn bytes(bytes: u64) -> Retention {
    Retention {
        bytes: Some(bytes),
        ..Retention::default()
    }
}

fn request_at(
    world: &mut World,
    index: usize,
    name: &str,
    retention: Option<Retention>,
) -> Result<RoomPolicy, RequestError> {
    let request = PolicyRequest {
        room: room(name),
        retention,
        paths: PathPolicyChange::default(),
        force: false,
        reason: "exams".into(),
        owner: "ann".into(),
        is_with_room: false,
        is_from_app: false,
    };
    world.set_policy(index, &request)
}

fn request(world: &mut World, name: &str, retention: Option<Retention>) -> RoomPolicy {
    request_at(world, 0, name, retention).expect("it is taken")
}

fn refused(answer: Result<RoomPolicy, RequestError>) -> String {
    match answer {
        Err(
            RequestError::Refused(why)
            | RequestError::Conflict(why)
            | RequestError::Unavailable(why),
        ) => why,
        other => panic!("{other:?}"),
    }
}

/// The policies that a relay was last sent.
fn policies_sent(world: &World, index: usize, conn: Conn) -> Vec<control::RoomPolicy> {
    let pushed = world.controllers[index].pushed.get(&conn).into_iter();
    let mut lists = pushed.flatten().rev().filter_map(|m| match m {
        to_node::Message::Policies(list) => Some(list.policies.clone()),
        _ => None,
    });
    lists.next().unwrap_or_default()
}

/// How many lists of policies a relay was sent.
fn lists_sent(world: &World, index: usize, conn: Conn) -> usize {
    let pushed = world.controllers[index].pushed.get(&conn).into_iter();
    let is_list = |m: &&to_node::Message| matches!(m, to_node::Message::Policies(_));
    pushed.flatten().filter(is_list).count()
}

/// The relay that leads all groups reports what is in effect in a room.
fn report(world: &mut World, index: usize, conn: Conn, ids: &[GroupId], report: PolicyReport) {
    let groups = ids.iter().map(|id| {
        let first = member_number(world, *id, "hk-relay-1");
        status_of(*id, first, first, 1, &[1, 2, 3])
    });
    let message = NodeMessage::Status(
        NodeStatus::default(),
        groups.collect(),
        Vec::new(),
        vec![report],
    );
    world.input(index, Input::Received(conn, message));
    reconcile(world);
}

fn view(world: &World, index: usize, name: &str) -> RoomPolicy {
    let state = &world.controllers[index].state;
    query::view_policy(state, &room(name)).expect("it is known")
}

fn group_of(world: &World, name: &str) -> GroupId {
    let group = query::view_room(world.state(), &room(name)).expect("it is there");
    key::parse_generation(&group.group.expect("a group")).expect("a name")
}

fn in_effect(world: &World, name: &str, keeps: Option<RetentionLimits>) -> PolicyReport {
    PolicyReport {
        room: room(name),
        group: group_of(world, name),
        keeps,
    }
}

#[test]
fn policy_is_in_effect_when_the_group_leader_reports_it() {
    let (mut world, relays, edge, ids) = led_groups();
    let before = view(&world, 0, "class");
    assert_eq!(
        (before.state, before.in_effect),
        (PolicyState::Default, Some(LIMITS))
    );
    let asked = request(&mut world, "class", Some(messages(10)));
    assert_eq!(asked.state, PolicyState::Pending, "{asked:?}");
    let list = policies_sent(&world, 0, relays[0]);
    assert_eq!(list.len(), 1);
    assert_eq!(list[0].group, group_of(&world, "class").0);
    assert_eq!(list[0].keep.unwrap().messages, Some(10));
    assert_eq!(
        policies_sent(&world, 0, relays[2]),
        list,
        "each member is told"
    );
    let state = world.room_sent(edge, "class").expect("edges are told");
    assert_eq!(state.keep.unwrap().messages, Some(10));
    let audit = world.controllers[0].audit.last().expect("it is audited");
    assert_eq!(audit["what"]["reason"], "exams", "{audit}");
    assert_eq!(audit["what"]["keep"]["messages"], 10, "{audit}");
    assert_eq!(audit["actor"], "operator ann");

    let holds = RetentionLimits {
        messages: 10,
        ..LIMITS
    };
    let policy_report = in_effect(&world, "class", Some(holds));
    // Reports of members that do not lead are ignored.
    world.receive(
        relays[1],
        NodeMessage::Status(
            NodeStatus::default(),
            Vec::new(),
            Vec::new(),
            vec![policy_report.clone()],
        ),
    );
    assert_eq!(view(&world, 0, "class").state, PolicyState::Pending);
    report(&mut world, 0, relays[0], &ids, policy_report);
    let now = view(&world, 0, "class");
    assert_eq!(
        (now.state, now.in_effect, now.limits),
        (PolicyState::InEffect, Some(holds), Some(LIMITS))
    );
    // A limit that is not named stays.
    let before = list[0].word;
    let asked = request(&mut world, "class", Some(bytes(4_096)));
    assert_eq!(asked.state, PolicyState::Pending);
    let list = policies_sent(&world, 0, relays[0]);
    let keep = list[0].keep.unwrap();
    assert_eq!((keep.messages, keep.bytes), (Some(10), Some(4_096)));
    assert!(list[0].word > before, "it rises");
    let lists = lists_sent(&world, 0, relays[0]);
    for _ in 0..10 {
        world.advance(Duration::from_secs(1));
        reconcile(&mut world);
    }
    assert_eq!(lists_sent(&world, 0, relays[0]), lists, "told once");
}

#[test]
fn policy_above_the_group_limits_is_clamped() {
    let (mut world, relays, _, ids) = led_groups();
    request(&mut world, "class", Some(messages(5_000)));
    let policy_report = in_effect(&world, "class", Some(LIMITS));
    report(&mut world, 0, relays[0], &ids, policy_report);
    let now = view(&world, 0, "class");
    assert_eq!(
        (&now.state, now.in_effect),
        (&PolicyState::Clamped, Some(LIMITS)),
        "{now:?}"
    );
    assert_eq!(now.policy.unwrap().retention.messages, Some(5_000));
    assert_eq!(now.limits.unwrap().messages, 1_024);
}

#[test]
fn reset_policy_is_deleted_once_in_effect() {
    let (mut world, relays, edge, ids) = led_groups();
    request(&mut world, "class", Some(messages(10)));
    let kept = "tenants/default/rooms/class/policy".to_owned();
    assert!(world.keys().contains(&kept));
    let asked = request(&mut world, "class", None);
    assert_eq!(asked.state, PolicyState::Pending);
    let keep = policies_sent(&world, 0, relays[0])[0].keep.unwrap();
    assert_eq!(keep, control::Retention::default(), "told all the same");
    let with_messages = |messages| RetentionLimits { messages, ..LIMITS };
    let ten = in_effect(&world, "class", Some(with_messages(10)));
    report(&mut world, 0, relays[0], &ids, ten);
    let sweep = |world: &mut World| {
        world.watch(edge, "class");
        world.advance_with_heartbeats(&[relays[0], relays[1], relays[2], edge], 61);
    };
    sweep(&mut world);
    assert!(world.keys().contains(&kept), "it does not hold yet");
    let all = in_effect(&world, "class", Some(LIMITS));
    report(&mut world, 0, relays[0], &ids, all);
    assert_eq!(view(&world, 0, "class").state, PolicyState::InEffect);
    sweep(&mut world);
    assert!(!world.keys().contains(&kept));
    assert_eq!(view(&world, 0, "class").state, PolicyState::Default);
    assert!(policies_sent(&world, 0, relays[0]).is_empty());
    let state = world.room_sent(edge, "class").expect("edges are told");
    assert_eq!(state.keep, None);
}

#[test]
fn policy_of_a_room_that_is_not_open_applies_when_it_opens() {
    let (mut world, relays, edge, ids) = led_groups();
    let asked = request(&mut world, "clas", Some(messages(10)));
    assert_eq!(asked.state, PolicyState::NotOpen);
    let why = asked.why.expect("why");
    assert!(why.contains("did you mean class?"), "{why}");
    assert!(
        policies_sent(&world, 0, relays[0]).is_empty(),
        "nobody keeps it"
    );
    world.watch(edge, "clas");
    reconcile(&mut world);
    assert_eq!(policies_sent(&world, 0, relays[0]).len(), 1);
    let policy_report = in_effect(&world, "clas", None);
    report(&mut world, 0, relays[0], &ids, policy_report);
    assert_eq!(view(&world, 0, "clas").state, PolicyState::NotOpen);
    // The policy stays when the room is closed.
    let names: Vec<String> = query::view_policies(world.state(), Some(&Tenant::default_tenant()))
        .into_iter()
        .map(|view| view.room)
        .collect();
    assert_eq!(names, ["clas"]);
    assert!(query::view_policy(world.state(), &room("other")).is_err());
}

#[test]
fn policy_follows_a_moved_room() {
    let (mut world, relays, _, ids) = led_groups();
    request(&mut world, "class", Some(messages(10)));
    let from = group_of(&world, "class");
    let to = *ids.iter().find(|id| **id != from).expect("another");
    let id = world.next_id();
    let request = MoveRequest {
        room: room("class"),
        to: MoveTarget::Group(to),
        reason: "new disks".into(),
        owner: "ann".into(),
    };
    world.input(0, Input::MoveRoom(id, request));
    world.settle();
    let started = world.controllers[0].move_answers[&id]
        .clone()
        .expect("it begins");
    let moved = MoveReport {
        room: room("class"),
        transfer_id: key::parse_generation(&started.transfer_id).expect("a name"),
        from,
        progress: MoveProgress::Moved,
    };
    let message = NodeMessage::Status(NodeStatus::default(), Vec::new(), vec![moved], Vec::new());
    world.receive(relays[1], message);
    reconcile(&mut world);
    assert_eq!(group_of(&world, "class"), to);
    let list = policies_sent(&world, 0, relays[0]);
    assert_eq!((list.len(), list[0].group), (1, to.0));
}

#[test]
fn policy_survives_a_takeover() {
    let (mut world, _, _, ids) = led_groups();
    request(&mut world, "class", Some(messages(10)));
    let version = |view: RoomPolicy| key::parse_generation(&view.policy?.version);
    let first = version(view(&world, 0, "class")).expect("a policy");
    let next = world.elect();
    world.settle();
    let relay = world.join_with(next, relay_with_disk("hk-relay-1", 1, 1));
    world.settle();
    for _ in 0..30 {
        world.advance(Duration::from_millis(500));
    }
    assert_eq!(policies_sent(&world, next, relay)[0].word, first.0);
    // The store refuses the changes of the deposed controller.
    let why = refused(request_at(&mut world, 0, "class", Some(messages(99))));
    assert!(why.contains("modified concurrently"), "{why}");
    assert_eq!(version(view(&world, next, "class")), Some(first));
    // The new leader's policies have higher versions.
    let taken = request_at(&mut world, next, "class", Some(messages(20)));
    let taken = taken.expect("it is taken");
    assert!(version(taken) > Some(first));
    let list = policies_sent(&world, next, relay);
    assert_eq!(list[0].keep.unwrap().messages, Some(20));
    let holds = RetentionLimits {
        messages: 20,
        ..LIMITS
    };
    let policy_report = PolicyReport {
        room: room("class"),
        group: Generation(list[0].group),
        keeps: Some(holds),
    };
    report(&mut world, next, relay, &ids, policy_report);
    assert_eq!(view(&world, next, "class").state, PolicyState::InEffect);
}

#[test]
fn policy_is_refused_without_store_or_above_the_limit() {
    let (mut world, _, _, _) = led_groups();
    world.store_cut = true;
    world.input(0, Input::StoreLost("it is full".into()));
    let why = refused(request_at(&mut world, 0, "class", Some(messages(10))));
    assert!(why.contains("it is full"), "{why}");
    world.store_cut = false;
    world.lead(0, true);
    world.settle();
    world.controllers[0].state.cx.limits.policies = 1;
    request(&mut world, "class", Some(messages(10)));
    let why = refused(request_at(&mut world, 0, "other", Some(messages(10))));
    assert!(why.contains("the limit of 1 room policies"), "{why}");
    request(&mut world, "class", Some(messages(20)));
}

#[test]
fn policy_deleted_while_the_store_was_lost_ends() {
    let (mut world, relays, edge, _) = led_groups();
    request(&mut world, "class", Some(messages(10)));
    world.input(0, Input::StoreLost("it is full".into()));
    // Somebody deletes the resource while the store is lost.
    let key = key::Key::Policy(room("class")).to_string();
    let txn = Txn {
        compares: vec![],
        writes: vec![Write::Delete(key)],
    };
    world.engine.commit(&txn).unwrap();
    world.lead(0, false);
    world.settle();
    reconcile(&mut world);
    assert!(policies_sent(&world, 0, relays[0]).is_empty());
    let state = world.room_sent(edge, "class").expect("edges are told");
    assert_eq!(state.keep, None);
    assert_eq!(view(&world, 0, "class").state, PolicyState::Default);
}

#[test]
fn relays_and_edges_learn_of_a_removed_tenants_policy_before_it_is_deleted() {
    let (mut world, relays, edge, ids) = led_groups();
    request(&mut world, "class", Some(messages(10)));
    request(&mut world, "unopened", Some(messages(10)));
    let before = policies_sent(&world, 0, relays[0]);
    world.remove_policies();
    reconcile(&mut world);
    let stored = |world: &World| {
        let keys = world.keys().into_iter();
        keys.filter(|key| key.ends_with("/policy")).count()
    };
    let after = policies_sent(&world, 0, relays[0]);
    assert_eq!(after[0].keep, Some(Default::default()));
    assert!(after[0].word > before[0].word);
    assert_eq!(world.room_sent(edge, "class").unwrap().keep, after[0].keep);
    assert_eq!(stored(&world), 1);

    let applied = in_effect(&world, "class", Some(LIMITS));
    report(&mut world, 0, relays[0], &ids, applied);
    world.controllers[0]
        .state
        .policies_mut()
        .delete_reset_policies();
    world.controllers[0].drain();
    world.settle();
    assert_eq!(stored(&world), 0);
}
