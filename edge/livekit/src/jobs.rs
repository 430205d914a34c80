//! The jobs of one agent's worker, between the controller that offers them and the worker's messages. Pure.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use livekit_protocol::{
    AvailabilityRequest, AvailabilityResponse, Job, JobAssignment, JobStatus, JobTermination,
    ParticipantPermission, WorkerStatus, server_message::Message as Response,
    worker_message::Message as Request,
};
use longspan_access::auth::MAX_IDENTITY;
use longspan_proto::control::{AgentJob, AgentJobs, AgentWorker};
use prost::Message;
use serde_json::{Value, json};

/// How long a worker has to answer an offer, and is then not offered that job again.
const PATIENCE: Duration = Duration::from_secs(10);

// limit: jobs of an agent's worker | connection | It gets no further one
const MAX_JOBS: usize = 1_000;

/// Of a job's ID and error, in bytes.
const MAX_TEXT: usize = 256;

/// See the [module](self).
pub(crate) struct Jobs {
    report: AgentWorker,
    permission: Option<ParticipantPermission>,
    offers: HashMap<String, (Job, Instant)>,
    declined: HashMap<String, Instant>,
}

impl Jobs {
    /// `permission`: what the worker wants for its agents; none: all.
    pub fn new(report: AgentWorker, permission: Option<ParticipantPermission>) -> Jobs {
        Jobs {
            report,
            permission,
            offers: HashMap::new(),
            declined: HashMap::new(),
        }
    }

    /// What the controller is told.
    pub fn report(&mut self, now: Instant) -> AgentWorker {
        self.declined.retain(|_, at| now < *at + PATIENCE);
        for (id, _) in self.offers.extract_if(|_, (_, at)| now >= *at + PATIENCE) {
            self.report.jobs.remove(&id);
            self.declined.insert(id, now);
        }
        AgentWorker {
            declined: self.declined.keys().cloned().collect(),
            is_available: self.report.is_available
                && self.report.jobs.len() + self.declined.len() < MAX_JOBS,
            ..self.report.clone()
        }
    }

    /// Takes the controller's reply.
    pub fn change(&mut self, changes: AgentJobs, now: Instant) -> Vec<Response> {
        let mut responses = Vec::new();
        for job_id in changes.withdrawn {
            self.offers.remove(&job_id);
            if self
                .report
                .jobs
                .remove(&job_id)
                .is_some_and(|job| job.status == JobStatus::JsRunning as i32)
            {
                responses.push(Response::Termination(JobTermination { job_id }));
            }
        }
        for job in changes
            .offered
            .into_iter()
            .filter_map(|it| Job::decode(it).ok())
        {
            self.report.jobs.insert(job.id.clone(), AgentJob::default());
            self.offers.insert(job.id.clone(), (job.clone(), now));
            responses.push(Response::Availability(AvailabilityRequest {
                job: Some(job),
                resuming: false,
            }));
        }
        responses
    }

    /// Takes a message of the worker. `sign` makes a token of claims.
    pub fn handle(
        &mut self,
        request: Request,
        now: Instant,
        sign: impl Fn(Value) -> String,
    ) -> Option<Response> {
        match request {
            Request::Availability(answer) => return self.answered(answer, now, sign),
            Request::UpdateWorker(status) => {
                self.report.is_available =
                    status.status() == WorkerStatus::WsAvailable && !status.draining;
                self.report.load = status.load;
            }
            Request::UpdateJob(update) if update.status() != JobStatus::JsPending => {
                let job = self.report.jobs.get_mut(&update.job_id)?;
                job.status = update.status;
                job.error = update.error[..update.error.floor_char_boundary(MAX_TEXT)].to_owned();
            }
            // It has connected again, perhaps to another edge.
            Request::MigrateJob(running) => {
                let ids = running
                    .job_ids
                    .into_iter()
                    .filter(|id| id.len() <= MAX_TEXT);
                for id in ids.take(MAX_JOBS.saturating_sub(self.report.jobs.len())) {
                    self.report.jobs.entry(id).or_default().status = JobStatus::JsRunning.into();
                }
            }
            _ => {}
        }
        None
    }

    fn answered(
        &mut self,
        mut answer: AvailabilityResponse,
        now: Instant,
        sign: impl Fn(Value) -> String,
    ) -> Option<Response> {
        let (mut job, _) = self.offers.remove(&answer.job_id)?;
        let own = self.report.jobs.get_mut(&job.id)?;
        if answer.terminate {
            own.status = JobStatus::JsSuccess.into();
            return None;
        } else if !answer.available {
            self.report.jobs.remove(&job.id);
            self.declined.insert(job.id, now);
            return None;
        } else if !(1..=MAX_IDENTITY).contains(&answer.participant_identity.len()) {
            (own.status, own.error) = (
                JobStatus::JsFailed.into(),
                format!("its identity must have 1 to {MAX_IDENTITY} bytes"),
            );
            return None;
        }
        (own.status, own.identity) = (JobStatus::JsRunning.into(), answer.participant_identity);
        let state = job.state.get_or_insert_default();
        (state.status, state.participant_identity, state.worker_id) =
            (own.status, own.identity.clone(), self.report.id.clone());
        answer
            .participant_attributes
            .insert("lk.agent_name".to_owned(), job.agent_name.clone());
        let wanted = self.permission.as_ref();
        let token = sign(json!({
            "sub": own.identity,
            "name": answer.participant_name,
            "kind": "agent",
            "metadata": answer.participant_metadata,
            "attributes": answer.participant_attributes,
            "video": {
                "room": job.room.as_ref()?.name,
                "roomJoin": true,
                "agent": true,
                "canPublish": wanted.is_none_or(|it| it.can_publish),
                "canSubscribe": wanted.is_none_or(|it| it.can_subscribe),
                "canPublishData": wanted.is_none_or(|it| it.can_publish_data),
                "canUpdateOwnMetadata": wanted.is_none_or(|it| it.can_update_metadata),
                "canPublishSources": Vec::from_iter(wanted.iter().flat_map(|it| it.can_publish_sources()).map(|it| it.as_str_name().to_lowercase())),
                "hidden": wanted.is_some_and(|it| it.hidden),
            },
        }));
        Some(Response::Assignment(JobAssignment {
            job: Some(job),
            url: None,
            token,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_without_an_answer_is_declined_and_a_late_answer_gets_no_token() {
        let (mut jobs, now) = (Jobs::new(AgentWorker::default(), None), Instant::now());
        let job = |id: &str| {
            Job {
                id: id.into(),
                room: Some(Default::default()),
                ..Job::default()
            }
            .encode_to_vec()
            .into()
        };
        jobs.change(
            AgentJobs {
                offered: vec![job("a"), job("b")],
                ..Default::default()
            },
            now,
        );
        let accept = |jobs: &mut Jobs, id: &str| {
            let answer = AvailabilityResponse {
                job_id: id.into(),
                available: true,
                participant_identity: "tutor".into(),
                ..Default::default()
            };
            jobs.handle(Request::Availability(answer), now, |claims| {
                claims.to_string()
            })
        };
        assert!(accept(&mut jobs, "a").is_some());
        let report = jobs.report(now + PATIENCE);
        assert_eq!(
            (Vec::from_iter(report.jobs.into_keys()), report.declined),
            (vec!["a".into()], vec!["b".into()])
        );
        assert!(accept(&mut jobs, "b").is_none());
        assert!(jobs.report(now + 2 * PATIENCE).declined.is_empty());
    }
}
