//! A class whose students' edge is cut off before the recording ends.

use super::*;

const STUDENTS: &str = "e8";

/// The recording is ready, and that edge is down.
fn finished() -> (World, Edge) {
    let mut world = World::new();
    let id: NodeId = STUDENTS.parse().unwrap();
    world.room.occupied = ["e0".parse().unwrap(), id.clone()].into();
    world.run(5_000);
    let edge = world.edges.remove(&id).unwrap();
    world.absent.down.insert(id);
    world.run(5_000);
    world.room.ended_ms = world.now_ms;
    world.run(5_000);
    world.room.occupied.clear();
    assert_eq!(world.recording.state(), RecordingState::Ready);
    assert_eq!(missing(&world), [STUDENTS]);
    assert!(!world.recording.is_complete() && world.finished.is_in_doubt);
    (world, edge)
}

fn missing(world: &World) -> Vec<String> {
    Vec::from_iter(
        world
            .recording
            .missing(&world.edges)
            .into_iter()
            .map(|it| it.node),
    )
}

#[test]
fn it_is_complete_only_after_a_finish_with_what_that_edge_has_published() {
    let (mut world, mut edge) = finished();
    let (id, published) = (
        edge.info.id.clone(),
        Publication {
            stream: "anna".into(),
            generation: 7,
            start_ms: 7_000,
            end_ms: 9_000,
            ..Publication::default()
        },
    );
    world.absent.down.clear();
    world.edges.insert(id.clone(), edge.clone());
    let (_, job) = world.recording.witness_jobs(&world.edges).remove(0);
    edge.report.as_mut().unwrap().jobs = vec![JobStatus {
        id: job.id,
        published: vec![published.clone()],
        ..JobStatus::default()
    }];
    world.edges.insert(id, edge);
    world.run(STEP_MS);
    assert!(!world.recording.is_complete());
    world.run(2_000);
    assert_eq!(world.finished.published, [published]);
    assert!(world.recording.is_complete() && !world.finished.is_in_doubt);
    assert_eq!(
        world.events().last(),
        Some(&RoomEventType::RecordingUpdated)
    );
}

#[test]
fn an_edge_that_has_handed_over_need_not_confirm() {
    let (mut world, _) = finished();
    world.absent.handed_over.insert(STUDENTS.into());
    world.run(2_000);
    assert!(world.recording.is_complete() && !world.finished.is_in_doubt);
}

#[test]
fn a_removal_or_a_week_end_the_wait_and_leave_it_incomplete() {
    for is_removed in [true, false] {
        let (mut world, _) = finished();
        world.recording.progress.events.clear();
        assert!(world.recording.has_work());
        match is_removed {
            true => world.absent.down.clear(),
            false => world.now_ms += GONE_MS,
        }
        world.run(2_000);
        assert_eq!(missing(&world), [STUDENTS]);
        assert!(!world.recording.has_work() && !world.recording.is_complete());
    }
}

#[test]
fn an_edge_that_has_returned_during_the_class_may_leave_for_good() {
    let mut world = World::new();
    let id: NodeId = STUDENTS.parse().unwrap();
    world.room.occupied.insert(id.clone());
    for is_lost in [true, false] {
        world.edges.get_mut(&id).unwrap().is_lost = is_lost;
        world.run(2_000);
        assert_eq!(world.recording.awaited().count(), usize::from(is_lost));
    }
    world.room.occupied.clear();
    world.edges.remove(&id);
    world.room.ended_ms = world.now_ms;
    world.run(3_000);
    assert!(world.recording.is_complete());
}

#[test]
fn the_stored_form_stays_readable() {
    let stored = r#"{"confirmations":{"a":"awaited","b":"given","c":"abandoned"}}"#;
    let progress: Progress = serde_json::from_str(stored).unwrap();
    let states = [
        Confirmation::Awaited,
        Confirmation::Given,
        Confirmation::Abandoned,
    ];
    assert_eq!(Vec::from_iter(progress.confirmations.into_values()), states);
}

#[test]
fn after_an_outage_an_edge_is_asked_although_its_users_have_left() {
    for had_outage in [false, true] {
        let mut world = World::new();
        world.recording.progress.outage = had_outage.then(Outage::default);
        world.run(2_000);
        world.room.ended_ms = world.now_ms;
        world.run(STEP_MS);
        let is_asked = world.recording.awaited().any(|id| **id == *STUDENTS);
        assert_eq!(is_asked, had_outage);
        world.run(3_000);
        assert_eq!(world.recording.awaited().count(), 0);
    }
}
