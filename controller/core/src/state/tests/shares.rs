//! A greedy tenant at the limits of the state, which are scaled down where they are fields.

use super::{
    groups::{hong_kong, reconcile, relay_with_disk},
    *,
};
use crate::state::{groups::pool::Pool, key::PlatformKey, policies::MAX_PER_RELAY};

fn add_tenants(world: &mut World) {
    for tenant in ["greedy", "modest"] {
        let key = PlatformKey::Tenant(tenant.parse().unwrap());
        let state = &mut world.controllers[0].state;
        state.platform_stored(key, Some(TENANT));
    }
}

const TENANT: &str = r#"{"v": 1, "created_ms": 1, "quotas": {}}"#;

/// Returns whether the edge serves the room then.
fn open(world: &mut World, edge: Conn, tenant: &str, number: usize) -> bool {
    let room = RoomName {
        tenant: tenant.parse().unwrap(),
        room: number.to_string().parse().unwrap(),
    };
    let watch = NodeMessage::Watch {
        held: None,
        room: room.clone(),
        viewers: 0,
        members: 1,
    };
    world.receive(edge, watch);
    !query::edges_of(world.state(), &room).is_empty()
}

fn usage(world: &World, name: &str) -> (usize, Option<String>) {
    let mut all = query::view_limits(world.state()).into_iter();
    let usage = all.find(|usage| usage.name == name).unwrap();
    (usage.used, usage.largest_tenant)
}

// greedy: open rooms
// greedy: rooms per node
#[test]
fn rooms_are_left_for_other_tenants_and_the_edge_keeps_its_session() {
    for name in ["open rooms", "rooms per node"] {
        let (mut world, _, edge) = hong_kong();
        add_tenants(&mut world);
        let limits = &mut world.controllers[0].state.cx.limits;
        match name {
            "open rooms" => limits.rooms = 50,
            _ => limits.rooms_per_node = 50,
        }
        let opened = (0..60).filter(|n| open(&mut world, edge, "greedy", *n));
        assert_eq!(opened.count(), 40);
        assert_eq!(usage(&world, name), (40, Some("greedy".into())));
        assert!(open(&mut world, edge, "modest", 0));
        assert!(world.controllers[0].closed.is_empty());
    }
}

// greedy: policies per relay
#[test]
fn a_relay_at_its_limit_still_gets_the_policies_of_other_tenants() {
    let (mut world, _, edge) = hong_kong();
    open(&mut world, edge, "modest", 0);
    reconcile(&mut world);
    let state = &mut world.controllers[0].state;
    let (modest, placed) = state.rooms.first_key_value().unwrap();
    let (modest, placed) = (modest.clone(), placed.resource());
    let policy =
        r#"{"v": 1, "word": "0.1", "messages": 5, "reason": "", "owner": "", "since_ms": 1}"#;
    let greedy = (0..=MAX_PER_RELAY).map(|n| RoomName {
        tenant: "greedy".parse().unwrap(),
        room: n.to_string().parse().unwrap(),
    });
    for name in greedy.chain([modest]) {
        state.rooms.stored(name.clone(), placed.clone());
        let policy = Some(longspan_store::decode(policy).expect("a policy"));
        state.policy_stored(name, policy);
    }
    state.reconcile_policies();
    let sent = &state.delivery.recipients()[&node("hk-relay-1")]
        .policies_sent
        .policies;
    assert!(sent.iter().any(|policy| policy.tenant == "modest"));
    // Its further changes do not each cost a push of the whole list.
    let changed = Some(longspan_store::decode(policy).expect("a policy"));
    state.policy_stored(room("another"), changed);
    assert!(state.policies.due() > Some(state.cx.now.time));
    let expected = (MAX_PER_RELAY, Some("greedy".into()));
    assert_eq!(usage(&world, "policies per relay"), expected);
}

// greedy: placement groups for residencies
#[test]
fn a_tenant_that_keeps_changing_its_residency_leaves_groups_to_others() {
    let mut world = World::new();
    for n in 1..=3 {
        let mut join = relay_with_disk(&format!("hk-relay-{n}"), 1, n);
        join.node.country = "HK".into();
        world.join_with(0, join);
    }
    world.settle();
    add_tenants(&mut world);
    world.controllers[0].state.cx.limits.groups = 60;
    let mut confine = |tenant: &str, letter: char| {
        let pool = Pool {
            region: "hk".parse().unwrap(),
            residency: ["HK".into(), format!("A{letter}")].into(),
        };
        let before = world.state().groups.ids().len();
        let state = &mut world.controllers[0].state;
        state.groups_mut().request(&pool, &tenant.parse().unwrap());
        reconcile(&mut world);
        world.state().groups.ids().len() > before
    };
    assert_eq!(('A'..'M').filter(|n| confine("greedy", *n)).count(), 8);
    assert!(confine("modest", 'Z'));
    let expected = (27, Some("greedy".into()));
    assert_eq!(usage(&world, "placement groups for residencies"), expected);
}

#[test]
fn relays_are_told_of_the_tenants() {
    let mut world = World::new();
    add_tenants(&mut world);
    world.join_with(0, relay_with_disk("hk-relay-1", 1, 1));
    reconcile(&mut world);
    let sent = &world.state().delivery.recipients()[&node("hk-relay-1")].tenancy_sent;
    assert_eq!(sent.tenants.len(), 2);
    assert!(
        sent.can_evict && sent.has_classroom_state,
        "for release 0.9.0"
    );
}
