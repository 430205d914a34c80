//! Moderates a room: an action is enforced here at once, and recorded afterwards (docs/decisions/autonomy.md).

use std::sync::Arc;

use futures_util::future::BoxFuture;
use longspan_access::{RECONNECT_WAIT, auth::Denied, control::check_identity};
use longspan_api::{Applied, UnreachedEdge};
use longspan_clock::unix_ms;
use longspan_proto::{control::Permissions, ids};
use longspan_room::{Request, restriction, schedule};
use tokio::time::timeout;

use crate::{
    controller::{MODERATION_WAIT, may_act},
    permit::Permit,
    room::Room,
    rooms::Rooms,
    survey::Question,
};

/// Why a moderation has failed.
#[derive(Debug, thiserror::Error)]
pub enum ModerationError {
    /// The controller does not accept it.
    #[error("{0}")]
    Refused(String),
    /// It may succeed later.
    #[error("{0}")]
    Unavailable(String),
}

impl Rooms {
    /// Enforces a request of `actor`. Waits until a controller has recorded it and the room's other edges enforce it. Without
    /// a controller it is stored here, and those edges are asked directly.
    pub fn moderate<'a>(
        &'a self,
        room: &'a Room,
        actor: &'a str,
        request: Request,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<Applied, ModerationError>> {
        Box::pin(async move {
            if !may_act(&self.node) {
                self.node.await_failover().await;
            }
            room.settings(RECONNECT_WAIT).await;
            if let Request::End(_) = request {
                let checked = room.with_control(|it| schedule::check_end(it, unix_ms()));
                checked.map_err(|why| ModerationError::Refused(why.to_string()))?;
            }
            let removes = matches!(request, Request::Remove(_) | Request::Ban(..));
            let id = (self.node)
                .moderate(room.name(), actor, request, reason)
                .map_err(ModerationError::Unavailable)?;
            let recorded = timeout(
                MODERATION_WAIT,
                self.node.record_actions(room.name(), Some(&id)),
            );
            if self.node.has_controller()
                && let Ok(Ok(reply)) = recorded.await
                && reply.is_checked
            {
                if !reply.refusal.is_empty() {
                    return Err(ModerationError::Refused(reply.refusal));
                }
                let unreached = reply.unreached.into_iter();
                let mut unreached =
                    Vec::from_iter(unreached.map(|(edge, reason)| UnreachedEdge { edge, reason }));
                unreached.sort_by(|a, b| a.edge.cmp(&b.edge));
                return Ok(Applied { unreached });
            }
            self.node
                .store_actions()
                .await
                .map_err(ModerationError::Unavailable)?;
            let question = Question {
                action: id.clone(),
                ..Question::default()
            };
            let audience = self.node.audience(room.name(), removes);
            let (answers, mut unreached) = self.ask_all(audience.asked, room, &question).await;
            unreached.retain(|it| !audience.out_of_contact.iter().any(|edge| **edge == it.edge));
            let connected = answers
                .iter()
                .filter(|(_, it)| removes && it.has_controller);
            let others = connected
                .map(|(edge, _)| edge)
                .chain(&audience.out_of_contact);
            let others = others.map(|edge| edge.as_str());
            let reason = "it learns of the change from a controller, and may admit users meanwhile";
            unreached.extend(
                others
                    .chain(audience.has_unknown.then_some("*"))
                    .map(|edge| UnreachedEdge {
                        edge: edge.into(),
                        reason: reason.into(),
                    }),
            );
            Ok(Applied { unreached })
        })
    }

    /// Withdraws a moderator's permission to publish from a user who has left the stage by herself.
    pub fn leave_stage(self: &Arc<Self>, permit: &Permit) {
        let Some(room) = permit.room.clone() else {
            return;
        };
        let identity = permit.access.identity.clone();
        let set = room.with_control(|it| restriction::find(it, &identity)?.permissions);
        if !set.is_some_and(|it| it.audio == Some(true) || it.video == Some(true)) {
            return;
        }
        let listener = Permissions {
            audio: Some(false),
            video: Some(false),
            messages: None,
        };
        let rooms = self.clone();
        self.tasks.spawn(async move {
            let request = Request::Permit(identity.clone(), listener, false);
            let withdrawn = rooms.moderate(&room, &identity, request, "left the stage");
            if let Err(why) = withdrawn.await {
                tracing::warn!(room = %room.name(), %why, "cannot withdraw a permission to publish");
            }
        });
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
