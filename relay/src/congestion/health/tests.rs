use super::*;

fn at(seconds: u64) -> Time {
    Time::from_micros(seconds * 1_000_000)
}

/// A link that carried 3 Mbit/s until its tracks left, and is then found to carry 1 Mbit/s.
fn failed(is_policer: bool) -> (Health, Observed) {
    let (mut health, mut seen) = (Health::default(), Observed::default());
    seen.demand = 3_000_000;
    assert_eq!(health.update(at(1), &seen), (LinkStatus::default(), None));
    seen.demand = 0;
    seen.estimate.capacity = Some(1_000_000);
    seen.estimate.is_policer = is_policer;
    health.update(at(3), &seen);
    (health, seen)
}

#[test]
fn a_failed_link_is_avoided_until_it_has_carried_its_load_in_padding() {
    let (mut health, mut seen) = failed(true);
    let (status, proof) = health.update(at(3_600), &seen);
    assert_eq!((status.condition, proof), (LinkCondition::Policed, None));

    seen.estimate = Estimate::default();
    let proofs: Vec<_> = (3_601..3_700)
        .filter_map(|second| {
            let (status, proof) = health.update(
                at(second),
                &Observed {
                    estimate: Estimate {
                        is_policer: true,
                        ..seen.estimate
                    },
                    ..seen
                },
            );
            assert_eq!(status.condition, LinkCondition::Policed);
            proof.map(|proof| (second - 3_601, proof.rate, proof.duration.as_secs()))
        })
        .collect();
    let expected = [(0, 2), (10, 4), (30, 8), (70, 16)].map(|(at, time)| (at, 3_750_000, time));
    assert_eq!(proofs, expected);

    seen.estimate.proofs = 1;
    assert_eq!(health.update(at(3_700), &seen).0, LinkStatus::default());
}

#[test]
fn a_narrow_link_is_congested_for_a_while_and_keeps_its_limit() {
    let (mut health, seen) = failed(false);
    assert_eq!(
        health.update(at(600), &seen).0.condition,
        LinkCondition::Congested
    );
    let (status, _) = health.update(at(610), &seen);
    assert_eq!(
        (status.condition, status.limit),
        (LinkCondition::Ok, 930_000)
    );
}

#[test]
fn tcp_replaces_udp_only_after_it_has_carried_more() {
    for (is_policer, first_test) in [(true, 4), (false, 33)] {
        let (mut health, mut seen) = failed(is_policer);
        seen.fallback = Some(Estimate::default());
        let tested = (4..60).find_map(|second| {
            let (status, proof) = health.update(at(second), &seen);
            assert!(!status.uses_fallback);
            proof.map(|proof| (second, proof.is_of_fallback, proof.rate))
        });
        assert_eq!(tested, Some((first_test, true, 3_000_000)));

        seen.fallback = Some(Estimate {
            proofs: 1,
            ..Estimate::default()
        });
        let (status, _) = health.update(at(7_200), &seen);
        assert!(status.uses_fallback && status.condition == LinkCondition::Policed);
        seen.fallback = None;
        assert!(!health.update(at(7_201), &seen).0.uses_fallback);
    }
}

#[test]
fn loss_is_that_of_the_last_minute_and_one_burst_is_not_lossy() {
    let (mut health, mut seen) = (Health::default(), Observed::default());
    let mut run = |seconds: std::ops::Range<u64>, lost: &dyn Fn(u64) -> f64| {
        let statuses = seconds.map(|second| {
            seen.probes.packets += 1.0;
            seen.probes.lost += lost(second);
            seen.probes.gaps += lost(second).min(1.0);
            health.update(at(second), &seen).0
        });
        let last = statuses.last().expect("a second");
        (last.condition, last.loss_ppm / 10_000)
    };
    assert_eq!(
        run(0..121, &|s| f64::from(s % 10 == 5)),
        (LinkCondition::Lossy, 10)
    );
    assert_eq!(run(121..183, &|_| 0.0), (LinkCondition::Ok, 0));
    assert_eq!(
        run(183..201, &|s| 3.0 * f64::from(s == 190)),
        (LinkCondition::Ok, 5)
    );
}
