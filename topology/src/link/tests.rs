//! How soon failures of an emulated link are noticed, and how rarely a link that works is taken for a failed one.

mod world;

use std::time::Duration;

use longspan_proto::{ids::BootId, time::Time};

use self::world::{OFFSET, Packet, Profile, World, internet, ms};
use super::{Cause, Event, Input, LinkState, LinkUse, ProbeIntervals, Prober, drift::CostDrift};

fn suspect(event: &Event) -> bool {
    matches!(event, Event::Suspect(_))
}

fn down(event: &Event) -> bool {
    matches!(event, Event::Down(_))
}

fn cause(event: Event) -> Option<Cause> {
    match event {
        Event::Suspect(why) | Event::Down(why) => Some(why.cause),
        Event::Up => None,
    }
}

/// A settled link in use at both ends.
fn active_link(seed: u64, profile: Profile) -> World {
    carrying_link(seed, profile, None)
}

/// The same with a packet so often, and an acknowledgement for every second one.
fn carrying_link(seed: u64, profile: Profile, media: Option<Duration>) -> World {
    let mut world = World::new(seed, profile);
    world.media = [media.map(|every| every * 2), media];
    world.set_use([LinkUse::Active; 2]);
    world.run(Duration::from_secs(10));
    world.settle();
    world
}

/// Hours of virtual time over which the rates are measured; `LINK_HOURS` sets more.
fn hours() -> u64 {
    let asked = std::env::var("LINK_HOURS").ok();
    asked.and_then(|s| s.parse().ok()).unwrap_or(1)
}

/// How often both ends suspected the link and declared it down within [`hours`].
fn false_alarms(profile: Profile, uses: [LinkUse; 2], media: Option<Duration>) -> (usize, usize) {
    let (mut suspects, mut downs) = (0, 0);
    for seed in 0..hours() {
        let mut world = World::new(seed, profile);
        world.set_use(uses);
        world.media[1] = media;
        // Acknowledgements come back for every second packet.
        world.media[0] = media.map(|every| every * 2);
        world.run(Duration::from_secs(3_600));
        suspects += world.count(suspect);
        downs += world.count(down);
    }
    (suspects, downs)
}

#[test]
fn the_loss_of_the_internet_does_not_take_a_link_down() {
    for uses in [
        [LinkUse::Active; 2],
        [LinkUse::Backup; 2],
        [LinkUse::Idle; 2],
    ] {
        let (suspects, downs) = false_alarms(internet(120), uses, None);
        println!("{uses:?}: {suspects} suspicions in {} h", hours());
        // 0.05 a link and hour.
        assert_eq!(downs, 0, "{uses:?}");
    }
}

#[test]
fn a_link_with_media_is_rarely_suspected() {
    // 20 ms of audio and a picture of 2.5 Mbit/s.
    for every in [20, 4] {
        let (suspects, downs) = false_alarms(internet(120), [LinkUse::Active; 2], Some(ms(every)));
        println!(
            "media every {every} ms: {suspects} suspicions in {} h",
            hours()
        );
        assert_eq!(downs, 0);
        // Each costs a round trip of doubled tracks: 130 an hour and end are below 1 % of its
        // bytes.
        assert!(suspects <= 2 * 130 * hours() as usize, "{suspects}");
    }
}

#[test]
fn heavy_loss_does_not_take_a_link_down() {
    let inbound = |loss| Profile {
        rtt_ms: 200,
        loss,
        burst: 4.0,
    };
    for loss in [0.15, 0.4] {
        let (suspects, downs) = false_alarms(inbound(loss), [LinkUse::Active; 2], None);
        println!(
            "{loss}: {suspects} suspicions, {downs} times down in {} h",
            hours()
        );
        assert!(downs as u64 <= hours(), "{downs}");
    }
}

#[test]
fn the_cost_of_an_unchanged_link_rarely_exceeds_the_tables() {
    // A rate of a few an hour needs some hours to measure.
    let hours = hours().max(4);
    for rtt in [40, 120, 350] {
        let mut world = active_link(rtt, internet(rtt));
        world.media[1] = Some(ms(20));
        let (mut drift, mut was_extra, mut times) = (CostDrift::default(), false, 0);
        for look in 0..144_000 * hours {
            let now = world.local(0);
            drift.measured(now, world.ends[0].recent_metrics().as_ref());
            if look % 400 == 0 {
                drift.table_received(now);
            }
            let is_extra = drift.extra_us() > 0;
            times += u32::from(is_extra && !was_extra);
            was_extra = is_extra;
            world.run(ms(25));
        }
        println!("round trip {rtt} ms: {times} times above the table in {hours} h");
        // Each time tracks may move to a slightly worse path and back.
        assert!(u64::from(times) <= 8 * hours, "{rtt} ms: {times}");
    }
}

#[test]
fn a_cut_link_is_suspected_after_two_probes_and_down_soon_after() {
    let media = [None, Some(ms(20)), Some(ms(4))];
    for (rtt, media) in [2, 40, 120, 250]
        .into_iter()
        .flat_map(|rtt| media.map(|it| (rtt, it)))
    {
        let (mut early, mut late) = (Vec::new(), Vec::new());
        for seed in 0..40 {
            let mut world = carrying_link(seed, internet(rtt), media);
            world.run(ms(seed * 7));
            world.settle();
            let cut = world.now;
            world.cut([true, true]);
            world.run(Duration::from_secs(4));
            for end in 0..2 {
                let (at, event) = world.first(end, suspect).unwrap();
                assert_eq!(cause(event), Some(Cause::Silence));
                // Packets in flight at the cut still arrived.
                early.push(at.saturating_since(cut).saturating_sub(ms(rtt / 2)));
                let (at, event) = world.first(end, down).unwrap();
                assert_eq!(cause(event), Some(Cause::Silence));
                late.push(at.saturating_since(cut));
            }
        }
        early.sort();
        late.sort();
        println!(
            "{rtt} ms, media {media:?}: suspected {:?}, down {:?}",
            early.last(),
            late.last()
        );
        // Two probes of 25 ms, 10 ms of slack, the jitter's p95 (6 % of the round trip) and its
        // tail in what came last; eight probes where a burst was lost just before.
        assert!(early[early.len() * 9 / 10] <= ms(65 + rtt / 5), "{early:?}");
        assert!(*early.last().unwrap() <= ms(215 + rtt / 5), "{early:?}");
        assert!(*late.last().unwrap() <= ms(1_300 + 2 * rtt), "{late:?}");
    }
}

/// Cuts an active link briefly and restores it with the round trip `rtt`. Returns how long it
/// stayed suspected afterwards, and the increase of its delay in µs as measured by then.
fn restored(seed: u64, rtt: u64) -> (Duration, i64) {
    let mut world = active_link(seed, internet(120));
    world.media[1] = Some(ms(4));
    world.settle();
    let delay = |world: &World| world.ends[0].recent_metrics().unwrap().raw_delay_us;
    let before = delay(&world);
    world.directions[1].is_cut = true;
    world.run(ms(180));
    world.directions[1].is_cut = false;
    world.profile.rtt_ms = rtt;
    let restored = world.now + ms(rtt / 2);
    world.run(ms(rtt / 2));
    assert_eq!(world.ends[0].state(), LinkState::Suspect);
    while world.ends[0].state() != LinkState::Up {
        world.run(ms(1));
    }
    let took = world.now.saturating_since(restored);
    (took, delay(&world) - before)
}

#[test]
fn a_suspicion_ends_at_once_if_the_link_returns_unchanged() {
    for seed in 0..20 {
        let (took, longer) = restored(seed, 120);
        assert!(took <= ms(60), "{seed}: {took:?}");
        assert!(longer < 10_000, "{seed}: {longer}");
    }
}

#[test]
fn a_suspicion_lasts_until_a_longer_delay_is_measured() {
    for seed in 0..20 {
        let (took, longer) = restored(seed, 280);
        assert!(took <= ms(200), "{seed}: {took:?}");
        assert!(longer > 70_000, "{seed}: {longer}");
    }
}

#[test]
fn a_longer_round_trip_does_not_take_a_link_down() {
    for (before, after) in [(2, 240), (40, 280)] {
        for seed in 0..20 {
            let mut world = active_link(seed, internet(before));
            world.profile.rtt_ms = after;
            world.run(Duration::from_secs(4));
            let judged = world.events.iter().find(|(.., event)| down(event));
            assert_eq!(judged, None, "{before} to {after} ms, seed {seed}");
        }
    }
}

#[test]
fn a_clock_that_was_paused_does_not_count_as_delay() {
    for paused_ms in [200, 1_000, 4_000, 9_000] {
        let mut world = active_link(paused_ms, internet(80));
        let mut drifts = [CostDrift::default(), CostDrift::default()];
        let mut look = |world: &mut World, times: u32| {
            for _ in 0..times {
                world.run(ms(25));
                for (end, drift) in drifts.iter_mut().enumerate() {
                    drift.measured(world.local(end), world.ends[end].recent_metrics().as_ref());
                }
            }
            drifts.each_ref().map(|drift| drift.extra_us())
        };
        look(&mut world, 400);
        let before = world.ends.each_ref().map(|end| end.baseline().unwrap());
        world.pause(1, ms(paused_ms));
        let extra = look(&mut world, 60);
        assert_eq!(extra, [0, 0], "paused for {paused_ms} ms");
        // Probes from the paused end seem late, probes to it early.
        let step = paused_ms as i64 * 1_000;
        for ((end, before), step) in world.ends.iter().zip(before).zip([step, -step]) {
            let min_raw = end.baseline().unwrap().raw_us - before.raw_us;
            assert!((min_raw - step).abs() < 10_000, "{step}: {min_raw}");
            let jitter = end.metrics().unwrap().jitter_p95_us;
            assert!(jitter < 30_000, "{step}: {jitter}");
        }
    }
}

#[test]
fn a_backup_link_is_suspected_within_a_second_although_it_is_idle_for_the_peer() {
    let mut world = World::new(3, internet(120));
    world.set_use([LinkUse::Backup, LinkUse::Idle]);
    world.run(Duration::from_secs(20));
    let cut = world.now;
    world.events.clear();
    world.cut([true, true]);
    world.run(Duration::from_secs(10));
    let (at, _) = world.first(0, suspect).unwrap();
    assert!(at.saturating_since(cut) <= ms(900), "{at:?}");
    // The idle end only answers, so it notices later.
    let (at, _) = world.first(1, suspect).unwrap();
    assert!(at.saturating_since(cut) <= ms(3_500), "{at:?}");
}

#[test]
fn both_ends_notice_a_link_that_fails_one_way() {
    for media in [None, Some(ms(20)), Some(ms(4))] {
        one_way(media);
    }
}

fn one_way(media: Option<Duration>) {
    let mut early = Vec::new();
    for seed in 0..20 {
        let mut world = carrying_link(seed, internet(80), media);
        let cut = world.now;
        // From end 1 to end 0.
        world.directions[1].is_cut = true;
        world.run(Duration::from_secs(4));
        let (at, event) = world.first(0, suspect).unwrap();
        assert_eq!(cause(event), Some(Cause::Silence));
        early.push(at.saturating_since(cut));
        let (at, event) = world.first(1, suspect).unwrap();
        assert_eq!(
            cause(event),
            Some(Cause::OneWay),
            "packets from end 0 still arrive"
        );
        assert!(at.saturating_since(cut) <= ms(350), "{at:?}");
        let cause_of = |end| world.first(end, down).map(|(_, event)| cause(event));
        assert_eq!(cause_of(0), Some(Some(Cause::Silence)));
        assert_eq!(cause_of(1), Some(Some(Cause::OneWay)));
        assert_eq!(world.count(|e| *e == Event::Up), 0, "{:?}", world.events);
    }
    early.sort();
    // The threshold is higher after a burst of losses.
    assert!(early[17] <= ms(160), "{early:?}");
    assert!(early[19] <= ms(255), "{early:?}");
}

#[test]
fn a_restored_link_is_up_after_five_round_trips_and_a_flapping_one_stays_down() {
    let mut world = active_link(1, internet(80));
    world.cut([true, true]);
    world.run(Duration::from_secs(5));
    assert_eq!(
        world.ends.each_ref().map(Prober::state),
        [LinkState::Down; 2]
    );
    // It fails again before five round trips are complete.
    for flap in 0..10 {
        for direction in &mut world.directions {
            direction.is_cut = flap % 2 == 1;
        }
        world.run(ms(700));
        assert_eq!(
            world.ends.each_ref().map(Prober::state),
            [LinkState::Down; 2]
        );
    }
    for direction in &mut world.directions {
        direction.is_cut = false;
    }
    world.run(Duration::from_secs(3));
    assert_eq!(world.ends.each_ref().map(Prober::state), [LinkState::Up; 2]);
}

#[test]
fn an_outage_does_not_count_as_loss_nor_delay_the_next_detection() {
    for cut in [[true, true], [true, false]] {
        let mut world = active_link(1, internet(80));
        let losses = |world: &World| {
            let loss = |end: &Prober| end.metrics().unwrap().loss.max(end.outgoing_loss().mean());
            world.ends.each_ref().map(loss)
        };
        let before = losses(&world);
        for outage in 0..3 {
            let from = world.now;
            world.cut(cut);
            world.run(Duration::from_secs(5));
            assert_eq!(
                world.ends.each_ref().map(Prober::state),
                [LinkState::Down; 2]
            );
            let (at, _) = world.first(1, suspect).unwrap();
            let silence = at.saturating_since(from + ms(40));
            assert!(silence <= ms(80), "outage {outage}: {silence:?}");
            world.cut([false, false]);
            world.run(Duration::from_secs(3));
            world.settle();
        }
        let after = losses(&world);
        for (before, after) in before.iter().zip(&after) {
            assert!(after - before < 0.01, "{before:?}, then {after:?}");
        }
    }
}

#[test]
fn an_end_that_was_stopped_does_not_suspect_its_peer() {
    for (seed, stop) in [(1, 20), (1, 60), (2, 400), (3, 10_000)] {
        let mut world = active_link(seed, internet(80));
        let before = world.ends[0].metrics().unwrap();
        world.stopped[0] = true;
        world.run(ms(stop));
        world.stopped[0] = false;
        world.run(Duration::from_secs(2));
        let own = world.first(0, |event| down(event) || suspect(event));
        assert_eq!(own, None, "stopped for {stop} ms");
        // 60 ms are two missing probes and the slack: the peer may suspect this end or not.
        if stop != 60 {
            assert_eq!(world.first(1, suspect).is_some(), stop >= 400);
        }
        let after = world.ends[0].metrics().unwrap();
        assert!(after.rtt_us < before.rtt_us * 3 / 2, "{after:?}");
        assert!(
            after.raw_delay_us - before.raw_delay_us < 40_000,
            "{after:?}"
        );
    }
}

#[test]
fn a_paused_peer_is_up_as_soon_as_it_runs_and_its_next_pauses_are_only_suspected() {
    for rtt in [2, 60] {
        let mut world = active_link(1, internet(rtt));
        world.waiting = Some(Vec::new());
        for during in [LinkState::Down, LinkState::Suspect, LinkState::Suspect] {
            world.stopped[0] = true;
            world.run(ms(600));
            assert_eq!(world.ends[1].state(), during, "{rtt} ms");
            world.stopped[0] = false;
            world.run(ms(200));
            assert_eq!(world.ends[1].state(), LinkState::Up, "{rtt} ms");
            world.run(ms(1_000));
        }
        world.stopped[0] = true;
        world.run(ms(1_500));
        assert_eq!(world.ends[1].state(), LinkState::Down, "{rtt} ms");
    }
}

#[test]
fn an_end_that_keeps_pausing_allows_its_peer_the_same() {
    let mut world = active_link(1, internet(20));
    world.waiting = Some(Vec::new());
    let mut is_suspected = |end: usize, then_ms| {
        world.stopped[end] = true;
        world.run(ms(400));
        let state = world.ends[1 - end].state();
        world.stopped[end] = false;
        world.run(ms(then_ms));
        state != LinkState::Up
    };
    assert!(is_suspected(0, 1_000) && is_suspected(0, 1_000));
    assert!(!is_suspected(1, 5_000));
    assert!(is_suspected(1, 0));
}

#[test]
fn other_packets_keep_a_link_up_while_probes_are_lost() {
    let mut world = active_link(5, internet(40));
    world.media = [Some(ms(20)); 2];
    world.next_media = [world.now; 2];
    for _ in 0..500 {
        world.run(ms(10));
        for at in 0..world.packets.len() {
            if matches!(world.packets[at], Some((_, Packet::Probe(_)))) {
                world.packets[at] = None;
            }
        }
    }
    // At 20 ms one way no probe is sent and arrives within one step of 10 ms.
    assert_eq!(world.count(down), 0, "{:?}", world.events);
}

#[test]
fn the_probe_rate_follows_the_use_of_the_link() {
    let expected = [
        (LinkUse::Active, 40.0),
        (LinkUse::Backup, 5.0),
        (LinkUse::Idle, 1.0),
    ];
    for (link_use, per_second) in expected {
        let mut world = World::new(9, internet(80));
        world.set_use([link_use; 2]);
        world.run(Duration::from_secs(10));
        let before = world.probes;
        world.run(Duration::from_secs(100));
        let rate = (world.probes - before) as f64 / 200.0;
        assert!(
            (per_second * 0.9..per_second * 1.2).contains(&rate),
            "{link_use:?}: {rate}"
        );
    }
}

#[test]
fn packets_take_the_place_of_most_probes() {
    let mut world = carrying_link(3, internet(80), Some(ms(20)));
    let before = world.probes;
    world.run(Duration::from_secs(10));
    // End 1 sends a packet every 20 ms, end 0 one every 40 ms: it probes in between.
    let probes = world.probes - before;
    println!("{probes} probes in 10 s");
    assert!((200..=380).contains(&probes), "{probes}");
}

#[test]
fn the_receiver_of_tracks_hears_often_and_says_little() {
    let mut world = World::new(9, internet(80));
    world.set_use([LinkUse::Receiving, LinkUse::Sending]);
    world.run(Duration::from_secs(10));
    let before = world.probes;
    world.run(Duration::from_secs(100));
    let rate = (world.probes - before) as f64 / 100.0;
    assert!(
        (48.0..58.0).contains(&rate),
        "40 one way and 10 back: {rate}"
    );
}

#[test]
fn an_idle_end_answers_the_probes_of_an_active_one() {
    let mut world = World::new(9, internet(80));
    world.set_use([LinkUse::Active, LinkUse::Idle]);
    world.run(Duration::from_secs(10));
    let before = world.probes;
    world.run(Duration::from_secs(10));
    let rate = (world.probes - before) as f64 / 10.0;
    assert!(
        (75.0..90.0).contains(&rate),
        "a probe and an answer each: {rate}"
    );
}

#[test]
fn round_trips_exclude_the_time_at_the_peer_and_the_clock_offset() {
    let clean = Profile {
        rtt_ms: 80,
        loss: 0.0,
        burst: 1.0,
    };
    let world = active_link(2, clean);
    let base = world.ends[0].baseline().unwrap();
    assert!((80_000..86_000).contains(&base.rtt_us), "{base:?}");
    let offset = OFFSET[1].as_micros() as i64;
    assert!(
        (40_000..41_000).contains(&(base.raw_us + offset)),
        "{base:?}"
    );
}

#[test]
fn probes_of_other_processes_are_refused_and_duplicates_are_ignored() {
    let now = Time::from_micros(5_000_000);
    let mut end = Prober::new(now, BootId(1), BootId(2), ProbeIntervals::default());
    let mut probe = end.poll_probe(now).unwrap();
    assert!(end.handle(now, Input::Probe(probe)).is_err(), "reflected");
    probe.boot = BootId(3);
    assert!(end.handle(now, Input::Probe(probe)).is_err(), "restarted");
    probe.boot = BootId(2);
    end.handle(now, Input::Probe(probe)).unwrap();
    let quiet = end.poll_timeout();
    for n in 1..40 {
        let at = now + ms(n * 10);
        end.handle(at, Input::Probe(probe)).unwrap();
        while end.poll_probe(at).is_some() {}
    }
    assert!(quiet.is_some());
    let silence = now + Duration::from_secs(1);
    for n in 40..100 {
        end.handle_timeout(now + ms(n * 10));
        while end.poll_probe(now + ms(n * 10)).is_some() {}
    }
    end.handle_timeout(silence);
    assert_eq!(
        end.state(),
        LinkState::Suspect,
        "a duplicate does not show that the peer is alive"
    );
}

#[test]
fn answers_are_rate_limited() {
    let now = Time::from_micros(5_000_000);
    let mut end = Prober::new(now, BootId(1), BootId(2), ProbeIntervals::default());
    let mut probe = end.poll_probe(now).unwrap();
    let mut answers = 0;
    for n in 0..10_000u64 {
        let at = now + Duration::from_micros(n * 10);
        probe.boot = BootId(2);
        probe.seq = n as u32;
        probe.answer = true;
        end.handle(at, Input::Probe(probe)).unwrap();
        while let Some(answer) = end.poll_probe(at) {
            answers += 1;
            assert!(!answer.answer);
        }
    }
    // 100 ms at one in 2 ms.
    assert!((45..=51).contains(&answers), "{answers}");
}
