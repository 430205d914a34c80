//! A change says which classes it stops.

use super::{path_policies::request, *};

/// A class from one edge in Hong Kong to another, over the only relay there. Singapore has the standby.
pub fn class() -> (World, Vec<Conn>) {
    let mut world = World::without_autonomy();
    let conns = [
        "hk-relay-1",
        "sg-relay-1",
        "jp-relay-1",
        "hk-edge-1",
        "hk-edge-2",
    ]
    .map(|name| {
        let mut join = join(name, 1, 0);
        (join.node.country, join.node.region) =
            (name[..2].to_uppercase(), name[..2].parse().unwrap());
        join.node.http = "http://edge".into();
        if name.contains("edge") {
            join.node.attached = vec![node("hk-relay-1"), node("sg-relay-1")];
        }
        world.join_with(0, join)
    });
    for conn in &conns[3..] {
        world.receive(
            *conn,
            NodeMessage::Watch {
                room: room("class"),
                viewers: 1,
                members: 0,
                held: None,
            },
        );
    }
    world.settle();
    world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    (world, conns.into())
}

fn within(country: &[u8; 2]) -> PathPolicyChange {
    PathPolicyChange {
        residency: Some([*country].into()),
        scope: Some(resource::Scope::Media),
        ..Default::default()
    }
}

#[test]
fn a_residency_without_a_relay_of_the_class_stops_it() {
    let (world, _) = class();
    let impact = |country| {
        let request = DefaultPolicyRequest {
            tenant: room("class").tenant,
            reset: false,
            retention: Default::default(),
            paths: within(country),
            force: false,
            reason: String::new(),
            owner: String::new(),
        };
        query::default_policy_impact(world.state(), &request).unwrap()
    };
    assert_eq!((impact(b"HK"), impact(b"SG")), (None, None));
    let impact = impact(b"JP").unwrap();
    assert!(
        impact
            .warning
            .starts_with("this stops 1 running class (default/class)")
    );
    assert_eq!(
        impact.undo.unwrap(),
        "longspan tenant set default --residency any --reason undo"
    );
}

#[test]
fn a_drain_or_a_revocation_stops_what_nothing_can_take_over() {
    let (mut world, _) = class();
    let stops = |world: &World, id| {
        let revoke = MembershipRequest {
            node: node(id),
            action: MembershipAction::Revoke,
            reason: String::new(),
            owner: String::new(),
        };
        let drained = query::drain_impact(world.state(), &Target::Node(node(id)));
        (
            drained.is_some(),
            query::membership_impact(world.state(), &revoke)
                .unwrap()
                .is_some(),
        )
    };
    assert_eq!(stops(&world, "hk-relay-1"), (false, false));
    assert_eq!(stops(&world, "hk-edge-2"), (false, true));
    request(&mut world, 0, "class", within(b"HK")).unwrap();
    assert_eq!(stops(&world, "hk-relay-1"), (true, true));
    assert_eq!(stops(&world, "sg-relay-1"), (false, false));
}

#[test]
fn a_drained_relay_cannot_take_over_from_another_one() {
    let (mut world, _) = class();
    let mut drain = |relay| {
        let target = Target::Node(node(relay));
        let request = OverrideRequest {
            target,
            action: OverrideAction::Set(resource::OverrideKind::Drain { deadline_ms: 0 }),
            reason: String::new(),
            owner: String::new(),
            ttl: None,
            force: true,
            both: false,
        };
        let impact = query::drain_impact(world.state(), &request.target);
        let _ = world.set_override(0, &request);
        impact.is_some()
    };
    let stops = ["hk-relay-1", "sg-relay-1", "jp-relay-1"].map(&mut drain);
    assert_eq!(stops, [false, false, true]);
}
