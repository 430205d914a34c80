//! A recording's steps against edges that fail, from seeds.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use longspan_api::{RecordingState, RoomEventType};
use longspan_proto::{
    control::{
        JobStatus, JobStatuses, Publication, RecorderReport, RecordingSummary, SeenPublication,
        StoredRecording, job::Task,
    },
    ids::{Generation, NodeId},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    exporting::next_exports, lifecycle::UNKNOWN_MS, outage::REPORTS_AWAITED_MS, recording::*,
};
use crate::{
    jobs::placement::{Edge, Edges, TEST_COUNTRIES as COUNTRIES, test_edges},
    stores::{Store, moves::*},
};
use longspan_core::state::jobs::{RoomActivity, StreamClaim};
use longspan_store::decode;

mod confirmations;
mod ephemeral;
mod erasures;
mod outages;
mod reception;

const STEP_MS: u64 = 500;
const DAY_MS: u64 = 24 * 3_600_000;

struct World {
    now_ms: u64,
    room: RoomActivity,
    edges: Edges,
    absent: crate::jobs::Absent,
    recording: Recording,
    /// What the last manifest was written from.
    finished: StoredRecording,
    /// What each finish reports.
    summary: RecordingSummary,
    /// The edges that do not get the stream `teacher`.
    deprived: BTreeSet<NodeId>,
    directories: BTreeMap<NodeId, String>,
}

impl World {
    /// Three edges in each country, and a store in the first.
    fn new() -> World {
        let stored = r#"{"v":1,"id":"rec-1","tenant":"t","room":"r","started_ms":1000,"started_by":"policy","store":"s","country":"CN"}"#;
        World {
            now_ms: 1_000,
            room: RoomActivity {
                published_ms: Some(1_000),
                has_sessions: true,
                ..RoomActivity::default()
            },
            edges: test_edges(),
            absent: Default::default(),
            recording: decode(stored).unwrap(),
            finished: StoredRecording::default(),
            summary: RecordingSummary::default(),
            deprived: BTreeSet::new(),
            directories: BTreeMap::new(),
        }
    }

    /// The edges that respond do their jobs at once.
    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now_ms += STEP_MS;
            self.recording.advance(&Facts {
                now_ms: self.now_ms,
                room: &self.room,
                edges: &self.edges,
                absent: &self.absent,
                webhooks: &["wh".into()],
            });
            let mut jobs = self.recording.jobs(None);
            jobs.extend(self.recording.confirmation_jobs(&self.edges));
            for (_, job) in &jobs {
                if let Some(Task::Finish(stored)) = &job.task {
                    self.finished = stored.clone();
                }
            }
            for (id, edge) in self.edges.iter_mut().filter(|it| !it.1.is_lost) {
                let own = jobs
                    .iter()
                    .filter(|it| it.0 == *id)
                    .map(|(_, job)| JobStatus {
                        id: job.id.clone(),
                        is_done: !matches!(&job.task, Some(Task::Record(it)) if it.ended_ms == 0),
                        summary: Some(self.summary.clone()),
                        unreceived: Vec::from_iter(self.deprived.get(id).map(|_| "teacher".into())),
                        ..JobStatus::default()
                    });
                let report = edge.report.insert(JobStatuses::default());
                report.directory = self.directories.get(id).cloned().unwrap_or_default();
                report.jobs.extend(own);
                report.jobs.sort_by(|a, b| a.id.cmp(&b.id));
            }
        }
    }

    /// A teacher publishes at an edge for a second. Then the controller sees nobody in the room.
    fn publish_briefly(&mut self, generation: u64, edge: &str) {
        let claim = StreamClaim {
            generation: Generation(generation),
            origin: edge.parse().unwrap(),
            claimed_ms: self.now_ms,
        };
        self.room.streams.insert("teacher".parse().unwrap(), claim);
        (self.room.has_sessions, self.room.published_ms) = (true, Some(self.now_ms));
        self.run(1_000);
        self.room = RoomActivity::default();
    }

    /// The teacher's edge has been cut off for an hour. Also returns that edge, and when its lease expired.
    fn partitioned() -> (World, Edge, u64) {
        let mut world = World::new();
        world.publish_briefly(1, "e0");
        let (id, edge) = world.edges.pop_first().unwrap();
        world.absent.down.insert(id);
        let expired_ms = world.now_ms + STEP_MS;
        world.run(UNKNOWN_MS / 2);
        assert_eq!(world.recording.state(), RecordingState::Recording);
        (world, edge, expired_ms)
    }

    fn recording_edges(&self) -> Vec<&Edge> {
        let jobs = self.recording.jobs(None).into_iter();
        let running =
            jobs.filter(|it| matches!(&it.1.task, Some(Task::Record(it)) if it.ended_ms == 0));
        running.map(|it| &self.edges[&it.0]).collect()
    }

    fn events(&self) -> Vec<RoomEventType> {
        self.recording
            .progress
            .events
            .iter()
            .map(|it| it.kind.clone())
            .collect()
    }
}

#[test]
fn recorders_stay_within_the_residency_and_lost_ones_are_replaced_in_1000_seeds() {
    for seed in 0..1_000 {
        let (mut world, mut random) = (World::new(), StdRng::seed_from_u64(seed));
        for _ in 0..20 {
            let edge = world.edges.values_mut().choose(&mut random).unwrap();
            match random.random_range(0..6) {
                0 => edge.info.is_free ^= true,
                1 => {
                    let others = COUNTRIES[1..].iter().filter(|_| random.random());
                    world.room.countries = others
                        .chain(&COUNTRIES[..1])
                        .map(|it| it.to_string())
                        .collect();
                }
                _ => edge.is_lost ^= true,
            }
            world.run(STEP_MS * random.random_range(1..4));
            let is_allowed = |it: &Edge| world.room.allows(&it.info.country);
            assert!(
                world.recording_edges().into_iter().all(is_allowed),
                "seed {seed}"
            );
            world.run(4_000);
            let is_usable =
                |it: &&Edge| !it.is_lost && it.info.is_free && world.room.allows(&it.info.country);
            let (usable, running) = (
                world.edges.values().filter(is_usable).count(),
                world.recording_edges(),
            );
            assert_eq!(
                running.into_iter().filter(is_usable).count(),
                usable.min(2),
                "seed {seed}"
            );
        }
        world.edges.values_mut().for_each(|it| it.is_lost = false);
        world.room.ended_ms = world.now_ms;
        world.run(3_000);
        assert_eq!(
            world.recording.state(),
            RecordingState::Ready,
            "seed {seed}"
        );
        assert_eq!(
            world.events(),
            [
                RoomEventType::RecordingStarted,
                RoomEventType::RecordingReady
            ]
        );
        assert_eq!(world.recording.jobs(None), [], "seed {seed}");
    }
}

#[test]
fn it_ends_when_its_store_is_no_longer_within_the_residency() {
    let mut world = World::new();
    world.run(1_000);
    let regions: BTreeSet<_> = world
        .recording_edges()
        .iter()
        .map(|it| &it.info.region)
        .collect();
    assert_eq!(regions.len(), 2);
    world.room.countries = ["DE".into()].into();
    world.run(3_000);
    assert_eq!(world.recording.state(), RecordingState::Ready);
    assert!(!world.recording.needs_successor(&world.room));
    world.room.countries.clear();
    assert!(world.recording.needs_successor(&world.room));
    (world.room.has_sessions, world.room.published_ms) = (false, None);
    world.run(63_000);
    assert!(!world.recording.needs_successor(&world.room));
}

#[test]
fn it_outlasts_a_short_break_and_a_failover_and_ends_where_the_room_became_empty() {
    let mut world = World::new();
    world.run(1_000);
    (world.room.has_sessions, world.room.published_ms) = (false, None);
    world.room.is_uncertain = true;
    world.run(90_000);
    world.room.is_uncertain = false;
    let empty_ms = world.now_ms + STEP_MS;
    world.run(60_000);
    assert_eq!(world.recording.state(), RecordingState::Recording);
    world.run(3_000);
    assert_eq!(
        (world.recording.state(), world.recording.progress.ended_ms),
        (RecordingState::Ready, empty_ms)
    );
}

#[test]
fn a_class_that_ends_behind_a_closed_border_is_recorded_to_its_end() {
    let (mut world, edge, expired_ms) = World::partitioned();
    world.absent.down.clear();
    world.edges.insert(edge.info.id.clone(), edge);
    world.run(5_000);
    assert_eq!(world.recording.state(), RecordingState::Recording);

    let end_ms = expired_ms + 45 * 60_000;
    let (id, job) = world.recording.witness_jobs(&world.edges).remove(0);
    let report = world.edges.get_mut(&id).unwrap().report.as_mut().unwrap();
    report.jobs = vec![JobStatus {
        id: job.id,
        published: vec![Publication {
            end_ms,
            ..world.recording.progress.published[0].publication.clone()
        }],
        ..JobStatus::default()
    }];
    world.run(1_000);
    assert_eq!(world.recording.progress.ended_ms, end_ms);
}

#[test]
fn the_wait_for_a_publishers_edge_ends_in_time_with_its_removal_or_with_a_successor() {
    let (mut world, _, expired_ms) = World::partitioned();
    world.run(UNKNOWN_MS / 2 + STEP_MS);
    assert!(
        world.recording.progress.has_unchecked,
        "it is not called complete"
    );
    assert_eq!(world.recording.progress.ended_ms, expired_ms);

    let (mut world, _, expired_ms) = World::partitioned();
    world.absent.down.clear();
    world.run(STEP_MS);
    assert_eq!(world.recording.progress.ended_ms, expired_ms);

    let (mut world, ..) = World::partitioned();
    world.publish_briefly(2, "e1");
    let empty_ms = world.now_ms + STEP_MS;
    world.run(STEP_MS);
    let (id, job) = world.recording.witness_jobs(&world.edges).remove(0);
    let report = world.edges.get_mut(&id).unwrap().report.as_mut().unwrap();
    report.jobs = vec![JobStatus {
        id: job.id,
        ..JobStatus::default()
    }];
    world.run(61_000 - STEP_MS);
    assert_eq!(world.recording.progress.ended_ms, empty_ms);
}

#[test]
fn a_recorder_that_returns_late_causes_another_finish_and_a_deletion_waits_for_its_spool() {
    for deletes in [false, true] {
        let mut world = World::new();
        world.run(1_000);
        let lost = world.recording_edges()[0].info.id.clone();
        world.edges.get_mut(&lost).unwrap().is_lost = true;
        world.recording.end(world.now_ms, world.now_ms);
        world.run(3_000);
        assert_eq!(world.recording.progress.finished, 1);
        world.recording.progress.events.clear();
        if deletes {
            world.recording.delete(world.now_ms);
            world.run(3_000);
            assert!(world.recording.progress.is_purged);
        }
        assert!(world.recording.has_work());
        world.edges.get_mut(&lost).unwrap().is_lost = false;
        world.run(3_000);
        assert_eq!(
            world.recording.progress.finished,
            if deletes { 1 } else { 2 }
        );
        assert!(!world.recording.has_work());
    }
}

#[test]
fn a_finish_knows_the_first_end_of_the_room() {
    let mut world = World::new();
    world.run(1_000);
    let lost = world.recording_edges()[0].info.id.clone();
    world.edges.get_mut(&lost).unwrap().is_lost = true;
    let ended_ms = world.now_ms;
    for _ in 0..2 {
        world.room.ended_ms = world.now_ms;
        world.run(30_000);
    }
    world.edges.get_mut(&lost).unwrap().is_lost = false;
    world.run(3_000);
    assert_eq!(world.recording.progress.finished, 2);
    assert_eq!(world.finished.class_ended_ms, ended_ms);
}

#[test]
fn a_sequel_is_listed_once_and_never_called_complete() {
    let mut world = World::new();
    world.summary.sequels.push(StoredRecording {
        id: "rec-00000001388000000".into(),
        started_ms: 5_000,
        ended_ms: 9_000,
        ..StoredRecording::default()
    });
    world.run(9_000);
    world.room.ended_ms = 2_000;
    world.run(3_000);
    world.recording.progress.events.clear();
    assert!(world.recording.has_work());
    let [sequel] = world
        .recording
        .take_sequels(world.now_ms)
        .try_into()
        .unwrap();
    world.recording.verify(world.now_ms);
    world.run(3_000);
    assert_eq!(world.recording.take_sequels(world.now_ms), []);
    assert!(!world.recording.has_work());

    (world.recording, world.summary) = (sequel, RecordingSummary::default());
    world.run(3_000);
    assert_eq!(world.events(), [RoomEventType::RecordingReady]);
    assert_eq!(
        (world.finished.started_ms, world.finished.ended_ms),
        (5_000, 9_000)
    );
    assert!(!world.recording.is_complete());
}

#[test]
fn only_edges_that_share_its_directory_record_it() {
    let mut world = World::new();
    world.recording.store = None;
    for (id, edge) in &mut world.edges {
        let directory = if ["e0", "e7"].contains(&id.as_str()) {
            "shared"
        } else {
            id
        };
        edge.report.get_or_insert_default().directory = directory.into();
    }
    world.run(STEP_MS);
    let ids = world
        .recording_edges()
        .into_iter()
        .map(|it| it.info.id.as_str());
    assert_eq!(Vec::from_iter(ids), ["e0", "e7"]);
}

#[test]
fn the_first_format_of_the_records_is_read() {
    let [recording, store, policy] = Vec::from_iter(include_str!("fixture-v1.jsonl").lines())[..]
    else {
        panic!("three records");
    };
    let recording: Recording = decode(recording).unwrap();
    assert_eq!(
        (recording.state(), recording.progress.recorders.len()),
        (RecordingState::Ready, 2)
    );
    let bucket = decode::<Store>(store).unwrap().bucket(String::new());
    assert_eq!(bucket.url, "https://lessons.oss-cn-shanghai.aliyuncs.com");
    assert_eq!(
        decode::<super::Policy>(policy).unwrap().keep_ms,
        Some(7_776_000_000)
    );
}

#[test]
fn the_second_format_of_a_recordings_record_is_read() {
    let fixture = include_str!("fixture-v2.json");
    let recording: Recording = serde_json::from_str(fixture).unwrap();
    let it = &recording.progress;
    assert!(it.is_packed && !recording.is_complete());
    assert_eq!(it.published[0].publication.groups, 1_350);
    assert_eq!(
        it.moving.as_ref().unwrap().store.as_deref(),
        Some("shanghai")
    );
}

#[test]
fn what_is_stored_for_livekits_applications_is_read_whole() {
    use longspan_core::state::controls::resource::{Control, Tenant};
    fn check<T: serde::Serialize + serde::de::DeserializeOwned>(line: &str) {
        let read = serde_json::json!(serde_json::from_str::<T>(line).unwrap());
        let stored: serde_json::Map<_, _> = serde_json::from_str(line).unwrap();
        for (field, value) in stored.iter().filter(|(field, _)| *field != "quotas") {
            assert_eq!(read[field], *value, "{field}");
        }
    }
    let lines = Vec::from_iter(include_str!("fixture-livekit.jsonl").lines());
    check::<Tenant>(lines[0]);
    check::<Control>(lines[1]);
    check::<Progress>(lines[2]);
}

#[test]
fn a_recording_stays_confined_when_its_rooms_policy_has_expired() {
    let mut world = World::new();
    let both = BTreeSet::from(["CN".to_owned(), "SG".to_owned()]);
    (world.room.countries, world.room.policy_expires) = (both.clone(), Some(true));
    world.run(4_000);
    world.room.ended_ms = world.now_ms;
    world.run(3_000);
    assert_eq!(world.recording.state(), RecordingState::Ready);

    world.room = RoomActivity::default();
    assert_eq!(world.recording.confined(&world.room).countries, both);
    for edge in world.edges.values_mut() {
        edge.is_lost = edge.info.country != "DE";
    }
    world.recording.delete(world.now_ms);
    world.run(3_000);
    assert!(
        !world.recording.progress.is_purged,
        "an edge in DE has touched it"
    );
    world
        .edges
        .values_mut()
        .for_each(|edge| edge.is_lost = false);
    world.run(3_000);
    assert!(world.recording.progress.is_purged);

    world.room.policy_expires = Some(false);
    assert!(
        world.recording.confined(&world.room).allows("DE"),
        "a new policy applies"
    );
}

#[test]
fn one_that_a_limit_refuses_is_announced_and_kept_only_until_its_class_is_over() {
    let mut world = World::new();
    let (webhooks, why) = (["wh".to_owned()], "the limit is reached".to_owned());
    world.recording = (world.recording).refused(world.now_ms, &world.room, &webhooks, why);
    let kinds = world.recording.progress.events.iter();
    let kinds = Vec::from_iter(kinds.map(|event| event.kind.to_string()));
    assert_eq!(kinds, ["recording.failed"]);
    world.run(60_000);
    assert!(world.recording.progress.blocks_policy && world.recording.jobs(None).is_empty());
    world.recording.progress.events.clear();
    world.room.ended_ms = world.now_ms;
    world.room.published_ms = None;
    world.run(60_000);
    assert!(!world.recording.is_left());
}

#[test]
fn a_tenant_with_a_thousand_exports_does_not_hold_up_another() {
    let World {
        mut edges,
        room,
        recording,
        ..
    } = World::new();
    for edge in edges.values_mut().take(2) {
        edge.report.as_mut().unwrap().transcode_slots = 4;
    }
    let requested = |(n, tenant): (u64, &str)| {
        let mut recording = recording.clone();
        (recording.id, recording.tenant) = (format!("{tenant}-{n}"), tenant.parse().unwrap());
        (recording.progress.ended_ms, recording.progress.finished) = (2_000, 1);
        recording.progress.export = Some(Export {
            requested_ms: n,
            ..Export::default()
        });
        (Arc::new(recording), Some(room.clone()))
    };
    let mut working = Vec::from_iter(
        (0..1_000)
            .map(|n| (n, "greedy"))
            .chain([(5_000, "modest")])
            .map(requested),
    );
    assert_eq!(
        Vec::from_iter(next_exports(&working, &edges, |_| None).into_keys()),
        ["greedy-0", "modest-5000"]
    );

    for quota in 0..=2 {
        let starts = next_exports(&working[..1_000], &edges, |_| Some(quota));
        assert_eq!(starts.len(), quota as usize);
    }

    // Each edge does one at a time.
    for (id, edge) in next_exports(&working, &edges, |_| None) {
        let (recording, _) = working
            .iter_mut()
            .find(|(recording, _)| recording.id == id)
            .unwrap();
        let facts = Facts {
            now_ms: 9_000,
            room: &room,
            edges: &edges,
            absent: &Default::default(),
            webhooks: &[],
        };
        Arc::make_mut(recording).advance_export(&facts, Some(&edge));
    }
    assert!(next_exports(&working, &edges, |_| None).is_empty());

    // The other tenant's edge is free again, and the running export counts.
    working.pop();
    assert!(next_exports(&working, &edges, |_| Some(1)).is_empty());
    assert_eq!(next_exports(&working, &edges, |_| Some(2)).len(), 1);
}

#[test]
fn a_rehearsal_ends_when_its_class_begins_and_gets_a_successor() {
    let mut world = World::new();
    let (booked_ms, mut silent) = (60_000, world.recording.clone());
    silent.part_from_class(booked_ms, booked_ms);
    assert_eq!(silent, world.recording);

    world.publish_briefly(1, "e0");
    world.recording.part_from_class(booked_ms - 1, booked_ms);
    assert_eq!(world.recording.state(), RecordingState::Recording);
    world.recording.part_from_class(booked_ms, booked_ms);
    let it = &world.recording.progress;
    assert_eq!((it.ended_ms, it.has_rehearsal), (booked_ms, true));
    assert!(world.recording.needs_successor(&world.room));
}
