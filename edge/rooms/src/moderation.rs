//! Moderates a room by room actions, while no controller answers (docs/decisions/autonomy.md).

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use longspan_access::{
    RECONNECT_WAIT,
    auth::Denied,
    control::{check_identity, restriction},
};
use longspan_api::{Applied, moderation::Details};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::{
        Permissions, Restriction, RoomAction, RoomControl, StoppedStream, room_action::Change,
    },
    ids::{self, Stream},
};

use crate::{room::Room, rooms::Rooms, survey::Question};

/// What a room's administrator can do at an edge.
#[derive(Debug, Clone)]
pub enum Moderation<'a> {
    /// Remove an identity, and ban it for this long.
    Remove(&'a str, Option<Duration>),
    /// Set an identity's permissions that are present. If none is, reset all.
    Permit(&'a str, Permissions),
    /// Stop a stream for this long.
    Stop(Stream, Duration),
    /// End the room, and close it for this long.
    End(Duration),
}

impl Moderation<'_> {
    /// Its time and its change. Sessions end only when a time advances, so it is later than the one that it replaces.
    fn change(self, control: &RoomControl, now_ms: u64, known: &mut Details) -> (u64, Change) {
        let mut at_ms = now_ms.max(control.ended_ms.saturating_add(1));
        let after = |at_ms: u64, time: Duration| at_ms.saturating_add(time.as_millis() as u64);
        let change = match self {
            Moderation::Remove(identity, ban) => {
                let before = restriction(control, identity).map_or(0, |it| it.removed_ms);
                at_ms = at_ms.max(before.saturating_add(1));
                Change::Restrict(Restriction {
                    identity: identity.to_owned(),
                    removed_ms: at_ms,
                    banned_until_ms: ban.map_or(0, |time| after(at_ms, time)),
                    permissions: None,
                })
            }
            Moderation::Permit(identity, permissions) => {
                let before = restriction(control, identity).and_then(|it| it.permissions);
                known.permissions = before.unwrap_or_default().into();
                Change::Restrict(Restriction {
                    identity: identity.to_owned(),
                    permissions: Some(permissions),
                    ..Restriction::default()
                })
            }
            Moderation::Stop(stream, time) => {
                if let Some(before) = control.stopped.iter().find(|it| *it.stream == *stream) {
                    at_ms = at_ms.max(before.stopped_ms.saturating_add(1));
                    known.stopped_until_ms = before.until_ms;
                }
                Change::Stop(StoppedStream {
                    stream: stream.to_string(),
                    stopped_ms: at_ms,
                    until_ms: after(at_ms, time),
                })
            }
            Moderation::End(time) => Change::End(after(at_ms, time)),
        };
        (at_ms, change)
    }
}

impl Rooms {
    /// Stores and enforces the moderations of `actor`, and waits until the room's other edges do.
    pub fn moderate<'a>(
        &'a self,
        room: &'a Room,
        actor: &'a str,
        moderations: Vec<Moderation<'a>>,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<Applied, String>> {
        Box::pin(async move {
            let (name, mut question) = (room.name(), Question::default());
            for moderation in moderations {
                let revision = room.state().borrow().as_ref().map_or(0, |it| it.revision);
                let mut known = Details {
                    reason: reason.to_owned(),
                    revision,
                    ..Details::default()
                };
                // Actions apply in the order of their times, and other edges have other clocks.
                let last_ms = self.node.actions(name).last().map_or(0, |it| it.at_ms);
                let now_ms = unix_ms().max(last_ms.saturating_add(1));
                let (at_ms, change) =
                    room.with_control(|it| moderation.change(it, now_ms, &mut known));
                question.action = format!("{:032x}", rand::random::<u128>());
                let action = RoomAction {
                    id: question.action.clone(),
                    tenant: name.tenant.to_string(),
                    room: name.room.to_string(),
                    at_ms,
                    edge: String::new(),
                    actor: actor.to_owned(),
                    change: Some(change),
                    details: serde_json::to_string(&known).map_err(|why| why.to_string())?,
                };
                self.node.act(action).await?;
            }
            let (_, unreached) = self.survey(room, &question).await;
            Ok(Applied { unreached })
        })
    }

    /// Checks a call of LiveKit's server API as a controller would. Returns its room and its actor.
    pub async fn authorize_call(
        &self,
        token: &str,
        room: &ids::Room,
        ends: bool,
    ) -> Result<(Arc<Room>, String), Denied> {
        let access = self.verifier.check_call(token, room, ends)?;
        let room = self.get(&access.room)?;
        room.settings(RECONNECT_WAIT)
            .await
            .ok_or(Denied::KeysUnavailable)?;
        room.check_residency()?;
        room.with_control(|control| check_identity(control, &access, unix_ms()))?;
        Ok((room, access.identity))
    }
}
