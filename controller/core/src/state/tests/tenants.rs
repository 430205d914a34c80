//! Which edges get tenants' keys, and the quota of rooms.

use longspan_proto::{
    control::{AuthWebhook, Keyring, UserKey},
    text, version,
};

use super::*;
use crate::state::{Keys, key::PlatformKey};

#[test]
fn a_tenants_key_reaches_no_relay() {
    let mut world = World::new();
    let [edge, relay] = ["sg-edge-1", "sg-relay-1"].map(|id| world.join(id, 1, 0));
    let key = UserKey {
        tenant: "north".into(),
        ..UserKey::default()
    };
    let keyring = Keyring {
        keys: vec![key],
        backbone_version: version::CURRENT.to_wire(),
        ..Keyring::default()
    };
    // The edge did not join by a token, so it has a key file of its own.
    let keys = Keys {
        keyring: keyring.clone(),
        unbound: vec![UserKey::default()],
        file: Some(Default::default()),
        ..Keys::default()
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
    assert_eq!(sent(relay), []);
}

#[test]
fn an_edge_that_joins_later_gets_the_authorization_webhook_of_its_country() {
    let mut world = World::new();
    let webhook = |url: &str| AuthWebhook {
        url: url.into(),
        ..AuthWebhook::default()
    };
    let keys = Keys {
        auth_webhooks: [
            (None, webhook("default")),
            (Some("CN".into()), webhook("local")),
        ]
        .into(),
        ..Keys::default()
    };
    world.input(0, Input::UserKeys(keys));
    for (id, country, url) in [("cn-edge-1", "CN", "local"), ("sg-edge-1", "SG", "default")] {
        let mut join = join(id, 1, 0);
        join.node.country = country.into();
        let conn = world.join_with(0, join);
        world.settle();
        let mut sent = world.controllers[0].pushed[&conn].iter();
        let sent = sent.find_map(|message| match message {
            to_node::Message::Keyring(keyring) => keyring.auth_webhook.clone(),
            _ => None,
        });
        assert_eq!(sent, Some(webhook(url)));
    }
}

#[test]
fn of_the_edges_that_joined_by_a_token_only_those_of_release_0_9_get_the_key_file() {
    let mut world = super::version::upgraded();
    let public_key = [7; 32];
    let member = format!(r#"{{"v": 1, "key": "{}"}}"#, text::hex(&public_key));
    let edges = [("hk-edge-1", "0.9.0"), ("hk-edge-2", version::RELEASE)];
    let conns = edges.map(|(id, release)| {
        let put = Write::put(key::Key::Member(node(id)).to_string(), member.clone());
        let (compares, writes) = (Vec::new(), vec![put]);
        world.engine.commit(&Txn { compares, writes }).unwrap();
        world.settle();
        let mut join = join(id, 1, 0);
        join.node.version = release.into();
        join.caller.key = Some(public_key);
        world.join_with(0, join)
    });
    let keys = Keys {
        keyring: Keyring::default(),
        unbound: vec![UserKey::default()],
        file: Some(Default::default()),
        ..Keys::default()
    };
    world.input(0, Input::UserKeys(keys));
    let sent = conns.map(|conn| {
        let sent = world.controllers[0].pushed[&conn].iter();
        Vec::from_iter(sent.filter_map(|message| match message {
            to_node::Message::Keyring(keyring) if keyring.keys.len() == 1 => Some("keyring"),
            to_node::Message::UserKeys(_) => Some("file"),
            _ => None,
        }))
    });
    assert_eq!(sent, [vec!["keyring", "file"], vec!["keyring"]]);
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
