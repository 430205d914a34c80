//! Route tables: from the controller's message to what the forwarding core uses. Pure.

mod attachments;
mod derived;

use std::collections::BTreeMap;

use longspan_autonomy::directory::{Directory, NodeInfo};
use longspan_proto::{
    control,
    ids::{Net, NodeId},
    wire::Role,
};
use longspan_topology::{
    encoding::{self, DecodeError},
    graph,
    routes::{Extra, Hop, Path, Routes, Version},
    tables::{self, Refusal},
};

pub use derived::DerivedRoutes;

/// Why a table was refused; the text goes into the NACK.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It cannot be decoded.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// It breaks a rule.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Invalid {
    /// Whether the controller should send the whole table instead of a change.
    pub fn wants_whole(&self) -> bool {
        matches!(self, Invalid::Malformed(DecodeError::OtherBase { .. }))
    }
}

/// Decodes a table, which may be a change of the one `in_use`, and checks it. `held` is the version of the last table
/// that a controller sent to this process; an older one is refused.
pub fn parse(
    table: &control::Table,
    me: (&NodeId, Role),
    directory: &Directory,
    in_use: &Routes,
    held: Option<Version>,
) -> Result<Routes, Invalid> {
    let mut routes = encoding::decode(table, in_use)?;
    routes.neighbours.retain(|node| node != me.0);
    let role = |node: &NodeId| match node == me.0 {
        true => Some(me.1),
        false => directory.get(node).map(|known| known.role),
    };
    tables::check(me.0, held, &routes, role)?;
    Ok(routes)
}

/// What a path costs that is in no table: it is tried after all others.
const LAST_RESORT_US: u64 = 1_000_000;

/// The routes that the core gets: those of the table, with edges attached as the directory says. An edge with a
/// standby relay is reached over its best relay first. Paths that are in no table come last. They help where an
/// attachment is newer than the table, or where the table was computed while half of the mesh could not be reached and
/// no controller or store is there to replace it. `connected`: the relays this node is connected to, each with its
/// round trip in µs.
pub fn derive(
    table: &Routes,
    directory: &Directory,
    (me, role): (&NodeId, Role),
    connected: &[(NodeId, u64)],
) -> Routes {
    let mut routes = table.clone();
    for node in directory.nodes.values() {
        if let Some(country) = graph::country(&node.country) {
            routes.countries.insert(node.id.clone(), country);
        }
        if node.role == Role::Edge {
            routes
                .attached
                .insert(node.id.clone(), node.attached.clone());
        }
    }
    let audio = routes.classes.get_mut(&Extra::Audio.of(0));
    for paths in std::iter::once(&mut routes.paths).chain(audio) {
        // Before all last resorts: an edge asks its relays directly.
        for (relay, rtt_us) in connected.iter().filter(|_| role == Role::Edge) {
            if directory.get(relay).is_some() {
                add_attachment(paths, relay, rtt_us / 2);
            }
        }
        for (relay, rtt_us) in connected {
            add_last_resorts(paths, directory, (me, role), relay, rtt_us / 2);
        }
    }
    attachments::best_first(&mut routes, me);
    routes
}

/// Adds the direct path from an edge to a relay it is attached to, if the table has none. It costs what is measured, but
/// at least as much as the table's best path: otherwise tracks would move to and fro as the round trip varies.
fn add_attachment(known: &mut BTreeMap<NodeId, Vec<Path>>, relay: &NodeId, delay_us: u64) {
    let paths = known.entry(relay.clone()).or_default();
    if paths.iter().all(|path| path.hops[0].node != *relay) {
        let preferred_us = paths.first().map_or(0, |path| path.cost_us);
        paths.push(path(&[relay], delay_us.max(preferred_us)));
    }
}

fn path(nodes: &[&NodeId], cost_us: u64) -> Path {
    let hops = nodes.iter().map(|node| Hop {
        node: (*node).clone(),
        net: Net::internet(),
    });
    Path {
        hops: hops.collect(),
        cost_us,
    }
}

/// Adds paths over a neighbour with which no path of the table begins: for an edge to all relays, for a relay to those in
/// the neighbour's region. In a large mesh a relay has a link to some relay of each region (`topology::neighbours`), which
/// has links to the others there.
fn add_last_resorts(
    known: &mut BTreeMap<NodeId, Vec<Path>>,
    directory: &Directory,
    (me, role): (&NodeId, Role),
    relay: &NodeId,
    delay_us: u64,
) {
    let region = directory.get(relay).map(|it| &it.region);
    let knows = |node: &NodeInfo| role == Role::Edge || Some(&node.region) == region;
    let nodes = directory.nodes.values();
    let relays = nodes.filter(|node| node.role == Role::Relay && node.id != *me);
    for to in relays.filter(|node| node.id == *relay || knows(node)) {
        let paths = known.entry(to.id.clone()).or_default();
        if paths.iter().any(|path| path.hops[0].node == *relay) {
            continue;
        }
        let nodes = [relay, &to.id];
        let nodes = if to.id == *relay { &nodes[..1] } else { &nodes };
        paths.push(path(nodes, delay_us + LAST_RESORT_US));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use longspan_proto::ids::Region;

    use super::*;
    use crate::test_nodes::info;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn directory() -> Directory {
        let nodes = ["a", "b", "c"].map(|name| (id(name), info(name)));
        Directory {
            nodes: nodes.into(),
            ..Directory::default()
        }
    }

    fn routes(n: u64, to: &str, hops: &[&str]) -> Routes {
        let hops = hops.iter().map(|node| Hop {
            node: id(node),
            net: Net::internet(),
        });
        let path = Path {
            hops: hops.collect(),
            cost_us: 5,
        };
        Routes {
            version: Version {
                era: 0,
                election: 1,
                n,
            },
            neighbours: vec![id("b")],
            paths: BTreeMap::from([(id(to), vec![path])]),
            ..Routes::default()
        }
    }

    fn taken(table: &control::Table, in_use: &Routes) -> Result<Routes, Invalid> {
        let held = Some(in_use.version);
        parse(table, (&id("a"), Role::Relay), &directory(), in_use, held)
    }

    #[test]
    fn a_good_table_becomes_routes_and_a_change_of_it_others() {
        let first = encoding::encode(&routes(2, "c", &["b", "c"]));
        let first = taken(&first, &Routes::default()).unwrap();
        assert_eq!(first.neighbours, [id("b")]);
        assert_eq!(first.paths_to(&id("a"), &id("c")), [vec![id("b"), id("c")]]);
        let second = routes(3, "c", &["c"]);
        let change = encoding::encode_change(&first, &second);
        assert_eq!(taken(&change, &first), Ok(second.clone()));
        let late = encoding::encode_change(&second, &routes(4, "c", &["b", "c"]));
        let refused = taken(&late, &first).unwrap_err();
        assert!(refused.wants_whole(), "{refused}");
    }

    #[test]
    fn a_bad_table_is_refused_with_the_reason() {
        let held = routes(2, "c", &["b", "c"]);
        let refused = |table: &Routes| {
            let whole = taken(&encoding::encode(table), &held).unwrap_err();
            let change = taken(&encoding::encode_change(&held, table), &held).unwrap_err();
            assert_eq!(whole, change);
            assert!(!whole.wants_whole());
            whole.to_string()
        };
        assert_eq!(
            refused(&routes(3, "c", &["x", "c"])),
            "the path to c refers to x, which is not in the directory"
        );
        assert_eq!(
            refused(&routes(3, "c", &["b", "a", "c"])),
            "the path to c crosses a twice"
        );
        assert!(refused(&routes(1, "c", &["c"])).contains("is in use"));
    }

    #[test]
    fn a_fresh_attachment_needs_no_new_table() {
        let table = routes(2, "c", &["b", "c"]);
        let derived = derive(
            &table,
            &directory(),
            (&id("edge"), Role::Edge),
            &[(id("c"), 8_000)],
        );
        assert_eq!(
            derived.paths_to(&id("a"), &id("c")),
            [vec![id("b"), id("c")], vec![id("c")]]
        );
        assert_eq!(
            derived.paths_to(&id("a"), &id("b")),
            [vec![id("c"), id("b")]]
        );
    }

    #[test]
    fn an_edge_without_a_table_asks_each_of_its_relays_directly() {
        let connected = [(id("b"), 200), (id("c"), 8_000)];
        let edge = id("edge");
        let derived = derive(
            &Routes::default(),
            &directory(),
            (&edge, Role::Edge),
            &connected,
        );
        for relay in ["b", "c"] {
            assert_eq!(derived.paths_to(&edge, &id(relay))[0], [id(relay)]);
        }
    }

    /// The measured round trip varies around what the table's path costs.
    #[test]
    fn a_direct_path_that_the_table_does_not_have_never_beats_its_best_path() {
        let mut table = routes(2, "c", &["b", "x", "c"]);
        let paths = table.paths.get_mut(&id("c")).expect("table");
        paths[0].cost_us = 175_000;
        let mut backup = paths[0].clone();
        (backup.hops, backup.cost_us) = (
            [&backup.hops[..1], &backup.hops[2..]].concat().into(),
            196_000,
        );
        paths.push(backup);
        let path = |nodes: &[&str]| nodes.iter().map(|node| id(node)).collect::<Vec<_>>();
        let [best, backup, direct] = [path(&["b", "x", "c"]), path(&["b", "c"]), path(&["c"])];
        for (rtt_us, rest) in [
            (340_000, [&direct, &backup]),
            (360_000, [&direct, &backup]),
            (400_000, [&backup, &direct]),
        ] {
            let connected = [(id("b"), 200), (id("c"), rtt_us)];
            let derived = derive(&table, &directory(), (&id("edge"), Role::Edge), &connected);
            let paths = derived.paths_to(&id("edge"), &id("c"));
            assert_eq!(
                paths,
                [&best, rest[0], rest[1]].map(Clone::clone),
                "{rtt_us}"
            );
        }
    }

    #[test]
    fn a_relay_asks_a_neighbour_in_the_region_of_who_it_has_no_path_to() {
        let mut directory = directory();
        let mut put = |name: &str, region: &str, attached: &[&str]| {
            let node = NodeInfo {
                region: Region::new(region).unwrap(),
                role: if attached.is_empty() {
                    Role::Relay
                } else {
                    Role::Edge
                },
                attached: attached.iter().map(|relay| id(relay)).collect(),
                ..info(name)
            };
            directory.nodes.insert(id(name), node);
        };
        put("far-1", "far", &[]);
        put("far-2", "far", &[]);
        put("far-edge", "far", &["far-2"]);
        let table = routes(2, "c", &["b", "c"]);
        let connected = [(id("b"), 2_000), (id("c"), 8_000), (id("far-1"), 90_000)];
        let derived = derive(&table, &directory, (&id("a"), Role::Relay), &connected);
        let paths = |to| {
            let paths = derived.paths_to(&id("a"), &id(to)).into_iter();
            let paths = paths.map(|path| path.iter().map(ToString::to_string).collect());
            paths.collect::<Vec<Vec<String>>>()
        };
        let none: [[&str; 1]; 0] = [];
        assert_eq!(paths("far-edge"), [["far-1", "far-2", "far-edge"]]);
        assert_eq!(paths("far-1"), [["far-1"]]);
        // The table's own path first, then what it does not tell, nearest first.
        assert_eq!(paths("c")[0], ["b", "c"]);
        assert_eq!(paths("c")[1], ["c"]);
        assert_eq!(paths("a"), none, "none to itself");
    }
}
