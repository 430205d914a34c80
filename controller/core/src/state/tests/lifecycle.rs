//! What a room leaves behind after its class, and what it has before.

use longspan_store::encode;
use longspan_topology::policy::Mode;

use super::{
    groups::{reconcile, relay_with_disk},
    path_policies::{policy_request, within},
    *,
};
use crate::state::{
    cdns::Cdn,
    controls::resource::{Control, DAY_MS},
    key::{Key, PlatformKey},
    policies::expiry::ALWAYS_KEPT,
    prepared::Prepared,
    resource::Expiry,
};

/// Writes or deletes a resource as the platform's services do.
pub fn store(world: &mut World, key: PlatformKey, value: Option<String>) {
    let key = Key::Platform(key).to_string();
    let write = value.map_or(Write::Delete(key.clone()), |value| Write::put(key, value));
    let (compares, writes) = (Vec::new(), vec![write]);
    world.engine.commit(&Txn { compares, writes }).unwrap();
    world.settle();
}

fn set_created(world: &mut World, name: &str, is_created: bool) {
    let control = Control {
        created_ms: 1,
        ..Control::default()
    };
    store(
        world,
        PlatformKey::Control(room(name)),
        is_created.then(|| encode(&control)),
    );
}

fn set_policy(world: &mut World, name: &str, is_with_room: bool) {
    let request = PolicyRequest {
        is_with_room,
        ..policy_request(name, within(&[b"CN"]))
    };
    world.set_policy(0, &request).expect("it is set");
}

/// Lets days pass, and then enough sweeps for any backlog.
fn wait(world: &mut World, days: u64) {
    world.at += Duration::from_millis(days * DAY_MS);
    for _ in 0..8 {
        world.controllers[0].state.sweep();
        world.settle();
        expire_residencies(world);
        world.at += Duration::from_secs(61);
        world.input(0, Input::Time);
    }
}

/// Does the platform's part. Only the room `archived` has data.
fn expire_residencies(world: &mut World) {
    for batch in query::due_residencies(world.state()).chunks(longspan_store::BULK) {
        let checked = batch
            .iter()
            .map(|due| (due.clone(), due.room == room("archived")));
        let plan = query::plan_residency_expiry(world.state(), &Vec::from_iter(checked));
        world.commit(0, &plan.unwrap()).unwrap();
    }
}

#[test]
fn the_policies_of_past_classes_go_after_15_days_unless_their_rooms_have_data() {
    let mut world = World::new();
    let has_policy =
        |world: &World, name| query::requested_policy(world.state(), &room(name)).is_some();
    set_policy(&mut world, "permanent", false);
    set_policy(&mut world, "next-month", true);
    set_created(&mut world, "next-month", true);
    set_policy(&mut world, "archived", true);
    for n in 0..ALWAYS_KEPT + 100 {
        set_policy(&mut world, &format!("class-{n}"), true);
    }
    wait(&mut world, 0);
    let state = world.state();
    let usage = state.policies.policy_limits(&state.cx, &state.router);
    assert_eq!(usage[0].used, 2, "{usage:?}");
    wait(&mut world, 14);
    assert_eq!(
        query::view_policies(world.state(), None).len(),
        ALWAYS_KEPT + 103
    );
    wait(&mut world, 1);
    let left = world
        .keys()
        .iter()
        .filter(|key| key.ends_with("/policy"))
        .count();
    assert!(left <= ALWAYS_KEPT, "{left}");
    assert!(has_policy(&world, "permanent") && has_policy(&world, "next-month"));
    assert!(has_policy(&world, "archived"));
}

#[test]
fn policies_that_set_only_the_mode_go_at_once_and_do_not_hold_up_the_others() {
    let mut world = World::new();
    wait(&mut world, 0);
    set_policy(&mut world, "abroad", true);
    for n in 0..ALWAYS_KEPT {
        let lecture = PathPolicyChange {
            mode: Some(Mode::Lecture),
            ..PathPolicyChange::default()
        };
        let request = PolicyRequest {
            is_with_room: true,
            ..policy_request(&format!("class-{n}"), lecture)
        };
        world.set_policy(0, &request).unwrap();
    }
    world.at += Duration::from_secs(61);
    world.input(0, Input::Time);
    world.controllers[0].state.sweep();
    world.controllers[0].drain();
    world.settle();
    let policies = world.state().policies.by_room();
    assert!(policies.len() < ALWAYS_KEPT, "{}", policies.len());
    let expiry = policies[&room("abroad")].expiry;
    assert!(expiry.is_some_and(|expiry| expiry.gone_ms.is_some()));
}

#[test]
fn a_room_that_comes_back_without_its_settings_marks_them_as_reused() {
    let mut world = World::new();
    set_created(&mut world, "weekly", true);
    set_policy(&mut world, "weekly", true);
    let scope = (room("weekly").tenant, Some(room("weekly").room));
    let cdn = Cdn {
        replay: true,
        url: None,
        above: 0,
        ttl_s: 60,
        countries: Default::default(),
        expiry: query::cdn_expiry(world.state(), &scope),
    };
    store(
        &mut world,
        PlatformKey::Cdn(scope.clone()),
        Some(encode(&cdn)),
    );
    let expiries = |world: &World| {
        let state = world.state();
        let both = [
            state.policies.by_room()[&room("weekly")].expiry,
            state.policies.cdns()[&scope].expiry,
        ];
        both.map(|expiry| {
            expiry.map(|Expiry { gone_ms, is_reused }| (gone_ms.is_some(), is_reused))
        })
    };
    for (is_created, expected) in [
        (true, (false, false)),
        (false, (true, false)),
        (true, (false, true)),
    ] {
        set_created(&mut world, "weekly", is_created);
        wait(&mut world, 7);
        assert_eq!(expiries(&world), [Some(expected); 2]);
    }
    set_policy(&mut world, "weekly", false);
    set_policy(&mut world, "weekly", true);
    assert_eq!(
        expiries(&world)[0],
        None,
        "`room policy` makes it permanent"
    );
}

#[test]
fn a_stream_whose_generation_was_deleted_continues_above_the_floor() {
    let mut world = World::without_autonomy();
    world.join("hk-edge-1", 1, 0);
    world.settle();
    let generation = Generation::new(world.state().store.era(), 7);
    let floor = encode(&resource::GenerationFloor { generation });
    store(&mut world, PlatformKey::GenerationFloor, Some(floor));
    let granted = world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    assert_eq!(granted.generation.0, generation.0 + 1);
}

#[test]
fn a_prepared_room_has_a_group_without_users_and_no_use_that_would_keep_it_from_expiring() {
    let mut world = World::new();
    let conns = [1, 2, 3].map(|disk| {
        let join = relay_with_disk(&format!("hk-relay-{disk}"), 1, disk);
        world.join_with(0, join)
    });
    let (name, prepared) = (room("class"), Prepared { created_ms: 1 });
    let control = Control {
        created_ms: 1,
        used_ms: Some(1),
        ..Control::default()
    };
    store(
        &mut world,
        PlatformKey::Control(name.clone()),
        Some(encode(&control)),
    );
    store(
        &mut world,
        PlatformKey::Prepared(name.clone()),
        Some(encode(&prepared)),
    );
    reconcile(&mut world);
    let group = query::group_of_room(world.state(), &name);
    assert!(group.is_some());
    world.advance_with_heartbeats(&conns, 3_800);
    assert_eq!(query::group_of_room(world.state(), &name), group);
    assert!(query::awaits_class(world.state(), &name, &prepared));
    assert_eq!(query::rooms_with_use_due(world.state()), []);

    set_created(&mut world, "class", false);
    assert!(!query::awaits_class(world.state(), &name, &prepared));
    store(&mut world, PlatformKey::Prepared(name.clone()), None);
    world.advance_with_heartbeats(&conns, 3_800);
    assert!(query::is_forgotten(world.state(), &name));
}
