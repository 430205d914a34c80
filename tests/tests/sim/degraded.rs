//! Lessons over links that are degraded but not down. The example `degraded` of `lab/sim` plays many more seeds.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use longspan_relay::quic::transport::Transport;
use longspan_sim::{
    degraded::{AIMS, Fault, Kind, Outcome, Scenario, Share, play},
    quic::Quic,
};

const AUDIO: usize = 0;
const VIDEO: usize = 1;

fn small(kind: Kind, seed: u64) -> Outcome {
    let quic = Quic::new(Instant::now(), &Transport::default());
    play(&Scenario::small(kind, seed), &quic)
}

/// The share that was on time in these seconds after the fault began.
fn on_time(outcome: &Outcome, media: usize, seconds: Range<usize>) -> f64 {
    let mut sum = Share::default();
    (outcome.seconds[seconds].iter()).for_each(|shares| sum += shares[media]);
    assert!(sum.frames > 0);
    sum.ratio()
}

#[test]
fn lessons_outlast_a_small_mtu_a_blocked_port_pair_and_a_short_outage() {
    for (kind, seed) in [
        (Kind::LargePackets, 0),
        (Kind::PortPair, 10),
        (Kind::Outages, 5),
    ] {
        let outcome = small(kind, seed);
        for (share, aim) in outcome.shares.into_iter().zip(AIMS) {
            assert!(
                share.frames > 0 && share.ratio() >= aim,
                "{kind:?}: {outcome:?}"
            );
        }
    }
}

#[test]
fn a_policed_port_pair_is_left() {
    let outcome = small(Kind::PortPair, 1);
    assert!(
        on_time(&outcome, VIDEO, 5..12) >= AIMS[VIDEO],
        "{outcome:?}"
    );
}

#[test]
fn audio_passes_video_on_a_narrowed_link_and_video_returns() {
    let outcome = small(Kind::Narrow, 3);
    assert!(on_time(&outcome, VIDEO, 3..12) < 0.2, "{outcome:?}");
    assert!(
        on_time(&outcome, AUDIO, 3..18) >= AIMS[AUDIO],
        "{outcome:?}"
    );
    assert!(
        on_time(&outcome, VIDEO, 16..18) >= AIMS[VIDEO],
        "{outcome:?}"
    );
    // What edges report as the service level.
    for media in [AUDIO, VIDEO] {
        // They also have the last second, which is on time.
        let error = outcome.measured[media] - (18.0 * on_time(&outcome, media, 0..18) + 1.0) / 19.0;
        assert!(error.abs() < 0.03, "{outcome:?}");
    }
}

#[test]
fn lessons_keep_their_share_beside_two_uploads() {
    let outcome = small(Kind::Uploads, 4);
    for media in [AUDIO, VIDEO] {
        assert!(
            on_time(&outcome, media, 6..12) >= AIMS[media],
            "{outcome:?}"
        );
    }
}

#[test]
fn links_that_share_a_narrow_uplink_leave_room_for_audio() {
    let outcome = small(Kind::Uplink, 6);
    assert!(on_time(&outcome, AUDIO, 3..12) > 0.9, "{outcome:?}");
    assert!(
        on_time(&outcome, VIDEO, 17..18) >= AIMS[VIDEO],
        "{outcome:?}"
    );
}

#[test]
fn video_returns_after_two_lossy_links_were_narrow_together() {
    let ms = Duration::from_millis;
    for seed in 0..2 {
        let scenario = Scenario {
            lessons: [1_450_000, 700_000, 700_000].repeat(3),
            rtt: ms(200),
            detour: Some(ms(380)),
            has_third_site: true,
            queue: ms(100),
            loss: 0.05,
            burst: 1.05,
            phases: vec![
                (vec![], ms(0)),
                (vec![Fault::Narrow(2_000_000)], ms(3_000)),
                (vec![], ms(11_000)),
            ],
            ..Scenario::small(Kind::Narrow, seed)
        };
        let outcome = play(&scenario, &Quic::new(Instant::now(), &Transport::default()));
        assert!(
            on_time(&outcome, VIDEO, 1..3) < 0.5 && on_time(&outcome, VIDEO, 11..13) > 0.85,
            "{outcome:?}"
        );
    }
}

#[test]
fn a_seed_repeats_a_run_of_the_quic_library() {
    assert_eq!(small(Kind::Ecmp, 2), small(Kind::Ecmp, 2));
}
