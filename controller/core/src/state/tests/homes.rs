//! Home regions, and that a room never gets a second log.

use longspan_store::encode;

use super::{
    groups::{reconcile, relay_with_disk, stored},
    lifecycle::store,
    path_policies::{policy_request, within},
    *,
};
use crate::state::{controls::resource as platform, key::PlatformKey};

/// Three relays and an edge, in a country of their own.
fn region(world: &mut World, index: usize, name: &str) -> [Conn; 4] {
    let conns = ["relay-1", "relay-2", "relay-3", "edge-1"].map(|role| {
        let id = format!("{name}-{role}");
        let mut join = relay_with_disk(&id, 1, id.bytes().map(u64::from).sum());
        join.node.country = name.to_uppercase();
        world.join_with(index, join)
    });
    world.settle();
    conns
}

fn backbone() -> (World, [Conn; 4], [Conn; 4]) {
    let mut world = World::new();
    let (hk, sg) = (region(&mut world, 0, "hk"), region(&mut world, 0, "sg"));
    (world, hk, sg)
}

fn create(world: &mut World, name: &str, home: Option<&str>) {
    let control = platform::Control {
        created_ms: 1,
        used_ms: Some(1),
        home: home.map(|home| home.parse().unwrap()),
        ..Default::default()
    };
    store(
        world,
        PlatformKey::Control(room(name)),
        Some(encode(&control)),
    );
}

fn set_tenant_home(world: &mut World, home: &str) {
    let tenant = platform::Tenant {
        home: home.parse().ok(),
        ..Default::default()
    };
    store(
        world,
        PlatformKey::Tenant(Tenant::default_tenant()),
        Some(encode(&tenant)),
    );
}

fn region_of(world: &mut World, name: &str) -> Option<String> {
    (0..3).for_each(|_| reconcile(world));
    let group = query::group_of_room(world.state(), &room(name))?;
    Some(stored(world, group).region.to_string())
}

/// A controller sweeps after so many minutes, in which no lease expires. Returns whether it still has the room `class`.
fn keeps_after(world: &mut World, index: usize, minutes: u64) -> bool {
    world.at += Duration::from_secs(60 * minutes);
    world.input(index, Input::Time);
    world.controllers[index].state.sweep();
    world.input(index, Input::Time);
    world.settle();
    query::group_of_room(&world.controllers[index].state, &room("class")).is_some()
}

/// The room `class` has its group in Hong Kong, and nothing that keeps it.
fn idle_room() -> (World, [Conn; 4], [Conn; 4]) {
    let (mut world, hk, sg) = backbone();
    create(&mut world, "class", Some("hk"));
    assert_eq!(region_of(&mut world, "class").unwrap(), "hk");
    store(&mut world, PlatformKey::Control(room("class")), None);
    assert!(keeps_after(&mut world, 0, 0));
    (world, hk, sg)
}

fn cut_off(world: &mut World, conns: [Conn; 4]) {
    for conn in conns {
        world.input(0, Input::Disconnected(conn));
    }
}

#[test]
fn created_rooms_get_their_groups_at_home_and_keep_them() {
    let (mut world, hk, _) = backbone();
    create(&mut world, "class", Some("hk"));
    (0..40).for_each(|number| create(&mut world, &format!("room-{number}"), None));
    assert_eq!(region_of(&mut world, "room-0"), None);
    set_tenant_home(&mut world, "sg");
    world.watch(hk[3], "ad-hoc");
    create(&mut world, "class", Some("sg"));
    for (name, home) in [
        ("class", "hk"),
        ("ad-hoc", "sg"),
        ("room-0", "sg"),
        ("room-39", "sg"),
    ] {
        assert_eq!(region_of(&mut world, name).unwrap(), home, "{name}");
    }
    assert!((0..4).all(|_| keeps_after(&mut world, 0, 24 * 60)));
    assert_eq!(query::rooms_with_use_due(world.state()), []);
    assert_eq!(world.state().rooms.tally().of("default"), 1);
}

#[test]
fn a_room_without_users_waits_for_its_home() {
    let (mut world, hk, sg) = backbone();
    cut_off(&mut world, hk);
    world.advance_with_heartbeats(&sg, 30);
    create(&mut world, "class", Some("hk"));
    assert_eq!(region_of(&mut world, "class"), None);
    region(&mut world, 0, "hk");
    keeps_after(&mut world, 0, 0);
    assert_eq!(region_of(&mut world, "class").unwrap(), "hk");
}

#[test]
fn a_home_needs_a_relay_within_the_residency() {
    let (world, ..) = backbone();
    let request = policy_request("class", within(&[b"SG"]));
    let check = |world: &World, home: &str| {
        query::check_room_home(
            world.state(),
            &room("class"),
            &home.parse().unwrap(),
            Some(&request),
        )
    };
    let refused = |why: &str| Err(RequestError::Refused(why.into()));
    assert_eq!(check(&world, "sg"), Ok(()));
    assert_eq!(
        check(&world, "hk"),
        refused("the home region hk is outside the residency SG")
    );
    assert_eq!(
        check(&world, "bj"),
        refused("the home region bj has no relay; relays are in hk, sg")
    );
}

#[test]
fn a_cut_off_group_keeps_its_rooms_until_an_hour_after_its_return_also_under_a_new_leader() {
    let (mut world, hk, sg) = idle_room();
    let is_unseen =
        |world: &World| !query::with_unseen_users(world.state(), vec![room("class")]).is_empty();
    assert!(!is_unseen(&world));
    cut_off(&mut world, hk);
    world.advance_with_heartbeats(&sg, 30);
    assert!((0..3).all(|_| keeps_after(&mut world, 0, 8 * 60)) && is_unseen(&world));
    let next = world.elect();
    assert!((0..4).all(|_| keeps_after(&mut world, next, 8 * 60)));
    region(&mut world, next, "hk");
    assert!(query::is_any_edge_away(&world.controllers[next].state));
    assert_eq!(
        [0, 59, 1, 1].map(|minutes| keeps_after(&mut world, next, minutes)),
        [true, true, true, false]
    );
}

#[test]
fn a_border_that_closes_just_before_a_deletion_prevents_it() {
    for closes in [false, true] {
        let (mut world, hk, _) = idle_room();
        assert!(keeps_after(&mut world, 0, 60) && world.state().rooms[&room("class")].is_retiring);
        if closes {
            cut_off(&mut world, hk);
        }
        assert_eq!(keeps_after(&mut world, 0, 1), closes);
    }
}
