//! The workers of one tenant, the jobs that its rooms need, and who has which. Pure.
//!
//! A job's ID follows from its room, dispatch and publisher. So every leader recognises a running job, and a second agent for
//! it has the same default identity, and replaces the first.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use livekit_protocol::{Job, JobState, JobStatus, JobType, ParticipantInfo, Room};
use longspan_core::state::{controls::resource::Dispatch, query::AgentRoom};
use longspan_proto::{
    control::{AgentJobs, AgentWorker},
    ids::{NodeId, RoomName},
    livekit::room_sid,
    room_title::title_of,
};
use prost::Message;

use crate::secrets::hashed;

/// Each costs the leader two calls a second.
// limit: workers of agents | tenant | A further one is disconnected
const MAX_WORKERS: usize = 200;

/// The least time between two plans.
const PLAN: Duration = Duration::from_millis(250);

/// A worker without a report for this long gets no job, and after that long loses those that it has.
const STALE: Duration = Duration::from_secs(2);
pub(super) const LOST: Duration = Duration::from_secs(15);

/// How long jobs outlast the last user, and how long a dispatch waits for the first, in ms.
pub(super) const DEPARTURE_MS: u64 = 20_000;
const ARRIVAL_MS: u64 = 300_000;

/// A worker has so many unanswered offers at most: its load shows a job only later.
const MAX_OFFERS: usize = 8;

/// See the [module](self).
#[derive(Default)]
pub(super) struct Fleet {
    workers: BTreeMap<String, (AgentWorker, Instant)>,
    /// None before the first plan. A job has a `state` while it has a worker, and after its end.
    jobs: Option<BTreeMap<String, Job>>,
    /// When each room last had users, Unix ms.
    attended: BTreeMap<RoomName, u64>,
    next_plan: Option<Instant>,
}

impl Fleet {
    pub fn is_used(&self, now: Instant) -> bool {
        self.workers.values().any(|(_, heard)| now < *heard + LOST)
    }

    /// Returns the workers' edges if it is time to [`plan`](Fleet::plan).
    pub fn report(
        &mut self,
        worker: AgentWorker,
        now: Instant,
    ) -> Result<Option<BTreeSet<NodeId>>, String> {
        self.workers.retain(|_, (_, heard)| now < *heard + LOST);
        if self.workers.len() >= MAX_WORKERS && !self.workers.contains_key(&worker.id) {
            return Err(format!(
                "the tenant has reached its limit of {MAX_WORKERS} workers"
            ));
        }
        self.workers.insert(worker.id.clone(), (worker, now));
        if self.next_plan > Some(now) {
            return Ok(None);
        }
        self.next_plan = Some(now + PLAN);
        Ok(Some(
            self.workers
                .values()
                .filter_map(|(it, _)| it.edge.parse().ok())
                .collect(),
        ))
    }

    pub fn plan(&mut self, rooms: &BTreeMap<RoomName, AgentRoom>, now: Instant, now_ms: u64) {
        self.attended
            .retain(|name, at_ms| rooms.contains_key(name) || now_ms < *at_ms + DEPARTURE_MS);
        let before = self.jobs.take().unwrap_or_default();
        let kinds = BTreeSet::from_iter(
            self.workers
                .values()
                .map(|(it, _)| (&it.agent_name, &it.deployment, it.is_per_publisher)),
        );
        let reported = self
            .workers
            .values()
            .flat_map(|(it, _)| it.jobs.values())
            .map(|job| &job.identity);
        let agents = BTreeSet::from_iter(
            reported.chain(
                before
                    .values()
                    .flat_map(|job| &job.state)
                    .map(|it| &it.participant_identity),
            ),
        );
        let mut wanted = Vec::new();
        for (name, room) in rooms {
            if room.has_members || (room.is_unheard && self.attended.contains_key(name)) {
                self.attended.insert(name.clone(), now_ms);
            }
            let publishers = Vec::from_iter(
                room.publishers
                    .iter()
                    .filter(|it| !it.is_empty() && !agents.contains(it)),
            );
            let attended_ms = self
                .attended
                .get(name)
                .copied()
                .filter(|at_ms| *at_ms > room.control.ended_ms);
            let is_due = |dispatch: &&Dispatch| match attended_ms
                .filter(|at_ms| *at_ms >= dispatch.created_ms)
            {
                Some(at_ms) => now_ms < at_ms + DEPARTURE_MS,
                None => {
                    dispatch.created_ms > 0
                        && (!publishers.is_empty()
                            || now_ms
                                < dispatch.created_ms
                                    + room.control.end_unjoined_ms.unwrap_or(ARRIVAL_MS))
                }
            };
            let automatic = room
                .control
                .dispatches
                .iter()
                .all(|it| !it.agent_name.is_empty())
                .then(Dispatch::default);
            for dispatch in room
                .control
                .dispatches
                .iter()
                .chain(&automatic)
                .filter(is_due)
            {
                let subjects = [None]
                    .into_iter()
                    .chain(publishers.iter().copied().map(Some));
                let subjects = subjects.filter(|publisher| {
                    kinds.contains(&(
                        &dispatch.agent_name,
                        &dispatch.deployment,
                        publisher.is_some(),
                    ))
                });
                wanted
                    .extend(subjects.map(|publisher| (job(name, room, dispatch, publisher), room)));
            }
        }
        let mut offers = BTreeMap::<String, usize>::new();
        for (job, _) in &mut wanted {
            job.state = self.state_of(
                &job.id,
                before.get(&job.id).and_then(|it| it.state.as_ref()),
                now,
            );
            if let Some(offer) = job
                .state
                .as_ref()
                .filter(|it| it.status() == JobStatus::JsPending)
            {
                *offers.entry(offer.worker_id.clone()).or_default() += 1;
            }
        }
        for (job, room) in wanted.iter_mut().filter(|(job, _)| job.state.is_none()) {
            if let Some(worker_id) = self.choose(job, room, &offers, now) {
                *offers.entry(worker_id.clone()).or_default() += 1;
                job.state = Some(JobState {
                    worker_id,
                    started_at: now_ms as i64 * 1_000_000,
                    ..JobState::default()
                });
            }
        }
        self.jobs = Some(
            wanted
                .into_iter()
                .map(|(job, _)| (job.id.clone(), job))
                .collect(),
        );
    }

    /// None: it needs a worker.
    fn state_of(&self, id: &String, before: Option<&JobState>, now: Instant) -> Option<JobState> {
        let known = before.cloned().unwrap_or_default();
        let holders = self
            .workers
            .values()
            .filter(|(it, _)| it.jobs.contains_key(id));
        // A worker that connects again has another ID, and its old one falls silent.
        if let Some((worker, _)) =
            holders.max_by_key(|(it, heard)| (now < *heard + STALE, it.id == known.worker_id))
        {
            let job = worker.jobs[id].clone();
            return Some(JobState {
                worker_id: worker.id.clone(),
                status: job.status,
                error: job.error,
                participant_identity: if job.identity.is_empty() {
                    known.participant_identity.clone()
                } else {
                    job.identity
                },
                ..known
            });
        }
        let is_kept = match known.status() {
            JobStatus::JsPending => self
                .workers
                .get(&known.worker_id)
                .is_some_and(|(it, heard)| now < *heard + STALE && !it.declined.contains(id)),
            JobStatus::JsRunning => false,
            JobStatus::JsSuccess | JobStatus::JsFailed | JobStatus::JsCancelled => true,
        };
        is_kept.then_some(known)
    }

    /// The nearest worker, and among those the least busy.
    fn choose(
        &self,
        job: &Job,
        room: &AgentRoom,
        offers: &BTreeMap<String, usize>,
        now: Instant,
    ) -> Option<String> {
        let fits = |(it, heard): &&(AgentWorker, Instant)| {
            (&it.agent_name, it.is_per_publisher) == (&job.agent_name, job.participant.is_some())
                && it.deployment == job.deployment
                && it.is_available
                && now < *heard + STALE
                && !it.declined.contains(&job.id)
        };
        let ranked = self.workers.values().filter(fits).filter_map(|(it, _)| {
            let offered = offers.get(&it.id).copied().unwrap_or(0);
            let busy = offered + (it.load.clamp(0.0, 1.0) * 10.0) as usize;
            Some((
                room.distances.get(it.edge.as_str())?,
                offered >= MAX_OFFERS,
                busy,
                it.jobs.len(),
                &it.id,
            ))
        });
        let (_, must_wait, _, _, id) = ranked.min()?;
        (!must_wait).then(|| id.clone())
    }

    pub fn changes(&self, worker: &str) -> AgentJobs {
        let (Some(jobs), Some((own, _))) = (&self.jobs, self.workers.get(worker)) else {
            return AgentJobs::default();
        };
        let is_offered = |job: &&Job| {
            job.state
                .as_ref()
                .is_some_and(|it| it.worker_id == worker && it.status() == JobStatus::JsPending)
                && !own.jobs.contains_key(&job.id)
                && !own.declined.contains(&job.id)
        };
        AgentJobs {
            offered: jobs
                .values()
                .filter(is_offered)
                .map(|job| job.encode_to_vec().into())
                .collect(),
            withdrawn: own
                .jobs
                .keys()
                .filter(|id| !jobs.contains_key(*id))
                .cloned()
                .collect(),
            refusal: String::new(),
        }
    }

    pub fn jobs_of(&self, dispatch: &str) -> Vec<Job> {
        let all = self.jobs.iter().flat_map(BTreeMap::values);
        all.filter(|job| job.dispatch_id == dispatch && job.state.is_some())
            .cloned()
            .collect()
    }
}

fn job(name: &RoomName, room: &AgentRoom, dispatch: &Dispatch, publisher: Option<&String>) -> Job {
    let key = format!(
        "{name} {} {} {}",
        room.control.ended_ms,
        dispatch.id,
        publisher.map_or("", String::as_str)
    );
    Job {
        id: format!("AJ_{}", &hashed(&key)[..16]),
        dispatch_id: dispatch.id.clone(),
        r#type: publisher
            .map_or(JobType::JtRoom, |_| JobType::JtPublisher)
            .into(),
        room: Some(Room {
            sid: room_sid(&name.tenant, &name.room),
            name: title_of(&name.room),
            metadata: room.control.metadata.clone().unwrap_or_default(),
            ..Room::default()
        }),
        participant: publisher.cloned().map(|identity| ParticipantInfo {
            identity,
            ..ParticipantInfo::default()
        }),
        metadata: dispatch.metadata.clone(),
        attributes: dispatch.attributes.clone().into_iter().collect(),
        agent_name: dispatch.agent_name.clone(),
        deployment: dispatch.deployment.clone(),
        ..Job::default()
    }
}
