//! Starts and stops recordings by room actions.

use std::time::Duration;

use longspan_api::{self as api, RecordingState};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{RecorderReport, RoomAction, RoomState, room_action::Change},
    ids::RoomName,
    share,
    snapshot::RecordingRule,
};
use longspan_room::recording::{CACHED_MS, start_ms};
use longspan_rooms::Room;
use tokio::time::timeout;

use super::{report, stores};
use crate::recorder::Recorder;

// limit: recordings in progress without a controller | node: share | Another edge of the room records, or the start is refused
const MAX_RUNNING: usize = 200;
// limit: recordings that wait for a controller | node: share | Another edge of the room records, or the start is refused
const MAX_WAITING: usize = 2_000;
/// The time that a job needs to begin, in ms.
const MARGIN_MS: u64 = 1_000;
/// How long an edge that cannot record waits for another one to begin.
const RECORDER_AWAITED: Duration = Duration::from_secs(6);

/// Why a recording was not started or stopped.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A controller would refuse it too.
    #[error("{0}")]
    Refused(String),
    /// It may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

use RecordError::{Refused, Unavailable};

/// The ID of the recording that users are shown.
pub(super) fn announced(state: &RoomState) -> Option<String> {
    Some(state.control.as_ref()?.recording.clone()).filter(|id| !id.is_empty())
}

impl Recorder {
    /// Starts to record a room without a controller, unless it is being recorded.
    pub async fn start_recording(
        &self,
        room: &Room,
        actor: &str,
    ) -> Result<api::Recording, RecordError> {
        let id = self.begin(room, actor, None).await?;
        Ok(self.view(room.name(), &id))
    }

    /// Ends a room's newest recording without a controller, unless it has ended.
    pub async fn stop_recording(
        &self,
        room: &Room,
        actor: &str,
    ) -> Result<api::Recording, RecordError> {
        let (name, state) = (room.name(), room.state().borrow().clone());
        let id = match state.as_deref().and_then(announced) {
            Some(id) => self
                .stop(name, &id, Some(actor), unix_ms())
                .await
                .map(|()| id)?,
            None => {
                let newest = self.actions(name).pop().map(|(_, newest)| newest.id);
                newest.ok_or_else(|| Refused(format!("room {name} is not being recorded")))?
            }
        };
        Ok(self.view(name, &id))
    }

    /// Returns the ID of the recording in progress. An empty `actor` is the policy. For `published_ms` see [`start_ms`].
    pub(super) async fn begin(
        &self,
        room: &Room,
        actor: &str,
        published_ms: Option<u64>,
    ) -> Result<String, RecordError> {
        let (name, mut states, now_ms) = (room.name(), room.state(), unix_ms());
        let rule = self.rule(name).await;
        let turn = self.starting.lock().await;
        let state = states.borrow().clone();
        let state =
            state.ok_or_else(|| Unavailable(format!("the settings of {name} are unknown")))?;
        if let Some(id) = announced(&state) {
            return Ok(id);
        } else if state
            .control
            .as_ref()
            .is_some_and(|it| it.closed_until_ms > unix_ms())
        {
            return Err(Refused(format!("room {name} has ended")));
        }
        let rule = rule.map_err(Unavailable)?;
        stores::check_stores(&rule, &state.residency).map_err(Refused)?;
        // Actions apply in the order of their times, and another edge's clock may be ahead.
        let earlier_ms = self
            .actions(name)
            .last()
            .map_or(0, |(action, _)| action.at_ms);
        let ended_ms = state.control.as_ref().map_or(0, |it| it.ended_ms);
        let started_ms = start_ms(now_ms, published_ms, earlier_ms.max(ended_ms));
        let new = RecorderReport {
            id: report::new_id(started_ms, rand::random()),
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            started_ms,
            starter: Some(actor.into()),
            // Nobody can read a generation that has been replaced.
            is_partial: published_ms
                .is_some_and(|ms| state.streams.iter().all(|it| it.claimed_ms > ms)),
            residency: state.residency.clone(),
            ..RecorderReport::default()
        };
        let Some(obstacle) = self.obstacle(&state, &rule) else {
            return self.join(&new).await.map(|()| new.id);
        };
        let own = self.streams.node.id();
        if self
            .public_edges(&state)
            .iter()
            .any(|edge| edge != own.as_str())
        {
            self.act(
                Change::StartRecording(new.id.clone()),
                actor,
                started_ms,
                &new,
            )
            .await?;
            drop(turn);
            let recorded = async {
                while self.recorders(name, &new.id).is_empty() {
                    states.changed().await.ok()?;
                }
                Some(())
            };
            if let Ok(Some(())) = timeout(RECORDER_AWAITED, recorded).await {
                return Ok(new.id);
            }
            self.stop(name, &new.id, None, unix_ms()).await?;
        }
        Err(Unavailable(format!(
            "no edge can record {name} without a controller ({own}: {obstacle}; no other edge that serves the room can)"
        )))
    }

    /// Makes this edge a recorder.
    pub(super) async fn join(&self, start: &RecorderReport) -> Result<(), RecordError> {
        let report = RecorderReport {
            country: self.country(),
            directory: self.streams.jobs.abilities().directory,
            since_ms: unix_ms(),
            was_cut_off: true,
            is_partial: start.is_partial || unix_ms() > start.started_ms + CACHED_MS,
            is_stopped: false,
            published: Vec::new(),
            ..start.clone()
        };
        // The job begins even if the request is dropped meanwhile: `rooms` finds the action.
        self.act(
            Change::StartRecording(start.id.clone()),
            start.starter(),
            start.started_ms,
            &report,
        )
        .await?;
        self.streams
            .jobs
            .record_unassigned(report, &self.streams.tasks);
        Ok(())
    }

    /// Without an actor it is automatic, and says that the class is over.
    pub(super) async fn stop(
        &self,
        name: &RoomName,
        id: &str,
        actor: Option<&str>,
        ended_ms: u64,
    ) -> Result<(), RecordError> {
        self.stop_as_of(unix_ms(), name, id, actor, ended_ms).await
    }

    /// Ends a recording that has no recorder in reach, and begins another with what the caches have.
    pub(super) async fn replace(&self, room: &Room, id: &str) -> Result<(), RecordError> {
        let (name, at_ms) = (room.name(), unix_ms() - CACHED_MS + MARGIN_MS);
        tracing::warn!(room = %name, recording = id, "no recorder is in reach; starting another recording");
        let ended = self.describe(name, id);
        self.stop_as_of(at_ms, name, id, None, at_ms).await?;
        self.begin(room, ended.starter(), Some(at_ms))
            .await
            .map(drop)
    }

    async fn stop_as_of(
        &self,
        at_ms: u64,
        name: &RoomName,
        id: &str,
        actor: Option<&str>,
        ended_ms: u64,
    ) -> Result<(), RecordError> {
        let known = self.describe(name, id);
        let earlier_ms = self
            .actions(name)
            .last()
            .map_or(0, |(action, _)| action.at_ms);
        let details = RecorderReport {
            ended_ms: ended_ms.max(known.started_ms),
            is_stopped: actor.is_some(),
            country: self.country(),
            published: Vec::new(),
            ..known
        };
        let at_ms = at_ms.max(earlier_ms.saturating_add(1));
        self.act(
            Change::StopRecording(id.into()),
            actor.unwrap_or_default(),
            at_ms,
            &details,
        )
        .await
    }

    async fn act(
        &self,
        change: Change,
        actor: &str,
        at_ms: u64,
        details: &RecorderReport,
    ) -> Result<(), RecordError> {
        let action = RoomAction {
            id: format!("{:032x}", rand::random::<u128>()),
            tenant: details.tenant.clone(),
            room: details.room.clone(),
            at_ms,
            edge: String::new(),
            actor: actor.into(),
            change: Some(change),
            details: serde_json::to_string(details).expect("all keys are text"),
        };
        self.streams.node.act(action).map_err(Unavailable)?;
        self.streams.node.store_actions().await.map_err(Unavailable)
    }

    /// Why this edge cannot record the room, if it cannot.
    pub(super) fn obstacle(&self, state: &RoomState, rule: &RecordingRule) -> Option<String> {
        let (node, jobs) = (&self.streams.node, &self.streams.jobs);
        let abilities = jobs.abilities();
        let all = jobs.reports(|it| Some((it.tenant == state.tenant, it.ended_ms == 0)));
        let is_tenants = node
            .directory()
            .borrow()
            .tenant_edges
            .contains_key(node.id());
        let obstacles = [
            (is_tenants, "a tenant's own edge does not record"),
            (
                node.is_excluded_from(state),
                "it is outside the room's residency",
            ),
            (!abilities.refusal.is_empty(), abilities.refusal.as_str()),
            (
                rule.stores.is_empty() && abilities.directory.is_empty(),
                "its recording.directory cannot be used",
            ),
            (
                !has_slot(&all),
                "the tenant has its share of its recordings",
            ),
        ];
        obstacles
            .into_iter()
            .find_map(|(applies, why)| applies.then(|| why.to_owned()))
    }

    /// The operator's edges that serve the room, those with publishers first.
    pub(super) fn public_edges(&self, state: &RoomState) -> Vec<String> {
        let (directory, mut edges) = (
            self.streams.node.directory().borrow().clone(),
            state.edges.clone(),
        );
        edges.retain(|edge| !directory.tenant_edges.contains_key(edge.as_str()));
        edges.sort_by_cached_key(|edge| {
            (
                state.streams.iter().all(|it| it.origin != *edge),
                edge.clone(),
            )
        });
        edges
    }

    pub(super) fn country(&self) -> String {
        let (node, directory) = (
            &self.streams.node,
            self.streams.node.directory().borrow().clone(),
        );
        directory
            .get(node.id())
            .map(|own| own.country.clone())
            .unwrap_or_default()
    }

    /// The room's starts and stops that no controller has recorded, the oldest first.
    pub(super) fn actions(&self, name: &RoomName) -> Vec<(RoomAction, RecorderReport)> {
        report::of_actions(self.streams.node.actions(name))
    }

    /// Those by which edges have become recorders.
    pub(super) fn recorders(&self, name: &RoomName, id: &str) -> Vec<(RoomAction, RecorderReport)> {
        let mut all = self.actions(name);
        all.retain(|(_, it)| it.id == id && it.ended_ms == 0 && it.since_ms > 0);
        all
    }

    /// The report of this edge's job.
    pub(super) fn own_report(&self, id: &str) -> Option<RecorderReport> {
        self.streams
            .jobs
            .reports(|it| (it.id == id).then(|| it.clone()))
            .pop()
    }

    /// Of a recording that only a controller and other edges know, it has no more than the ID tells.
    fn describe(&self, name: &RoomName, id: &str) -> RecorderReport {
        let known = self
            .actions(name)
            .into_iter()
            .map(|(_, it)| it)
            .filter(|it| it.id == id);
        let first_stop = known.min_by_key(|it| it.ended_ms == 0);
        first_stop
            .or_else(|| self.own_report(id))
            .unwrap_or_else(|| RecorderReport {
                id: id.into(),
                tenant: name.tenant.to_string(),
                room: name.room.to_string(),
                started_ms: report::created_ms(id).unwrap_or(0),
                ..RecorderReport::default()
            })
    }

    fn view(&self, name: &RoomName, id: &str) -> api::Recording {
        let known = self.describe(name, id);
        let ended_ms = Some(known.ended_ms).filter(|ms| *ms > 0);
        let recorders = self
            .recorders(name, id)
            .into_iter()
            .map(|(action, it)| api::Recorder {
                edge: action.edge,
                country: it.country,
                since_ms: it.since_ms,
                until_ms: ended_ms,
                is_done: false,
                spool_bytes: 0,
            });
        let started_by = match known.starter.as_deref() {
            None => "unknown".into(),
            Some("") => "policy".into(),
            Some(identity) => format!("user:{identity}"),
        };
        api::Recording {
            class: None,
            class_title: None,
            class_metadata: None,
            id: known.id,
            tenant: known.tenant,
            room: known.room,
            state: ended_ms.map_or(RecordingState::Recording, |_| RecordingState::Finishing),
            started_ms: known.started_ms,
            ended_ms,
            expires_ms: None,
            started_by,
            store: None,
            country: self.country(),
            bytes: 0,
            streams: 0,
            gaps: 0,
            missing_ms: 0,
            is_complete: false,
            is_moving: false,
            is_verifying: false,
            recorders: recorders.collect(),
            holders: Vec::new(),
            problems: vec!["it can be played when a controller answers again".into()],
            missing: Vec::new(),
            export: None,
        }
    }
}

/// Whether a tenant gets another recording. `all` says of each whether it is that tenant's, and whether it is in progress.
fn has_slot(all: &[(bool, bool)]) -> bool {
    let admits = |limit, only_running: bool| {
        let counted = all
            .iter()
            .filter(|(_, is_running)| *is_running || !only_running);
        share::admits(limit, counted.clone().count(), true, || {
            counted.filter(|(is_own, _)| *is_own).count()
        })
    };
    admits(MAX_RUNNING, true) && admits(MAX_WAITING, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    // greedy: recordings in progress without a controller
    // greedy: recordings that wait for a controller
    #[test]
    fn a_tenant_leaves_recordings_to_others() {
        for (limit, is_running) in [(MAX_RUNNING, true), (MAX_WAITING, false)] {
            let share = limit * 4 / 5;
            assert!(has_slot(&vec![(true, is_running); share - 1]));
            assert!(!has_slot(&vec![(true, is_running); share]));
            assert!(has_slot(&vec![(false, is_running); share]));
            assert!(!has_slot(&vec![(false, is_running); limit]));
        }
    }
}
