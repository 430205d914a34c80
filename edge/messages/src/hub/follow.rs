//! Follows the room's log: keeps the view up to date, from one leader to the next.

use std::{convert::Infallible, time::Duration};

use longspan_proto::{
    backoff::Backoff,
    wire::{envelope::Envelope, room::Answer, roster},
};
use longspan_relay::{forward::LocalEvent, node::RoomView};
use longspan_roomlog::MESSAGES_PER_GROUP;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Hub;
use crate::{
    context::Context,
    leader::{self, Leader, LeaderError},
    reorder::Reorder,
    view::{Applied, View},
};

/// Pauses before the same leader is followed again: the first, and the longest. Doubled each time,
/// and shortened by a random part of up to half, so that edges do not return all at once.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

impl Hub {
    /// Never returns.
    pub(super) async fn follow_log(&self, context: &Context, mut room: RoomView) {
        let mut backoff = Backoff::default();
        loop {
            let group = leader::group(&mut room).await;
            let follow = async {
                loop {
                    self.follow_group(context, group, &mut backoff).await;
                }
            };
            tokio::select! {
                () = leader::group_changed(group, &mut room) => {}
                () = self.unloaded.notified() => {}
                () = follow => {}
            }
        }
    }

    /// Returns when the view has all that the log has now. Waits while no leader answers.
    pub async fn catch_up(&self) {
        let mut leaders = self.leader.subscribe();
        loop {
            let leader = leaders.borrow_and_update().clone();
            if let Some(leader) = leader
                && let Ok((log, newest)) = leader.fetch_state(&self.node, self.room()).await
            {
                let has_all = |view: &View| view.is_of(log) && view.seq() >= newest.seq;
                tokio::select! {
                    () = self.wait_for(self.follow(), has_all) => return,
                    _ = leaders.changed() => continue,
                }
            }
            let _ = timeout(LONGEST_PAUSE, leaders.changed()).await;
        }
    }

    /// Follows the group's present leader until it is lost or replaced.
    async fn follow_group(&self, context: &Context, group: u64, backoff: &mut Backoff) {
        let mut leaders = self.leader.subscribe();
        let found = leaders.wait_for(|it| it.as_ref().is_some_and(|it| it.group == group));
        let Some(leader) = found.await.ok().and_then(|it| it.clone()) else {
            return std::future::pending().await;
        };
        let lost = tokio::select! {
            Ok(()) = leaders.changed() => {
                backoff.reset();
                return;
            }
            Err(lost) = self.follow_leader(context, &leader, backoff) => lost,
        };
        tracing::debug!(room = %self.room(), leader = %leader.node, %lost, "resubscribing to the message log");
        tokio::select! {
            Ok(()) = leaders.changed() => backoff.reset(),
            () = sleep(backoff.next(FIRST_PAUSE..=LONGEST_PAUSE, rand::random())) => {}
        }
    }

    async fn follow_leader(
        &self,
        context: &Context,
        leader: &Leader,
        backoff: &mut Backoff,
    ) -> Result<Infallible, LeaderError> {
        // A new leader of the same group continues the same log.
        let known = self.view(|view| view.is_of(leader.log_id()).then(|| view.seq()));
        let seq = match known {
            Some(seq) => seq,
            None => self.load_state(leader).await?,
        };
        let mut log = leader.subscribe_log(&self.node, self.room(), seq);
        let mut ephemeral = leader.subscribe_ephemeral(&self.node, self.room());
        let mut reorder = Reorder::default();
        loop {
            while let Some(message) = reorder.pop(context.clock.now(), self.view(View::seq)) {
                if self.apply(context, message) == Applied::Gap {
                    self.load_state(leader).await?;
                } else {
                    backoff.reset();
                }
            }
            let due = reorder.poll_timeout().map(|due| context.clock.instant(due));
            tokio::select! {
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                event = log.next() => match event {
                    // The leader no longer retains the message at this position.
                    Some(LocalEvent::Frame { group, index, frame, .. }) if frame.payload.is_empty() => {
                        if group * MESSAGES_PER_GROUP + index + 1 > self.view(View::seq) {
                            self.load_state(leader).await?;
                        }
                    }
                    Some(LocalEvent::Frame { frame, .. }) => reorder.push(decode(frame.payload)?),
                    Some(LocalEvent::GroupDropped { .. }) => {
                        self.load_state(leader).await?;
                    }
                    event => check_end("log", event)?,
                },
                event = ephemeral.next() => match event {
                    // Frames replayed from a cache are outdated.
                    Some(LocalEvent::Frame { frame, .. }) if !frame.flags.replay => {
                        let message = decode(frame.payload)?;
                        self.lock().view.apply_ephemeral(message);
                        self.view_changed.notify_one();
                    }
                    event => check_end("ephemeral", event)?,
                },
            }
        }
    }

    /// Loads the leader's state; returns the `seq` of the newest message in it.
    async fn load_state(&self, leader: &Leader) -> Result<u64, LeaderError> {
        let (log, snapshot) = leader.fetch_state(&self.node, self.room()).await?;
        let seq = {
            let mut state = self.lock();
            state.view.load(log, snapshot);
            state.update_room_count(&self.room);
            state.view.seq()
        };
        self.view_changed.notify_one();
        Ok(seq)
    }

    fn apply(&self, context: &Context, message: Envelope) -> Applied {
        let (session, n, seq) = (message.session, message.n, message.seq);
        let is_presence_summary = message.key.as_deref() == Some(roster::TOPIC);
        let mut state = self.lock();
        let applied = state.view.apply(message);
        if is_presence_summary {
            state.update_room_count(&self.room);
        }
        if applied == Applied::Appended && state.sessions.contains_key(&session) {
            // A message in the log is committed, even if the leader is lost before its ack arrives.
            let request = state.outbox.committed(session, n);
            let answer = Answer::Acked { session, n, seq };
            state.complete(context.clock.now(), request, answer);
        }
        drop(state);
        if applied == Applied::Appended {
            self.view_changed.notify_one();
        }
        applied
    }
}

fn decode(payload: bytes::Bytes) -> Result<Envelope, LeaderError> {
    Envelope::decode(payload).map_err(|e| LeaderError::Protocol(e.to_string()))
}

/// Fails if the event means that the track has ended.
fn check_end(track: &'static str, event: Option<LocalEvent>) -> Result<(), LeaderError> {
    let why = match event {
        None => "the subscription closed".into(),
        Some(LocalEvent::End { reason, message }) => format!("{reason:?} {message}"),
        Some(_) => return Ok(()),
    };
    Err(LeaderError::TrackEnded { track, why })
}
