//! The backbone's version rises when nothing holds it back, never falls, and keeps older nodes out.

use longspan_proto::{
    control::UserKey,
    version::{CURRENT, PREVIOUS, RELEASE, Version},
};
use longspan_store::{decode, encode};

use super::{membership::change, *};
use crate::state::{
    Keys,
    key::PlatformKey,
    query::{RISE_DELAY, RiseTimer},
    version::{KEY, Record},
};

const OLD: &str = "0.9.0";

fn put(world: &mut World, key: key::Key, value: String) {
    let txn = Txn {
        compares: Vec::new(),
        writes: vec![Write::put(key.to_string(), value)],
    };
    world.engine.commit(&txn).unwrap();
    world.settle();
}

fn announce(world: &mut World, controller: &str, release: &str) {
    let seen_ms = world.now().unix_ms;
    let value = serde_json::json!({"v": 1, "url": "", "seen_ms": seen_ms, "version": release});
    put(
        world,
        key::Key::Controller(node(controller)),
        value.to_string(),
    );
}

/// The first leader of this release, on a store that the previous one has led.
pub fn upgraded() -> World {
    let mut world = World::new();
    announce(&mut world, "follower", OLD);
    world.controllers.clear();
    world.elect();
    world
}

fn join_as(world: &mut World, id: &str, boot: u64, release: &str) -> Conn {
    let mut join = join(id, boot, 0);
    join.node.version = release.into();
    let conn = world.join_with(0, join);
    world.settle();
    conn
}

/// Does what the platform does.
pub fn store(world: &mut World, version: Version, is_held: bool) {
    let hold = is_held.then(|| api::VersionHold {
        owner: "ann".into(),
        reason: "a trial".into(),
        since_ms: 1,
    });
    let record = Record {
        version,
        created_at: None,
        hold,
    };
    put(world, KEY, encode(&record));
}

fn behind(world: &World) -> Vec<String> {
    let behind = query::view_version(world.state()).behind;
    behind.into_iter().map(|node| node.name).collect()
}

/// The seconds after which the version is due to rise, if it does within twice the delay.
fn rises_after(world: &mut World, conns: &[Conn]) -> Option<u64> {
    let mut timer = RiseTimer::default();
    (0..2 * RISE_DELAY.as_secs()).find(|_| {
        world.advance_with_heartbeats(conns, 1);
        world.input(0, Input::Time);
        timer.is_due(world.state())
    })
}

#[test]
fn a_new_backbone_begins_at_the_current_version() {
    let world = World::new();
    assert_eq!(query::backbone_version(world.state()), CURRENT);
    assert!(query::is_new_backbone(world.state()));
    assert!(query::is_version_unstored(world.state()));

    let world = upgraded();
    assert_eq!(query::backbone_version(world.state()), PREVIOUS);
    assert!(!query::is_new_backbone(world.state()));
    assert!(
        !query::is_version_unstored(world.state()),
        "a rollback is free"
    );
}

#[test]
fn every_known_node_and_controller_holds_the_version_back() {
    let mut world = upgraded();
    let [gone, stolen, running] =
        ["hk-edge-1", "hk-edge-2", "hk-relay-1"].map(|id| join_as(&mut world, id, 1, OLD));
    for conn in [gone, stolen] {
        world.input(0, Input::Disconnected(conn));
    }
    assert_eq!(rises_after(&mut world, &[running]), None);
    assert_eq!(
        behind(&world),
        ["follower", "hk-edge-1", "hk-edge-2", "hk-relay-1"]
    );

    announce(&mut world, "follower", RELEASE);
    world.input(0, Input::Disconnected(running));
    let running = join_as(&mut world, "hk-relay-1", 2, RELEASE);
    change(&mut world, "hk-edge-2", MembershipAction::Revoke).unwrap();
    assert_eq!(behind(&world), ["hk-edge-1"], "it is down, and may return");
    assert_eq!(rises_after(&mut world, &[running]), None);

    change(&mut world, "hk-edge-1", MembershipAction::Remove).unwrap();
    assert_eq!(
        rises_after(&mut world, &[running]),
        Some(RISE_DELAY.as_secs())
    );
}

#[test]
fn an_unbound_key_holds_the_version_back_if_there_are_several_tenants() {
    let mut world = upgraded();
    announce(&mut world, "follower", RELEASE);
    let edge = join_as(&mut world, "hk-edge-1", 1, RELEASE);
    let status = NodeStatus {
        own_keys: vec!["own".into()],
        ..Default::default()
    };
    world.receive(edge, NodeMessage::Status(status, vec![], vec![], vec![]));
    let mut keys = Keys::default();
    keys.unbound.push(UserKey {
        id: "app".into(),
        ..UserKey::default()
    });
    world.input(0, Input::UserKeys(keys.clone()));
    assert!(rises_after(&mut world, &[edge]).is_some(), "one tenant");

    let north = key::Key::Platform(PlatformKey::Tenant("north".parse().unwrap()));
    let tenant = r#"{"v": 1, "created_ms": 1, "quotas": {}}"#;
    put(&mut world, north, tenant.into());
    let unbound = |world: &World| query::view_version(world.state()).unbound_keys;
    assert_eq!(unbound(&world), ["app", "own"]);
    keys.keyring.superseded.push("own".into());
    world.input(0, Input::UserKeys(keys.clone()));
    assert_eq!(unbound(&world), ["app"]);
    assert_eq!(rises_after(&mut world, &[edge]), None);

    keys.chosen.push("app".into());
    world.input(0, Input::UserKeys(keys));
    assert!(rises_after(&mut world, &[edge]).is_some());
    let signing = |world: &World, tenant| query::keys_for(world.state(), tenant).unwrap().len();
    assert_eq!(signing(&world, "north"), 1);

    store(&mut world, CURRENT, false);
    let confirmed = ["default", "north"].map(|tenant| signing(&world, tenant));
    assert_eq!(confirmed, [1, 0], "for tenants' edges");
    let mut sent = world.controllers[0].pushed[&edge].iter().rev();
    let version = sent.find_map(|message| match message {
        to_node::Message::Keyring(keyring) => Some(keyring.backbone_version),
        _ => None,
    });
    assert_eq!(version, Some(CURRENT.to_wire()));
}

#[test]
fn a_hold_keeps_the_version_and_lets_older_nodes_return() {
    let mut world = upgraded();
    announce(&mut world, "follower", RELEASE);
    store(&mut world, PREVIOUS, true);
    assert!(query::can_version_rise(world.state()));
    assert_eq!(rises_after(&mut world, &[]), None);
    let conn = join_as(&mut world, "hk-edge-1", 1, OLD);
    assert!(!world.controllers[0].closed.contains_key(&conn));
}

#[test]
fn a_node_below_the_backbone_is_refused_and_named_until_it_is_upgraded() {
    let mut world = upgraded();
    announce(&mut world, "follower", RELEASE);
    let conn = join_as(&mut world, "hk-edge-1", 1, "0.8.0");
    let why = world.controllers[0].closed[&conn].to_string();
    assert!(why.starts_with("hk-edge-1 runs release \"0.8.0\""), "{why}");
    assert_eq!(behind(&world), ["hk-edge-1"]);

    join_as(&mut world, "hk-edge-1", 2, RELEASE);
    assert_eq!(behind(&world), [""; 0]);
}

#[test]
fn a_refused_node_that_is_not_a_member_is_named_until_it_stops_trying() {
    let mut world = upgraded();
    announce(&mut world, "follower", RELEASE);
    for _ in 0..3 {
        join_as(&mut world, "removed", 1, "0.8.0");
        world.advance_with_heartbeats(&[], 60);
        assert!(behind(&world).contains(&"removed".to_owned()));
    }
    world.advance_with_heartbeats(&[], 61);
    assert!(!behind(&world).contains(&"removed".to_owned()));
}

#[test]
fn the_rise_reaches_all_nodes_and_expels_an_older_one_that_has_just_joined() {
    let mut world = upgraded();
    let relay = join_as(&mut world, "hk-relay-1", 1, RELEASE);
    let late = join_as(&mut world, "hk-edge-1", 1, OLD);
    let sent = |world: &mut World| {
        world.advance_with_heartbeats(&[relay], 1);
        let mut pushed = world.controllers[0].pushed[&relay].iter().rev();
        pushed.find_map(|message| match message {
            to_node::Message::Directory(directory) => Some(directory.backbone_version),
            _ => None,
        })
    };
    assert_eq!(sent(&mut world), Some(PREVIOUS.to_wire()));

    store(&mut world, CURRENT, false);
    assert_eq!(sent(&mut world), Some(CURRENT.to_wire()));
    let closed = &world.controllers[0].closed;
    assert!(matches!(closed[&late], CloseReason::TooOld(_)));
    assert!(!closed.contains_key(&relay));
}

#[test]
fn the_version_does_not_fall_with_the_store() {
    let mut world = upgraded();
    store(&mut world, CURRENT, false);
    store(&mut world, PREVIOUS, true);
    assert_eq!(query::backbone_version(world.state()), CURRENT);

    world.engine = Engine::new(world.now().time, 0, 0, [], [], []);
    world.lead(0, true);
    assert_eq!(query::backbone_version(world.state()), CURRENT);
    assert!(!query::is_new_backbone(world.state()));
    assert!(query::is_version_unstored(world.state()));
}

#[test]
fn the_record_of_format_1_is_read() {
    let stored = r#"{"v":1,"version":"0.10","created_at":"0.10","hold":{"owner":"ann","reason":"a trial","since_ms":1}}"#;
    let record: Record = decode(stored).unwrap();
    assert_eq!(record.version, Version::new(0, 10));
    assert_eq!(encode(&record), stored);
}
