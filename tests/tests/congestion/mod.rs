//! Congestion controllers against one another over the simulator's `Pair`, in virtual time.
//!
//! * `load`: lessons, or as much as goes.
//! * `link`: lessons through the forwarding core and FEC; `narrow`: on links that have little room for them.
//!
//! Everything random comes from a seed.

mod link;
mod load;
mod narrow;

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use longspan_lab::wan::{Jitter, Loss, Profile, Rate};
use longspan_proto::wire::Priority;
use longspan_relay::quic::transport::{Controller, Transport};
use longspan_sim::quic::{Pair, Quic};

use load::{Bulk, Kind, Lessons};

const ONE_WAY: Duration = Duration::from_millis(100);
/// The target: p99 at most one way and this.
const ALLOWED: Duration = Duration::from_millis(100 + 250);

/// `SIM_SEED` instead of 1: for other losses and jitter.
fn seed() -> u64 {
    let told = std::env::var("SIM_SEED").ok();
    told.and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

/// So many seeds from [`seed`] on, or `SIM_SEEDS`.
fn seeds(count: u64) -> Range<u64> {
    let told = std::env::var("SIM_SEEDS").ok();
    seed()..seed() + told.and_then(|it| it.parse().ok()).unwrap_or(count)
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn pair(controller: Controller, one_way: Duration, profile: &Profile, seed: u64) -> Pair {
    let transport = Transport {
        controller,
        ..Transport::default()
    };
    Pair::new(
        Quic::new(Instant::now(), &transport),
        one_way,
        profile,
        seed,
    )
}

/// `internet` with another bottleneck.
fn bottleneck(mbit: u64) -> Profile {
    Profile {
        rate: Some(Rate {
            bits_per_s: mbit * 1_000_000,
            queue: Duration::from_millis(100),
        }),
        ..Profile::internet()
    }
}

#[test]
fn ten_lessons_never_fall_behind_where_cubic_does() {
    let late = |controller| {
        let mut net = pair(controller, ONE_WAY, &Profile::internet(), seed());
        let mut lessons = Lessons::new(10);
        let from = net.now;
        lessons.run(&mut net, secs(15));
        let whole = lessons.finish(&mut net, secs(5));
        let share = lessons.later_than(ALLOWED, from, net.now);
        for kind in [Kind::Audio, Kind::Key, Kind::Delta] {
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(|q| lessons.quantile(kind, q));
            println!("{controller:?} {kind:?} {p50:?} {p99:?} {max:?}");
        }
        println!("{controller:?}: {:.3} late, {:?}", share, net.counts[0]);
        (whole, share)
    };
    let (whole, share) = late(Controller::Ours);
    assert!(whole && share <= 0.01, "{share} of the frames are late");
    let (_, share) = late(Controller::Cubic);
    assert!(share > 0.2, "Cubic has become good enough: {share} late");
}

#[test]
fn a_neighbour_acknowledges_several_packets_at_once() {
    let mut net = pair(Controller::Ours, ONE_WAY, &Profile::internet(), seed());
    let mut lessons = Lessons::new(10);
    lessons.run(&mut net, secs(3));
    let (sent, answers) = (net.counts[0].packets, net.counts[1].packets);
    println!("{answers} answers to {sent} packets");
    assert!(answers * 3 < sent, "{answers} answers to {sent} packets");
}

#[test]
fn sound_alone_is_acknowledged_less_often_on_a_long_link_and_keeps_its_window() {
    let answers = |one_way| {
        let mut net = pair(Controller::Ours, one_way, &Profile::clean(), seed());
        for n in 0..500 {
            let frame = load::frame(n, Priority::Realtime);
            net.sender().add(load::lane(0), 160, frame);
            load::write(net.sender());
            net.run(Duration::from_millis(20));
        }
        let window = net.sender().connection.congestion_state().window();
        assert!(
            window as f64 > 25e6 * 2.0 * one_way.as_secs_f64(),
            "{window}"
        );
        net.counts[1].packets
    };
    let [near, far] = [Duration::from_millis(1), ONE_WAY].map(answers);
    println!("{near} answers nearby, {far} far away");
    assert!(far * 10 < near * 6, "{near} nearby, {far} far away");
}

#[test]
fn what_a_link_lacks_is_found_without_filling_its_queue() {
    for mbit in [100, 20] {
        let mut net = pair(Controller::Ours, ONE_WAY, &bottleneck(mbit), seed());
        let mut bulk = Bulk::default();
        bulk.run(&mut net, secs(5));
        let before = net.counts[0];
        let goodput = bulk.run(&mut net, secs(15))[0];
        let counts = net.counts[0].since(before);
        println!(
            "{mbit}: {goodput:.1}, dropped {:.4}, {:.1} ms waited",
            counts.dropped_share(),
            counts.mean_wait_ms()
        );
        let share = goodput / mbit as f64;
        assert!((0.75..=1.0).contains(&share), "{goodput} of {mbit} Mbit/s");
        assert!(counts.dropped_share() < 0.005, "{counts:?}");
        assert!(counts.mean_wait_ms() < 40.0, "{counts:?}");
    }
}

#[test]
fn a_link_that_is_said_to_carry_less_is_given_less_from_then_on() {
    let mut net = pair(Controller::Ours, ONE_WAY, &Profile::internet(), seed());
    let mut bulk = Bulk::default();
    let before = bulk.run(&mut net, secs(5))[0];
    net.sender()
        .flow()
        .with(|sender| sender.set_bound(20_000_000, true));
    bulk.run(&mut net, secs(2));
    let after = bulk.run(&mut net, secs(10))[0];
    println!("{before:.1}, then {after:.1} Mbit/s");
    assert!(before > 50.0, "{before}");
    assert!((15.0..=20.0).contains(&after), "{after}");
}

#[test]
fn two_connections_come_to_share_a_link() {
    for mbit in [100, 20] {
        let mut net = pair(Controller::Ours, ONE_WAY, &bottleneck(mbit), seed());
        let mut bulk = Bulk::default();
        bulk.run(&mut net, secs(5));
        // The second finds the link taken.
        net.connect();
        bulk.run(&mut net, secs(15));
        let before = net.counts[0];
        let shares = bulk.run(&mut net, secs(20));
        let counts = net.counts[0].since(before);
        println!(
            "{mbit}: {shares:.1?} {:.4} {:.1} ms",
            counts.dropped_share(),
            counts.mean_wait_ms()
        );
        let (a, b) = (shares[0].min(shares[1]), shares[0].max(shares[1]));
        assert!(b / a < 2.5, "{shares:?}");
        assert!(a + b > 0.75 * mbit as f64, "{shares:?}");
        assert!(counts.dropped_share() < 0.03, "{counts:?}");
    }
}

/// So many lessons through 10 s of brownout: the share of packets that the queue drops meanwhile, the share of frames
/// later than 2 s during it, and the share that is late from 3 s after it.
fn brownout(count: u64, seed: u64) -> [f64; 3] {
    let mut net = pair(Controller::Ours, ONE_WAY, &Profile::internet(), seed);
    let mut lessons = Lessons::new(count);
    // A node tells its links the bitrate of their tracks.
    net.sender()
        .flow()
        .with(|sender| sender.set_demand(count * 2_500_000, false));
    lessons.run(&mut net, secs(5));
    // 80 ms more each way, 15 % loss, 20 Mbit/s: with repeats 5 lessons ask for 14.7.
    net.change(ONE_WAY, &Profile::brownout());
    let (began, before) = (net.now, net.counts[0]);
    lessons.run(&mut net, secs(10));
    let counts = net.counts[0].since(before);
    let healed = net.now;
    net.change(ONE_WAY, &Profile::internet());
    lessons.run(&mut net, secs(5));
    lessons.finish(&mut net, secs(5));
    let during = lessons.later_than(secs(2), began, healed);
    let after = lessons.later_than(ALLOWED, healed + secs(3), net.now);
    let figures = [counts.dropped_share(), during, after];
    println!("{count} lessons, seed {seed}: {figures:.3?}");
    figures
}

#[test]
fn a_brownout_costs_what_it_takes_and_no_more() {
    // A single retransmission that is lost again makes 1 % of a run's last frames late, so the bounds are for the mean.
    let runs = Vec::from_iter(seeds(16).map(|seed| brownout(5, seed)));
    let [dropped, during, after] =
        [0, 1, 2].map(|at| runs.iter().map(|run| run[at]).sum::<f64>() / runs.len() as f64);
    assert!(dropped < 0.02, "{dropped} dropped");
    assert!(during < 0.10, "{during} later than 2 s");
    assert!(after <= 0.01, "{after} late after it healed");
    // Of 25 Mbit/s with repeats 29.4 are asked for; what the link does not carry waits at the
    // sender, where it can be chosen.
    let [dropped, ..] = brownout(10, seed());
    assert!(dropped < 0.15, "{dropped} dropped");
}

#[test]
fn a_longer_route_is_not_taken_for_a_queue() {
    // Packet loss would make frames late by itself.
    let lossless = Profile {
        loss: Loss::None,
        ..Profile::internet()
    };
    let mut net = pair(Controller::Ours, ONE_WAY, &lossless, seed());
    let mut lessons = Lessons::new(10);
    lessons.run(&mut net, secs(5));
    net.change(ONE_WAY + Duration::from_millis(40), &lossless);
    let changed = net.now;
    lessons.run(&mut net, secs(8));
    assert!(lessons.finish(&mut net, secs(5)), "frames are missing");
    let longer = ALLOWED * 140 / 100;
    let at_first = lessons.later_than(
        longer + Duration::from_millis(300),
        changed,
        changed + secs(2),
    );
    let later = lessons.later_than(longer, changed + secs(2), net.now);
    println!("{at_first} {later}");
    assert_eq!((at_first, later), (0.0, 0.0));
}

/// A lesson runs, then nineteen more begin while all cores are busy: packets wait for them as in a queue.
#[test]
fn a_busy_moment_is_not_taken_for_a_slow_link() {
    let busy = Duration::from_millis(30);
    let mut net = pair(Controller::Ours, ONE_WAY, &Profile::clean(), seed());
    let mut lessons = Lessons::new(1);
    lessons.run(&mut net, secs(3));
    let began = net.now;
    lessons.begin(began, 19);
    net.change(ONE_WAY + busy, &Profile::clean());
    lessons.run(&mut net, Duration::from_millis(700));
    net.change(ONE_WAY, &Profile::clean());
    lessons.run(&mut net, secs(6));
    let late = |from: Duration| {
        let bound = ONE_WAY + Duration::from_millis(100);
        lessons.later_than(bound, began + from, net.now)
    };
    let (all, after) = (late(Duration::ZERO), late(secs(2)));
    println!("{all:.3} late, {after:.3} from 2 s on");
    assert!(all < 0.1 && after < 0.005, "{all} {after}");
}

/// An edge beside its relay, all cores busy: acknowledgements take 20 ms, timers go off 3 ms late.
#[test]
fn a_short_link_carries_its_lessons_between_busy_machines() {
    let short = Duration::from_micros(100);
    let mut net = pair(Controller::Ours, short, &Profile::clean(), seed());
    let mut lessons = Lessons::new(20);
    lessons.run(&mut net, secs(1));
    let (began, busy) = (net.now, Duration::from_millis(10));
    net.timer_delay = Duration::from_millis(3);
    net.change(busy, &Profile::clean());
    lessons.run(&mut net, secs(6));
    let late = lessons.later_than(busy + Duration::from_millis(50), began, net.now);
    println!("{late:.3} late");
    assert!(late < 0.001, "{late}");
}

/// The share of late frames when ten lessons begin on a link with heavy loss that is not congestion. All have to arrive
/// within `patience` after the last one.
fn late_under_heavy_loss(seed: u64, patience: Duration) -> f64 {
    let lossy = Profile {
        jitter: Jitter::Exponential { share_of_rtt: 0.02 },
        loss: Loss::GilbertElliott {
            mean: 0.15,
            burst: 4.0,
        },
        ..Profile::internet()
    };
    let mut net = pair(Controller::Ours, ONE_WAY, &lossy, seed);
    let mut lessons = Lessons::new(10);
    let from = net.now;
    lessons.run(&mut net, secs(10));
    assert!(lessons.finish(&mut net, patience), "frames are missing");
    // Two repairs, each a round trip and a little.
    let late = lessons.later_than(ALLOWED + Duration::from_millis(450), from, net.now);
    println!("{late} {:?}", net.counts[0]);
    late
}

#[test]
fn heavy_loss_that_is_not_congestion_takes_nothing_away() {
    let late = late_under_heavy_loss(seed(), secs(5));
    assert!(late < 0.05, "{late}");
}

/// An early search holds back a second or so of the lessons. A false bottleneck lasts much longer.
#[test]
fn a_lucky_test_on_a_lossy_link_finds_no_bottleneck() {
    for seed in seed()..seed() + 24 {
        // A burst of loss at the very end takes QUIC's probes, whose pauses double.
        let late = late_under_heavy_loss(seed, secs(60));
        assert!(late < 0.2, "seed {seed}: {late}");
    }
}

/// Why the library's controllers are not taken (docs/decisions/congestion.md): loss-based ones
/// take every burst of loss for a full link, and BBR fills a queue with far more than the link
/// carries. Fails when the library has become good enough.
#[test]
fn none_of_the_librarys_controllers_is_both_fast_and_careful() {
    let bulk = |controller| {
        let mut net = pair(controller, ONE_WAY, &bottleneck(100), seed());
        let mut bulk = Bulk::default();
        bulk.run(&mut net, secs(3));
        let before = net.counts[0];
        let goodput = bulk.run(&mut net, secs(6))[0];
        let dropped = net.counts[0].since(before).dropped_share();
        println!("{controller:?} at 100 Mbit/s: {goodput:.1} Mbit/s, {dropped:.4} dropped");
        (goodput, dropped)
    };
    let (cubic, _) = bulk(Controller::Cubic);
    assert!(cubic < 40.0, "Cubic: {cubic} of 100 Mbit/s");
    let (_, bbr) = bulk(Controller::Bbr);
    assert!(bbr > 0.2, "BBR: {bbr} dropped");
}

#[test]
fn a_seed_repeats_a_run() {
    let run = || {
        let mut net = pair(Controller::Ours, ONE_WAY, &Profile::internet(), 7);
        let mut lessons = Lessons::new(2);
        lessons.run(&mut net, secs(2));
        (
            net.counts[0].packets,
            net.counts[0].lost,
            lessons.quantile(Kind::Delta, 1.0),
        )
    };
    assert_eq!(run(), run());
}
