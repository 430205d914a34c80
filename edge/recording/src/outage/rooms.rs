//! Does for this edge's rooms what the controller otherwise does: starts by policy, adds recorders, and ends with the class.

use std::{
    collections::HashSet,
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use longspan_clock::unix_ms;
use longspan_proto::{
    backoff::Backoff, control::RoomState, ids::RoomName, snapshot::RecordingRule,
};
use longspan_room::recording::{CACHED_MS, Class, LONGEST_MS, due_ms, stop_applies};
use longspan_rooms::{Room, survey::Question};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::{
    actions::{RecordError, announced},
    report::created_ms,
};
use crate::recorder::Recorder;

pub(super) const TICK: Duration = Duration::from_millis(500);
/// The edge acts when it has had no controller for this long. The caches cover that.
const CUT_OFF: Duration = Duration::from_secs(3);
/// A controller that has confirmed no snapshot for this long has lost its store, and counts as none.
const UNCONFIRMED: Duration = Duration::from_secs(90);
/// Edges that could all act do so this far apart, so that each sees what the earlier ones did.
const TURN: Duration = Duration::from_secs(1);
/// A controller that is connected comes first. If it starts nothing in this time, it cannot store anything.
const CONTROLLERS_TURNS: usize = 5;
/// For how long a rule is used, and the other edges' word on their users.
const RULE_KEPT: Duration = Duration::from_secs(30);
const USERS_KEPT: Duration = Duration::from_secs(5);
/// A start that has failed is repeated after a pause, or when the room's edges change. Each may leave two actions.
const RESTART: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(600);
/// How often a publisher's edge that does not record asks whether another one does.
const SURVEY: Duration = Duration::from_secs(1);
/// It takes over when none has for this long, which the caches cover.
const ORPHANED: Duration = Duration::from_secs(5);
/// The same for a recording that a controller has started, which a brief fault shall not divide.
const CONTROLLERS_ORPHANED: Duration = Duration::from_secs(15);

/// Edges that record at once.
const COPIES: usize = 2;

impl Recorder {
    /// Never returns.
    pub(crate) async fn follow_rooms(&self) {
        let (node, mut ticks) = (&self.streams.node, interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut names, mut followers) = (HashSet::new(), FuturesUnordered::new());
        let (mut served, mut keepers) = (HashSet::new(), FuturesUnordered::new());
        let mut connected = Instant::now();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Some(name) = followers.next() => {
                    names.remove::<RoomName>(&name);
                    continue;
                }
                Some(name) = keepers.next() => {
                    served.remove::<RoomName>(&name);
                    continue;
                }
            }
            let knowledge = node.knowledge();
            let is_on = knowledge.age.is_some() && !knowledge.max_age.is_zero();
            if !is_on || (node.has_controller() && knowledge.age < Some(UNCONFIRMED)) {
                connected = Instant::now();
            }
            self.is_cut_off
                .store(connected.elapsed() >= CUT_OFF, Relaxed);
            for name in self.streams.rooms.names() {
                if is_on && served.insert(name.clone()) {
                    keepers.push(self.keep_rule(name.clone()).boxed());
                }
                if is_on && !names.contains(&name) && self.followed(&name).is_some() {
                    names.insert(name.clone());
                    followers.push(self.follow_room(name).boxed());
                }
            }
        }
    }

    /// The room, if this edge decides for it, or it has a stream that is not being recorded.
    fn followed(&self, name: &RoomName) -> Option<Arc<Room>> {
        let room = self.streams.rooms.find(name)?;
        let is_unrecorded = (room.state().borrow().as_ref())
            .is_some_and(|state| announced(state).is_none() && !state.streams.is_empty());
        (is_unrecorded || self.decides(name)).then_some(room)
    }

    fn decides(&self, name: &RoomName) -> bool {
        self.is_cut_off.load(Relaxed) || !self.actions(name).is_empty()
    }

    async fn follow_room(&self, name: RoomName) -> RoomName {
        let mut follower = Follower {
            recorder: self,
            rule: None,
            users: None,
            phase: Phase::default(),
        };
        while let Some(room) = self.followed(&name) {
            let state = room.state().borrow().clone();
            if let Some(state) = state
                && let Err(why) = follower.step(&room, &state).await
            {
                tracing::debug!(room = %name, %why, "cannot start or end a recording");
            }
            drop(room);
            sleep(TICK).await;
        }
        name
    }
}

/// One room.
struct Follower<'a> {
    recorder: &'a Recorder,
    rule: Option<(Instant, RecordingRule)>,
    /// Whether other edges have users.
    users: Option<(Instant, bool)>,
    phase: Phase,
}

/// What holds during one recording, after its stop, or between recordings.
#[derive(Default)]
struct Phase {
    /// The recording, and whether it was stopped.
    recording: Option<(String, bool)>,
    class: Class,
    /// Held by an edge that knows the class well enough to end it.
    room: Option<Arc<Room>>,
    has_joined: bool,
    /// The oldest claim since the room was last without streams. A later generation may have replaced it.
    first_claim_ms: Option<u64>,
    /// When the edges were last asked for a recorder, and since when there has been none.
    surveyed: Option<Instant>,
    orphaned: Option<Instant>,
    /// Since when a start or a further recorder is due.
    due: Option<Instant>,
    backoff: Backoff,
    /// When a start that has failed is repeated, and the edges that the room had.
    failed: Option<(Instant, Vec<String>)>,
}

impl Phase {
    fn is_turn(&mut self, is_due: bool, rank: usize) -> bool {
        self.due = is_due.then(|| self.due.unwrap_or_else(Instant::now));
        self.due
            .is_some_and(|since| since.elapsed() >= TURN * rank as u32)
    }
}

impl Follower<'_> {
    async fn step(&mut self, room: &Arc<Room>, state: &RoomState) -> Result<(), RecordError> {
        let recording = match announced(state) {
            Some(id) => Some((id, false)),
            None => self.stopped(room.name(), state).await?.map(|id| (id, true)),
        };
        if self.phase.recording != recording {
            self.phase = Phase {
                recording: recording.clone(),
                ..Phase::default()
            };
        }
        let Some((id, is_stopped)) = recording else {
            return self.start_by_policy(room, state).await;
        };
        match self.end_of_class(room, state, &id, is_stopped).await {
            Some(ended_ms) => self.recorder.stop(room.name(), &id, None, ended_ms).await,
            None if is_stopped => Ok(()),
            None => self.join_if_needed(room, state, &id).await,
        }
    }

    async fn rule(&mut self, name: &RoomName) -> Result<RecordingRule, RecordError> {
        if let Some((_, rule)) = self
            .rule
            .as_ref()
            .filter(|(at, _)| at.elapsed() < RULE_KEPT)
        {
            return Ok(rule.clone());
        }
        let rule = self
            .recorder
            .rule(name)
            .await
            .map_err(RecordError::Unavailable)?;
        self.rule = Some((Instant::now(), rule.clone()));
        Ok(rule)
    }

    /// The recording that was stopped on request in this class.
    async fn stopped(
        &mut self,
        name: &RoomName,
        state: &RoomState,
    ) -> Result<Option<String>, RecordError> {
        let last = self
            .recorder
            .actions(name)
            .into_iter()
            .rfind(|(_, it)| it.ended_ms > 0);
        let stopped = match last {
            Some((_, stop)) => stop.is_stopped.then_some((stop.id, stop.ended_ms)),
            None => self.rule(name).await?.stopped,
        };
        let ended_ms = state.control.as_ref().map_or(0, |control| control.ended_ms);
        let published_ms = state.streams.iter().map(|it| it.claimed_ms).min();
        let published_ms = published_ms.filter(|_| self.recorder.decides(name));
        Ok(stopped
            .filter(|(_, at_ms)| stop_applies(*at_ms, ended_ms, published_ms))
            .map(|(id, _)| id))
    }

    /// The edge of the oldest stream comes first.
    async fn start_by_policy(&mut self, room: &Room, state: &RoomState) -> Result<(), RecordError> {
        let (recorder, mut streams) = (self.recorder, Vec::from_iter(&state.streams));
        let (starts_ms, ended_ms) = room.with_control(|it| (it.starts_ms, it.ended_ms));
        // A stream stays listed for a moment after its class has ended. Its recording would take in the next class.
        streams.retain(|it| it.claimed_ms > ended_ms);
        streams.sort_by_key(|it| it.claimed_ms);
        let known_ms = self.phase.first_claim_ms.filter(|ms| *ms > ended_ms);
        self.phase.first_claim_ms =
            (streams.first()).map(|it| it.claimed_ms.min(known_ms.unwrap_or(u64::MAX)));
        let rank = streams
            .iter()
            .position(|it| it.origin == recorder.streams.node.id().as_str())
            .filter(|_| starts_ms <= unix_ms());
        let has_failed = (self.phase.failed.as_ref())
            .is_some_and(|(at, edges)| Instant::now() < *at && *edges == state.edges);
        let is_due =
            rank.is_some() && !has_failed && self.rule(room.name()).await?.auto == Some(true);
        let delay = if recorder.is_cut_off.load(Relaxed) {
            0
        } else {
            CONTROLLERS_TURNS
        };
        if !self.phase.is_turn(is_due, delay + rank.unwrap_or(0)) {
            return Ok(());
        }
        // The controller may have started nothing because the rule has changed.
        self.rule = None;
        let rule = self.rule(room.name()).await?;
        if rule.auto != Some(true) || self.stopped(room.name(), state).await?.is_some() {
            return Ok(());
        }
        // Its class may have ended meanwhile.
        let ended_ms = |state: &RoomState| state.control.as_ref().map(|it| it.ended_ms);
        if room.state().borrow().as_deref().and_then(ended_ms) != ended_ms(state) {
            return Ok(());
        }
        let published_ms = self.phase.first_claim_ms.unwrap_or(0).max(starts_ms);
        let due_ms = due_ms(published_ms, rule.auto_ms);
        if let Err(why) = recorder.begin(room, "", due_ms).await {
            tracing::warn!(room = %room.name(), %why, "cannot record a room");
            let pause = self.phase.backoff.next(RESTART, rand::random());
            self.phase.failed = Some((Instant::now() + pause, state.edges.clone()));
        }
        Ok(())
    }

    /// Whether this edge has a stream that no edge in reach has recorded for this long.
    async fn is_orphaned(
        &mut self,
        room: &Room,
        state: &RoomState,
        id: &str,
        patience: Duration,
    ) -> bool {
        let (recorder, node, phase) = (self.recorder, &self.recorder.streams.node, &mut self.phase);
        let is_responsible = recorder.is_cut_off.load(Relaxed)
            && !node.attached().is_empty()
            && recorder.own_report(id).is_none()
            && state
                .streams
                .iter()
                .any(|it| it.origin == node.id().as_str());
        if !is_responsible {
            phase.orphaned = None;
        } else if phase.surveyed.is_none_or(|at| at.elapsed() >= SURVEY) {
            let asked = *phase.surveyed.insert(Instant::now());
            let (answers, _) = recorder
                .streams
                .rooms
                .survey(room, &Question::default())
                .await;
            let has_none = answers.iter().all(|(_, it)| it.is_no_recorder);
            phase.orphaned = has_none.then(|| phase.orphaned.unwrap_or(asked));
        }
        phase
            .orphaned
            .is_some_and(|since| since.elapsed() >= patience)
    }

    /// A publisher's edge that cannot join a recording begins a new one when its recorders are all out of reach.
    async fn join_if_needed(
        &mut self,
        room: &Room,
        state: &RoomState,
        id: &str,
    ) -> Result<(), RecordError> {
        let name = room.name();
        let (recorder, own) = (self.recorder, self.recorder.streams.node.id().as_str());
        let start = recorder
            .actions(name)
            .into_iter()
            .find(|(_, it)| it.id == id && it.ended_ms == 0);
        // A relay that returns late may know the start of a recording, and not its stop.
        let start = start.filter(|(_, it)| {
            recorder.is_cut_off.load(Relaxed) || unix_ms() < it.started_ms + 2 * CACHED_MS
        });
        if self.phase.has_joined {
            return Ok(());
        }
        let patience = start.as_ref().map_or(CONTROLLERS_ORPHANED, |_| ORPHANED);
        let is_orphaned = self.is_orphaned(room, state, id, patience).await;
        // It may have been stopped during the survey.
        let current = room.state().borrow().as_deref().and_then(announced);
        if current.as_deref() != Some(id) || (start.is_none() && !is_orphaned) {
            return Ok(());
        }
        let rule = self.rule(name).await?;
        let turn = recorder.starting.lock().await;
        let (recorders, mut candidates) =
            (recorder.recorders(name, id), recorder.public_edges(state));
        let is_recorder = |edge: &str| recorders.iter().any(|(action, _)| action.edge == edge);
        let present = candidates.iter().filter(|edge| is_recorder(edge)).count();
        candidates.retain(|edge| !is_recorder(edge));
        let directory = recorder.streams.jobs.abilities().directory;
        let joinable = start.filter(|_| {
            !rule.stores.is_empty() || recorders.iter().all(|(_, it)| it.directory == directory)
        });
        let is_due = (is_orphaned
            || (joinable.is_some() && (present < COPIES || is_recorder(own))))
            && recorder.own_report(id).is_none()
            && recorder.obstacle(state, &rule).is_none();
        let rank = candidates.iter().position(|edge| edge == own);
        if !self.phase.is_turn(is_due, rank.unwrap_or(0)) {
            return Ok(());
        } else if let Some((_, start)) = joinable {
            return recorder.join(&start).await;
        }
        drop(turn);
        recorder.replace(room, id).await
    }

    /// An edge that has only received a class from elsewhere cannot tell its end from a partition.
    async fn end_of_class(
        &mut self,
        room: &Arc<Room>,
        state: &RoomState,
        id: &str,
        is_stopped: bool,
    ) -> Option<u64> {
        let (node, report) = (&self.recorder.streams.node, self.recorder.own_report(id));
        let (own, phase) = (node.id().as_str(), &mut self.phase);
        let published = || report.iter().flat_map(|it| &it.published);
        phase.has_joined |= report.is_some();
        phase.class.has_begun |= is_stopped || published().next().is_some();
        if is_stopped
            || report.as_ref().is_some_and(|it| it.starter.is_some())
            || published().any(|seen| seen.edge == own)
            || state.streams.iter().any(|it| it.origin == own)
        {
            phase.room = Some(room.clone());
        }
        let (started_ms, ended_ms) = (
            created_ms(id)?,
            state.control.as_ref().map_or(0, |it| it.ended_ms),
        );
        if phase.room.is_none() || node.attached().is_empty() {
            phase.class.observe(unix_ms(), phase.class.has_begun, true);
            return None;
        } else if ended_ms > started_ms && !is_stopped {
            return Some(ended_ms);
        } else if unix_ms() >= started_ms + LONGEST_MS && !is_stopped {
            return Some(started_ms + LONGEST_MS);
        }
        let has_streams = !room.streams(state).is_empty();
        let has_users = has_streams || self.has_users(room).await;
        let (class, now_ms) = (&mut self.phase.class, unix_ms());
        class.has_begun |= has_streams;
        class.observe(now_ms, has_streams, has_users);
        class.end(now_ms, None)
    }

    async fn has_users(&mut self, room: &Arc<Room>) -> bool {
        if room.viewers() + room.members() > 0 {
            return true;
        } else if self.users.is_none_or(|(at, _)| at.elapsed() >= USERS_KEPT) {
            let (rooms, question) = (&self.recorder.streams.rooms, Question::default());
            let (answers, _) = rooms.survey(room, &question).await;
            let has_any = answers
                .iter()
                .any(|(_, it)| it.viewers > 0 || it.members > 0);
            self.users = Some((Instant::now(), has_any));
        }
        self.users.is_some_and(|(_, has_any)| has_any)
    }
}
