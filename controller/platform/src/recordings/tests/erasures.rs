//! A participant is erased while her class is being recorded.

use longspan_proto::{
    control::{People, RecordingErasure},
    own_stream::fingerprint,
};

use super::*;

/// Its finishes find this participant.
fn erasing(found: &str) -> World {
    let mut world = World::new();
    world.summary.people = Some(People {
        all: vec![fingerprint(found)],
        ..People::default()
    });
    world.recording.progress.erasures.push(Erasing {
        erasure: RecordingErasure {
            id: "er-1".into(),
            identity: "anna".into(),
            ..RecordingErasure::default()
        },
        ..Erasing::default()
    });
    world.run(5_000);
    assert_eq!(world.recording.progress.erasures.len(), 1);
    world
}

#[test]
fn a_recording_without_her_is_finished_only_once() {
    let mut world = erasing("ben");
    world.room.ended_ms = world.now_ms;
    world.run(5_000);
    let it = &world.recording.progress;
    assert!(it.erasures.is_empty() && it.finished == 1, "{it:?}");
}

#[test]
fn it_lasts_until_an_edge_has_applied_it_to_the_last_spool() {
    let mut world = erasing("anna");
    let away = world.recording_edges()[0].info.id.clone();
    world.edges.get_mut(&away).unwrap().is_lost = true;
    world.room.ended_ms = world.now_ms;
    world.run(60_000);
    assert_eq!(world.finished.erasures[0].identity, "anna");
    assert_eq!(world.recording.progress.erasures[0].applied_ms, 0);

    (world.summary.erased, world.summary.lacks_export) = (vec!["er-1".into()], true);
    world.recording.progress.export = Some(Export {
        bytes: 9,
        ..Export::default()
    });
    world.recording.verify(world.now_ms);
    world.run(60_000);
    let it = &world.recording.progress;
    assert!(it.erasures[0].applied_ms > 0 && it.export.is_none());

    world.finished = StoredRecording::default();
    world.edges.get_mut(&away).unwrap().is_lost = false;
    world.run(5_000);
    assert_eq!(world.finished.erasures.len(), 1);
    assert!(!longspan_store::encode(&world.recording).contains("anna"));
}

#[test]
fn the_stored_form_stays_readable() {
    let stored = r#"{"lacks_stream":true,"people":{"all":[1,2],"speakers":[2],"teachers":[2]},"outage":{"has_asked_edges":true},
        "erasures":[{"erasure":{"id":"er-1","identity":"anna","before_ms":5,"streams":true},"is_requested":true,"applied_ms":7}]}"#;
    let it: Progress = serde_json::from_str(stored).unwrap();
    assert!(it.lacks_stream && it.outage.unwrap().has_asked_edges);
    assert_eq!(it.people.unwrap().teachers, [2]);
    let Erasing {
        erasure,
        is_requested,
        applied_ms,
    } = &it.erasures[0];
    assert!(erasure.streams && *is_requested && (erasure.before_ms, *applied_ms) == (5, 7));
}
