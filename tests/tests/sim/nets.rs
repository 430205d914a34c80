//! Two relays with a link on each of three nets. `SIM_SEEDS=N` cuts N times; `--nocapture` prints the gaps.

use std::time::Duration;

use longspan_lab::wan::Profile;
use longspan_proto::ids::Net;
use longspan_sim::{Layout, Setup, Tables, World};

/// Cuts the net in use at some moment of a group. Returns the longest gap at the viewer.
fn gap_after_a_cut(seed: u64) -> Duration {
    let ms = Duration::from_millis;
    let (mut layout, [origin, edge]) = (Layout::plain(2, 2), [2, 3]);
    layout.link(0, origin, [ms(1); 2], Profile::clean());
    layout.link(1, edge, [ms(1); 2], Profile::clean());
    let links = [("internet", 50), ("line", 45), ("second", 60)].map(|(net, delay)| {
        let link = layout.link(0, 1, [ms(delay); 2], Profile::clean());
        layout.links[link].net = Net::new(net).expect("a slug");
        link
    });
    let mut world = World::new(layout, Setup::new(seed, Tables::Static));
    world.run(ms(2_000));
    let stream = world.add_small_stream(origin, ms(20), 50);
    world.publish(stream);
    let viewer = world.view(edge, stream, 0);
    world.run(ms(5_000 + seed * 137 % 1_000));
    let in_use: Vec<usize> = links
        .into_iter()
        .filter(|link| world.bytes(*link)[0] > 0)
        .collect();
    assert_eq!(in_use.len(), 1);

    world.viewers[viewer].seen.longest_gap = Duration::ZERO;
    world.cut(in_use[0], None);
    world.run(ms(5_000));
    let seen = &world.viewers[viewer].seen;
    assert_eq!(
        (world.missing(viewer), seen.dropped.len()),
        (0, 0),
        "seed {seed}"
    );
    assert!(
        seen.last_frame
            .is_some_and(|last| last + ms(100) > world.now),
        "seed {seed}"
    );
    seen.longest_gap
}

#[test]
fn another_net_replaces_the_one_that_is_cut() {
    let seeds = std::env::var("SIM_SEEDS")
        .ok()
        .and_then(|it| it.parse().ok());
    let mut gaps: Vec<Duration> = (0..seeds.unwrap_or(10)).map(gap_after_a_cut).collect();
    gaps.sort();
    let [median, longest] = [gaps.len() / 2, gaps.len() - 1].map(|at| gaps[at]);
    println!("gaps: median {median:?}, longest {longest:?}");
    assert!(longest <= Duration::from_millis(500), "{gaps:?}");
}
