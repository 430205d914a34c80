//! Moderates a room: an action is enforced here at once, and recorded afterwards (docs/decisions/autonomy.md).

use std::sync::Arc;

use futures_util::future::BoxFuture;
use longspan_access::{RECONNECT_WAIT, auth::Denied, control::check_identity};
use longspan_api::{Applied, UnreachedEdge};
use longspan_clock::unix_ms;
use longspan_proto::{
    control::RoomAction,
    ids::{self, NodeId},
    wire::Role,
};
use longspan_room::{Details, Request};
use tokio::time::timeout;

use crate::{
    controller::{MODERATION_WAIT, may_act},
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
            let removes = matches!(request, Request::Remove(_) | Request::Ban(..));
            let id = self
                .act(room, actor, request, reason)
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
            let (answers, mut unreached) = self.survey(room, &question).await;
            for edge in if removes {
                self.out_of_contact(room)
            } else {
                Vec::new()
            } {
                if answers.iter().all(|(other, _)| *other != edge)
                    && unreached.iter().all(|it| it.edge != *edge)
                {
                    let reason =
                        "it learns of the change from a controller, and may admit users meanwhile"
                            .to_owned();
                    unreached.push(UnreachedEdge {
                        edge: edge.into(),
                        reason,
                    });
                }
            }
            Ok(Applied { unreached })
        })
    }

    /// Returns the action's ID.
    fn act(
        &self,
        room: &Room,
        actor: &str,
        request: Request,
        reason: &str,
    ) -> Result<String, String> {
        let (name, _turn) = (room.name(), room.turn.lock());
        let state = room.state().borrow().clone();
        let state = state.ok_or_else(|| format!("the settings of room {name} are unknown"))?;
        // It comes after all that this edge knows, although other edges have other clocks.
        let last_ms = self.node.actions(name).last().map_or(0, |it| it.at_ms);
        let last_ms = state
            .streams
            .iter()
            .map(|it| it.claimed_ms)
            .fold(last_ms, u64::max);
        let now_ms = unix_ms().max(last_ms.saturating_add(1));
        let id = format!("{:032x}", rand::random::<u128>());
        self.node.act(RoomAction {
            id: id.clone(),
            tenant: name.tenant.to_string(),
            room: name.room.to_string(),
            actor: actor.to_owned(),
            ..room.with_control(|it| {
                longspan_room::decide(it, request, Details::new(reason, state.revision), now_ms)
            })
        })?;
        Ok(id)
    }

    /// The edges that could admit a room's users, and whose relays do not get this edge's actions.
    fn out_of_contact(&self, room: &Room) -> Vec<NodeId> {
        let (directory, status) = (self.node.directory().borrow().clone(), self.node.autonomy());
        let country = |id: &str| directory.nodes.get(id).map(|it| &it.country);
        let own = country(self.node.id());
        let is_split = status.reached_registries.is_empty()
            || status
                .unreached_registries
                .iter()
                .any(|it| country(it) == own);
        let state = room.state().borrow().clone().unwrap_or_default();
        let edges = directory.nodes.values().filter(|it| {
            it.role == Role::Edge
                && (is_split || Some(&it.country) != own)
                && directory
                    .tenant_edges
                    .get(&it.id)
                    .is_none_or(|it| it.tenant == state.tenant)
                && (state.residency.is_empty() || state.residency.contains(&it.country))
        });
        edges.map(|it| it.id.clone()).collect()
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
