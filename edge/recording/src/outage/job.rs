//! Keeps the report of a record job, and resumes the jobs of an earlier process.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use longspan_clock::unix_ms;
use longspan_jobs::Job;
use longspan_proto::{
    control::{Publication, RecorderReport, RoomState, Witness},
    ids::RoomName,
};
use longspan_room::recording::LONGEST_MS;
use longspan_rooms::Room;
use tokio::time::{Instant, timeout};

use super::report::{self, Saved};
use crate::{
    gaps::CLAIM_MS,
    recorder::{INTERVAL, Recorder, recording},
    spool::blocking,
};

/// An unassigned job ends when users have not been shown its recording for this long, as after two concurrent starts.
const UNANNOUNCED: Duration = Duration::from_secs(10);
/// How long a stream may have continued after the last write of an edge that was killed. A lease lasts as long.
const UNKNOWN_MS: u64 = 15_000;

impl Recorder {
    /// Starts an unassigned job for each spool with a report. Blocks.
    pub(crate) fn resume_jobs(&self) {
        let Ok(spools) = &self.spools else { return };
        for (id, written_ms) in spools.list() {
            let Some(Saved { mut report, .. }) =
                spools.report(&id).and_then(|file| Saved::decode(&file))
            else {
                continue;
            };
            let own = (report.published.iter_mut())
                .filter(|seen| seen.edge == self.streams.node.id().as_str());
            for open in own
                .flat_map(|seen| &mut seen.publication)
                .filter(|it| it.end_ms == 0)
            {
                // Its last group was only in memory. That is a gap, however quick the restart.
                open.end_ms = (unix_ms() + CLAIM_MS).min(written_ms + UNKNOWN_MS);
            }
            report.is_partial |= report.ended_ms == 0;
            // Its class may still have to be seen to end.
            if let (true, Ok(tenant), Ok(room)) = (
                report.is_stopped,
                report.tenant.parse(),
                report.room.parse(),
            ) {
                let _ = self.streams.rooms.get(&RoomName { tenant, room });
            }
            self.streams
                .jobs
                .record_unassigned(report, &self.streams.tasks);
        }
    }

    /// Gives a new job its report, which continues that of the spool's earlier job.
    pub(crate) async fn load_report(&self, job: &Job) {
        if job.report().is_some() {
            return;
        }
        let task = recording(job);
        let mut report = match self.saved(&task.id).await {
            Some(saved) => saved.report,
            None => RecorderReport {
                id: task.id,
                tenant: task.tenant,
                room: task.room,
                started_ms: task.started_ms,
                country: self.country(),
                ..RecorderReport::default()
            },
        };
        // The controller has overruled an automatic end.
        if task.ended_ms == 0 && !report.is_stopped {
            (report.since_ms, report.ended_ms) = (unix_ms(), 0);
        }
        job.update(|status| status.recorder = Some(report));
    }

    async fn saved(&self, id: &str) -> Option<Saved> {
        let (spools, id) = (self.spools.clone().ok()?, id.to_owned());
        Saved::decode(&blocking(move || Ok(spools.report(&id))).await.ok()??)
    }

    async fn save(&self, report: &RecorderReport) -> Result<(), String> {
        let (spools, saved) = (self.spools.clone()?, Saved::new(report.clone()));
        let written = blocking(move || spools.write_report(&saved.report.id, &saved.encode()));
        written
            .await
            .map_err(|why| format!("cannot write to the spool: {why}"))
    }

    /// Follows the room until an edge ends the recording, and returns that end.
    pub(crate) async fn keep_report(&self, job: &Job, room: &Room) -> u64 {
        let (node, mut states) = (&self.streams.node, room.state());
        let (mut report, mut saved) = (job.report().unwrap_or_default(), None);
        let (mut announced, _recording) = (None, room.recorders.clone());
        loop {
            let state = states.borrow_and_update().clone();
            let control = state.as_ref().and_then(|state| state.control.as_ref());
            if control.is_some_and(|control| control.recording == report.id) {
                announced = Some(Instant::now());
            }
            if self.is_cut_off.load(Relaxed) {
                report.was_cut_off = true;
                report.is_partial |= node.attached().is_empty();
            } else if job.is_assigned() && !report.was_cut_off {
                // The controller has seen what this edge has missed.
                report.is_partial = false;
            }
            let actions = report::of_actions(node.actions(room.name()));
            let stop = actions.into_iter().find(|(action, stop)| {
                stop.id == report.id
                    && stop.ended_ms > 0
                    && (stop.is_stopped || action.at_ms >= report.since_ms)
            });
            let room_ended_ms = control.map_or(0, |control| control.ended_ms);
            let is_abandoned = announced.is_some_and(|at| at.elapsed() >= UNANNOUNCED);
            if let Some((_, stop)) = stop {
                (report.ended_ms, report.is_stopped) = (stop.ended_ms, stop.is_stopped);
                report.was_cut_off = true;
            } else if report.was_cut_off && room_ended_ms > report.started_ms {
                report.ended_ms = room_ended_ms;
            } else if !job.is_assigned()
                && (is_abandoned || unix_ms() > report.started_ms + LONGEST_MS)
            {
                report.ended_ms = unix_ms().min(report.started_ms + LONGEST_MS);
            }
            self.observe(&mut report, state.as_deref());
            if saved.as_ref() != Some(&report) {
                job.update(|status| status.recorder = Some(report.clone()));
                // A disk that fails is reported for the segments.
                if node.knowledge().age.is_some() && self.save(&report).await.is_ok() {
                    saved = Some(report.clone());
                }
            }
            if report.ended_ms > 0 {
                return report.ended_ms;
            }
            let changed = async {
                if states.changed().await.is_err() {
                    std::future::pending().await
                }
            };
            let _: Result<(), _> = timeout(INTERVAL, changed).await;
        }
    }

    fn observe(&self, report: &mut RecorderReport, state: Option<&RoomState>) {
        let (own, until_ms) = (self.streams.node.id().as_str(), report.ended_ms);
        let (tenant, room) = (report.tenant.clone(), report.room.clone());
        let exact = |known: &Publication| {
            let witness = Witness {
                tenant: tenant.clone(),
                room: room.clone(),
                wanted: vec![known.clone()],
                until_ms,
                since_ms: 0,
            };
            self.streams.published(&witness).pop()
        };
        if let Some(state) = state {
            report::observe(report, &state.streams, (own, unix_ms()), exact);
        }
        if until_ms > 0 {
            report::observe(report, &[], (own, until_ms), exact);
        }
    }
}
