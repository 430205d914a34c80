//! What has to be erased before a room is created: the log of a removed room, and on request that of the earlier class.

use longspan_api::{ErasureKind, UnreachedEdge};
use longspan_clock::unix_ms;
use longspan_core::state::{key::GroupId, query};
use longspan_proto::{
    control::{self, Erasures, query::Request},
    ids::RoomName,
};

use super::resource::label;
use crate::{Error, Services};

/// What a room that is created does with its messages and state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// It loses those from before its last end.
    Usual,
    /// It keeps all, whatever its tenant's setting becomes.
    Inherits,
    /// It has to be [cleared](Services::clear_log) of all.
    Cleared,
}

impl Services {
    /// To be called before a room is created. `start_empty`: none for the tenant's setting.
    pub async fn prepare_class(
        &self,
        room: &RoomName,
        start_empty: Option<bool>,
    ) -> Result<Start, Error> {
        let name = room.clone();
        let group = (self.cx.backbone).inspect(move |state| query::group_of_room(state, &name));
        let group = group.await?;
        self.check_room_is_erased(room, group).await?;
        let start_empty = start_empty.or(self.tenants.start_empty(&room.tenant).await?);
        let control = self.rooms.control(room).await?;
        Ok(match start_empty {
            Some(false) => Start::Inherits,
            // A log expires when its room loses its group.
            Some(true) if group.is_some() && !control.is_some_and(|it| it.is_created()) => {
                self.rooms.check_limit(room)?;
                Start::Cleared
            }
            _ => Start::Usual,
        })
    }

    /// Other groups do not serve the room, so they delay nothing.
    async fn check_room_is_erased(
        &self,
        room: &RoomName,
        group: Option<GroupId>,
    ) -> Result<(), Error> {
        let (all, group) = (
            self.erasures.all.read().await?,
            group.map(|id| id.to_string()),
        );
        let mut pending = all.find(&label(&room.tenant, Some(&room.room)));
        let blocking = pending.find(|(_, erasure)| {
            erasure.kind() == ErasureKind::Room
                && erasure.pending.as_ref().is_none_or(|pending| {
                    (group.as_ref()).is_some_and(|group| pending.groups.contains_key(group))
                })
        });
        blocking.map_or(Ok(()), |(id, erasure)| {
            Err(Error::Unavailable(
                erasure.not_yet(id, &format!("room {room}")),
            ))
        })
    }

    /// Erases a room's messages and state. Returns the edges that may show them until they reach the room's group.
    pub async fn clear_log(&self, room: &RoomName) -> Result<Vec<UnreachedEdge>, Error> {
        let Some(group) = self.logs.group_of(room).await? else {
            return Ok(Vec::new());
        };
        let name = room.clone();
        let edges = (self.cx.backbone).inspect(move |state| query::edges_of(state, &name));
        let edges = edges.await?;
        let erasure = control::Erasure {
            tenant: room.tenant.to_string(),
            room: room.room.to_string(),
            identity: String::new(),
            before_ms: unix_ms(),
            only_messages: true,
        };
        let erased = self.erase_at_group(group, erasure.clone(), false).await;
        erased.map_err(|why| {
            Error::Unavailable(format!(
                "room {room} cannot start empty now: placement group {group}: {why}"
            ))
        })?;
        let erasures = vec![erasure];
        let request = Request::EraseViews(Erasures { erasures });
        Ok(self.cx.backbone.broadcast(edges, request).await.1.unreached)
    }
}
