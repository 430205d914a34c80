//! Paths by predicted quality and price: tariffs, committed rates, budgets and branches.

use longspan_topology::policy::{Mode, Traffic};

use super::*;

const LINE: Tariff = Tariff {
    price: Some(960_000),
    committed_bps: 0,
    over_budget: 0,
};

impl World {
    /// Gives each node the region of its first letter, and the internet and the line their tariffs.
    fn set_tariffs(&mut self, line: Tariff) {
        let internet = Tariff {
            price: Some(150_000),
            ..LINE
        };
        let region = |id: &NodeId| Region::new(&id.trim_start_matches("e-")[..1]).unwrap();
        let regions = self
            .nodes
            .iter()
            .map(|it| (it.id.clone(), region(&it.id)))
            .collect();
        self.set(|it| {
            it.tariffs = [
                (Net::internet(), internet),
                (Net::new("line").unwrap(), line),
            ]
            .into();
            it.regions = regions;
        });
    }

    /// Relays a and b with an internet link and a line, and a class for each mode.
    fn border(line: Tariff) -> World {
        let mut world = World::new("a b");
        for mode in [Mode::Lecture, Mode::Broadcast] {
            let class = Class {
                mode,
                ..Class::default()
            };
            world.router.class(Time::ZERO, &class).unwrap();
        }
        world.second(0.0, [0, 0]);
        world.set_tariffs(line);
        world
    }

    /// A second in which the internet from b loses this share, and both nets carry so many Mbit/s. Returns the nets in use.
    fn second(&mut self, loss: f64, [internet, line]: [u32; 2]) -> String {
        self.wait(1_000).measure(
            "b",
            &format!("a 80 sent_loss={loss}, a/line 70 sent_loss=0"),
        );
        self.measure("a", &format!("b 80 rate={internet}, b/line 70 rate={line}"));
        self.nets()
    }

    fn seconds(&mut self, count: u32, loss: f64) -> String {
        (0..count)
            .map(|_| self.second(loss, [0, 0]))
            .last()
            .unwrap()
    }

    /// `i` for the internet and `L` for the line: the video of each mode, then its audio.
    fn nets(&self) -> String {
        let table = self
            .router
            .table(&node("a"))
            .unwrap()
            .into_owned()
            .into_routes(Default::default());
        let net = |it: Traffic| match table
            .first_net(table.class_for(it.mode as u8, it.media), &[node("b")])
        {
            Some(net) if *net == Net::internet() => 'i',
            Some(_) => 'L',
            None => '-',
        };
        Traffic::ALL.map(net).into_iter().collect()
    }

    fn line_only_after(&mut self, ms: u64) -> String {
        self.wait(ms).measure("a", "b/line 70");
        self.nets()
    }
}

#[test]
fn audio_leaves_first_and_video_when_fec_no_longer_suffices() {
    let mut world = World::border(LINE);
    assert_eq!(world.seconds(6, 0.0), "iiiiii");
    assert_eq!(world.seconds(1, 0.02), "iiiLLi");
    let switch = world.router.switches().next_back().unwrap();
    assert!(switch.is_audio && switch.before_nets.is_empty() && switch.after_nets["b"] == "line");
    assert_eq!(
        switch.reason,
        "too many frames would be late on the old path"
    );
    assert_eq!(world.seconds(1, 0.3), "LLiLLi");
    assert_eq!(world.seconds(9, 0.0), "LLiLLi");
    assert_eq!(world.seconds(2, 0.0), "iiiiii");
}

#[test]
fn without_prices_all_tracks_take_the_fastest_net_and_tables_are_as_before() {
    let mut world = World::border(LINE);
    world.seconds(6, 0.0);
    world.set(|it| it.tariffs.clear());
    assert_eq!(world.seconds(1, 0.0), "LLLLLL");
    let table = world.router.table(&node("a")).unwrap();
    assert_eq!(table.classes.keys().collect::<Vec<_>>(), [&1, &2]);
}

#[test]
fn fec_bytes_count_towards_the_price() {
    let mut world = World::border(Tariff {
        price: Some(250_000),
        ..LINE
    });
    assert_eq!(world.seconds(6, 0.0), "iiiiii");
    // A broadcast would still be on time, at twice the bytes.
    assert_eq!(world.seconds(6, 0.3), "LLLLLL");
}

#[test]
fn a_link_that_keeps_relapsing_is_tried_less_and_less() {
    let (mut world, mut moves, mut before) = (World::border(LINE), 0, String::new());
    for second in 0..3_600 {
        let nets = world.second(if second % 30 < 10 { 0.3 } else { 0.0 }, [0, 0]);
        moves += u32::from(nets != std::mem::replace(&mut before, nets.clone()));
    }
    assert!(moves < 30, "{moves}");
}

#[test]
fn a_path_keeps_its_net_when_another_comes_and_goes() {
    let mut world = World::border(LINE);
    assert_eq!(world.seconds(6, 0.3), "LLiLLi");
    assert_eq!(world.line_only_after(1_000), "LLLLLL");
    assert_eq!(world.seconds(1, 0.3), "LLLLLL");
    assert_eq!(world.seconds(6, 0.3), "LLiLLi");
}

#[test]
fn a_full_line_keeps_the_tracks_that_need_it_and_takes_audio() {
    let mut world = World::border(LINE);
    world.seconds(6, 0.0);
    world.second(0.0, [0, 190]);
    assert_eq!(world.second(0.3, [0, 190]), "iiiLLi");
    assert_eq!(world.second(0.3, [0, 100]), "LLiLLi");
    for _ in 0..20 {
        assert_eq!(world.second(0.3, [0, 190]), "LLiLLi");
    }
}

#[test]
fn a_budget_moves_broadcasts_first_and_audio_last_but_cuts_nothing_off() {
    let dearer_with_fec = Tariff {
        price: Some(160_000),
        ..LINE
    };
    let mut world = World::border(dearer_with_fec);
    assert_eq!(world.seconds(6, 0.15), "LLLLLL");
    for (over_budget, nets) in [(1, "LLiLLL"), (2, "LiiLLL"), (3, "iiiLLL"), (4, "iiiiii")] {
        world.set_tariffs(Tariff {
            over_budget,
            ..dearer_with_fec
        });
        assert_eq!(world.nets(), nets, "{over_budget}");
    }
    assert_eq!(world.line_only_after(1_000), "LLLLLL");
}

#[test]
fn a_committed_rate_is_filled_by_precedence() {
    let mut world = World::border(Tariff {
        committed_bps: 30_000_000,
        ..LINE
    });
    assert_eq!(world.seconds(6, 0.0), "LLLLLL");
    let (mut nets, mut moves) = (world.nets(), 0);
    let mut run = |video_mbps: u32, seconds: u32| {
        for _ in 0..seconds {
            let of = |net| {
                nets.chars()
                    .zip([video_mbps; 3].into_iter().chain([1; 3]))
                    .filter(|it| it.0 == net)
                    .map(|it| it.1)
                    .sum()
            };
            let after = world.second(0.0, [of('i'), of('L')]);
            moves += u32::from(after != std::mem::replace(&mut nets, after.clone()));
        }
        (nets.clone(), moves)
    };
    assert_eq!(run(20, 1_800), ("LiiLLL".to_owned(), 2));
    assert_eq!(run(5, 60), ("LLLLLL".to_owned(), 4));
}

#[test]
fn one_relay_of_a_region_joins_the_branch_of_the_other() {
    let mut world = World::new("a1 a2 b");
    world
        .report("a1: a2 1, b 70")
        .report("a2: a1 1, b 70")
        .report("b: a1 70, a2 70");
    world.set_tariffs(LINE);
    let branches = |world: &World, at: &str| {
        let table = world
            .router
            .table(&node(at))
            .unwrap()
            .into_owned()
            .into_routes(Default::default());
        table
            .branches(0, Media::Video, &node("b"))
            .map(|it| it.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        [world.paths("a1", "b"), world.paths("a2", "b")],
        ["b | a2 b", "b | a1 b"]
    );
    assert_eq!(
        [branches(&world, "a1"), branches(&world, "a2")],
        [vec![], vec!["a1"]]
    );
    world.set(|it| _ = it.nodes.insert(node("a1"), NodeOverride::Draining));
    assert_eq!(
        [branches(&world, "a1"), branches(&world, "a2")],
        [vec!["a2"], vec![]]
    );
}

#[test]
fn an_explanation_has_the_quality_and_cost_of_each_net() {
    let mut world = World::border(LINE);
    world.seconds(6, 0.02);
    let forecasts = world.router.explain(&node("a"), &node("b"), &[]).forecasts;
    let shown = |it: &longspan_api::PathForecast| {
        let (net, why) = (
            it.nets.get("b").map_or("internet", |it| it),
            it.not_taken.as_deref().unwrap_or("used"),
        );
        format!(
            "{} {net} {:.2} {}: {why}",
            it.media,
            it.cost_per_hour,
            it.on_time >= it.required_on_time
        )
    };
    assert_eq!(
        forecasts.iter().map(shown).collect::<Vec<_>>(),
        [
            "video internet 0.18 true: used",
            "video line 1.08 true: more expensive",
            "audio line 0.04 true: used",
            "audio internet 0.01 false: too many late frames",
        ]
    );
}

#[test]
fn a_large_backbone_finds_its_cheapest_paths_over_several_computations() {
    let names: Vec<String> = (0..48)
        .map(|n| format!("{}{n}", char::from(b'a' + n % 12)))
        .collect();
    let mut world = World::new(&names.join(" "));
    for (to, name) in names.iter().enumerate() {
        let others = names.iter().enumerate().filter(|(from, _)| *from != to);
        // Detours over other regions are often faster.
        let links: Vec<_> = others
            .map(|(from, it)| format!("{it} {}", 1 + from * to % 97))
            .collect();
        world.report(&format!("{name}: {}", links.join(", ")));
    }
    world.set_tariffs(LINE);
    let mut rounds = 0;
    while world.router.due().is_some() {
        world.wait(1_000).compute();
        rounds += 1;
    }
    assert!((1..100).contains(&rounds), "{rounds}");
    for (from, table) in world.router.tables() {
        for paths in table.paths.values() {
            let regions: Vec<_> = [from]
                .into_iter()
                .chain(paths[0].hops.iter().map(|it| &it.node))
                .map(|it| &it[..1])
                .collect();
            assert!(
                regions.windows(2).filter(|it| it[0] != it[1]).count() <= 1,
                "{from}: {paths:?}"
            );
        }
    }
}
