//! Commits and audits room actions, and waits until edges enforce them.

use std::time::Duration;

use longspan_api::{Applied, Permissions, UnreachedEdge};
use longspan_clock::unix_ms;
use longspan_core::state::{
    controls::resource::{Control, Restriction},
    query,
};
use longspan_proto::{
    control::{self, RoomAction, room_action::Change},
    ids::{RoomName, Tenant},
};
use longspan_room::{
    Details, Request,
    schedule::{self, EndError},
};
use longspan_store::{Author, BULK, Resource, Transaction};

use super::{CLOSED_FOR, Rooms};
use crate::{Error, secrets::hashed};

/// Adds an action's audit record. `shown` gives the name under which an identity or a stream appears.
pub(crate) fn audit(
    tx: &mut Transaction,
    author: &Author,
    room: &RoomName,
    action: &RoomAction,
    shown: impl Fn(&str) -> String,
) {
    match &action.change {
        // Teachers change permissions all the time, and the audit log is bounded.
        Some(Change::Restrict(new)) if new.permissions.is_none() || new.removed_ms > 0 => {
            let verb = match new.banned_until_ms.saturating_sub(action.at_ms) / 1_000 {
                _ if Details::of(action).is_unban => "unbanned".to_owned(),
                0 => "removed".to_owned(),
                seconds => format!("banned for {seconds} s"),
            };
            tx.audit(
                author,
                "participant",
                format!("{} in {room}", shown(&new.identity)),
                &verb,
            );
        }
        Some(Change::Stop(new)) => tx.audit(
            author,
            "stream",
            format!("{room}/{}", shown(&new.stream)),
            "stopped",
        ),
        Some(Change::End(_)) => tx.audit(author, Control::KIND, room, "ended"),
        _ => {}
    }
}

impl Rooms {
    /// Closes all sessions of a room, and refuses new ones for a time. Before a booked class there is nothing to end.
    pub async fn end(
        &self,
        room: &RoomName,
        closed_for: Duration,
        author: &Author,
    ) -> Result<Applied, Error> {
        let applies = |control: &Control| match schedule::check_end(&control.state(), unix_ms()) {
            Ok(()) => Ok(true),
            Err(EndError::NotStarted) => Ok(false),
            Err(why @ EndError::Repeated) => Err(Error::Refused(why.to_string())),
        };
        self.end_if(room, closed_for, author, applies).await
    }

    /// The same if it `applies` to the room's control. Otherwise it only waits until the edges enforce that.
    pub(crate) async fn end_if(
        &self,
        room: &RoomName,
        closed_for: Duration,
        author: &Author,
        applies: impl Fn(&Control) -> Result<bool, Error> + Sync,
    ) -> Result<Applied, Error> {
        let committed = self.cx.change_state(|tx| {
            if !applies(&self.tables.controls.get(tx, room)?.unwrap_or_default())? {
                return Ok(RoomAction::default());
            }
            let action = (self.tables).decide(tx, room, Request::End(closed_for), unix_ms())?;
            audit(tx, author, room, &action, str::to_owned);
            Ok(action)
        });
        self.confirm_action(room, &committed.await?).await
    }

    /// Ends the class that followed the end at `after_ms`, as of `at_ms`. The room stays open.
    pub(crate) async fn end_class(
        &self,
        room: &RoomName,
        after_ms: u64,
        at_ms: u64,
    ) -> Result<(), Error> {
        let author = self.cx.author("its class was over");
        let ended = self.cx.change_state(|tx| {
            let control = self.tables.controls.get(tx, room)?;
            if control.is_some_and(|it| it.ended_ms == after_ms) {
                let action =
                    (self.tables).decide(tx, room, Request::EndClass { after_ms }, at_ms)?;
                audit(tx, &author, room, &action, str::to_owned);
            }
            Ok(())
        });
        ended.await
    }

    /// Ends a room that is about to be removed, so that its bookings do not keep it open.
    pub(crate) async fn end_for_removal(
        &self,
        room: &RoomName,
        author: &Author,
    ) -> Result<Applied, Error> {
        let clear = |control: &mut Control| control.schedule.clear();
        self.cx
            .change(|tx| self.tables.update(tx, room, clear))
            .await?;
        self.end(room, CLOSED_FOR, author).await
    }

    /// Commits the action for a request, and waits until the room's edges enforce it.
    pub async fn moderate(
        &self,
        room: &RoomName,
        request: Request,
        author: &Author,
    ) -> Result<Applied, Error> {
        let committed = self.cx.change_state(|tx| {
            let action = self.tables.decide(tx, room, request.clone(), unix_ms())?;
            audit(tx, author, room, &action, str::to_owned);
            Ok(action)
        });
        self.confirm_action(room, &committed.await?).await
    }

    /// Waits until the room's edges enforce a committed action. A removal has to hold at all others too.
    pub async fn confirm_action(
        &self,
        room: &RoomName,
        action: &RoomAction,
    ) -> Result<Applied, Error> {
        let is_removal =
            matches!(&action.change, Some(Change::Restrict(new)) if new.removed_ms > 0);
        let relays = async {
            match is_removal {
                true => self.cx.snapshots.confirm().await.map(Some),
                false => Ok(None),
            }
        };
        let ((asked, mut applied), relays) = tokio::try_join!(self.confirm(room), relays)?;
        let name = room.clone();
        let look = self.cx.backbone.inspect(move |state| {
            let doubts = query::edges_in_doubt(state, &name, relays.as_deref());
            (doubts, query::serving(state, &name))
        });
        let (doubts, serving) = look.await?;
        // An edge that has returned meanwhile was not asked, and is no longer in doubt.
        if serving.iter().any(|edge| !asked.contains(edge)) {
            (_, applied) = self.confirm(room).await?;
        }
        for (edge, reason) in doubts {
            if applied.unreached.iter().all(|it| it.edge != *edge) {
                let (edge, reason) = (edge.into(), reason.to_owned());
                applied.unreached.push(UnreachedEdge { edge, reason });
            }
        }
        Ok(applied)
    }

    /// An identity's ban and removal, as far as they have not expired.
    pub(crate) async fn restriction(
        &self,
        room: RoomName,
        identity: &str,
    ) -> Result<Option<control::Restriction>, Error> {
        let all = self.tables.restrictions.read().await?;
        Ok(all
            .get(&(room, hashed(identity)))
            .map(|stored| stored.current(unix_ms(), u64::MAX)))
    }

    /// Resets the permissions that were set up to this time, for a class that has ended by itself. Bans and removals stay.
    pub(crate) async fn end_permissions(
        &self,
        room: &RoomName,
        until_ms: u64,
    ) -> Result<(), Error> {
        let is_due = |it: &Restriction| {
            Permissions::from(it.current(0, until_ms).permissions.unwrap_or_default())
                != it.permissions
        };
        let due: Vec<_> = (self
            .tables
            .restrictions
            .read()
            .await?
            .find(&room.to_string()))
        .filter(|(_, restriction)| is_due(restriction))
        .map(|(id, _)| id.clone())
        .collect();
        for ids in due.chunks(BULK) {
            let reset = self.cx.change_state(|tx| {
                for id in ids {
                    if let Some(stored) = self.tables.restrictions.get(tx, id)? {
                        self.tables.store_restriction(
                            tx,
                            room,
                            stored.current(unix_ms(), until_ms),
                        )?;
                    }
                }
                Ok(())
            });
            reset.await?;
        }
        Ok(())
    }

    /// For an erasure: deletes what is remembered of an identity's lifted restrictions in the rooms that it `covers`.
    /// Returns those of them that still restrict it.
    pub(crate) async fn erase_lifted(
        &self,
        tenant: &Tenant,
        identity: &str,
        covers: impl Fn(&RoomName) -> bool,
    ) -> Result<Vec<RoomName>, Error> {
        let own: Vec<_> = (self
            .tables
            .restrictions
            .read()
            .await?
            .of_tenant(Some(tenant)))
        .filter(|((room, _), it)| it.identity == identity && covers(room))
        .map(|(id, _)| id.clone())
        .collect();
        let mut restricting = Vec::new();
        for id in own {
            let is_kept = self
                .cx
                .change(|tx| match self.tables.restrictions.get(tx, &id)? {
                    Some(stored) if !stored.is_over() => Ok(true),
                    _ => Ok(self.tables.restrictions.delete(tx, &id).map(|_| false)?),
                });
            let is_kept = is_kept.await?;
            restricting.extend(is_kept.then_some(id.0));
        }
        Ok(restricting)
    }
}
