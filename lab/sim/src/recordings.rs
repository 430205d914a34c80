//! Records each class without a residency: the platform's life cycle on the leader's state. It replaces the reconciler of
//! jobs, and the edges' answers. No media is stored.

use std::collections::BTreeMap;

use longspan_core::state::query;
use longspan_platform::{
    jobs::{
        Absent,
        placement::{Edge, Edges},
    },
    recordings::recording::{Facts, Progress, Recording},
};
use longspan_proto::control::{JobStatus, JobStatuses, job::Task};

use crate::World;

/// By stream.
#[derive(Default)]
pub struct Recordings(BTreeMap<usize, Recording>);

impl Recordings {
    /// Lets the leader take one step with each, and returns them.
    pub fn advance(&mut self, world: &World) -> impl Iterator<Item = &Recording> {
        let Some(state) = world.leader_state() else {
            return self.0.values();
        };
        let (now_ms, absent) = (world.control_time().unix_ms, &Absent::of(state));
        let edges = &mut Edges::from_iter(query::job_edges(state).into_iter().map(|info| {
            let edge = Edge {
                is_lost: info.conn.is_none(),
                jobs: Default::default(),
                report: Some(JobStatuses::default()),
                info,
            };
            (edge.info.id.clone(), edge)
        }));
        for (at, stream) in world
            .streams
            .iter()
            .enumerate()
            .filter(|(_, stream)| !world.is_restricted(&stream.room))
        {
            let recording = self.0.entry(at).or_insert_with(|| Recording {
                id: format!("rec-{at}"),
                tenant: stream.room.tenant.clone(),
                room: stream.room.room.clone(),
                started_ms: now_ms,
                started_by: "policy".into(),
                store: Some("bucket".into()),
                progress: Progress::default(),
            });
            for (id, job) in recording.witness_jobs(edges) {
                if let (Some(edge), Some(Task::Witness(mut witness))) =
                    (edges.get_mut(&id).filter(|edge| !edge.is_lost), job.task)
                {
                    let running = witness
                        .wanted
                        .iter_mut()
                        .filter(|asked| stream.live && asked.generation == stream.generation.0);
                    running.for_each(|publication| publication.end_ms = 0);
                    edge.report.get_or_insert_default().jobs = vec![JobStatus {
                        id: job.id,
                        published: witness.wanted,
                        ..JobStatus::default()
                    }];
                }
            }
            let room = &query::room_activity(state, &stream.room);
            recording.advance(&Facts {
                now_ms,
                room,
                edges,
                absent,
                webhooks: &[],
            });
        }
        self.0.values()
    }
}
