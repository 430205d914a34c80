//! Claims, and what else a running node decides with or without a controller (docs/decisions/autonomy.md).

use bytes::Bytes;
use futures_util::future::BoxFuture;
use longspan_autonomy::{
    Audience, AutonomyStatus, Claimant, Knowledge,
    rooms::{Claim, ClaimError},
};
use longspan_proto::{
    control::{ActionsRecorded, RoomAction},
    ids::{Generation, RoomName, Stream},
};
use longspan_room::Request;

use super::handle::Handle;
use crate::registries::requests;

impl Handle {
    /// Claims a stream for the publisher `identity` (empty: anonymous) at this node. See also [`Handle::take_overruled`].
    pub fn claim<'a>(
        &'a self,
        room: &'a RoomName,
        stream: &'a Stream,
        identity: &'a str,
    ) -> BoxFuture<'a, Result<Claim, ClaimError>> {
        Box::pin(async move {
            let claimant = Claimant {
                room: room.clone(),
                stream: stream.clone(),
                identity: identity.to_owned(),
            };
            requests::claim(&self.shared, claimant).await
        })
    }

    /// The controller's answer, if it has refused a generation that is in use or granted another. The room's state notifies when there is one.
    pub fn take_overruled(
        &self,
        room: &RoomName,
        stream: &Stream,
        generation: Generation,
    ) -> Option<Result<Claim, ClaimError>> {
        self.shared
            .autonomy
            .view(|core, _| core.take_overruled(room, stream, generation))
    }

    /// Releases a stream of this generation or an older one. If that fails, the claim ends with this node's lease.
    pub fn release<'a>(
        &'a self,
        room: &'a RoomName,
        stream: &'a Stream,
        generation: Generation,
    ) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(async move {
            let shared = &self.shared;
            match shared
                .autonomy
                .change(|core, now| core.release(now, room, stream, generation))
            {
                // It continues when the caller stops waiting.
                Some(true) => drop(
                    tokio::spawn(requests::release(
                        shared.clone(),
                        room.clone(),
                        stream.clone(),
                        generation,
                    ))
                    .await,
                ),
                Some(false) => {}
                None => shared.control.release(room, stream, generation).await?,
            }
            Ok(())
        })
    }

    /// How far this node's snapshot can be relied on.
    pub fn knowledge(&self) -> Knowledge {
        self.shared.autonomy.knowledge()
    }

    /// Whether there is a session with a leader that is near. Its answers are exact, and as fast as a registry's.
    pub fn should_wait_for_controller(&self) -> bool {
        self.shared
            .autonomy
            .view(|core, _| core.should_wait_for_controller())
    }

    /// Fails for a room that no controller has sent, and whose settings are out of reach or too old.
    pub fn check_snapshot(&self, room: &RoomName) -> Result<(), String> {
        self.shared
            .autonomy
            .view(|core, now| core.check_snapshot(now, room))
    }

    /// Refuses such a room once no controller's answer is expected.
    pub fn check_room(&self, room: &RoomName) -> Result<(), String> {
        self.shared
            .autonomy
            .view(|core, now| core.check_room(now, room))
    }

    /// An entry of the relays' snapshot. An error: no relay with a valid snapshot answers.
    pub fn look_up<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        Box::pin(async move { requests::look_up(&self.shared.autonomy, key).await })
    }

    /// Enforces a moderator's request in a watched room, as [`Handle::act`] does. Returns the action's ID.
    pub fn moderate(
        &self,
        room: &RoomName,
        actor: &str,
        request: Request,
        reason: &str,
    ) -> Result<String, String> {
        let id = format!("{:032x}", rand::random::<u128>());
        let hub = &self.shared.autonomy;
        hub.change(|core, now| core.moderate(now, id.clone(), room, actor, request, reason))?;
        Ok(id)
    }

    /// See [`Autonomy::audience`](longspan_autonomy::Autonomy::audience).
    pub fn audience(&self, room: &RoomName, is_removal: bool) -> Audience {
        self.shared
            .autonomy
            .view(|core, _| core.audience(room, is_removal))
    }

    /// Enforces a change of a watched room, and passes it to the registries and later to a controller.
    pub fn act(&self, action: RoomAction) -> Result<(), String> {
        self.shared
            .autonomy
            .change(|core, now| core.act(now, action))
    }

    /// Returns when the actions so far are on disk.
    pub fn store_actions(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(requests::store_actions(&self.shared))
    }

    /// Delivers a room's actions to the controller now. With the ID of an `awaited` one, the reply is about that one.
    pub fn record_actions<'a>(
        &'a self,
        room: &'a RoomName,
        awaited: Option<&'a str>,
    ) -> BoxFuture<'a, Result<ActionsRecorded, ClaimError>> {
        Box::pin(async move {
            let actions = self
                .shared
                .autonomy
                .view(|core, _| core.undelivered(room, awaited));
            if actions.is_empty() {
                return Ok(ActionsRecorded::default());
            }
            let ids = actions.iter().map(|it| it.id.clone()).collect();
            let reply = requests::record(&self.shared, actions, awaited.is_some()).await?;
            self.shared
                .autonomy
                .change(|core, now| core.delivered(now, &ids));
            Ok(reply)
        })
    }

    /// The actions that apply to a watched room, the oldest first. Its state notifies when they change.
    pub fn actions(&self, room: &RoomName) -> Vec<RoomAction> {
        self.shared.rooms.actions(room)
    }

    /// What this node reaches and carries, and for how long it can work without a controller.
    pub fn autonomy(&self) -> AutonomyStatus {
        self.shared.autonomy.view(|core, now| core.status(now))
    }
}
