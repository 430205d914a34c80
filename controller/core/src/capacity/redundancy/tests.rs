use super::*;

/// Three regions with a relay and an edge in each of two zones, a full mesh, and five classes in the first two regions.
fn backbone() -> Backbone {
    let regions = ["cn", "sg", "de"];
    let node = |at: usize| Node {
        id: format!("{}-{}{}", regions[at % 6 / 2], ["r", "e"][at / 6], at % 2),
        is_relay: at < 6,
        region: at % 6 / 2,
        zone: ["a", "b"][at % 2].into(),
        country: regions[at % 6 / 2].into(),
        load: 40,
        capacity: 100,
        classes: 3,
        relays: vec![at % 6, (at % 6) ^ 1],
    };
    let link = |n: usize| Link {
        from: n / 6,
        to: n % 6,
        net: "internet".into(),
        mbps: 0.0,
        spare_mbps: 10.0,
    };
    Backbone {
        regions: regions.map(Into::into).into(),
        nodes: (0..12).map(node).collect(),
        links: (0..36)
            .map(link)
            .filter(|link| link.from != link.to)
            .collect(),
        classes: [(class(&[]), 5)].into(),
        groups: vec![Group {
            members: vec![0, 1, 2],
            quorum: 2,
            classes: 4,
        }],
    }
}

fn class(residency: &[&str]) -> Class {
    Class {
        residency: residency.iter().map(|it| (*it).into()).collect(),
        regions: [0, 1].into(),
        needs_relay: true,
    }
}

fn points(change: impl FnOnce(&mut Backbone)) -> Vec<String> {
    let mut backbone = backbone();
    change(&mut backbone);
    let points = backbone.redundancy().single_points.into_iter();
    points
        .map(|point| format!("{}: {}", point.name, point.classes))
        .collect()
}

#[test]
fn a_redundant_backbone_has_no_single_point() {
    assert_eq!(
        backbone().redundancy(),
        Redundancy {
            carries_classes: true,
            single_points: Vec::new()
        }
    );
}

#[test]
fn two_replicas_in_one_zone_make_it_a_single_point() {
    assert_eq!(points(|it| it.nodes[1].zone = "a".into()), ["cn/a: 5"]);
    assert_eq!(
        points(|it| it.groups[0].members = vec![0, 2]),
        ["cn-r0: 4", "sg-r0: 4", "cn/a: 4", "sg/a: 4"]
    );
}

#[test]
fn users_overflow_into_other_regions_only_within_their_residency() {
    assert_eq!(
        points(|it| it.nodes[7].capacity = 50),
        ["cn-e0: 0", "cn/a: 0"]
    );
    let confined = points(|it| {
        it.nodes[7].capacity = 50;
        it.classes.insert(
            Class {
                regions: [0].into(),
                ..class(&["cn"])
            },
            2,
        );
    });
    assert_eq!(confined, ["cn-e0: 2", "cn/a: 2"]);
}

#[test]
fn a_detour_counts_only_within_the_residency() {
    let with_one_direct_link = |residency| {
        points(|it| {
            it.links
                .retain(|link| link.from / 2 + link.to / 2 != 1 || link.from + link.to == 2);
            it.classes = [(class(residency), 5)].into();
        })
    };
    assert!(with_one_direct_link(&[]).is_empty());
    assert_eq!(
        with_one_direct_link(&["cn", "sg"])[..3],
        ["cn-r0 sg-r0 internet: 5", "cn-r0: 5", "sg-r0: 5"]
    );
}

#[test]
fn the_only_link_of_a_region_is_named_without_any_class() {
    let points = points(|it| {
        it.links
            .retain(|link| (link.from < 4) == (link.to < 4) || link.from + link.to == 4)
    });
    assert_eq!(points[0], "cn-r0 de-r0 internet: 0");
}

#[test]
fn displaced_traffic_must_fit_into_the_other_links() {
    // 30 Mbit/s fit into the three other direct links, and 40 go through the third region.
    let is_named =
        |mbps| points(|it| it.links[1].mbps = mbps).contains(&"cn-r0 sg-r0 internet: 5".into());
    assert_eq!([70.0, 71.0].map(is_named), [false, true]);
}
