//! Copies among nine edges with a disk each, which do their jobs at once.

use std::collections::BTreeMap;

use longspan_proto::control::{DeleteDeck, JobStatuses, Transfer};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::*;
use crate::jobs::{Absent, placement::test_edges};

struct World {
    edges: Edges,
    absent: Absent,
    /// The directory of each edge that has not been removed.
    known: BTreeMap<NodeId, String>,
    room: RoomActivity,
    home: (String, String),
    version: u64,
    is_deleted: bool,
    copies: Copies,
    /// The version that is on each disk.
    disks: BTreeMap<String, u64>,
    now_ms: u64,
}

fn id(edge: &str) -> NodeId {
    edge.parse().unwrap()
}

impl World {
    /// The original is at `e0`. Each directory has the name of its edge.
    fn new() -> World {
        let mut edges = test_edges();
        for (id, edge) in &mut edges {
            edge.report = Some(JobStatuses {
                directory: id.to_string(),
                directory_free_bytes: 2 * RESERVE,
                ..JobStatuses::default()
            });
        }
        World {
            known: edges
                .keys()
                .map(|id| (id.clone(), id.to_string()))
                .collect(),
            edges,
            absent: Absent {
                is_upgraded: true,
                ..Absent::default()
            },
            room: RoomActivity::default(),
            home: ("e0".into(), "CN".into()),
            version: 1,
            is_deleted: false,
            copies: Copies::default(),
            disks: [("e0".into(), 1)].into(),
            now_ms: 1,
        }
    }

    fn step(&mut self) {
        self.now_ms += 1;
        let known = self.known.iter().map(|(edge, id)| (edge, id.as_str()));
        let places = Places::new(&self.edges, known, &self.absent, self.now_ms);
        let original = Original {
            id: "rec",
            directory: &mut self.home.0,
            country: &mut self.home.1,
            version: self.version,
            bytes: 1,
            is_unwanted: self.is_deleted,
            is_busy: false,
            is_awaited: false,
        };
        if self.copies.advance(original, &self.room, &places) {
            self.change();
        }
        let write = Task::Transfer(Transfer::default());
        let delete = Task::DeleteDeck(DeleteDeck::default());
        for (edge, job) in self
            .copies
            .jobs("rec", |_, _| Some(write.clone()), || delete.clone())
        {
            if job.task.as_ref() == Some(&write) {
                let is_source = |(disk, version): (&String, &u64)| {
                    *version == self.version && self.edges.contains_key(&id(disk))
                };
                assert!(self.disks.iter().any(is_source));
                self.disks.insert(edge.to_string(), self.version);
            } else {
                self.disks.remove(edge.as_str());
            }
            self.edges
                .get_mut(&edge)
                .unwrap()
                .report
                .as_mut()
                .unwrap()
                .jobs = vec![JobStatus {
                id: job.id,
                is_done: true,
                ..JobStatus::default()
            }];
        }
    }

    /// Returns the disks that have the present version.
    fn settle(&mut self) -> Vec<String> {
        (0..8).for_each(|_| self.step());
        assert!(!self.copies.has_work());
        let current = self.disks.iter().filter(|(_, it)| **it == self.version);
        current.map(|(disk, _)| disk.clone()).collect()
    }

    /// The original is finished again.
    fn change(&mut self) {
        self.version += 1;
        self.disks.insert(self.home.0.clone(), self.version);
    }

    fn stop(&mut self, edge: &str) -> Edge {
        self.edges.remove(&id(edge)).unwrap()
    }

    fn lose(&mut self, edge: &str) {
        self.edges.remove(&id(edge));
        self.known.remove(&id(edge));
        self.disks.remove(edge);
    }
}

#[test]
fn the_second_copy_is_in_another_region_within_the_residency() {
    let mut world = World::new();
    world.room.countries = ["CN".into()].into();
    // `e6` is in the region of `e0`.
    assert_eq!(world.settle(), ["e0", "e3"]);
    world.lose("e3");
    assert_eq!(world.settle(), ["e0", "e6"]);
    world.lose("e0");
    assert_eq!((world.settle(), &*world.home.0), (vec!["e6".into()], "e6"));
}

#[test]
fn no_copy_goes_to_an_ephemeral_edge_or_a_full_disk_or_is_made_before_the_upgrade() {
    let mut world = World::new();
    world.absent.is_upgraded = false;
    assert_eq!(world.settle(), ["e0"]);
    world.absent.is_upgraded = true;
    for (at, edge) in world.edges.values_mut().enumerate().skip(1) {
        match at % 2 {
            0 => edge.info.is_ephemeral = true,
            _ => edge.report.as_mut().unwrap().directory_free_bytes = RESERVE,
        }
    }
    assert_eq!(world.settle(), ["e0"]);
}

#[test]
fn a_silent_edge_is_replaced_after_a_day_and_emptied_when_it_returns() {
    let mut world = World::new();
    let before = world.settle();
    let silent = world.stop("e0");
    assert_eq!(world.settle(), before);
    world.absent.overdue.insert(id("e0"));
    assert_eq!(world.settle().len(), 3);
    world.absent.overdue.clear();
    world.edges.insert(id("e0"), silent);
    let after = world.settle();
    assert!(after.len() == 2 && after.contains(&world.home.0) && after[0] != "e0");
}

#[test]
fn an_outdated_copy_is_no_source_until_the_home_is_lost() {
    let mut world = World::new();
    let other = world.settle().remove(1);
    let away = world.stop(&other);
    world.change();
    assert_eq!(world.settle(), ["e0"]);
    assert!(world.copies.has_other_than(world.version));
    world.lose("e0");
    world.edges.insert(id(&other), away);
    assert_eq!((world.settle().len(), &world.home.0), (2, &other));
}

#[test]
fn two_copies_follow_drains_losses_and_changes_in_500_seeds() {
    for seed in 0..500 {
        let (mut world, mut random) = (World::new(), StdRng::seed_from_u64(seed));
        world.settle();
        for _ in 0..6 {
            let disk = world.disks.keys().choose(&mut random).unwrap().clone();
            match random.random_range(0..4) {
                0 => world.lose(&disk),
                1 => world.change(),
                2 => world.absent.drained.clear(),
                _ => drop(world.absent.drained.insert(id(&disk))),
            }
            let disks = world.settle();
            let is_drained = |disk: &String| world.absent.drained.contains(&id(disk));
            assert!(!disks.iter().any(is_drained), "seed {seed}: {disks:?}");
            assert_eq!((disks.len(), world.disks.len()), (2, 2), "seed {seed}");
            assert!(disks.contains(&world.home.0), "seed {seed}");
        }
        world.is_deleted = true;
        assert_eq!(world.settle(), [world.home.0.clone()], "seed {seed}");
        assert!(world.copies.is_empty(), "seed {seed}");
    }
}

#[test]
fn stored_copies_are_read() {
    let stored = r#"[{"directory":"a","country":"CN","version":2,"unwanted_ms":0,"worker":null},
        {"directory":"b","country":"SG","version":1,"unwanted_ms":0,"worker":[{"edge":"e1","since_ms":5,"has_published":false},2]}]"#;
    let copies: Copies = serde_json::from_str(stored).unwrap();
    assert_eq!(copies.directories("home", 2), ["home", "a"]);
    assert!(copies.has_work());
}

#[test]
fn copies_are_written_for_a_drained_edge_only_while_another_edge_can_take_one() {
    let mut world = World::new();
    world.room.countries = ["CN".into()].into();
    assert_eq!(world.settle(), ["e0", "e3"]);
    for (edge, is_replaced) in [("e0", true), ("e3", false)] {
        world.absent.drained.insert(id(edge));
        world.step();
        assert_eq!(world.copies.is_being_written(), is_replaced, "{edge}");
        world.settle();
    }
}
