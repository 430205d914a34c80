//! A destination's steps.

use longspan_api::RestreamState;
use longspan_proto::control::{JobStatus, JobStatuses, RestreamStatus};

use super::restream::*;
use crate::jobs::placement::{Edge, Edges};
use longspan_core::state::jobs::{JobEdge, RoomActivity};
use longspan_store::{decode, encode};

const STORED: &str = include_str!("fixture-v1.json");

struct World {
    now_ms: u64,
    room: RoomActivity,
    is_published: bool,
    is_new_leader: bool,
    edges: Edges,
    restream: Restream,
}

impl World {
    /// The publisher is at `cn-1`, and the destination near `sg-1`.
    fn new() -> World {
        let edge = |(region, country): (&str, &str)| Edge {
            info: JobEdge {
                boot: longspan_proto::ids::BootId(1),
                id: format!("{region}-1").parse().unwrap(),
                region: region.parse().unwrap(),
                country: country.into(),
                http: String::new(),
                conn: Some(1),
                is_free: true,
                is_ephemeral: false,
            },
            is_lost: false,
            jobs: Default::default(),
            report: Some(JobStatuses::default()),
        };
        let edges = [("at", "AT"), ("cn", "CN"), ("sg", "SG"), ("tuas", "SG")].map(edge);
        World {
            now_ms: 1_000,
            room: RoomActivity {
                origins: ["cn-1".parse().unwrap()].into(),
                ..RoomActivity::default()
            },
            is_published: true,
            is_new_leader: false,
            edges: edges.map(|it| (it.info.id.clone(), it)).into(),
            restream: Restream {
                progress: Progress::default(),
                ..decode(STORED).unwrap()
            },
        }
    }

    /// A second later. Returns the edge.
    fn step(&mut self) -> &str {
        self.now_ms += 1_000;
        let facts = Facts {
            now_ms: self.now_ms,
            room: &self.room,
            is_published: self.is_published,
            is_new_leader: self.is_new_leader,
            fault: None,
            webhooks: &["wh-1".into()],
        };
        self.restream.advance(&facts, &mut self.edges);
        self.restream.progress.edge.as_deref().unwrap_or("none")
    }

    fn edge(&mut self, id: &str) -> &mut Edge {
        self.edges
            .values_mut()
            .find(|it| &*it.info.id == id)
            .unwrap()
    }

    /// Its edge reports an error, or without one that it is live.
    fn report(&mut self, error: &str, is_failing: bool) -> &str {
        let status = JobStatus {
            id: self.restream.job_id(),
            error: error.into(),
            is_failing,
            restream: Some(RestreamStatus {
                is_live: error.is_empty(),
                ..RestreamStatus::default()
            }),
            ..JobStatus::default()
        };
        let id = self.restream.progress.edge.clone().unwrap();
        self.edge(&id).report.as_mut().unwrap().jobs = vec![status];
        self.step()
    }

    fn events(&self) -> Vec<String> {
        let line = |it: &Event| format!("{} {}", it.kind, it.reason.as_deref().unwrap_or("-"));
        self.restream.progress.events.iter().map(line).collect()
    }
}

#[test]
fn the_first_format_of_the_record_is_read_and_written() {
    let restream: Restream = decode(STORED).unwrap();
    assert_eq!(restream.state(), RestreamState::Retrying);
    assert_eq!(encode(&restream), STORED.trim());
}

#[test]
fn it_prefers_the_region_then_its_country_then_the_publishers_edge() {
    let mut world = World::new();
    for id in ["sg-1", "tuas-1", "cn-1", "at-1"] {
        assert_eq!(world.step(), id);
        world.edge(id).is_lost = true;
    }
    assert_eq!(world.step(), "at-1", "the last edge may still be pushing");
    world.edge("at-1").is_lost = false;
    world.edge("sg-1").is_lost = false;
    assert_eq!(
        world.report("", false),
        "at-1",
        "a move would interrupt the push"
    );
    assert_eq!(world.restream.state(), RestreamState::Live);
}

#[test]
fn it_stays_within_the_residency_and_off_cordoned_edges() {
    let mut world = World::new();
    world.step();
    world.report("", false);
    world.room.countries = ["AT".to_owned()].into();
    world.edge("at-1").info.is_free = false;
    assert_eq!(world.step(), "none");
    let error = world.restream.progress.error.clone().unwrap();
    assert!(error.contains("at-1: it is cordoned"), "{error}");
    world.edge("at-1").info.is_free = true;
    assert_eq!(world.step(), "at-1");
}

#[test]
fn an_edge_that_asks_is_replaced_after_a_while() {
    let mut world = World::new();
    world.step();
    assert_eq!(
        [(); 5].map(|()| world.report("", true) == "sg-1"),
        [true, true, true, true, false]
    );
}

#[test]
fn a_new_leader_waits_for_the_edge() {
    let mut world = World::new();
    world.step();
    world.report("", false);
    let edge = world.edge("sg-1");
    (edge.report, edge.is_lost) = (None, true);
    world.is_new_leader = true;
    assert_eq!(world.step(), "sg-1");
    world.is_new_leader = false;
    assert_eq!(world.step(), "tuas-1");
}

#[test]
fn webhooks_get_each_change_once_and_the_job_outlasts_a_publisher() {
    let mut world = World::new();
    world.step();
    for error in ["", "", "closed", "bad key", "closed", ""] {
        world.report(error, false);
    }
    world.is_published = false;
    assert_eq!(world.step(), "sg-1");
    assert_eq!(world.report("closed", false), "none");
    world.step();
    let expected = [
        "started -",
        "failed closed",
        "failed bad key",
        "started -",
        "ended stream_ended",
    ];
    assert_eq!(world.events(), expected.map(|it| format!("restream.{it}")));
    assert_eq!(world.restream.state(), RestreamState::Waiting);
}

#[test]
fn events_of_a_flapping_destination_are_bounded() {
    let mut world = World::new();
    world.step();
    for n in 0..100 {
        world.report(&n.to_string(), false);
    }
    assert_eq!(world.events().len(), 4);
    for error in ["", "closed"].repeat(100) {
        world.report(error, false);
    }
    assert_eq!(world.events().len(), 16);
}

#[test]
fn only_a_permanent_one_outlasts_its_class() {
    for (ends_with_class, is_ended) in [(true, true), (true, false), (false, true)] {
        let mut world = World::new();
        (world.restream.ends_with_class, world.restream.created_ms) = (ends_with_class, 1);
        world.room.published_ms = Some(1);
        world.step();
        (world.is_published, world.room.published_ms) = (false, None);
        // Its class may be running behind a closed border.
        world.room.is_unheard = true;
        (0..100).for_each(|_| _ = world.step());
        world.room.is_unheard = false;
        (0..50).for_each(|_| _ = world.step());
        assert_eq!(world.restream.state(), RestreamState::Waiting);
        match is_ended {
            true => world.room.ended_ms = world.now_ms,
            false => world.now_ms += 10_000,
        }
        world.step();
        assert_eq!(world.restream.secrets.is_none(), ends_with_class);
    }
}
