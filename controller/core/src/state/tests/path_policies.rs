//! Path policies of rooms: policy classes and their numbers.

use longspan_proto::wire::ticket::Terms;
use longspan_topology::policy::Mode;

use super::{groups::led_groups, *};
use crate::state::resource::Retention;

/// A residency for the paths of streams only.
pub fn within(countries: &[&[u8; 2]]) -> PathPolicyChange {
    PathPolicyChange {
        mode: None,
        scope: Some(resource::Scope::Media),
        lock: None,
        residency: Some(countries.iter().map(|country| **country).collect()),
    }
}

pub fn policy_request(name: &str, paths: PathPolicyChange) -> PolicyRequest {
    PolicyRequest {
        room: room(name),
        retention: Some(Retention::default()),
        paths,
        // The relays of these tests are nowhere.
        force: true,
        reason: "the law".into(),
        owner: "ann".into(),
        is_with_room: false,
        is_from_app: false,
    }
}

pub fn request(
    world: &mut World,
    at: usize,
    name: &str,
    paths: PathPolicyChange,
) -> Result<RoomPolicy, RequestError> {
    world.set_policy(at, &policy_request(name, paths))
}

fn class(view: RoomPolicy) -> u8 {
    let policy = view.policy.expect("a policy");
    policy.paths.expect("a path policy").number
}

/// The terms in the ticket of the room's first stream.
pub fn terms(world: &World, edge: Conn) -> Terms {
    let room = world.room_sent(edge, "class").expect("it was sent");
    Terms::read(&room.streams[0].ticket).expect("a ticket")
}

#[test]
fn a_path_policy_is_in_the_ticket_and_keeps_what_a_change_does_not_name() {
    let (mut world, _, edge, _) = led_groups();
    world
        .claim("hk-edge-1", ("class", "teacher"), "ann")
        .unwrap();
    let view = request(&mut world, 0, "class", within(&[b"CN", b"HK"])).unwrap();
    assert_eq!(class(view), 1);
    let sent = terms(&world, edge);
    assert!(sent.version > 0);
    let bound = Terms {
        policy: 1,
        residency: vec![*b"CN", *b"HK"],
        version: sent.version,
        ..Terms::default()
    };
    assert_eq!(sent, bound);
    // What is not named stays.
    let lecture = PathPolicyChange {
        mode: Some(Mode::Lecture),
        ..PathPolicyChange::default()
    };
    let view = request(&mut world, 0, "class", lecture).unwrap();
    let paths = view.policy.unwrap().paths.unwrap();
    assert_eq!((paths.number, paths.residency.len()), (2, 2));
    let stored = world
        .state()
        .policies
        .path_policy_of(&room("class"))
        .unwrap();
    assert_eq!(stored.terms().deadline_ms, 400);
    // The default class needs no policy.
    let any = PathPolicyChange {
        mode: Some(Mode::Interactive),
        residency: Some(Default::default()),
        ..PathPolicyChange::default()
    };
    let view = request(&mut world, 0, "class", any).unwrap();
    assert_eq!(view.policy.unwrap().paths, None);
}

#[test]
fn countries_without_a_scope_confine_everything_and_a_stored_scope_stays() {
    use resource::Scope::{All, Media};
    let (mut world, ..) = led_groups();
    let countries = PathPolicyChange {
        scope: None,
        ..within(&[b"CN"])
    };
    let lecture = PathPolicyChange {
        mode: Some(Mode::Lecture),
        ..PathPolicyChange::default()
    };
    for (change, scope) in [
        (countries.clone(), All),
        (lecture.clone(), All),
        (within(&[b"CN"]), Media),
        (lecture, Media),
        (countries, All),
    ] {
        request(&mut world, 0, "exam", change.clone()).unwrap();
        let paths = world.state().policies.path_policy_of(&room("exam"));
        assert_eq!(paths.unwrap().scope, scope, "{change:?}");
    }
}

#[test]
fn too_few_relays_refuse_a_new_residency_but_not_its_repetition() {
    let mut world = World::new();
    let mut relay = join("cn-relay-1", 1, 0);
    relay.node.country = "CN".into();
    world.join_with(0, relay);
    world.settle();
    let countries = PathPolicyChange {
        scope: None,
        ..within(&[b"CN"])
    };
    let unforced = PolicyRequest {
        force: false,
        ..policy_request("exam", countries.clone())
    };
    let refusal = query::check_policy_request(world.state(), &unforced);
    assert!(
        format!("{refusal:?}").contains("needs 3 relays"),
        "{refusal:?}"
    );
    request(&mut world, 0, "exam", countries).unwrap();
    assert_eq!(
        query::check_policy_request(world.state(), &unforced),
        Ok(())
    );
}

#[test]
fn policy_class_keeps_its_number_after_a_takeover() {
    let (mut world, ..) = led_groups();
    request(&mut world, 0, "one", within(&[b"SG"])).unwrap();
    let before = class(request(&mut world, 0, "two", within(&[b"CN"])).unwrap());
    let next = world.elect();
    let known = query::router(&world.controllers[next].state)
        .classes()
        .get(before);
    assert_eq!(known.unwrap().residency, [*b"CN"].into());
    let again = request(&mut world, next, "three", within(&[b"CN"])).unwrap();
    assert_eq!(class(again), before);
    let other = request(&mut world, next, "four", within(&[b"HK"])).unwrap();
    assert_eq!(class(other), before + 1);
}

#[test]
fn concurrent_new_classes_do_not_share_a_number() {
    let (mut world, ..) = led_groups();
    let requests = [
        policy_request("one", within(&[b"SG"])),
        policy_request("two", within(&[b"CN"])),
    ];
    let [first, second] = requests.map(|it| query::plan_policy(world.state(), &it).unwrap());
    world.commit(0, &first).unwrap();
    let refused = world.commit(0, &second).unwrap_err();
    assert!(
        matches!(&refused, RequestError::Conflict(why) if why.contains("retry")),
        "{refused:?}"
    );
    assert_eq!(
        class(request(&mut world, 0, "two", within(&[b"CN"])).unwrap()),
        2
    );
}

#[test]
fn too_many_policy_classes_are_refused() {
    let (mut world, ..) = led_groups();
    for n in 0..63 {
        let country = [b'A' + n / 26, b'A' + n % 26];
        request(&mut world, 0, "class", within(&[&country])).unwrap();
    }
    let refused = request(&mut world, 0, "class", within(&[b"ZZ"])).unwrap_err();
    assert!(
        matches!(&refused, RequestError::Refused(why) if why.contains("limit of 64")),
        "{refused:?}"
    );
    request(&mut world, 0, "class", within(&[b"AA"])).expect("one that is there");
}

#[test]
fn unused_classes_are_reclaimed_and_used_ones_keep_their_numbers() {
    let (mut world, relays, edge, _) = led_groups();
    let conns = [relays[0], relays[1], relays[2], edge];
    let nth = |n: u8| within(&[&[b'A' + n / 26, b'A' + n % 26]]);
    request(&mut world, 0, "class", nth(0)).unwrap();
    // Only this stream uses the first class from now on.
    let stream = ("class", "teacher");
    world.claim("hk-edge-1", stream, "ann").unwrap();
    for n in 1..63 {
        request(&mut world, 0, "class", nth(n)).unwrap();
    }
    world.advance_with_heartbeats(&conns, 130);
    assert!(
        request(&mut world, 0, "other", nth(63)).is_err(),
        "too early"
    );
    // Used again just before it would be deleted.
    assert_eq!(class(request(&mut world, 0, "again", nth(9)).unwrap()), 10);
    world.advance_with_heartbeats(&conns, 120);
    let numbers = |state: &State| -> Vec<u8> {
        let classes = query::router(state).classes().iter();
        classes.map(|(number, _)| number).collect()
    };
    assert_eq!(numbers(world.state()), [0, 1, 10, 63]);
    assert_eq!(class(request(&mut world, 0, "other", nth(63)).unwrap()), 2);
    let next = world.elect();
    assert_eq!(numbers(&world.controllers[next].state), [0, 1, 2, 10, 63]);
}

#[test]
fn on_a_large_backbone_only_the_modes_of_finished_classes_are_deleted() {
    let (mut world, relays, edge, _) = led_groups();
    let lecture = PathPolicyChange {
        mode: Some(Mode::Lecture),
        ..PathPolicyChange::default()
    };
    request(&mut world, 0, "by-operator", lecture.clone()).unwrap();
    let create = |world: &mut World, name: &str, paths: &PathPolicyChange, messages| {
        let request = PolicyRequest {
            retention: Some(Retention {
                messages,
                ..Retention::default()
            }),
            is_with_room: true,
            ..policy_request(name, paths.clone())
        };
        world.set_policy(0, &request).unwrap();
    };
    create(&mut world, "brief", &lecture, Some(1));
    create(&mut world, "confined", &within(&[b"CN"]), None);
    // The room `class` is in use.
    for name in ["by-operator", "class", "finished"] {
        create(&mut world, name, &lecture, None);
    }
    let kept = |world: &mut World| {
        world.advance_with_heartbeats(&[relays[0], relays[1], relays[2], edge], 130);
        let names = ["brief", "by-operator", "class", "confined", "finished"];
        names.map(|name| query::requested_policy(world.state(), &room(name)).is_some())
    };
    assert_eq!(kept(&mut world), [true; 5]);
    for n in 0..4_200 {
        create(&mut world, &format!("later-{n}"), &lecture, None);
    }
    assert_eq!(query::view_policies(world.state(), None).len(), 4_205);
    assert_eq!(kept(&mut world), [true, true, true, true, false]);
}
