//! Overrides: stored with an audit record, in force until they are ended or expire.

use super::*;
use crate::state::{key::Link, resource::OverrideKind};

/// Relays in Beijing, Hong Kong and Singapore, all linked, and an edge in Hong Kong.
fn backbone() -> (World, [Conn; 4]) {
    let mut world = World::new();
    let relays = ["bj-relay-1", "hk-relay-1", "sg-relay-1"];
    let conns = relays.map(|relay| world.join(relay, 1, 0));
    let edge = world.join("hk-edge-1", 1, 0);
    for (relay, conn) in relays.iter().zip(conns) {
        let others = relays.iter().filter(|other| *other != relay);
        let reports = others.map(|from| report(from, 20)).collect();
        world.receive(conn, NodeMessage::Links(reports));
    }
    world.advance_with_heartbeats(&[conns[0], conns[1], conns[2], edge], 1);
    let [bj, hk, sg] = conns;
    (world, [bj, hk, sg, edge])
}

fn of_node(id: &str) -> Target {
    Target::Node(node(id))
}

fn request(target: Target, action: OverrideAction, ttl: Option<u64>) -> OverrideRequest {
    OverrideRequest {
        target,
        action,
        reason: "new cables".into(),
        owner: "ann".into(),
        ttl: ttl.map(Duration::from_secs),
        force: false,
        both: false,
    }
}

fn drain() -> OverrideAction {
    OverrideAction::Set(OverrideKind::Drain { deadline_ms: 0 })
}

fn change(world: &mut World, change: OverrideRequest) -> Result<bool, RequestError> {
    world.set_override(0, &change)
}

fn state_of(world: &World, index: usize, id: &str) -> String {
    let nodes = query::view_nodes(&world.controllers[index].state);
    let found = nodes.iter().find(|n| *n.info.id == *id);
    found.expect("it is known").state.to_string()
}

fn is_draining(world: &World, conn: Conn, id: &str) -> bool {
    let pushed = world.controllers[0].pushed[&conn].iter().rev();
    let mut directories = pushed.filter_map(|m| match m {
        to_node::Message::Directory(d) => Some(d),
        _ => None,
    });
    let newest = directories.next().expect("a directory");
    newest.nodes.iter().any(|n| n.id == id && n.draining)
}

const CHANGED: Result<bool, RequestError> = Ok(true);
const UNCHANGED: Result<bool, RequestError> = Ok(false);

#[test]
fn drain_is_audited_and_survives_a_takeover() {
    let (mut world, [bj, ..]) = backbone();
    let asked = request(of_node("hk-relay-1"), drain(), None);
    assert_eq!(change(&mut world, asked.clone()), CHANGED);
    let key = "overrides/nodes/hk-relay-1".to_owned();
    assert!(world.keys().contains(&key));
    let audit = &world.controllers[0].audit[0];
    assert_eq!(audit["actor"], "operator ann");
    assert_eq!(audit["what"]["t"], "override_set");
    assert_eq!(audit["what"]["target"], "node hk-relay-1");
    assert_eq!(audit["what"]["reason"], "new cables");
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "draining");
    world.advance(Duration::from_millis(100));
    assert!(is_draining(&world, bj, "hk-relay-1"), "nodes are answer");

    let second = world.elect();
    world.settle();
    let hk = world.controllers[second].state.nodes[&node("hk-relay-1")].lease;
    world.join_at(second, "hk-relay-1", 1, hk);
    assert_eq!(state_of(&world, second, "hk-relay-1"), "draining");
    let back = request(of_node("hk-relay-1"), OverrideAction::Undrain, None);
    assert_eq!(world.set_override(second, &back.clone()), CHANGED);
    assert_eq!(world.set_override(second, &back), UNCHANGED);
    assert!(!world.keys().contains(&key));
    assert_eq!(state_of(&world, second, "hk-relay-1"), "up");
}

#[test]
fn expired_override_ends_and_its_resource_is_deleted() {
    let (mut world, [bj, hk, sg, edge]) = backbone();
    let asked = request(
        of_node("hk-relay-1"),
        OverrideAction::Set(OverrideKind::Cordon),
        Some(10),
    );
    assert_eq!(change(&mut world, asked), CHANGED);
    let longer = request(
        of_node("sg-relay-1"),
        OverrideAction::Set(OverrideKind::Cordon),
        Some(12),
    );
    assert_eq!(change(&mut world, longer), CHANGED);
    let all = [bj, hk, sg, edge];
    world.advance_with_heartbeats(&all, 9);
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "cordoned");
    // Overrides also expire while the store is lost.
    world.store_cut = true;
    world.input(0, Input::StoreLost("it is full".into()));
    world.advance(Duration::from_secs(2));
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "up");
    assert_eq!(state_of(&world, 0, "sg-relay-1"), "cordoned");
    world.advance(Duration::from_secs(2));
    assert_eq!(state_of(&world, 0, "sg-relay-1"), "up");
    assert!(query::router(world.state()).overrides().nodes.is_empty());
    let key = "overrides/nodes/hk-relay-1".to_owned();
    assert!(world.keys().contains(&key));
    world.store_cut = false;
    world.lead(0, false);
    world.settle();
    world.advance(Duration::from_millis(10));
    assert!(!world.keys().contains(&key));
    let last = world.controllers[0].audit.last().unwrap();
    assert_eq!(last["what"]["t"], "override_ended");
    assert_eq!(last["what"]["reason"], "its time is over");
    assert_eq!(last["actor"], "the clock");
}

#[test]
fn impossible_overrides_are_refused_with_the_reason() {
    let (mut world, [_, hk, ..]) = backbone();
    let cordon = || OverrideAction::Set(OverrideKind::Cordon);
    let answer = change(&mut world, request(of_node("hk-rely-1"), cordon(), None));
    let Err(RequestError::NotFound { what, near }) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(what, "node hk-rely-1 not found");
    assert_eq!(near.as_deref(), Some("hk-relay-1"));

    let mut refused = |target: Target, action: OverrideAction, words: &str| match change(
        &mut world,
        request(target.clone(), action, None),
    ) {
        Err(RequestError::Refused(why) | RequestError::NotFound { what: why, .. }) => {
            assert!(why.contains(words), "{words:?} is not in {why:?}");
        }
        other => panic!("{target}: {other:?}"),
    };
    refused(of_node("hk-edge-1"), drain(), "it is the only edge");
    let link = |to: &str, net: Option<&str>| Link {
        from: "bj-relay-1".parse().unwrap(),
        to: to.parse().unwrap(),
        net: net.map(|net| net.parse().unwrap()),
    };
    let over = link("sg-relay-1", Some("leased"));
    refused(
        Target::Cordon(over),
        cordon(),
        "link from bj-relay-1 to sg-relay-1 over leased not found",
    );
    let pin = |nodes: &[&str]| {
        let nodes: Vec<longspan_api::Scope> = nodes.iter().map(|id| node(id).into()).collect();
        let ends = Target::Pin(node("bj-relay-1").into(), nodes.last().unwrap().clone());
        (ends, OverrideAction::Set(OverrideKind::Pin { nodes }))
    };
    let (ends, action) = pin(&["hk-relay-1", "hk-relay-1", "sg-relay-1"]);
    refused(ends, action, "twice");
    let (ends, action) = pin(&["hk-edge-1"]);
    refused(ends, action, "is an edge");
    let (ends, action) = pin(&["xx-relay-1", "sg-relay-1"]);
    refused(ends, action, "node or region xx-relay-1 not found");

    // A path over a broken link cannot be pinned.
    world.receive(hk, NodeMessage::Links(vec![report("sg-relay-1", 20)]));
    let (ends, action) = pin(&["hk-relay-1", "sg-relay-1"]);
    let answer = change(&mut world, request(ends, action, None));
    assert_eq!(
        answer,
        Err(RequestError::Refused(
            "no link from hk-relay-1 to bj-relay-1 is up in both directions".into()
        ))
    );

    assert_eq!(
        change(&mut world, request(of_node("hk-relay-1"), drain(), None)),
        CHANGED
    );
    let answer = change(
        &mut world,
        request(of_node("hk-relay-1"), OverrideAction::Uncordon, None),
    );
    assert_eq!(
        answer,
        Err(RequestError::Refused(
            "node hk-relay-1 is draining, not cordoned: undrain it".into()
        ))
    );
    world.controllers[0].state.cx.limits.overrides = 1;
    let answer = change(&mut world, request(of_node("sg-relay-1"), cordon(), None));
    assert_eq!(
        answer,
        Err(RequestError::Refused(
            "overrides: the limit of 1 is reached".into()
        ))
    );
}

#[test]
fn conflicting_change_or_lost_store_changes_nothing() {
    let (mut world, _) = backbone();
    let cordon = request(
        of_node("hk-relay-1"),
        OverrideAction::Set(OverrideKind::Cordon),
        None,
    );
    let drain = request(of_node("hk-relay-1"), drain(), None);
    let [first, second] =
        [cordon, drain].map(|it| query::plan_override(world.state(), &it).unwrap().unwrap());
    world.commit(0, &first).unwrap();
    let answer = &world.commit(0, &second);
    assert!(
        matches!(answer, Err(RequestError::Conflict(why)) if why.contains("modified concurrently")),
        "{answer:?}"
    );
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "cordoned");

    let uncordon = request(of_node("hk-relay-1"), OverrideAction::Uncordon, None);
    world.store_cut = true;
    let answer = &change(&mut world, uncordon.clone());
    assert!(
        matches!(answer, Err(RequestError::Unavailable(why)) if why.contains("unknown whether")),
        "{answer:?}"
    );
    world.input(0, Input::StoreLost("cut".into()));
    let answer = change(&mut world, uncordon);
    assert!(
        matches!(answer, Err(RequestError::Unavailable(_))),
        "{answer:?}"
    );
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "cordoned");
}

#[test]
fn overrides_written_by_others_are_applied() {
    let (mut world, _) = backbone();
    let put = Write::Put {
        key: format!("{}overrides/links/bj-relay-1/sg-relay-1/*/cost", longspan_store::ROOT),
        value: r#"{"v":1,"kind":"cost_added","added_us":9000,"reason":"r","owner":"o","since_ms":1,"until_ms":null}"#.into(),
        lease: None,
    };
    let commit = |world: &mut World, write: Write| {
        let (compares, writes) = (vec![], vec![write]);
        world.engine.commit(&Txn { compares, writes }).unwrap();
        world.settle();
        query::router(world.state()).overrides().links.len()
    };
    let delete = Write::Delete(put.key().to_owned());
    assert_eq!(commit(&mut world, put), 1);
    assert_eq!(commit(&mut world, delete), 0);
}

#[test]
fn relay_is_drained_without_subscriptions_and_edges() {
    let (mut world, [_, hk, _, edge]) = backbone();
    let status = |subscriptions| {
        let status = NodeStatus {
            subscriptions,
            ..NodeStatus::default()
        };
        NodeMessage::Status(status, Vec::new(), Vec::new(), Vec::new())
    };
    world.receive(hk, status(3));
    assert_eq!(
        change(&mut world, request(of_node("hk-relay-1"), drain(), None)),
        CHANGED
    );
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "draining");
    world.receive(hk, status(0));
    assert_eq!(state_of(&world, 0, "hk-relay-1"), "drained");

    let attached =
        |relays: &[&str]| NodeMessage::Attached(relays.iter().map(|id| node(id)).collect());
    world.receive(edge, attached(&["hk-relay-1"]));
    assert_eq!(
        state_of(&world, 0, "hk-relay-1"),
        "draining",
        "an edge has no other"
    );
    world.receive(edge, attached(&["bj-relay-1", "hk-relay-1"]));
    assert_eq!(
        state_of(&world, 0, "hk-relay-1"),
        "drained",
        "a standby is no hindrance"
    );
}

#[test]
fn dry_run_lists_path_changes_and_changes_nothing() {
    let (mut world, conns) = detour();
    let before = world.table(conns[0]).unwrap();
    let plan = query::view_drain(world.state(), &node("hk-relay-1")).unwrap();
    let answer = plan.paths.iter().chain(&plan.stay);
    let crossing: Vec<(&str, &str)> = answer.map(|m| (m.from.as_str(), m.to.as_str())).collect();
    assert_eq!(
        crossing,
        [("bj-relay-1", "sg-relay-1"), ("sg-relay-1", "bj-relay-1")]
    );
    world.advance_with_heartbeats(&conns, 6);
    assert_eq!(world.table(conns[0]), Some(before));
    assert!(
        world
            .keys()
            .iter()
            .all(|key| !key.starts_with("overrides/"))
    );
}

/// The relays alone. Beijing reaches Singapore quickly over Hong Kong, slowly by itself.
fn detour() -> (World, [Conn; 3]) {
    let mut world = World::new();
    let relays = ["bj-relay-1", "hk-relay-1", "sg-relay-1"];
    let conns = relays.map(|relay| world.join(relay, 1, 0));
    let ms = |a: &str, b: &str| match a.starts_with("hk") || b.starts_with("hk") {
        true => 20,
        false => 120,
    };
    for (relay, conn) in relays.iter().zip(conns) {
        let others = relays.iter().filter(|other| *other != relay);
        let reports = others.map(|from| report(from, ms(from, relay))).collect();
        world.receive(conn, NodeMessage::Links(reports));
    }
    world.advance_with_heartbeats(&conns, 1);
    (world, conns)
}

#[test]
fn preview_names_the_paths_that_then_change() {
    let (mut world, conns) = detour();
    let link = Link {
        from: "hk-relay-1".parse().unwrap(),
        to: "bj-relay-1".parse().unwrap(),
        net: None,
    };
    let cost = OverrideAction::Set(OverrideKind::CostAdded { added_us: 500_000 });
    let asked = request(Target::Cost(link), cost, None);
    let preview = query::preview_override(world.state(), &asked).unwrap();
    // The frames' direction: only what Beijing receives.
    let changes = preview.paths.iter().map(|path| (&*path.from, &*path.to));
    let expected = [("bj-relay-1", "hk-relay-1"), ("bj-relay-1", "sg-relay-1")];
    assert_eq!(changes.collect::<Vec<_>>(), expected);
    let direct = [node("sg-relay-1")];
    assert_eq!(preview.paths[1].after, direct);

    assert_eq!(change(&mut world, asked.clone()), CHANGED);
    world.advance_with_heartbeats(&conns, 6);
    let table = query::router(world.state())
        .table(&node("bj-relay-1"))
        .unwrap();
    let hops = &table.paths[&node("sg-relay-1")][0].hops;
    assert_eq!(hops.len(), direct.len());

    let back = OverrideRequest {
        action: OverrideAction::Clear,
        ..asked
    };
    let preview = query::preview_override(world.state(), &back).unwrap();
    assert_eq!(preview.paths.len(), 2);
}

/// A request for both directions between two nodes or regions.
fn between(
    world: &World,
    target: fn(Link) -> Target,
    ends: [&str; 2],
    action: OverrideAction,
) -> OverrideRequest {
    let state = &world.controllers[0].state;
    let [from, to] = ends.map(|end| query::resolve(state, end.parse().unwrap()));
    OverrideRequest {
        both: true,
        ..request(
            target(Link {
                from,
                to,
                net: None,
            }),
            action,
            None,
        )
    }
}

#[test]
fn a_border_is_cordoned_in_one_change_that_covers_later_nodes() {
    let (mut world, _) = backbone();
    let cordon = |world: &World, ends| {
        between(
            world,
            Target::Cordon,
            ends,
            OverrideAction::Set(OverrideKind::Cordon),
        )
    };
    let border = cordon(&world, ["bj", "hk"]);
    let preview = query::preview_override(&world.controllers[0].state, &border).unwrap();
    assert_eq!(preview.paths.len(), 2, "{preview:?}");
    assert_eq!(change(&mut world, border), CHANGED);
    let [audit] = &world.controllers[0].audit[..] else {
        panic!("one audit record");
    };
    assert_eq!(
        audit["what"]["target"],
        "link from region:bj to region:hk (both directions)"
    );
    let links = query::view_links(world.state());
    assert_eq!(
        links.iter().filter(|it| !it.overrides.is_empty()).count(),
        2
    );

    world.join("hk-relay-2", 1, 0);
    let later = (node("hk-relay-2"), node("bj-relay-1"), None);
    assert!(query::router(world.state()).overrides().links[&later].cordoned);

    let uncordon =
        |world: &World, ends| between(world, Target::Cordon, ends, OverrideAction::Uncordon);
    let part = uncordon(&world, ["bj-relay-1", "hk-relay-1"]);
    assert!(matches!(
        change(&mut world, part),
        Err(RequestError::Refused(_))
    ));
    let all = uncordon(&world, ["hk", "bj"]);
    assert_eq!(change(&mut world, all), CHANGED);
    assert!(query::router(world.state()).overrides().links.is_empty());
}

#[test]
fn both_directions_are_changed_or_none() {
    let (mut world, [.., edge]) = backbone();
    world.receive(edge, NodeMessage::Links(vec![report("sg-relay-1", 20)]));
    for ends in [["sg", "hk-edge-1"], ["sg", "hkk"], ["sg", "region:de"]] {
        let cordon = between(
            &world,
            Target::Cordon,
            ends,
            OverrideAction::Set(OverrideKind::Cordon),
        );
        assert!(matches!(
            change(&mut world, cordon),
            Err(RequestError::NotFound { .. })
        ));
    }
    assert_eq!(query::overrides(world.state()).count(), 0);
}

#[test]
fn only_a_new_override_between_known_nodes_lacks_a_link() {
    let (mut world, _) = backbone();
    world.join("de-relay-1", 1, 0);
    let cordon = || OverrideAction::Set(OverrideKind::Cordon);
    for (ends, action, expected) in [
        (["hk", "de-relay-1"], cordon(), true),
        (["hk", "de-relay-1"], OverrideAction::Uncordon, false),
        (["hk", "de-rely-1"], cordon(), false),
        (["hk", "bj"], cordon(), false),
    ] {
        let request = between(&world, Target::Cordon, ends, action);
        assert_eq!(
            query::lacks_link(world.state(), &request),
            expected,
            "{request:?}"
        );
    }
}

#[test]
fn the_cost_between_nodes_takes_precedence_over_that_between_regions() {
    let (mut world, _) = backbone();
    for (ends, added_us) in [(["bj-relay-1", "hk-relay-1"], 1), (["bj", "hk"], 2)] {
        let action = OverrideAction::Set(OverrideKind::CostAdded { added_us });
        let cost = between(&world, Target::Cost, ends, action);
        assert_eq!(change(&mut world, cost), CHANGED);
    }
    let links = &query::router(world.state()).overrides().links;
    let costs =
        ["hk-relay-1", "hk-edge-1"].map(|to| links[&(node("bj-relay-1"), node(to), None)].cost);
    assert_eq!(
        costs,
        [1, 2].map(|us| Some(longspan_routing::CostOverride::Added(us)))
    );
}

#[test]
fn a_region_is_drained_with_its_later_nodes() {
    let (mut world, [bj, ..]) = backbone();
    let region = || Target::Region("hk".parse().unwrap());
    let mut asked = request(region(), drain(), None);
    let refused = change(&mut world, asked.clone());
    assert!(matches!(refused, Err(RequestError::Refused(why)) if why.contains("no edge outside")));
    asked.force = true;
    let preview = query::preview_override(&world.controllers[0].state, &asked).unwrap();
    assert_eq!(preview.nodes, ["hk-edge-1", "hk-relay-1"].map(node));
    assert_eq!(preview.warnings.len(), 2);
    assert!(preview.warnings[1].contains("hk-edge-1 (publishers: 0"));
    assert_eq!(change(&mut world, asked), CHANGED);
    world.join("hk-relay-2", 1, 0);
    world.advance(Duration::from_millis(100));
    for id in ["hk-edge-1", "hk-relay-1", "hk-relay-2"] {
        assert!(is_draining(&world, bj, id), "{id}");
        assert!(
            query::router(world.state())
                .overrides()
                .nodes
                .contains_key(id)
        );
    }
    assert_eq!(state_of(&world, 0, "sg-relay-1"), "up");
    let one = request(of_node("hk-relay-1"), OverrideAction::Undrain, None);
    let why = "node hk-relay-1 has no override of its own; remove that of region hk";
    assert_eq!(
        change(&mut world, one),
        Err(RequestError::Refused(why.into()))
    );
    assert_eq!(
        change(&mut world, request(region(), OverrideAction::Undrain, None)),
        CHANGED
    );
    assert_eq!(state_of(&world, 0, "hk-relay-2"), "up");
}

/// A later release may add kinds of overrides.
#[test]
fn overrides_with_unknown_keys_are_ignored_and_kept() {
    let (mut world, _) = backbone();
    let keys = [
        "overrides/zones/hk",
        "overrides/links/zone:hk/zone:sg/*/cordon",
    ];
    let put = |key| Write::Put {
        key: format!("{}{key}", longspan_store::ROOT),
        value: r#"{"v":1,"kind":"cordon","reason":"r","owner":"o","since_ms":1,"until_ms":null}"#
            .into(),
        lease: None,
    };
    let (compares, writes) = (Vec::new(), keys.map(put).into());
    world.engine.commit(&Txn { compares, writes }).unwrap();
    world.settle();
    world.elect();
    world.settle();
    for controller in &world.controllers {
        assert_eq!(query::overrides(&controller.state).count(), 0);
    }
    assert!(
        keys.iter()
            .all(|key| world.keys().contains(&(*key).to_owned()))
    );
}

#[test]
fn nets_are_stored_and_distributed() {
    let mut world = World::new();
    let mut joining = join("hk-relay-1", 1, 0);
    assert!(!longspan_store::encode(&joining.node).contains("nets"));
    joining.node.nets = vec![api::NodeNet {
        net: "line".parse().unwrap(),
        addresses: vec!["hk.example.com:7443".into()],
        tcp: true,
    }];
    let nets = joining.node.nets.clone();
    world.join_with(0, joining);
    world.settle();
    let second = world.elect();
    let state = &mut world.controllers[second].state;
    assert_eq!(query::view_nodes(state)[0].info.nets, nets);
    assert_eq!(
        query::relays_for_nodes(state)[0].nets[0].addresses,
        nets[0].addresses
    );
    let directory = state.delivery_mut().current_directory();
    assert!(directory.whole().nodes[0].nets[0].tcp);
}

#[test]
fn links_of_a_node_without_a_session_are_seen_by_its_neighbours() {
    let (mut world, [bj, hk, sg, edge]) = backbone();
    let seen = |world: &World| {
        let node = query::view_members(&world.controllers[0].state).remove(0);
        (node.up, node.links_up)
    };
    world.input(0, Input::Disconnected(bj));
    world.advance_with_heartbeats(&[hk, sg, edge], 20);
    world.receive(sg, NodeMessage::Links(Vec::new()));
    world.receive(hk, NodeMessage::Links(vec![report("bj-relay-1", 20)]));
    assert_eq!(seen(&world), (false, true));
    world.receive(hk, NodeMessage::Links(Vec::new()));
    assert_eq!(seen(&world), (false, false));
}

#[test]
fn a_node_without_a_session_keeps_its_lease_while_a_neighbour_reports_its_link() {
    let (mut world, [bj, hk, sg, edge]) = backbone();
    world.input(0, Input::Disconnected(bj));
    for (links, is_kept) in [(vec![report("bj-relay-1", 20)], true), (Vec::new(), false)] {
        for _ in 0..40 {
            world.receive(hk, NodeMessage::Links(links.clone()));
            world.advance_with_heartbeats(&[hk, sg, edge], 1);
        }
        assert_eq!(
            world.state().nodes.contains_key(&node("bj-relay-1")),
            is_kept
        );
    }
}
