use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::drain::alternatives::tests::edge;

const REGIONS: &str = include_str!("../../../../../lab/data/regions.csv");
const RTT_MS: &str = include_str!("../../../../../lab/data/rtt_internet_ms.csv");

fn rows(csv: &str) -> impl Iterator<Item = Vec<&str>> {
    csv.lines().skip(1).map(|line| line.split(',').collect())
}

/// An edge in each region, with the region's name.
fn sites() -> Vec<NodeInfo> {
    let site = |row: Vec<&str>| NodeInfo {
        country: row[1].to_owned(),
        lat: row[3].parse().unwrap(),
        ..edge(row[0], row[0], row[4].parse().unwrap())
    };
    rows(REGIONS).map(site).collect()
}

struct World {
    directory: Directory,
    edges: Edges,
    now: Time,
}

impl World {
    fn new(nodes: &[NodeInfo]) -> World {
        let mut world = World {
            directory: Directory::default(),
            edges: Edges::default(),
            now: Time::ZERO,
        };
        for node in nodes {
            world.directory.nodes.insert(node.id.clone(), node.clone());
            world.report(&node.id, 0, 0);
        }
        world
    }

    fn report(&mut self, edge: &str, viewers: u32, busy_percent: u32) {
        let load = EdgeLoad {
            viewers,
            max_viewers: 1_000,
            busy_percent,
            ..EdgeLoad::default()
        };
        self.edges.update(
            self.now,
            Loads {
                changed: [(edge.to_owned(), load)].into(),
                ..Loads::default()
            },
        );
    }

    fn node(&mut self, name: &str) -> &mut NodeInfo {
        self.directory
            .nodes
            .values_mut()
            .find(|it| it.id.as_str() == name)
            .unwrap()
    }

    fn rank(
        &self,
        asked: &NodeInfo,
        place: Place,
        residency: &[String],
        key: u64,
    ) -> Vec<&NodeInfo> {
        let user = User {
            place,
            residency,
            key,
        };
        let ranked = self.edges.rank(self.now, &self.directory, asked, &user);
        ranked.into_iter().map(|it| it.1).collect()
    }

    /// For a user who asks in Hong Kong.
    fn best(&self, place: Place, residency: &[String]) -> String {
        let ranked = self.rank(&sites()[3], place, residency, 0);
        ranked
            .first()
            .map_or_else(String::new, |it| it.id.to_string())
    }
}

#[test]
fn residency_comes_before_load_and_load_before_place() {
    let mut world = World::new(&sites());
    let rule = || Place::Regions(["sg", "gb-london"].map(|it| it.parse().unwrap()).into());
    assert_eq!(world.best(Place::Unknown, &[]), "hk");
    assert_eq!(world.best(Place::Country("BR".into()), &[]), "br-saopaulo");
    assert_eq!(
        world.best(Place::Position((22.54, 114.06), "CN".into()), &[]),
        "cn-guangzhou"
    );
    assert_eq!(world.best(rule(), &[]), "sg");
    world.report("sg", 0, 90);
    assert_eq!(world.best(rule(), &[]), "gb-london");
    world.node("gb-london").cordoned = true;
    // Both are about 2,600 km from Singapore.
    assert!(["hk", "cn-guangzhou"].contains(&&*world.best(rule(), &[])));
    assert_eq!(world.best(rule(), &["SG".into(), "GB".into()]), "sg");
    world.node("sg").draining = true;
    assert_eq!(world.best(rule(), &["SG".into()]), "");
    world.edges.update(
        world.now,
        Loads {
            gone: vec!["jp-tokyo".into()],
            ..Loads::default()
        },
    );
    assert_eq!(world.best(rule(), &["JP".into()]), "");
}

#[test]
fn a_burst_fills_no_edge_beyond_its_limit_however_late_the_reports_are() {
    let nodes = &sites()[3..6];
    for report_every in [100, 700, 3_000] {
        let mut world = World::new(nodes);
        let mut viewers: HashMap<String, u32> = HashMap::new();
        let mut in_flight = viewers.clone();
        for key in 1..=3_000 {
            let edge = world.rank(&nodes[0], Place::Unknown, &[], key)[0].clone();
            world.edges.count_viewer(world.now, &edge);
            *viewers.entry(edge.id.to_string()).or_default() += 1;
            if key % report_every == 0 {
                for (edge, viewers) in std::mem::replace(&mut in_flight, viewers.clone()) {
                    world.report(&edge, viewers, 0);
                }
            }
        }
        assert!(viewers.values().all(|it| *it == 1_000), "{viewers:?}");
    }
}

#[test]
fn viewers_who_never_arrive_are_forgotten() {
    let mut world = World::new(&sites());
    let hk = world.node("hk").clone();
    (0..1_000).for_each(|_| world.edges.count_viewer(Time::ZERO, &hk));
    assert_ne!(world.best(Place::Unknown, &[]), "hk");
    world.now = Time::ZERO + MAX_UNREPORTED;
    assert_eq!(world.best(Place::Unknown, &[]), "hk");
    world.now = Time::ZERO + REPORT_LAG;
    assert_ne!(world.best(Place::Unknown, &[]), "hk");
    world.report("hk", 10, 0);
    assert_eq!(world.best(Place::Unknown, &[]), "hk");
}

#[test]
fn edges_of_one_place_share_users_by_their_spare_capacity() {
    let nodes = ["a", "b"].map(|name| edge(name, "here", 0.0));
    let mut world = World::new(&nodes);
    world.report("a", 750, 0);
    let at_a = |key: &u64| world.rank(&nodes[0], Place::Unknown, &[], *key)[0] == &nodes[0];
    assert!((150..250).contains(&(0..1_000).filter(at_a).count()));
}

/// The percentage of users within 10 ms of their best edge: after a redirect, and after a race of three.
///
/// A user has the round trips of its region, and asks a random edge. The database places it up to 3° away; it knows only
/// the country of 5 % of users, and nothing of 2 %.
fn within_10_ms(users: &[NodeInfo], edges: &[NodeInfo]) -> [f64; 2] {
    const USERS: u64 = 300;
    let (sites, world, matrix) = (sites(), World::new(edges), rows(RTT_MS).collect::<Vec<_>>());
    let index = |node: &NodeInfo| sites.iter().position(|it| it.id == node.id).unwrap();
    let mut random = StdRng::seed_from_u64(51);
    let mut near = [0, 0];
    for (home, key) in users
        .iter()
        .flat_map(|it| (0..USERS).map(move |key| (it, key)))
    {
        let rtt = |edge: &NodeInfo| matrix[index(home)][index(edge) + 1].parse::<u32>().unwrap();
        let [lat, lon] = [home.lat, home.lon].map(|it| it + random.random_range(-3.0..3.0));
        let place = match key % 100 {
            0..2 => Place::Unknown,
            2..7 => Place::Country(home.country.clone()),
            _ => Place::Position((lat, lon), home.country.clone()),
        };
        let asked = &edges[random.random_range(0..edges.len())];
        let ranked = world.rank(asked, place, &[], key);
        let best = edges.iter().map(rtt).min().unwrap();
        for (near, tried) in near.iter_mut().zip([1, 3]) {
            *near += u32::from(ranked[..tried].iter().any(|edge| rtt(edge) <= best + 10));
        }
    }
    near.map(|near| f64::from(near) * 100.0 / (users.len() as u64 * USERS) as f64)
}

#[test]
fn in_15_regions_95_percent_of_users_land_within_10_ms_of_their_best_edge() {
    let sites = sites();
    assert_eq!(sites.len(), 15);
    let [redirected, raced] = within_10_ms(&sites, &sites);
    println!("an edge in each region: {redirected:.1} % by redirect, {raced:.1} % by race");
    assert!(redirected >= 95.0 && raced >= 95.0, "{redirected} {raced}");

    // Distance predicts round trips between regions poorly, which the race makes up for in part.
    let without_own = |home: &NodeInfo| {
        let others: Vec<_> = sites.iter().filter(|it| *it != home).cloned().collect();
        within_10_ms(std::slice::from_ref(home), &others)
    };
    let shares: Vec<_> = sites.iter().map(without_own).collect();
    let [redirected, raced] = [0, 1].map(|way| shares.iter().map(|it| it[way]).sum::<f64>() / 15.0);
    println!("none in the user's region: {redirected:.1} % by redirect, {raced:.1} % by race");
    assert!(raced > redirected, "{redirected} {raced}");
}

#[test]
fn a_tenants_edge_gets_only_its_tenants_users_from_its_networks() {
    let public = edge("public", "sg", 0.0);
    let mut world = World::new(&[public.clone(), edge("school", "sg", 0.0)]);
    let local = longspan_proto::control::TenantEdge {
        tenant: "north".into(),
        serves: vec!["203.0.113.0/24".into()],
        http_url: "https://edge.school.example".into(),
    };
    let school = world.node("school").clone();
    (world.directory.tenant_edges).insert(school.id.clone(), local);
    let is_local = |world: &World, asked: &NodeInfo, tenant: &str, address: &str| {
        let user = User {
            place: Place::Unknown,
            residency: &[],
            key: 0,
        };
        let user = (&user, &tenant.parse().unwrap(), address.parse().unwrap());
        let found = (world.edges).rank_local(world.now, &world.directory, asked, user);
        !found.is_empty()
    };
    assert!(is_local(&world, &public, "north", "203.0.113.9"));
    assert!(is_local(&world, &school, "north", "192.168.1.9"));
    assert!(!is_local(&world, &public, "north", "203.0.114.9"));
    assert!(!is_local(&world, &public, "south", "203.0.113.9"));
    assert_eq!(world.rank(&public, Place::Unknown, &[], 0), [&public]);

    world.report("school", 1_000, 0);
    assert!(!is_local(&world, &public, "north", "203.0.113.9"));
    world.report("school", 0, 0);
    world.node("school").draining = true;
    assert!(!is_local(&world, &public, "north", "203.0.113.9"));
}

#[test]
fn an_edge_with_tls_sends_nobody_to_one_without() {
    let edges = [("plain", "http"), ("secure", "https")].map(|(name, scheme)| NodeInfo {
        http_url: format!("{scheme}://{name}.example.org"),
        ..edge(name, "sg", 103.0)
    });
    let world = World::new(&edges);
    let offered = |asked| world.rank(asked, Place::Unknown, &[], 0);
    assert_eq!(offered(&edges[0]).len(), 2);
    assert_eq!(offered(&edges[1]), [&edges[1]]);
}
