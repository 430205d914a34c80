use proptest::prelude::*;
use prost::Message;

use super::*;

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn at(n: u64) -> Version {
    Version {
        era: 1,
        election: 40,
        n,
    }
}

/// `c: b c 40, d/leased c 55`: the paths to c, with their cost in ms and the nets that are not the
/// internet.
fn table(n: u64, neighbours: &str, paths: &[&str]) -> Routes {
    let hop = |text: &str| {
        let (name, net) = text.split_once('/').unwrap_or((text, "internet"));
        Hop {
            node: node(name),
            net: Net::new(net).unwrap(),
        }
    };
    let path = |text: &str| {
        let (hops, cost) = text.trim().rsplit_once(' ').unwrap();
        Path {
            hops: hops.split(' ').map(hop).collect(),
            cost_us: cost.parse::<u64>().unwrap() * 1_000,
        }
    };
    let route = |text: &&str| {
        let (to, paths) = text.split_once(": ").unwrap();
        (node(to), paths.split(',').map(path).collect())
    };
    Routes {
        version: at(n),
        neighbours: neighbours.split_whitespace().map(node).collect(),
        paths: paths.iter().map(route).collect(),
        ..Routes::default()
    }
}

#[test]
fn a_whole_table_decodes_whatever_table_is_in_use() {
    let routes = table(2, "b d", &["b: b 20", "c: b c 40, d/leased c 55"]);
    let held = table(9, "x", &["x: x 1"]);
    assert_eq!(decode(&encode(&routes), &held), Ok(routes));
}

#[test]
fn a_change_has_only_the_differences() {
    let before = table(2, "b d", &["b: b 20", "c: b c 40", "d: d 9"]);
    let after = table(3, "b d", &["b: b 20", "c: d c 30, b c 40", "e: d e 12"]);
    let message = encode_change(&before, &after);
    assert_eq!(message.neighbours, None);
    let named: Vec<&str> = message.classes[0]
        .routes
        .iter()
        .map(|r| &*message.nodes[r.destination as usize])
        .collect();
    assert_eq!(named, ["c", "e"]);
    assert_eq!(message.classes[0].gone.len(), 1);
    assert_eq!(decode(&message, &before), Ok(after.clone()));
    let isolated = table(4, "", &["c: c 1"]);
    assert_eq!(
        decode(&encode_change(&after, &isolated), &after),
        Ok(isolated)
    );
}

#[test]
fn capacities_are_sent_only_when_they_change() {
    let mut before = table(2, "b", &["b: b 20"]);
    let link = |to: &str, net: &str| (node(to), Net::new(net).unwrap());
    // One net is not used by any path.
    before.capacities = [(link("b", "internet"), 20), (link("e-1", "leased"), 5)].into();
    assert_eq!(
        decode(&encode(&before), &Routes::default()),
        Ok(before.clone())
    );
    let mut after = table(3, "b", &["b: b 30"]);
    after.capacities = before.capacities.clone();
    let message = encode_change(&before, &after);
    assert_eq!(message.capacities, None);
    assert_eq!(decode(&message, &before), Ok(after.clone()));
    let none = table(4, "b", &["b: b 30"]);
    assert_eq!(
        decode(&encode_change(&after, &none), &after),
        Ok(none.clone())
    );
    assert_eq!(encode(&none).capacities, None);
}

#[test]
fn invalid_messages_are_refused_with_the_reason() {
    let before = table(2, "b", &["c: b c 40"]);
    let after = table(3, "b", &["c: c 30"]);
    let refused =
        |message: &control::Table, held: &Routes| decode(message, held).unwrap_err().to_string();
    let message = encode_change(&before, &after);
    assert!(refused(&message, &after).contains("send the complete table"));
    let bad = |spoil: fn(&mut control::Table)| {
        let mut message = encode(&before);
        spoil(&mut message);
        refused(&message, &before)
    };
    assert_eq!(bad(|t| t.version = None), "it has no version");
    assert_eq!(
        bad(|t| t.classes[0].routes[0].paths[0].nodes[0] = 7),
        "node 7 is undefined; only 2 are defined"
    );
    assert_eq!(
        bad(|t| t.nets.clear()),
        "net 0 is undefined; only 0 are defined"
    );
    assert_eq!(
        bad(|t| t.classes[0].routes[0].paths[0].nets = vec![0]),
        "a path to c has 2 nodes and 1 nets"
    );
    assert_eq!(
        bad(|t| {
            let again = t.classes[0].routes[0].clone();
            t.classes[0].routes.push(again);
        }),
        "destination c is listed twice"
    );
    assert!(bad(|t| t.nodes[0] = "B b".into()).contains("B b"));
    assert_eq!(
        bad(|t| t.classes[0].class = 64),
        "it has paths of policy class 64; the limit is 64"
    );
}

fn any_node() -> impl Strategy<Value = NodeId> {
    (0..6u8).prop_map(|number| node(&format!("n-{number}")))
}

fn any_net() -> impl Strategy<Value = Net> {
    (0..3usize).prop_map(|at| Net::new(["internet", "leased", "backup"][at]).unwrap())
}

fn any_paths() -> impl Strategy<Value = PathsByDestination> {
    let hop = (any_node(), any_net()).prop_map(|(node, net)| Hop { node, net });
    let path = (prop::collection::vec(hop, 1..5), any::<u64>()).prop_map(|(hops, cost_us)| Path {
        hops: hops.into(),
        cost_us,
    });
    prop::collection::btree_map(any_node(), prop::collection::vec(path, 0..3), 0..6)
}

fn any_table(n: u64) -> impl Strategy<Value = Routes> {
    let neighbours = prop::collection::vec(any_node(), 0..4);
    let classes = prop::collection::btree_map(1..64u8, any_paths(), 0..3);
    let full = prop::collection::btree_set((any_node(), any_node()), 0..3);
    let link = (any_node(), any_net());
    let capacities = prop::collection::btree_map(link, 1..4u64, 0..3);
    let parts = (neighbours, any_paths(), classes, full, capacities);
    parts.prop_map(
        move |(neighbours, paths, classes, full, capacities)| Routes {
            version: at(n),
            neighbours,
            paths,
            classes,
            full,
            cordoned: capacities.keys().skip(1).cloned().collect(),
            capacities,
            ..Routes::default()
        },
    )
}

proptest! {
    #[test]
    fn changes_lead_from_any_table_to_any_other(before in any_table(1), after in any_table(2)) {
        prop_assert_eq!(decode(&encode_change(&before, &after), &before), Ok(after.clone()));
        let bytes = encode_change(&before, &after).encode_to_vec();
        let message = control::Table::decode(&*bytes).unwrap();
        prop_assert_eq!(decode(&message, &before), Ok(after));
    }
}

/// 256 relays, and two paths to each of the 255 others, of two and of three hops. The test prints
/// the sizes, and checks that they stay far below the message limits.
#[test]
fn the_table_of_a_large_backbone_stays_small() {
    let name = |n: usize| format!("region-{:03}-relay-{}", n / 4, n % 4);
    let path = |hops: &[usize], cost_us| Path {
        hops: hops
            .iter()
            .map(|at| Hop {
                node: node(&name(*at)),
                net: Net::internet(),
            })
            .collect(),
        cost_us,
    };
    let paths = |to: usize| {
        let (a, b, c) = ((to * 7) % 255 + 1, (to * 13) % 255 + 1, (to * 29) % 255 + 1);
        vec![
            path(&[a, to], 40_000 + to as u64 * 311),
            path(&[b, c, to], 70_000 + to as u64 * 311),
        ]
    };
    let routes = Routes {
        version: at(1),
        neighbours: (1..256).map(|n| node(&name(n))).collect(),
        paths: (1..256).map(|to| (node(&name(to)), paths(to))).collect(),
        ..Routes::default()
    };
    let mut moved = routes.clone();
    moved.version = at(2);
    for to in 1..13 {
        moved.paths.get_mut(&*name(to)).unwrap().swap(0, 1);
    }
    // The size without numbers: each hop with its node and its net.
    let hops = routes
        .paths
        .values()
        .flatten()
        .flat_map(|path| path.hops.iter());
    let written_out: usize = hops.map(|hop| hop.node.len() + hop.net.len() + 6).sum();
    let (snapshot, delta) = (
        encode(&routes).encoded_len(),
        encode_change(&routes, &moved).encoded_len(),
    );
    println!(
        "snapshot {snapshot} B (hops alone, written out: {written_out} B); 12 moved paths {delta} B"
    );
    assert!(snapshot < 32 << 10, "{snapshot}");
    assert!(delta < 2 << 10, "{delta}");
    assert_eq!(decode(&encode_change(&routes, &moved), &routes), Ok(moved));
}

#[test]
fn extra_paths_have_their_own_field_and_end_when_their_numbers_are_left_out() {
    let plain = table(2, "b", &["b: b 20"]);
    let mut priced = table(3, "b", &["b: b 20"]);
    priced
        .classes
        .insert(Extra::Audio.of(0), table(0, "", &["b: b/leased 25"]).paths);
    for message in [encode(&priced), encode_change(&plain, &priced)] {
        assert!(message.classes.iter().all(|it| it.class == 0));
        assert_eq!(decode(&message, &plain).as_ref(), Ok(&priced));
    }
    let mut misplaced = encode(&priced);
    misplaced.classes.append(&mut misplaced.extra);
    let refusal = decode(&misplaced, &plain).unwrap_err().to_string();
    assert_eq!(refusal, "it has paths of policy class 64; the limit is 64");
    let unchanged = encode_change(&priced, &priced);
    assert!(unchanged.extra.is_empty());
    assert_eq!(decode(&unchanged, &priced).as_ref(), Ok(&priced));

    let unnumbered = control::Table {
        extra_numbers: Vec::new(),
        ..unchanged
    };
    assert!(decode(&unnumbered, &priced).unwrap().classes.is_empty());
    let ended = encode_change(&priced, &plain);
    assert!(ended.classes_gone.is_empty());
    assert_eq!(decode(&ended, &priced), Ok(plain));
}
