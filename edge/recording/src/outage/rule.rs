//! The rule by which a room is recorded. Relays have it, and an edge keeps a copy in case it loses them.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use longspan_proto::{
    ids::RoomName,
    snapshot::{RECORDING, RecordingRule},
};
use tokio::time::{Instant, sleep, timeout};

use super::{actions::announced, report::created_ms, rooms::TICK};
use crate::recorder::Recorder;

/// After a recording's end, relays know within this time whether it was stopped on request.
const SETTLED: Duration = Duration::from_secs(3);

/// Without a controller the rule cannot change, so an edge that has a copy waits no longer for a relay.
const PROMPT: Duration = Duration::from_millis(300);

impl Recorder {
    /// The relays' answer, or else the copy.
    pub(super) async fn rule(&self, name: &RoomName) -> Result<RecordingRule, String> {
        self.streams.node.knowledge().check()?;
        let copy = self.rules.lock().get(name).cloned();
        let answer = match copy.as_ref().filter(|_| self.is_cut_off.load(Relaxed)) {
            None => self.ask_for_rule(name).await,
            Some(copy) => match timeout(PROMPT, self.ask_for_rule(name)).await {
                Ok(answer) => answer,
                Err(_) => return Ok(copy.clone()),
            },
        };
        if let (Ok(answer), Some(copy)) = (&answer, self.rules.lock().get_mut(name)) {
            copy.clone_from(answer);
        }
        answer.or_else(|why| copy.ok_or(why))
    }

    /// Keeps a copy. Returns when this edge no longer serves the room.
    pub(super) async fn keep_rule(&self, name: RoomName) -> RoomName {
        let recording = || {
            let state = self.streams.rooms.find(&name)?.state().borrow().clone();
            Some(state.as_deref().and_then(announced))
        };
        let mut due = Some(Instant::now());
        while let Some(id) = recording() {
            if due.is_some_and(|due| due <= Instant::now())
                && let Ok(rule) = self.ask_for_rule(&name).await
            {
                self.rules.lock().insert(name.clone(), rule);
                due = None;
            }
            // Until the relays say otherwise, it counts as stopped on request, unless the room is ended.
            if let (Some(id), Some(copy)) = (id, self.rules.lock().get_mut(&name)) {
                copy.stopped = created_ms(&id).map(|at_ms| (id, at_ms));
                due = Some(Instant::now() + SETTLED);
            }
            sleep(TICK).await;
        }
        self.rules.lock().remove(&name);
        name
    }

    /// The room's own rule over its tenant's.
    async fn ask_for_rule(&self, name: &RoomName) -> Result<RecordingRule, String> {
        let keys = [
            format!("{RECORDING}{}", name.tenant),
            format!("{RECORDING}{name}"),
        ];
        let (tenants, own) = tokio::try_join!(self.look_up(&keys[0]), self.look_up(&keys[1]))?;
        let tenants = tenants.ok_or_else(|| format!("tenant {} is unknown", name.tenant))?;
        let own = own.unwrap_or_default();
        Ok(RecordingRule {
            auto: own.auto.or(tenants.auto),
            auto_ms: own.auto.map_or(tenants.auto_ms, |_| own.auto_ms),
            stores: tenants.stores,
            stopped: own.stopped,
        })
    }

    async fn look_up(&self, key: &str) -> Result<Option<RecordingRule>, String> {
        let value = self.streams.node.look_up(key).await?;
        let rule = value
            .map(|value| serde_json::from_slice(&value))
            .transpose();
        rule.map_err(|why| format!("cannot read {key}: {why}"))
    }
}
