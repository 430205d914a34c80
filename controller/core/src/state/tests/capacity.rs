//! Rooms and nodes as capacity planning sees them.

use longspan_api::RegionCapacity;

use super::{impact::class, unheard::without, *};
use crate::{capacity::forecast::Window, state::key::PlatformKey};

/// Of Hong Kong, and of an empty group in Singapore.
fn forecast(world: &World) -> Vec<RegionCapacity> {
    let (now_ms, regions) = query::demand(
        world.state(),
        [("sg".into(), "SG".into())].into(),
        Vec::new(),
        600_000,
    );
    let window = Window {
        now_ms,
        lead_ms: 600_000,
        ahead_ms: 0,
    };
    regions
        .values()
        .map(|region| region.forecast(window, None))
        .collect()
}

/// The fields are in their stored format, which later releases must read.
#[test]
fn those_who_have_not_joined_are_expected_in_their_regions() {
    for (name, fields, expected) in [
        ("new", "", [15, 15]),
        ("new", r#","home":"sg","max_participants":6"#, [0, 6]),
        (
            "new",
            r#","home":"hk","expected_participants":7,"expected_by_region":{"sg":500},"expected_duration_s":60"#,
            [7, 500],
        ),
        (
            "new",
            r#","expected_by_region":{"sg":500},"max_participants":10"#,
            [0, 10],
        ),
        ("new", r#","ended_ms":2"#, [0, 0]),
        ("class", r#","expected_by_region":{"hk":10}"#, [8, 0]),
    ] {
        let (mut world, _) = class();
        let stored = format!(
            r#"{{"v":1,"created_ms":1,"starts_ms":{}{fields}}}"#,
            world.now().unix_ms + 60_000
        );
        world.controllers[0]
            .state
            .platform_stored(PlatformKey::Control(room(name)), Some(&stored));
        let loads = Vec::from_iter(
            forecast(&world)
                .iter()
                .map(|it| (it.forecast[0].present, it.forecast[0].expected)),
        );
        assert_eq!(loads, [(2, expected[0]), (0, expected[1])], "{fields}");
    }
}

#[test]
fn a_region_that_is_cut_off_keeps_its_edges_but_edges_that_have_failed_do_not_count() {
    for (lost, expected) in [(&[0, 3, 4][..], (2, 2)), (&[3, 4], (0, 1))] {
        let hk = &forecast(&without(lost))[0];
        assert_eq!((hk.unreachable, hk.needed), expected);
    }
}

#[test]
fn the_zone_of_all_edges_is_a_single_point_of_failure() {
    let all = query::backbone(class().0.state()).redundancy();
    let points = Vec::from_iter(
        all.single_points
            .iter()
            .map(|point| (&*point.kind, point.classes)),
    );
    assert_eq!((all.carries_classes, points), (false, vec![("zone", 1)]));
}
