//! What an edge's users ask of the core, and wait for.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use longspan_autonomy::{
    Claimant, Input,
    rooms::{Claim, ClaimError},
};
use longspan_proto::{
    control::{ActionsRecorded, FoundEntry, RoomAction, RoomActions, ToRegistry, to_registry},
    ids::{Generation, RoomName, Stream},
};
use prost::Message;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::hub::Hub;
use crate::{control::client::Session, shared::Shared};

/// How long registries may take to be reached and to answer.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);
const RELEASE_RETRY: Duration = Duration::from_secs(1);
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn claim(shared: &Shared, claimant: Claimant) -> Result<Claim, ClaimError> {
    struct Waiting<'a>(&'a Hub, u64);
    impl Drop for Waiting<'_> {
        fn drop(&mut self) {
            self.0.claims.lock().remove(&self.1);
            self.0.handle(Input::Cancel(self.1));
        }
    }
    let (hub, id) = (&shared.autonomy, shared.engine.next_id());
    let (sender, answer) = oneshot::channel();
    hub.claims.lock().insert(id, sender);
    hub.handle(Input::Claim(id, claimant));
    let waiting = Waiting(hub, id);
    let answer = shared
        .stop
        .run_until_cancelled(answer)
        .await
        .and_then(Result::ok);
    let answer =
        answer.ok_or_else(|| ClaimError::Unavailable("this node is shutting down".into()))?;
    std::mem::forget(waiting);
    answer
}

/// Repeats the request until a controller answers, or the node stops.
pub(crate) async fn release(
    shared: Arc<Shared>,
    room: RoomName,
    stream: Stream,
    generation: Generation,
) {
    let releasing = async {
        while let Err(ClaimError::Unavailable(_)) =
            shared.control.release(&room, &stream, generation).await
        {
            sleep(RELEASE_RETRY).await;
        }
    };
    shared.stop.run_until_cancelled(releasing).await;
}

/// The answer with the newest snapshot counts.
pub(crate) async fn look_up(hub: &Hub, key: &str) -> Result<Option<Bytes>, String> {
    hub.knowledge().check()?;
    let request = encode(to_registry::Message::LookUp(key.to_owned()));
    let mut answers: Vec<FoundEntry> = Vec::new();
    let asking = async {
        loop {
            let reached = pin!(hub.reached.notified());
            let registries = hub.view(|core, _| core.registries_for(key));
            let (sender, mut found) = mpsc::channel(registries.len().max(1));
            for registry in registries {
                if let Some(queue) = hub.registries.lock().get(&registry) {
                    let _ = queue.try_send((request.clone(), Some(sender.clone())));
                }
            }
            drop(sender);
            while let Some(answer) = found.recv().await {
                answers.push(answer);
            }
            if !answers.is_empty() {
                return;
            }
            reached.await;
        }
    };
    let _ = timeout(LOOK_UP_TIMEOUT, asking).await;
    match answers
        .into_iter()
        .max_by_key(|answer| (answer.refusal.is_empty(), answer.revision))
    {
        Some(answer) if answer.refusal.is_empty() => Ok(answer.value),
        Some(answer) => Err(answer.refusal),
        None => Err("no relay answers".into()),
    }
}

/// Delivers actions to the controller.
pub(crate) async fn record(
    shared: &Shared,
    actions: Vec<RoomAction>,
    is_awaited: bool,
) -> Result<ActionsRecorded, ClaimError> {
    let node = shared.config.node.to_string();
    let request = &RoomActions {
        node,
        actions,
        is_awaited,
    };
    let send =
        |mut session: Session| async move { session.client.record_actions(request.clone()).await };
    shared.control.request(send).await
}

pub(crate) async fn store_actions(shared: &Arc<Shared>) -> Result<(), String> {
    let saved = timeout(SAVE_TIMEOUT, save(shared))
        .await
        .unwrap_or_else(|_| Err("the disk does not respond".into()));
    saved.map_err(|why| format!("the change is in effect, but this edge cannot store it: {why}"))
}

/// Writes what the core holds now.
pub(super) async fn save(shared: &Arc<Shared>) -> Result<(), String> {
    let mut disk = shared.autonomy.disk.clone().lock_owned().await;
    let (saved, now) = shared
        .autonomy
        .view(|core, now| (core.saved(now.time, disk.digest), now));
    let written = tokio::task::spawn_blocking(move || disk.save(saved, now.unix_ms)).await;
    written
        .map_err(|why| why.to_string())?
        .map_err(|why| why.to_string())
}

pub(super) fn encode(message: to_registry::Message) -> Bytes {
    ToRegistry {
        message: Some(message),
    }
    .encode_to_vec()
    .into()
}
