//! Claims whose generations their edges have chosen.

use longspan_proto::control::Proposal;

use super::{lifecycle::store, *};
use crate::state::key::{Key, PlatformKey};

const HK: &str = "hk-edge-1";
const SG: &str = "sg-edge-1";

fn two_edges() -> (World, [Conn; 2]) {
    let mut world = World::new();
    let conns = [HK, SG].map(|edge| world.join_with(0, join(edge, 1, 0)));
    world.watch(conns[1], "class");
    world.settle();
    (world, conns)
}

/// A proposal from so many seconds after the start of the world.
fn tentative(seconds: u64) -> Proposal {
    let claimed_ms = 1_000_000_000 + seconds * 1_000;
    Proposal {
        generation: Generation(0).next_at(claimed_ms, &node(HK)).0,
        hls_base: claimed_ms / 1_000,
        claimed_ms,
        is_settled: false,
    }
}

fn settled(seconds: u64) -> Proposal {
    Proposal {
        is_settled: true,
        ..tentative(seconds)
    }
}

/// Returns the generation that the last controller grants.
fn propose(
    world: &mut World,
    edge: &str,
    identity: &str,
    proposal: Proposal,
) -> Result<u64, ClaimError> {
    let (id, index) = (world.next_id(), world.controllers.len() - 1);
    let claim = Claim {
        session: world.controllers[index].state.nodes[edge].lease,
        conn: None,
        edge: node(edge),
        room: room("class"),
        stream: stream("teacher"),
        identity: identity.into(),
        proposal,
    };
    world.input(index, Input::Claim(id, claim));
    world.settle();
    let answer = world.controllers[index].claim_answers.remove(&id).unwrap();
    answer.map(|granted| granted.generation.0)
}

#[track_caller]
fn assert_granted(world: &mut World, edge: &str, identity: &str, proposal: Proposal) {
    assert_eq!(
        propose(world, edge, identity, proposal),
        Ok(proposal.generation)
    );
}

fn stored(world: &World) -> Option<u64> {
    let key = Key::Stream(room("class"), stream("teacher")).to_string();
    let entry = world.engine.read(&key, None).unwrap().entries.pop()?;
    Some(
        longspan_store::decode::<resource::Stream>(&entry.value)?
            .generation
            .0,
    )
}

fn claim_events(world: &World) -> usize {
    let events = world
        .controllers
        .iter()
        .flat_map(|controller| &controller.events);
    events
        .filter(|event| matches!(event, Event::StreamClaimed { .. }))
        .count()
}

#[test]
fn a_proposal_is_granted_as_it_is_and_recorded_once() {
    let (mut world, [hk, sg]) = two_edges();
    assert_granted(&mut world, HK, "ann", tentative(0));
    let sent = &world.room_sent(sg, "class").unwrap().streams[0];
    assert_eq!((sent.hls_base, sent.claimed_ms), (1_000_000, 1_000_000_000));
    assert_granted(&mut world, HK, "ann", settled(0));

    world.input(0, Input::Disconnected(hk));
    world.advance_with_heartbeats(&[sg], 20);
    assert_eq!(stored(&world), None);
    let next = world.elect();
    world.join_with(next, join(HK, 1, 0));
    assert_granted(&mut world, HK, "ann", settled(0));
    assert_eq!(
        (stored(&world), claim_events(&world)),
        (Some(settled(0).generation), 1)
    );
    assert!(
        world
            .controllers
            .iter()
            .all(|controller| controller.audit.is_empty())
    );
}

#[test]
fn of_two_settled_claims_the_later_wins() {
    let (mut world, _) = two_edges();
    assert_granted(&mut world, HK, "ann", settled(0));
    let refused = propose(&mut world, SG, "bob", tentative(1)).unwrap_err();
    assert!(refused.to_string().contains("already has a publisher"));
    assert_granted(&mut world, SG, "bob", settled(1));
    for identity in ["ann", "bob"] {
        let refused = propose(&mut world, HK, identity, settled(0)).unwrap_err();
        assert!(
            refused
                .to_string()
                .ends_with("replaced by a later publisher, at sg-edge-1")
        );
    }
}

#[test]
fn a_tenants_edge_replaces_no_other_identity() {
    let (mut world, _) = two_edges();
    let mut join = join("hk-edge-2", 1, 0);
    join.node.tenant_edge = Some(resource::TenantEdge {
        tenant: "default".into(),
        serves: Vec::new(),
        http: String::new(),
    });
    world.join_with(0, join);
    assert_granted(&mut world, HK, "ann", settled(0));
    let refused = propose(&mut world, "hk-edge-2", "bob", settled(1));
    assert!(matches!(refused, Err(ClaimError::Held { .. })));
}

#[test]
fn the_owner_of_a_name_takes_it_from_another_identity() {
    let (mut world, _) = two_edges();
    let name = ("math", "li-screen");
    world.claim(HK, name, "bob").unwrap();
    world.claim(SG, name, "li").unwrap();
    for other in ["bob", "li-screen"] {
        let refused = world.claim(HK, name, other);
        assert!(matches!(refused, Err(ClaimError::Held { .. })), "{other}");
    }
}

#[test]
fn one_user_leaves_most_of_a_rooms_streams_to_the_others() {
    let (mut world, _) = two_edges();
    let mut claim = |n: usize, identity| {
        let (edge, stream) = ([HK, SG][n % 2], format!("s{n}"));
        world.claim(edge, ("math", &stream), identity).is_ok()
    };
    assert_eq!((0..).find(|n| !claim(*n, "bob")), Some(85));
    assert!(claim(0, "bob") && claim(85, "ann"));
}

#[test]
fn a_proposal_that_is_too_low_gets_one_higher_generation() {
    let (mut world, _) = two_edges();
    assert_granted(&mut world, SG, "ann", settled(60));
    let next = propose(&mut world, HK, "ann", tentative(0)).unwrap();
    assert!(next > settled(60).generation);
    // The edge has not received that answer in time.
    assert_eq!(propose(&mut world, HK, "ann", settled(0)), Ok(next));
}

#[test]
fn the_controller_chooses_by_the_time_in_place_of_an_impossible_proposal() {
    let next_era = Proposal {
        generation: Generation::new(1, 1).0,
        ..settled(0)
    };
    let last_segment = Proposal {
        hls_base: u64::MAX,
        ..settled(0)
    };
    let future = Proposal {
        generation: settled(86_402).generation,
        ..settled(0)
    };
    for proposal in [next_era, last_segment, future] {
        let (mut world, _) = two_edges();
        assert_eq!(
            propose(&mut world, HK, "ann", proposal),
            Ok(settled(1).generation)
        );
    }
    assert_granted(&mut two_edges().0, HK, "ann", settled(86_401));
}

#[test]
fn neither_the_floor_nor_a_quota_disturbs_a_class_that_returns() {
    let (mut world, _) = two_edges();
    let floor = resource::GenerationFloor {
        generation: Generation(settled(1).generation),
    };
    store(
        &mut world,
        PlatformKey::GenerationFloor,
        Some(longspan_store::encode(&floor)),
    );
    let tenant = r#"{"v": 1, "created_ms": 1, "quotas": {"publishers": 0}}"#;
    store(
        &mut world,
        PlatformKey::Tenant(Tenant::default_tenant()),
        Some(tenant.into()),
    );
    assert!(matches!(
        propose(&mut world, HK, "ann", tentative(0)),
        Err(ClaimError::Limit { .. })
    ));
    assert_granted(&mut world, HK, "ann", settled(0));
}

#[test]
fn a_proposal_is_granted_without_the_store_and_written_later() {
    for earlier in [None, Some(HK), Some(SG)] {
        let (mut world, conns) = two_edges();
        if let Some(edge) = earlier {
            assert_granted(&mut world, edge, "ann", tentative(0));
        }
        world.input(0, Input::StoreLost("cut".into()));
        assert_granted(&mut world, HK, "ann", tentative(1));
        assert_granted(&mut world, HK, "ann", settled(1));
        let (generation, sent) = (
            settled(1).generation,
            world.room_sent(conns[1], "class").unwrap(),
        );
        assert_eq!(sent.streams[0].generation, generation);

        world.lead(0, false);
        world.advance_with_heartbeats(&conns, 2);
        assert_eq!(stored(&world), Some(generation));
        let (_, all) = issued(&world.engine).pop_first().unwrap();
        assert_eq!(all.last().unwrap().0, Generation(generation));
        assert_eq!(claim_events(&world), all.len());
    }
}

#[test]
fn without_the_store_a_dead_edges_stream_is_free_after_the_time_of_its_lease() {
    let (mut world, [hk, sg]) = two_edges();
    assert_granted(&mut world, HK, "ann", tentative(0));
    world.store_cut = true;
    world.input(0, Input::StoreLost("cut".into()));
    world.input(0, Input::Disconnected(hk));
    world.advance_with_heartbeats(&[sg], 14);
    let early = propose(&mut world, SG, "bob", tentative(14));
    assert!(matches!(early, Err(ClaimError::Held { .. })), "{early:?}");
    world.advance_with_heartbeats(&[sg], 1);
    assert_granted(&mut world, SG, "bob", tentative(15));

    world.store_cut = false;
    world.engine.expire(world.now().time);
    world.lead(0, false);
    world.advance_with_heartbeats(&[sg], 20);
    assert_eq!(stored(&world), Some(tentative(15).generation));
}

#[test]
fn without_the_store_an_edge_that_only_a_relay_hears_keeps_its_stream() {
    let (mut world, [hk, sg]) = two_edges();
    let relay = world.join_with(0, join("hk-relay-1", 1, 0));
    assert_granted(&mut world, HK, "ann", tentative(0));
    world.store_cut = true;
    world.input(0, Input::StoreLost("cut".into()));
    world.input(0, Input::Disconnected(hk));
    for _ in 0..40 {
        world.receive(relay, NodeMessage::Links(vec![report(HK, 2)]));
        world.advance_with_heartbeats(&[sg, relay], 1);
    }
    let heard = propose(&mut world, SG, "bob", tentative(40));
    assert!(matches!(heard, Err(ClaimError::Held { .. })), "{heard:?}");

    world.advance_with_heartbeats(&[sg, relay], 15);
    assert_granted(&mut world, SG, "bob", tentative(55));
}

#[test]
fn the_next_leader_writes_what_was_granted_without_the_store() {
    let (mut world, _) = two_edges();
    assert_granted(&mut world, HK, "ann", tentative(0));
    world.input(0, Input::StoreLost("cut".into()));
    assert_granted(&mut world, HK, "ann", tentative(1));
    let Proposal {
        generation,
        hls_base,
        ..
    } = tentative(1);
    let mut join = join(HK, 1, 0);
    join.streams.push(HeldStream {
        room: room("class"),
        stream: stream("teacher"),
        generation: Generation(generation),
        hls_base,
        identity: "ann".into(),
    });
    let next = world.elect();
    world.join_with(next, join);
    world.settle();
    assert_eq!(stored(&world), Some(generation));
}

#[test]
fn nothing_is_granted_when_the_store_has_been_lost_for_the_maximum_age() {
    let (mut world, _) = two_edges();
    world.input(0, Input::StoreLost("cut".into()));
    world.at += Limits::default().snapshot_max_age;
    assert!(matches!(
        propose(&mut world, HK, "ann", tentative(0)),
        Err(ClaimError::Unavailable(_))
    ));
}

#[test]
fn the_next_leader_deletes_what_was_released_without_the_store() {
    let (mut world, _) = two_edges();
    assert_granted(&mut world, HK, "ann", tentative(0));
    world.input(0, Input::StoreLost("cut".into()));
    let release = Input::Release {
        session: world.state().nodes[HK].lease,
        room: room("class"),
        stream: stream("teacher"),
        generation: Generation(tentative(0).generation),
    };
    world.input(0, release);
    let next = world.elect();
    assert!(stored(&world).is_some());
    world.join_with(next, join(HK, 1, 0));
    world.settle();
    assert_eq!(stored(&world), None);
    assert_granted(&mut world, HK, "bob", tentative(1));
}

#[test]
fn a_stream_that_was_released_after_the_election_had_expired_does_not_return() {
    let (mut world, _) = two_edges();
    assert_granted(&mut world, HK, "ann", tentative(0));
    world.engine.revoke(world.controllers[0].election).unwrap();
    let release = Input::Release {
        session: world.state().nodes[HK].lease,
        room: room("class"),
        stream: stream("teacher"),
        generation: Generation(tentative(0).generation),
    };
    world.input(0, release);
    while world.step(0) || world.answer(0) {}
    assert!(stored(&world).is_some());
    world.input(0, Input::StoreLost("its lease was not found".into()));
    world.lead(0, true);
    world.settle();
    assert_eq!(stored(&world), None);
    assert_granted(&mut world, SG, "bob", tentative(1));
}
