//! Which edges get tenants' keys, and the quota of rooms.

use longspan_proto::{
    control::{Keyring, UserKey},
    features,
};

use super::*;
use crate::state::{Keys, key::PlatformKey};

#[test]
fn a_tenants_key_reaches_no_relay_and_no_older_edge() {
    let mut world = World::new();
    let older = world.join("hk-edge-1", 1, 0);
    let [edge, relay] = ["sg-edge-1", "sg-relay-1"].map(|id| {
        let mut join = join(id, 1, 0);
        join.node.features = features::announced();
        world.join_with(0, join)
    });
    let key = UserKey {
        tenant: "north".into(),
        ..UserKey::default()
    };
    let keyring = Keyring {
        keys: vec![key],
        ..Keyring::default()
    };
    // These edges did not join by a token, so they have key files of their own.
    let keys = Keys {
        keyring: keyring.clone(),
        unbound: vec![UserKey::default()],
        file: Some(Default::default()),
    };
    world.input(0, Input::UserKeys(keys));
    world.settle();
    let sent = |conn| {
        let sent = world.controllers[0].pushed[&conn].iter().cloned();
        let is_keys = |it: &_| {
            matches!(
                it,
                to_node::Message::Keyring(_) | to_node::Message::UserKeys(_)
            )
        };
        sent.filter(is_keys).collect::<Vec<_>>()
    };
    assert_eq!(sent(edge), [to_node::Message::Keyring(keyring)]);
    assert_eq!((sent(older), sent(relay)), (vec![], vec![]));
    assert_eq!(query::older_edges(world.state()), ["hk-edge-1"]);
}

#[test]
fn a_room_beyond_the_quota_opens_when_another_falls_out_of_use() {
    let mut world = World::new();
    let edge = world.join("hk-edge-1", 1, 0);
    world.settle();
    let tenant = PlatformKey::Tenant(room("math").tenant);
    let resource = r#"{"v": 1, "created_ms": 1, "quotas": {"rooms": 1}}"#;
    world.controllers[0]
        .state
        .platform_stored(tenant, Some(resource));
    let join = |world: &mut World, name, members| {
        let (room, viewers) = (room(name), 0);
        world.receive(
            edge,
            NodeMessage::Watch {
                held: None,
                room,
                viewers,
                members,
            },
        );
        world.advance(Duration::from_secs(1));
    };
    // The edge has refused the only user of `music`.
    for (name, members) in [("music", 0), ("math", 1), ("art", 0)] {
        join(&mut world, name, members);
    }
    let exceeded = |world: &World, name| {
        world
            .room_sent(edge, name)?
            .control
            .as_ref()?
            .exceeded_quota_rooms
    };
    assert_eq!(
        (exceeded(&world, "math"), exceeded(&world, "art")),
        (None, Some(1))
    );
    assert_eq!(exceeded(&world, "music"), Some(1));
    world.receive(edge, NodeMessage::Unwatch(room("math")));
    world.advance(Duration::from_secs(1));
    assert_eq!(exceeded(&world, "art"), None);
    // Two rooms that open at the same moment are both admitted, but the later one takes no further users.
    join(&mut world, "art", 1);
    join(&mut world, "music", 1);
    assert_eq!(
        (exceeded(&world, "art"), exceeded(&world, "music")),
        (None, Some(1))
    );
    join(&mut world, "art", 0);
    world.advance_with_heartbeats(&[edge], 61);
    assert_eq!(exceeded(&world, "music"), None);
}

#[test]
fn what_was_deleted_while_the_store_was_lost_is_forgotten() {
    let mut world = World::new();
    let keys = [
        PlatformKey::Tariff(Net::internet()),
        PlatformKey::Control(room("math")),
    ];
    let keys = keys.map(|key| key::Key::Platform(key).to_string());
    let mut change_unnoticed = |write: fn(String) -> Write| {
        let (compares, writes) = (Vec::new(), keys.clone().map(write).into());
        world.input(0, Input::StoreLost("cut".into()));
        world.engine.commit(&Txn { compares, writes }).unwrap();
        world.lead(0, false);
        let has_control = world.state().policies.control(&room("math")).is_some();
        (
            query::router_overrides(world.state()).tariffs.len(),
            has_control,
        )
    };
    let put = |key| Write::put(key, r#"{"v": 1}"#.into());
    assert_eq!(change_unnoticed(put), (1, true));
    assert_eq!(change_unnoticed(Write::Delete), (0, false));
}

#[test]
fn no_erasure_is_sent_to_an_older_node_or_to_a_group_with_one() {
    let (mut world, ..) = groups::led_groups();
    let mut upgraded = join("sg-edge-1", 1, 0);
    upgraded.node.features = features::announced();
    world.join_with(0, upgraded);
    world.settle();
    let targets = query::erasure_targets(world.state());
    assert!(!targets.groups.is_empty());
    for obstacle in targets.groups.values() {
        assert!(obstacle.as_ref().unwrap().ends_with("an older release"));
    }
    for (id, node) in &targets.nodes {
        assert_eq!(node.obstacle.is_none(), id.as_str() == "sg-edge-1", "{id}");
    }
    assert!(query::obstacle_to_clearing(world.state(), &room("class")).is_some());
}
