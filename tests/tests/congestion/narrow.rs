//! Links that are narrow, policed, lossy or reordering, with nothing configured. `SIM_SEEDS=N` runs each case on N seeds;
//! `--nocapture` prints the figures.

use std::time::Duration;

use longspan_lab::wan::{Jitter, Loss, Profile, Rate};
use longspan_proto::{
    time::Time,
    wire::{LinkCondition, Priority},
};

use super::{link::Link, secs, seeds};

const RTT: Duration = Duration::from_millis(100);
const DEADLINE: Duration = Duration::from_millis(400);

fn narrow(mbit: u64, queue_ms: u64, loss: f64) -> Profile {
    Profile {
        jitter: Jitter::Exponential { share_of_rtt: 0.01 },
        loss: match loss > 0.0 {
            true => Loss::GilbertElliott {
                mean: loss,
                burst: 4.0,
            },
            false => Loss::None,
        },
        rate: Some(Rate {
            bits_per_s: mbit * 1_000_000,
            queue: Duration::from_millis(queue_ms),
        }),
        ..Profile::default()
    }
}

/// Of the frames that were published in some time.
#[derive(Debug, Clone, Copy)]
struct Figures {
    /// The shares that arrived within the deadline.
    video: f64,
    audio: f64,
    /// The share of key frames that arrived at all.
    keys: f64,
    /// Bytes on the wire, and bytes of FEC, as multiples of their payload.
    bytes: f64,
    fec: f64,
}

fn measure(link: &mut Link, time: Duration) -> Figures {
    let counters = |link: &Link| {
        [
            link.net.counts[0].bytes,
            link.repair[0].stats().repair_bytes,
        ]
    };
    let (begin, before) = (link.net.now, counters(link));
    link.run(time);
    let (end, after) = (link.net.now, counters(link));
    link.run(secs(1));
    let frames = || {
        link.frames
            .iter()
            .filter(|it| (begin..end).contains(&it.at))
    };
    let share = |class: &dyn Fn(Priority) -> bool, within: Duration| {
        let of_class = || frames().filter(|it| class(it.priority));
        let on_time =
            of_class().filter(|it| it.arrived.is_some_and(|at: Time| at <= it.at + within));
        on_time.count() as f64 / of_class().count() as f64
    };
    let payload: f64 = frames().map(|it| it.bytes as f64).sum();
    Figures {
        video: share(&|it| it >= Priority::VideoKey, DEADLINE),
        audio: share(&|it| it == Priority::Realtime, DEADLINE),
        keys: share(&|it| it == Priority::VideoKey, time),
        bytes: (after[0] - before[0]) as f64 / payload,
        fec: (after[1] - before[1]) as f64 / payload,
    }
}

/// So many lessons that have run for 5 s.
fn warmed_up(rtt: Duration, profile: &Profile, lessons: u32, uses_fec: bool, seed: u64) -> Link {
    let mut link = Link::new(rtt, profile, uses_fec, seed);
    link.begin(lessons);
    link.run(secs(5));
    link
}

fn is_near(estimate: u64, mbit: u64) -> bool {
    (0.85..=1.15).contains(&(estimate as f64 / 1e6 / mbit as f64))
}

#[test]
fn a_lesson_fits_a_narrow_link_whatever_its_queue() {
    for seed in seeds(1) {
        for (mbit, queue_ms) in [
            (5, 10),
            (5, 100),
            (5, 1_000),
            (10, 10),
            (20, 10),
            (20, 1_000),
        ] {
            let mut link = warmed_up(RTT, &narrow(mbit, queue_ms, 0.0), 1, true, seed);
            let figures = measure(&mut link, secs(14));
            println!(
                "narrow {mbit} Mbit/s {queue_ms} ms, seed {seed}: {figures:.3?} {:?}",
                link.status
            );
            assert!(figures.video >= 0.99 && figures.bytes <= 1.2, "{figures:?}");
            assert_eq!(link.status.condition, LinkCondition::Ok);
        }
    }
}

#[test]
fn twice_the_capacity_is_noticed_and_costs_only_video_between_key_frames() {
    for seed in seeds(10) {
        for queue_ms in [10, 1_000] {
            let mut link = warmed_up(RTT, &narrow(20, queue_ms, 0.0), 15, true, seed);
            let status = link.status;
            let figures = measure(&mut link, secs(6));
            println!("overload {queue_ms} ms, seed {seed}: {figures:.3?} {status:?}");
            assert!(is_near(status.estimate, 20), "{status:?}");
            assert_eq!(link.status.condition, LinkCondition::Congested);
            assert!(figures.audio >= 0.999 && figures.keys == 1.0, "{figures:?}");
        }
    }
}

#[test]
fn random_loss_on_a_narrow_link_gets_fec_within_the_capacity() {
    for seed in seeds(1) {
        for lessons in [3, 15] {
            let mut link = warmed_up(RTT, &narrow(20, 100, 0.1), lessons, true, seed);
            let before = link.net.counts[0];
            let figures = measure(&mut link, secs(6));
            let dropped = link.net.counts[0].since(before).dropped_share();
            println!(
                "lossy {lessons} lessons, seed {seed}: {figures:.3?}, {dropped:.3} dropped, {:?}",
                link.status
            );
            assert!(
                figures.fec > 0.01 && dropped < 0.03,
                "{figures:?} {dropped}"
            );
            assert!(figures.audio >= 0.99, "{figures:?}");
            assert!(
                lessons == 3 || is_near(link.status.estimate, 20),
                "{:?}",
                link.status
            );
        }
    }
}

#[test]
fn fec_makes_no_link_worse() {
    let cases = [
        (5, 10, 0.0, 100),
        (5, 10, 0.02, 100),
        (5, 100, 0.1, 200),
        (4, 50, 0.05, 200),
        (200, 100, 0.15, 200),
    ];
    for (mbit, queue_ms, loss, rtt_ms) in cases {
        let [with, without] = [true, false].map(|uses_fec| {
            let (rtt, profile) = (Duration::from_millis(rtt_ms), narrow(mbit, queue_ms, loss));
            let all = seeds(1)
                .map(|seed| measure(&mut warmed_up(rtt, &profile, 1, uses_fec, seed), secs(14)));
            let all: Vec<Figures> = all.collect();
            let mean = |of: fn(&Figures) -> f64| all.iter().map(of).sum::<f64>() / all.len() as f64;
            [
                mean(|it| it.video),
                mean(|it| it.audio),
                mean(|it| it.bytes),
            ]
        });
        println!(
            "FEC {mbit} Mbit/s {queue_ms} ms {loss} {rtt_ms} ms: {with:.3?}, without {without:.3?}"
        );
        assert!(with[0] >= without[0] - 0.01 && with[1] >= without[1] - 0.01);
    }
}

#[test]
fn a_policed_link_is_noticed_and_cleared_by_padding_alone() {
    for seed in seeds(1) {
        for burst in [6e3, 100e3] {
            let mut link = warmed_up(RTT, &Profile::clean(), 1, true, seed);
            link.net.police(Some((1e6, burst)));
            let began = link.net.now;
            while !link.status.condition.is_overloaded() && link.net.now < began + secs(10) {
                link.run(Duration::from_millis(100));
            }
            let took = link.net.now.saturating_since(began);
            println!(
                "policed, burst {burst}, seed {seed}: {took:?} {:?}",
                link.status
            );
            assert!(took <= secs(3), "{took:?}");

            link.end();
            for _ in 0..60 {
                link.run(secs(1));
                assert!(link.status.condition.is_overloaded(), "{:?}", link.status);
            }
            assert_eq!(link.status.condition, LinkCondition::Policed);
            link.net.police(None);
            link.run(secs(100));
            assert_eq!(
                (link.status.condition, link.status.estimate),
                (LinkCondition::Ok, 0)
            );
        }
    }
}

#[test]
fn reordering_is_not_loss() {
    for seed in seeds(1) {
        for (share, most_bytes) in [(0.1, 1.25), (0.3, 1.5)] {
            let profile = Profile {
                jitter: Jitter::Uniform { share },
                reorder: true,
                ..Profile::default()
            };
            let mut link = warmed_up(RTT, &profile, 1, true, seed);
            let figures = measure(&mut link, secs(30));
            println!(
                "reordered by ±{share}, seed {seed}: {figures:.3?} {:?}",
                link.status
            );
            assert!(
                figures.video == 1.0 && figures.bytes <= most_bytes,
                "{figures:?}"
            );
            assert_eq!(link.status.condition, LinkCondition::Ok);
        }
    }
}
