//! Finds the leader of the room's log, sends it members' requests and the edge's presence reports,
//! and hands its answers to the members.

use std::time::Duration;

use longspan_proto::wire::{
    call::Verb,
    room::{Answer, Leadership},
};
use longspan_relay::node::{Call, CallError, CallReceiver, CallSender, CallStatus, RoomView};
use tokio::time::sleep;

use super::Hub;
use crate::{
    context::Context,
    leader::{self, Leader, LeaderError},
    leader_discovery::LeaderDiscovery,
    outbox,
};

/// A leader that was lost sooner does not count as found: the search and its pauses continue.
const STABLE: Duration = Duration::from_secs(1);

impl Hub {
    /// Never returns.
    pub(super) async fn forward_requests(&self, context: &Context, mut room: RoomView) {
        loop {
            let group = leader::group(&mut room).await;
            let mut changes = room.clone();
            tokio::select! {
                () = leader::group_changed(group, &mut changes) => {}
                () = self.forward_to_group(context, group, &room) => {}
            }
        }
    }

    /// Calls the group's leader, and the next one whenever it is lost. Never returns.
    async fn forward_to_group(&self, context: &Context, group: u64, room: &RoomView) {
        let mut discovery = LeaderDiscovery::default();
        loop {
            let members = leader::group_members(room);
            if let Some(node) = discovery.next(&members) {
                let (to, verb) = (node.clone(), Verb::Publish);
                let called = Leader::call(&self.node, self.room(), verb, to, group).await;
                let lost = match called {
                    Ok((call, found)) => {
                        self.lock().not_leading.clear();
                        self.leader.send_if_modified(|leader| {
                            let is_new = leader.as_ref() != Some(&found);
                            *leader = Some(found);
                            is_new
                        });
                        let since = context.clock.now();
                        let ended = self.exchange(context, call).await;
                        if context.clock.now().saturating_since(since) >= STABLE {
                            discovery.found();
                        }
                        discovery.lost(context.clock.now());
                        ended.err()
                    }
                    Err(lost) => Some(lost),
                };
                match &lost {
                    Some(LeaderError::NotLeading(leader)) => {
                        discovery.redirected(context.clock.now(), leader.clone())
                    }
                    // Updates the room's group, unless a later move is known.
                    Some(LeaderError::Moved(moved)) => self.node.room_moved(self.room(), moved),
                    Some(LeaderError::Call(CallError::Refused {
                        status: CallStatus::Unavailable,
                        message,
                        ..
                    })) => drop(
                        self.lock()
                            .not_leading
                            .insert(node.clone(), message.clone()),
                    ),
                    _ => drop(self.lock().not_leading.remove(&node)),
                }
                if let Some(lost) = lost {
                    tracing::debug!(room = %self.room(), member = %node, %lost, "trying another member of the placement group");
                }
            }
            if let Some(pause) = discovery.pause(members.len()) {
                sleep(pause.mul_f64(rand::random_range(0.5..=1.0))).await;
            }
        }
    }

    /// Sends requests and receives answers until the call ends.
    async fn exchange(&self, context: &Context, call: Call) -> Result<(), LeaderError> {
        let (mut sender, mut receiver) = call.split();
        let progress = self.lock().ephemeral_progress();
        for request in progress {
            sender.send(outbox::encode(&request)).await?;
        }
        {
            let mut state = self.lock();
            state.outbox.connected(context.clock.now());
            state.presence.connected();
            state.class_sent = None;
        }
        let ended = tokio::select! {
            ended = self.send(context, &mut sender) => ended,
            ended = self.receive(context, &mut receiver) => ended,
            () = self.call_stalled.notified() => Err(LeaderError::Timeout(self.limits.outbox.stall)),
        };
        // Nothing is in flight now, so no call can be stalled.
        self.lock().outbox.connected(context.clock.now());
        ended
    }

    async fn send(&self, context: &Context, sender: &mut CallSender) -> Result<(), LeaderError> {
        loop {
            let now = context.clock.now();
            let (requests, due) = self.lock().poll_send(now, &self.room);
            if requests.is_empty() {
                let wait = due.map(|due| due.saturating_since(now));
                tokio::select! {
                    () = self.has_requests.notified() => {}
                    () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                }
            }
            for request in requests {
                sender.send(request).await?;
            }
        }
    }

    async fn receive(
        &self,
        context: &Context,
        receiver: &mut CallReceiver,
    ) -> Result<(), LeaderError> {
        while let Some(body) = receiver.recv().await? {
            let invalid = |e: longspan_proto::wire::Error| LeaderError::Protocol(e.to_string());
            match Leadership::decode(body.clone()).map_err(invalid)? {
                Some(Leadership::NotLeading { node }) => return Err(LeaderError::NotLeading(node)),
                Some(Leadership::Transferred(moved)) => return Err(LeaderError::Moved(moved)),
                _ => {}
            }
            let answer = Answer::decode(body).map_err(invalid)?;
            if let Answer::RosterHeld { version, .. } = answer {
                // Does not count as activity of the call: a leader that answers presence reports
                // but commits no messages is to be left.
                self.lock().presence.acknowledged(version);
                self.has_requests.notify_one();
                continue;
            }
            let mut state = self.lock();
            state.outbox.received(context.clock.now());
            let request = state.outbox.answered(&answer);
            state.complete(context.clock.now(), request, answer);
        }
        Ok(())
    }
}
