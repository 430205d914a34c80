//! Recorders that respond, but do not get a stream.

use super::*;

/// The teacher begins to publish at an edge that does not record, and no recorder gets her stream.
fn deprived() -> (World, NodeId) {
    let mut world = World::new();
    world.run(5_000);
    world.deprived = recorders(&world);
    let regions = Vec::from_iter(world.deprived.iter().map(|id| &world.edges[id].info.region));
    // Its region has two edges.
    let mut candidates = ["e0", "e1", "e2"]
        .into_iter()
        .map(|id| &world.edges[id].info);
    let origin = candidates.find(|it| !regions.contains(&&it.region));
    let origin = origin.unwrap().id.clone();
    let claim = StreamClaim {
        generation: Generation(1),
        origin: origin.clone(),
        claimed_ms: world.now_ms,
    };
    world.room.streams.insert("teacher".parse().unwrap(), claim);
    (world, origin)
}

fn recorders(world: &World) -> BTreeSet<NodeId> {
    let all = world.recording_edges().into_iter();
    all.map(|edge| edge.info.id.clone()).collect()
}

#[test]
fn the_publishers_edge_replaces_a_recorder_that_does_not_get_its_stream() {
    let (mut world, origin) = deprived();
    world.run(10_000);
    let now = recorders(&world);
    assert!(now.contains(&origin) && now.len() == 2, "{now:?}");
    assert!(!world.recording.progress.lacks_stream);
    let settled = world.recording.progress.recorders.clone();
    world.run(60_000);
    assert_eq!(world.recording.progress.recorders, settled);
}

#[test]
fn if_that_cannot_record_its_neighbour_is_tried_once_and_users_are_told() {
    let (mut world, origin) = deprived();
    world.edges.get_mut(&origin).unwrap().info.is_free = false;
    world.deprived.extend(world.edges.keys().cloned());
    world.run(60_000);
    let [_, _, tried] = &world.recording.progress.recorders[..] else {
        panic!("{:?}", world.recording.progress.recorders);
    };
    let region = |id| &world.edges[id].info.region;
    assert_eq!(region(&tried.edge), region(&origin));
    assert!(world.recording.progress.lacks_stream);
    world.deprived.clear();
    world.run(2 * STEP_MS);
    assert!(!world.recording.progress.lacks_stream && !world.recording.progress.is_interrupted);
}

#[test]
fn a_silent_publishers_edge_causes_no_replacement() {
    let (mut world, origin) = deprived();
    world.edges.get_mut(&origin).unwrap().is_lost = true;
    world.run(10_000);
    assert_eq!(world.recording.progress.recorders.len(), 2);
    assert!(world.recording.progress.lacks_stream);
}

#[test]
fn a_successor_follows_only_if_the_publishers_edge_could_not_be_added() {
    for has_own_directory in [true, false] {
        let (mut world, origin) = deprived();
        (world.recording.store, world.room.announced) = (None, Some(world.recording.id.clone()));
        world.recording.progress.directory = "shared".into();
        for id in world.edges.keys() {
            let is_apart = has_own_directory && *id == origin;
            let directory = if is_apart { "own" } else { "shared" };
            world.directories.insert(id.clone(), directory.into());
        }
        world.deprived.extend(world.edges.keys().cloned());
        world.run(60_000);
        assert_eq!(world.recording.progress.is_orphaned, has_own_directory);
    }
}
