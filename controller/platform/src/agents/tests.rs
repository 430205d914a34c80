use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use livekit_protocol::{Job, JobStatus};
use longspan_core::state::{controls::resource::Dispatch, query::AgentRoom};
use longspan_proto::{
    control::{AgentJob, AgentWorker},
    ids::RoomName,
};
use prost::Message;

use super::fleet::{DEPARTURE_MS, Fleet, LOST};

/// A room with users, and workers that accept every job.
struct World {
    fleet: Fleet,
    room: AgentRoom,
    workers: Vec<AgentWorker>,
    start: Instant,
    ms: u64,
}

impl World {
    fn new() -> World {
        let worker = |edge: &str| AgentWorker {
            id: edge.into(),
            edge: edge.into(),
            is_available: true,
            ..Default::default()
        };
        let distances = [("near", 0), ("far", 9)].map(|(edge, km)| (edge.parse().unwrap(), km));
        World {
            fleet: Fleet::default(),
            room: AgentRoom {
                has_members: true,
                distances: distances.into(),
                ..Default::default()
            },
            workers: ["abroad", "far", "near"].map(worker).into(),
            start: Instant::now(),
            ms: 0,
        }
    }

    /// Returns the worker of each job afterwards.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        let name = RoomName {
            tenant: "school".parse().unwrap(),
            room: "math".parse().unwrap(),
        };
        for _ in 0..seconds {
            self.ms += 1_000;
            let now = self.start + Duration::from_millis(self.ms);
            for worker in &self.workers {
                self.fleet.report(worker.clone(), now).unwrap();
            }
            self.fleet.plan(
                &BTreeMap::from([(name.clone(), self.room.clone())]),
                now,
                self.ms,
            );
            for worker in &mut self.workers {
                let changes = self.fleet.changes(&worker.id);
                worker.jobs.retain(|id, _| !changes.withdrawn.contains(id));
                for Job { id, .. } in changes
                    .offered
                    .into_iter()
                    .map(|it| Job::decode(it).unwrap())
                {
                    self.room.publishers.insert(id.clone());
                    worker.jobs.insert(
                        id.clone(),
                        AgentJob {
                            status: JobStatus::JsRunning.into(),
                            identity: id,
                            ..Default::default()
                        },
                    );
                }
            }
        }
        self.workers
            .iter()
            .flat_map(|it| it.jobs.keys().map(|_| it.id.clone()))
            .collect()
    }
}

#[test]
fn a_job_goes_to_the_nearest_living_worker_within_the_residency() {
    let mut world = World::new();
    assert_eq!(world.run(2), ["near"]);
    world.workers.pop();
    assert!(world.run(LOST.as_secs() - 1).is_empty());
    assert_eq!(world.run(1), ["far"]);
    world.workers.pop();
    assert!(world.run(60).is_empty());
}

#[test]
fn a_job_survives_a_new_leader_a_reconnect_and_a_closed_border_but_not_its_users() {
    let mut world = World::new();
    world.workers[2].is_available = false;
    assert_eq!(world.run(2), ["far"]);
    (world.fleet, world.workers[2].is_available) = (Fleet::default(), true);
    assert_eq!(world.run(2), ["far"]);
    world.workers[1].id = "again".into();
    (world.room.has_members, world.room.is_unheard) = (false, true);
    assert_eq!(world.run(60), ["again"]);
    world.room.is_unheard = false;
    assert!(world.run(DEPARTURE_MS / 1_000).is_empty());
}

#[test]
fn a_declined_job_moves_and_one_that_has_ended_is_not_repeated() {
    let mut world = World::new();
    world.run(1);
    world.workers[2].declined = std::mem::take(&mut world.workers[2].jobs)
        .into_keys()
        .collect();
    assert_eq!(world.run(1), ["far"]);
    world.workers[1]
        .jobs
        .values_mut()
        .for_each(|job| job.status = JobStatus::JsSuccess.into());
    world.run(1);
    world.workers.remove(1);
    world.workers[1].declined.clear();
    assert!(world.run(60).is_empty());
}

#[test]
fn a_named_agent_needs_a_dispatch_and_is_no_publisher_for_others() {
    let mut world = World::new();
    world.workers[1].agent_name = "tutor".into();
    world.workers[2].is_per_publisher = true;
    world.room.publishers = ["anna".into(), "ben".into()].into();
    assert_eq!(world.run(5), ["near", "near"]);
    world.room.control.dispatches.push(Dispatch {
        id: "AD_1".into(),
        agent_name: "tutor".into(),
        created_ms: world.ms,
        ..Default::default()
    });
    assert_eq!(world.run(5), ["far", "near", "near"]);
    world.room.control.dispatches.clear();
    assert_eq!(world.run(1), ["near", "near"]);
}

#[test]
fn a_dispatch_goes_only_to_the_workers_of_its_deployment() {
    for (deployment, worker) in [("", "far"), ("staging", "near")] {
        let mut world = World::new();
        for worker in &mut world.workers {
            worker.agent_name = "tutor".into();
        }
        world.workers[2].deployment = "staging".into();
        world.room.control.dispatches.push(Dispatch {
            id: "AD_1".into(),
            agent_name: "tutor".into(),
            deployment: deployment.into(),
            ..Default::default()
        });
        assert_eq!(world.run(5), [worker]);
    }
}
