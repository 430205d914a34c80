//! Removes rooms and erases participants. [`tenant_removal`](crate::tenant_removal) removes tenants.

use longspan_api::Erased;
use longspan_core::state::{controls::resource::Control, query};
use longspan_proto::ids::RoomName;
use longspan_store::{Author, Resource};

use super::{Scope, kept};
use crate::{Error, Services};

impl Services {
    /// Ends a room, and erases its data and settings. The controller need not know it: its data outlasts its resources.
    pub async fn remove_room(&self, room: &RoomName, author: &Author) -> Result<Erased, Error> {
        self.tenants.get(&room.tenant).await?;
        let scope = || Scope::now(&room.tenant, Some(&room.room), None);
        // First, so that a refused request leaves the room as it is.
        let reservation = self.erasures.reserve(scope()).await?;
        let name = room.clone();
        let is_known =
            (self.cx.backbone).inspect(move |state| query::view_room(state, &name).is_some());
        let unreached = match is_known.await? {
            true => self.rooms.end_for_removal(room, author).await?.unreached,
            false => Vec::new(),
        };
        // Before the erasure is stored, so that a removal that is interrupted never looks complete.
        let removed = self.cx.leader.remove_of_room(room, author).await?;
        self.cx.backbone.in_effect(removed).await?;
        drop(reservation);
        let stored = self.cx.change(|tx| {
            self.rooms.forget(tx, room)?;
            let id = self.erasures.plan(tx, scope())?;
            tx.audit(author, Control::KIND, room, &format!("erased by {id}"));
            Ok(id)
        });
        let erased = self.complete_erasure(&stored.await?).await?;
        Ok(Erased {
            unreached,
            ..erased
        })
    }

    /// What [`erase_participant`](Services::erase_participant) would remove from recordings. It changes nothing.
    pub async fn preview_erasure(&self, scope: Scope) -> Result<Erased, Error> {
        self.tenants.get(&scope.tenant).await?;
        Ok(Erased {
            recordings: self.recordings.preview_erasure(&scope).await?,
            kept: kept::always(&scope),
            ..Erased::default()
        })
    }

    /// Erases one person's data in one room, or in all rooms of a tenant. The audit record does not name the person.
    pub async fn erase_participant(&self, scope: Scope, author: &Author) -> Result<Erased, Error> {
        let (tenant, room) = (&scope.tenant, scope.room.as_ref());
        let stored = self.cx.change(|tx| {
            self.tenants.require(tx, tenant)?;
            let id = self.erasures.plan(tx, scope.clone())?;
            let place = room.map_or(tenant.to_string(), |room| format!("{tenant}/{room}"));
            let action = format!("erased by {id}");
            tx.audit(author, "participant", format!("in {place}"), &action);
            Ok(id)
        });
        self.complete_erasure(&stored.await?).await
    }
}
