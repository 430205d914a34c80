//! A store that has lost changes relaxes nothing until an operator accepts it.

use std::sync::Arc;

use longspan_proto::safeguards::Seal;

use super::{membership::change, path_policies::request, *};

pub fn recover(world: &mut World, index: usize, subject: Recovered) -> Result<bool, RequestError> {
    let (id, reason, owner) = (world.next_id(), "a fire".into(), "ann".into());
    world.input(
        index,
        Input::Recover(
            id,
            RecoveryRequest {
                subject,
                reason,
                owner,
            },
        ),
    );
    world.settle();
    world.controllers[index]
        .change_answers
        .remove(&id)
        .expect("an answer")
}

fn edge(store: Option<control::StoreState>) -> Join {
    Join {
        store,
        ..join("hk-edge-1", 1, 0)
    }
}

fn is_refused(world: &mut World, relay: &str) -> bool {
    let conn = world.join(relay, 2, 0);
    world.controllers[0].closed.contains_key(&conn)
}

#[test]
fn the_leader_applies_what_is_lost_until_that_is_accepted() {
    let mut world = World::new();
    let conn = world.join_with(0, edge(None));
    for relay in ["hk-relay-1", "hk-relay-2"] {
        world.join(relay, 1, 0);
        world.settle();
        change(&mut world, relay, MembershipAction::Revoke).unwrap();
    }
    let paths = PathPolicyChange {
        residency: Some([*b"CN"].into()),
        ..Default::default()
    };
    request(&mut world, 0, "class", paths).unwrap();
    world.watch(conn, "class");
    world.advance_with_heartbeats(&[conn], 2);
    let ticket = |world: &World| world.room_sent(conn, "class").unwrap().media_ticket.clone();
    let before = ticket(&world);
    assert_eq!(recover(&mut world, 0, Recovered::Store), Ok(false));

    world.engine = Engine::new(world.now().time, 0, 0, [], [], []);
    world.lead(0, true);
    assert!(
        recover(&mut world, 0, Recovered::Store).is_err(),
        "before the new era"
    );
    world.input(0, Input::EraRaised(1));
    world.advance_with_heartbeats(&[conn], 2);
    assert_eq!(ticket(&world), before);
    assert!(!before.is_empty() && is_refused(&mut world, "hk-relay-1"));
    assert_eq!(
        change(&mut world, "hk-relay-2", MembershipAction::Revoke),
        Ok(true),
        "it is stored again"
    );
    assert_eq!(
        query::view_store_loss(world.state()).unwrap().kept,
        [
            "the revocation of hk-relay-1",
            "the policy of room default/class"
        ]
    );

    assert_eq!(recover(&mut world, 0, Recovered::Store), Ok(true));
    world.advance_with_heartbeats(&[conn], 2);
    assert!(ticket(&world).is_empty() && query::view_store_loss(world.state()).is_none());
    assert!(!is_refused(&mut world, "hk-relay-1") && is_refused(&mut world, "hk-relay-2"));
}

#[test]
fn lost_members_are_stored_again_before_the_loss_is_accepted() {
    let mut world = World::new();
    let conn = world.join_with(0, edge(None));
    for number in 0..120 {
        let member = key::Key::Member(node(&format!("hk-edge-{number}")));
        let writes = vec![Write::put(
            member.to_string(),
            r#"{"v": 1, "key": "07"}"#.into(),
        )];
        let compares = Vec::new();
        world.engine.commit(&Txn { compares, writes }).unwrap();
    }
    world.advance_with_heartbeats(&[conn], 2);
    world.engine = Engine::new(world.now().time, 0, 0, [], [], []);
    world.lead(0, true);
    world.input(0, Input::EraRaised(1));
    world.advance_with_heartbeats(&[conn], 2);
    assert!(recover(&mut world, 0, Recovered::Store).is_err());
    assert_eq!(recover(&mut world, 0, Recovered::Store), Ok(true));
    let keys = world.keys();
    let members = keys.iter().filter(|key| key.starts_with("members/"));
    assert_eq!(members.count(), 120);
}

#[test]
fn a_new_leader_notices_one_lost_audit_record_and_its_successor_knows() {
    let mut world = World::new();
    world.last_audit = 7;
    world.lead(0, false);
    let told = |audit| {
        Some(control::StoreState {
            election: 99,
            audit,
            ..Default::default()
        })
    };
    world.join_with(0, edge(told(7)));
    assert_eq!(query::view_store_loss(world.state()), None);

    let conn = world.join_with(0, edge(told(8)));
    let first = &world.controllers[0].pushed[&conn][0];
    assert!(matches!(first, to_node::Message::Welcome(it) if it.store.unwrap().is_unaccepted));
    let lost = RoomName {
        tenant: "school".parse().unwrap(),
        ..room("math")
    };
    let State {
        store, policies, ..
    } = world.state();
    assert!(
        store
            .check_tenant_is_known(policies.tenants(), &lost)
            .is_err()
    );
    world.input(0, Input::EraRaised(1));
    world.settle();

    let next = world.elect();
    assert_eq!(recover(&mut world, next, Recovered::Store), Ok(true));
    // It was behind a closed border all along.
    world.join_with(next, edge(told(8)));
    assert_eq!(query::view_store_loss(&world.controllers[next].state), None);
}

#[test]
fn a_leader_that_may_be_deposed_does_not_take_its_successor_for_a_loss() {
    let told = control::StoreState {
        election: 99,
        audit: 8,
        ..Default::default()
    };
    for is_paused in [false, true] {
        let mut world = World::new();
        match is_paused {
            true => world.at += Limits::default().election_ttl,
            false => world.input(0, Input::StoreLost("no answer in time".into())),
        }
        let conn = world.join_with(0, edge(Some(told)));
        assert_eq!(world.controllers[0].closed[&conn], CloseReason::Outdated);
        assert!(!world.controllers[0].pushed.contains_key(&conn));
        assert!(!is_refused(&mut world, "hk-relay-1"), "it knows no more");

        // The successor has written its records, and has ended.
        world.last_audit = 8;
        world.lead(0, true);
        let conn = world.join_with(0, edge(Some(told)));
        assert!(!world.controllers[0].closed.contains_key(&conn));
        assert_eq!(query::view_store_loss(world.state()), None);
        assert!(world.controllers[0].eras.is_empty());
    }
}

#[test]
fn a_stream_keeps_its_generation_when_the_store_loses_the_claim() {
    let mut world = World::new();
    let conn = world.join_with(0, edge(None));
    world.watch(conn, "class");
    let granted = world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    world.engine = Engine::new(world.now().time, 0, 0, [], [], []);
    world.lead(0, true);
    world.input(0, Input::EraRaised(1));
    world.advance_with_heartbeats(&[conn], 2);
    assert_eq!(
        world.room_sent(conn, "class").unwrap().streams[0].generation,
        granted.generation.0
    );
    assert!(
        world
            .keys()
            .contains(&"tenants/default/rooms/class/streams/teacher".into())
    );
    assert!(
        world
            .claim("hk-edge-1", ("class", "teacher"), "ann")
            .unwrap()
            .generation
            > granted.generation
    );
}

fn seal(secret: &str) -> Arc<Seal> {
    Arc::new(Seal::new([secret.as_bytes()]))
}

/// What a relay holds after `hk-relay-2` and `hk-relay-3` are revoked (audit record 2), and after the latter is undone (3).
fn sealed_parts(secret: &str) -> [Vec<control::SealedPart>; 2] {
    let mut world = World::new();
    world.controllers[0].state.seal_safeguards(seal(secret));
    let conn = world.join("hk-relay-1", 1, 0);
    for relay in ["hk-relay-2", "hk-relay-3"] {
        world.join(relay, 1, 0);
        world.settle();
        change(&mut world, relay, MembershipAction::Revoke).unwrap();
    }
    let held = |world: &mut World, audit| {
        world.last_audit = audit;
        world.lead(0, false);
        world.advance_with_heartbeats(&[conn], 2);
        let mut parts = BTreeMap::new();
        for message in &world.controllers[0].pushed[&conn] {
            if let to_node::Message::Sealed(sent) = message {
                parts.extend(sent.parts.iter().map(|part| (part.number, part.clone())));
            }
        }
        Vec::from_iter(parts.into_values())
    };
    let before = held(&mut world, 2);
    change(&mut world, "hk-relay-3", MembershipAction::Unrevoke).unwrap();
    [before, held(&mut world, 3)]
}

/// What a new leader keeps whose store has reached this audit record, after a relay has returned each of these lists.
fn kept_after(audit: u64, returned: &[&Vec<control::SealedPart>]) -> Vec<&'static str> {
    let mut world = World::new();
    world.controllers[0].state.seal_safeguards(seal("ours"));
    world.last_audit = audit;
    world.lead(0, false);
    let store = Some(control::StoreState {
        election: 99,
        audit: 9,
        ..Default::default()
    });
    let relay = Join {
        store,
        ..join("hk-relay-1", 1, 0)
    };
    let conn = world.join_with(0, relay);
    world.input(0, Input::EraRaised(1));
    for parts in returned {
        world.receive(conn, NodeMessage::Sealed(parts.to_vec()));
    }
    world.advance_with_heartbeats(&[conn], 2);
    let is_sealed = |message: &to_node::Message| matches!(message, to_node::Message::Sealed(_));
    assert!(
        !world.controllers[0].pushed[&conn].iter().any(is_sealed),
        "the relay's parts stay until the loss is accepted"
    );
    let mut refused = vec!["hk-relay-2", "hk-relay-3"];
    refused.retain(|relay| is_refused(&mut world, relay));
    let listed = query::view_store_loss(world.state()).unwrap().kept;
    assert_eq!(listed.len(), refused.len(), "{listed:?}");
    refused
}

#[test]
fn relays_return_what_a_restarted_leader_has_lost_but_nothing_lifted_or_forged() {
    let [stale, current] = sealed_parts("ours");
    assert_eq!(kept_after(0, &[&stale]), ["hk-relay-2", "hk-relay-3"]);
    assert_eq!(kept_after(0, &[&stale, &current]), ["hk-relay-2"]);
    assert_eq!(kept_after(0, &[&current, &stale]), ["hk-relay-2"]);
    assert!(kept_after(3, &[&stale]).is_empty(), "the backup is newer");

    let mut relabelled = stale;
    for part in &mut relabelled {
        part.revision = u64::MAX;
    }
    assert_eq!(kept_after(0, &[&current, &relabelled]), ["hk-relay-2"]);
    assert!(kept_after(0, &[&sealed_parts("theirs")[0]]).is_empty());
}
