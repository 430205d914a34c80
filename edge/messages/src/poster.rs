//! Publishes messages for a user who has no WebSocket of this protocol, one at a time.

use std::{sync::Arc, time::Duration};

use longspan_proto::{
    ids::SessionId,
    wire::{
        envelope::{Class, Envelope, MAX_BODY},
        room::{Answer, Request},
    },
};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::{
    context::Context,
    hub::{LeaderResponse, Membership},
    rate::Rate,
    wire::Body,
};

/// A message that the log has not taken within this time is given up.
const PATIENCE: Duration = Duration::from_secs(30);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Publishes a user's messages, within the rate limits of a member. The caller checks its grants.
pub struct Poster {
    context: Arc<Context>,
    membership: Membership,
    name: Arc<str>,
    rate: Rate,
    /// With the number of its last message. A failure ends it, because the log may wait for that message.
    session: Option<(SessionId, u64)>,
}

impl Poster {
    pub(crate) fn new(context: Arc<Context>, membership: Membership, name: Arc<str>) -> Poster {
        let rate = Rate::new(context.limits.member.rate, context.limits.member.burst);
        Poster {
            context,
            membership,
            name,
            rate,
            session: None,
        }
    }

    /// Waits until the room's state is known, unless the log is out of reach.
    pub async fn loaded(&self) {
        let (hub, mut changes) = (&self.membership.hub, self.membership.hub.follow());
        let loaded = async {
            while !hub.view(|view| view.is_loaded()) && changes.changed().await.is_ok() {}
        };
        let _ = timeout(PATIENCE, loaded).await;
    }

    /// The error is a slug for the metrics.
    pub async fn post(
        &mut self,
        class: Class,
        topic: &str,
        key: Option<String>,
        body: Value,
    ) -> Result<(), &'static str> {
        let body = Body::from_json(body).to_bytes();
        if body.len() > MAX_BODY {
            return Err("too_long");
        } else if !self.rate.allows(self.context.clock.now()) {
            return Err("rate_limited");
        }
        let (session, last) = self
            .session
            .take()
            .unwrap_or_else(|| (SessionId(rand::random()), 0));
        let request = Request::Publish(Envelope {
            room: self.membership.hub.room().clone(),
            session,
            n: last + 1,
            class,
            topic: topic.to_owned(),
            key,
            expected: None,
            revision: 0,
            from: self.name.to_string(),
            recipient: None,
            at: 0,
            seq: 0,
            body,
        });
        let is_taken = timeout(PATIENCE, self.send(session, &request)).await;
        self.session = (is_taken == Ok(true)).then_some((session, last + 1));
        self.session.map(drop).ok_or("unavailable")
    }

    /// Repeats a request until the leader answers.
    async fn send(&mut self, own: SessionId, request: &Request) -> bool {
        let Membership {
            hub,
            key,
            responses,
            ..
        } = &mut self.membership;
        loop {
            let is_queued = hub
                .ask_leader(self.context.clock.now(), *key, None, request)
                .is_ok();
            while is_queued && let Some(response) = responses.recv().await {
                match response {
                    LeaderResponse::Answer(Answer::Acked { session, .. }) if session == own => {
                        return true;
                    }
                    LeaderResponse::Answer(Answer::Refused { session, .. }) if session == own => {
                        return false;
                    }
                    LeaderResponse::Unavailable { .. } => break,
                    _ => {}
                }
            }
            sleep(PAUSE).await;
        }
    }
}
