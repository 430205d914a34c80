//! Recordings that edges have started or ended without a controller.

use super::*;

impl World {
    /// The edge e0 has started the recording, and a relay has just said so.
    fn after_outage() -> (World, RecorderReport) {
        let mut world = World::new();
        world.now_ms = DAY_MS / 2;
        world.recording.progress.outage = Some(Outage {
            awaited_until_ms: world.now_ms + REPORTS_AWAITED_MS,
            ..Outage::default()
        });
        let publication = Publication {
            stream: "teacher".into(),
            start_ms: 1_000,
            end_ms: 8_000,
            ..Publication::default()
        };
        let report = RecorderReport {
            country: "CN".into(),
            since_ms: 1_000,
            published: vec![SeenPublication {
                publication: Some(publication),
                edge: "e0".into(),
            }],
            ..RecorderReport::default()
        };
        (world, report)
    }

    /// Also checks that a repetition changes nothing.
    fn report(&mut self, edge: &str, report: &RecorderReport) {
        let facts = Facts {
            now_ms: self.now_ms,
            room: &self.room,
            edges: &self.edges,
            absent: &self.absent,
            webhooks: &["wh".into()],
        };
        let edge = edge.parse().unwrap();
        self.recording.merge_report(&edge, report, &facts);
        let once = self.recording.clone();
        self.recording.merge_report(
            &edge,
            report,
            &Facts {
                now_ms: self.now_ms + 1,
                ..facts
            },
        );
        assert_eq!(self.recording, once);
    }
}

#[test]
fn a_class_within_an_outage_has_its_own_times_and_is_complete_only_if_a_recorder_saw_all_of_it() {
    let (mut world, mut report) = World::after_outage();
    world.run(REPORTS_AWAITED_MS / 2);
    assert!(
        world.recording_edges().is_empty(),
        "the room's next class is not added"
    );
    (report.ended_ms, report.is_partial) = (9_000, true);
    world.report("e0", &report);
    world.run(10_000);
    let it = &world.recording.progress;
    assert_eq!(
        (it.events[0].at_ms, it.ended_ms, it.published.len()),
        (1_000, 9_000, 1)
    );
    assert_eq!(world.recording.state(), RecordingState::Ready);
    assert!(!world.recording.is_complete() && world.finished.is_in_doubt);

    report.is_partial = false;
    world.report("e3", &report);
    world.run(10_000);
    assert!(!world.finished.is_in_doubt);
    assert!(world.recording.is_complete() && world.recording.progress.finished == 2);
    assert_eq!(
        world.events(),
        [
            RoomEventType::RecordingStarted,
            RoomEventType::RecordingReady
        ]
    );
}

#[test]
fn a_recorder_that_has_seen_the_end_and_begins_again_leaves_the_recording_complete() {
    for (since_ms, is_complete) in [(9_001, true), (8_999, false)] {
        let (mut world, mut report) = World::after_outage();
        report.ended_ms = 9_000;
        world.report("e0", &report);
        world.run(10_000);
        assert!(world.recording.is_complete());

        (report.since_ms, report.is_partial) = (since_ms, true);
        world.report("e0", &report);
        world.run(10_000);
        assert_eq!(world.recording.is_complete(), is_complete, "{since_ms}");
        assert_eq!(world.finished.is_in_doubt, !is_complete, "{since_ms}");
    }
}

#[test]
fn an_edges_recording_continues_unless_the_controller_has_another() {
    for (announced, state, copies) in [
        ("rec-1", RecordingState::Recording, 2),
        ("rec-2", RecordingState::Ready, 0),
    ] {
        let (mut world, report) = World::after_outage();
        world.room.announced = Some(announced.into());
        world.report("e0", &report);
        world.run(10_000);
        assert_eq!(
            (world.recording.state(), world.recording_edges().len()),
            (state, copies)
        );
        assert!(!(1..DAY_MS / 2).contains(&world.recording.progress.ended_ms));
    }
}

#[test]
fn only_a_request_at_an_edge_ends_a_class_that_has_continued_abroad() {
    let (mut world, (_, mut report)) = (World::new(), World::after_outage());
    world.publish_briefly(1, "e1");
    (report.ended_ms, report.is_assigned) = (1_600, true);
    world.report("e0", &report);
    assert_eq!(world.recording.progress.ended_ms, 0);
    report.is_stopped = true;
    world.report("e0", &report);
    assert!(world.recording.progress.ended_ms == 1_600 && world.recording.progress.blocks_policy);
}

#[test]
fn a_recording_that_was_given_up_gets_its_true_end() {
    let ((mut world, ..), (_, mut report)) = (World::partitioned(), World::after_outage());
    world.run(UNKNOWN_MS);
    report.ended_ms = UNKNOWN_MS / 2;
    world.report("e0", &report);
    assert_eq!(world.recording.progress.ended_ms, report.ended_ms);
}

#[test]
fn a_recording_whose_only_recorder_is_cut_off_continues_beside_a_successor() {
    let mut world = World::new();
    world.recording.store = None;
    world.room.announced = Some(world.recording.id.clone());
    let run = |world: &mut World, ms: u64, lost: &str| {
        for _ in 0..ms / STEP_MS {
            for (id, edge) in &mut world.edges {
                edge.is_lost = id.as_str() == lost;
                edge.report.as_mut().unwrap().directory = id.to_string();
            }
            world.run(STEP_MS);
        }
        (
            world.recording.progress.ended_ms == 0,
            world.recording.needs_successor(&world.room),
        )
    };
    run(&mut world, 1_000, "");
    assert_eq!(world.recording.progress.directory, "e0");
    assert_eq!(
        run(&mut world, 60_000, "e0"),
        (true, false),
        "nothing is published here"
    );

    let claim = StreamClaim {
        generation: Generation(1),
        origin: "e1".parse().unwrap(),
        claimed_ms: world.now_ms,
    };
    world.room.streams.insert("teacher".parse().unwrap(), claim);
    for lost in ["e0", "", "e0"] {
        assert_eq!(
            run(&mut world, 12_000, lost),
            (true, false),
            "a brief fault"
        );
    }
    assert_eq!(run(&mut world, 4_000, "e0"), (true, true));
    world.room.announced = Some("rec-2".into());
    assert_eq!(run(&mut world, 60_000, "e0"), (true, false));
    assert_eq!(run(&mut world, 2_000, ""), (false, false));
}

#[test]
fn a_finish_knows_the_end_of_its_own_class_even_if_that_of_the_next_one_came_first() {
    let mut world = World::new();
    world.run(60_000);
    world.room.ended_ms = world.now_ms;
    world.run(STEP_MS);
    let late = RecorderReport {
        country: "CN".into(),
        ended_ms: 30_000,
        ..RecorderReport::default()
    };
    world.report("e0", &late);
    world.run(30_000);
    assert_eq!(world.finished.class_ended_ms, 30_000);
}
