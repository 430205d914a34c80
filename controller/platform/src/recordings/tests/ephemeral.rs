//! Recordings at edges whose disks go with their machines.

use super::{STEP_MS, World};

#[test]
fn ephemeral_recorders_that_leave_together_stop_when_one_other_edge_has_caught_up() {
    let mut world = World::new();
    world.edges.retain(|id, _| id.as_str() < "e3");
    world.run(5_000);
    let counts = [(); 8].map(|()| {
        for edge in world.edges.values_mut().take(2) {
            edge.info.is_free = false;
            edge.report.as_mut().unwrap().is_leaving = true;
        }
        world.run(STEP_MS);
        world.recording_edges().len()
    });
    assert_eq!(counts, [3, 3, 3, 3, 3, 3, 1, 1]);
}

#[test]
fn a_recording_avoids_a_directory_that_only_an_ephemeral_edge_has() {
    for (directories, expected) in [(["a", "b", "c"], "c"), (["a", "a", "c"], "a")] {
        let mut world = World::new();
        world.recording.store = None;
        world.room.origins.insert("e0".parse().unwrap());
        for (edge, directory) in world.edges.values_mut().zip(directories) {
            edge.info.is_ephemeral = directory != "c";
            edge.report.as_mut().unwrap().directory = directory.into();
        }
        world.run(STEP_MS);
        assert_eq!(world.recording.progress.directory, expected);
    }
}
