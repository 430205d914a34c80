//! Stores what room actions do, whether the operator API or an edge has decided them. The rules are in `longspan_room`.

use std::time::Duration;

use longspan_api::{Applied, Permissions, UnreachedEdge};
use longspan_clock::unix_ms;
use longspan_core::state::{
    controls::resource::{Control, Restriction},
    query,
};
use longspan_proto::{
    control::{self, RoomAction, RoomControl, room_action::Change},
    ids::{RoomName, Tenant},
};
use longspan_room::{
    Details, Request,
    restriction::{self, is_in_effect},
};
use longspan_store::{Author, BULK, Resource, Transaction};

use super::Rooms;
use crate::{Error, secrets::hashed};

/// Restricted identities. Those of a room are part of each update that its edges get.
// limit: restricted identities per room | room | A further one is refused
const MAX_RESTRICTIONS_PER_ROOM: usize = 5_000;

// limit: lifted restrictions that are remembered | room | The oldest is forgotten
const MAX_LIFTED: usize = 1_000;

/// Stopped streams per room.
const MAX_STOPPED: usize = 256;

/// What an action does to a room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Changed,
    /// The room is already as the action wants it.
    Unchanged,
    /// Its class is over.
    Void,
}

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
    /// Closes all sessions of a room, and refuses new ones for a time.
    pub async fn end(
        &self,
        room: &RoomName,
        closed_for: Duration,
        author: &Author,
    ) -> Result<Applied, Error> {
        self.moderate(room, Request::End(closed_for), author).await
    }

    /// Commits the action for a request, and waits until the room's edges enforce it.
    pub async fn moderate(
        &self,
        room: &RoomName,
        request: Request,
        author: &Author,
    ) -> Result<Applied, Error> {
        let committed = self.cx.change_state(|tx| {
            let state = self.state(tx, room, request.identity())?;
            let action =
                longspan_room::decide(&state, request.clone(), Details::default(), unix_ms());
            audit(tx, author, room, &action, str::to_owned);
            self.apply(tx, room, &action)?;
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
        let mut applied = self.confirm(room).await?;
        if matches!(&action.change, Some(Change::Restrict(new)) if new.removed_ms > 0) {
            let name = room.clone();
            let away = self
                .cx
                .backbone
                .inspect(move |state| query::edges_out_of_contact(state, &name));
            for edge in away.await? {
                if applied.unreached.iter().all(|it| it.edge != *edge) {
                    let reason = "it is out of contact, and may admit users meanwhile".to_owned();
                    applied.unreached.push(UnreachedEdge {
                        edge: edge.into(),
                        reason,
                    });
                }
            }
        }
        Ok(applied)
    }

    /// A room's state, with the restriction of one identity.
    fn state(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        identity: Option<&str>,
    ) -> Result<RoomControl, Error> {
        let mut state = self.controls.get(tx, room)?.unwrap_or_default().state();
        if let Some(identity) = identity
            && let Some(stored) = self
                .restrictions
                .get(tx, &(room.clone(), hashed(identity)))?
        {
            let current = stored.current(unix_ms(), state.ended_ms);
            restriction::put(&mut state, current);
        }
        Ok(state)
    }

    /// Plans what an action changes.
    pub(crate) fn apply(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        action: &RoomAction,
    ) -> Result<Effect, Error> {
        let identity = match &action.change {
            Some(Change::Restrict(new)) => Some(new.identity.as_str()),
            _ => None,
        };
        let before = self.state(tx, room, identity)?;
        let mut state = before.clone();
        if !longspan_room::apply(&mut state, action) {
            return Ok(Effect::Void);
        } else if state == before {
            return Ok(Effect::Unchanged);
        } else if let Some(identity) = identity {
            let is_new = before.restrictions.is_empty() && !state.restrictions.is_empty();
            if is_new
                && self.count_restricted(tx, room, state.ended_ms)? >= MAX_RESTRICTIONS_PER_ROOM
            {
                return Err(Error::Refused(format!(
                    "the limit of {MAX_RESTRICTIONS_PER_ROOM} restricted identities per room is reached"
                )));
            }
            if before.restrictions.is_empty() && before.lifted.is_empty() {
                self.forget_lifted(tx, room)?;
            }
            self.store_restriction(tx, room, restriction::take(&mut state, identity))?;
            return Ok(Effect::Changed);
        }
        if state.stopped.len() > MAX_STOPPED {
            state
                .stopped
                .retain(|it| it.until_ms > action.at_ms || it.stopped_ms == action.at_ms);
        }
        if state.stopped.len() > MAX_STOPPED {
            let why = format!("the limit of {MAX_STOPPED} stopped streams per room is reached");
            return Err(Error::Refused(why));
        }
        self.update(tx, room, |control| control.set_state(state))?;
        Ok(Effect::Changed)
    }

    fn count_restricted(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        ended_ms: u64,
    ) -> Result<usize, Error> {
        let (all, label) = (self.restrictions.scan(tx)?, room.to_string());
        // Expiry is costly to check, and matters only at the limit.
        Ok(match all.find(&label).count() {
            count @ ..MAX_RESTRICTIONS_PER_ROOM => count,
            _ => all
                .find(&label)
                .filter(|(_, it)| is_in_effect(&it.current(unix_ms(), ended_ms)))
                .count(),
        })
    }

    /// Makes room for another identity, so that no moderator can fill the store.
    fn forget_lifted(&self, tx: &mut Transaction, room: &RoomName) -> Result<(), Error> {
        let mut lifted: Vec<_> = (self.restrictions.scan(tx)?.find(&room.to_string()))
            .filter(|(_, it)| it.is_over())
            .map(|(id, it)| (it.decisions.iter().map(|it| it.at_ms).max(), id.clone()))
            .collect();
        lifted.sort_unstable();
        let excess = (lifted.len() + 1).saturating_sub(MAX_LIFTED).min(BULK / 2);
        for (_, id) in &lifted[..excess] {
            self.restrictions.delete(tx, id)?;
        }
        Ok(())
    }

    fn store_restriction(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        new: control::Restriction,
    ) -> Result<(), Error> {
        let id = (room.clone(), hashed(&new.identity));
        // No limit keeps a restriction from being lifted.
        let is_lifted = !is_in_effect(&new) && self.restrictions.get(tx, &id)?.is_some();
        Ok(match is_lifted {
            true => self.restrictions.put_beyond_limit(tx, &id, &new.into()),
            false => self.restrictions.put(tx, &id, &new.into()),
        }?)
    }

    /// An identity's ban and removal, as far as they have not expired.
    pub(crate) async fn restriction(
        &self,
        room: RoomName,
        identity: &str,
    ) -> Result<Option<control::Restriction>, Error> {
        let all = self.restrictions.read().await?;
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
        let due: Vec<_> = (self.restrictions.read().await?.find(&room.to_string()))
            .filter(|(_, restriction)| is_due(restriction))
            .map(|(id, _)| id.clone())
            .collect();
        for ids in due.chunks(BULK) {
            let reset = self.cx.change_state(|tx| {
                for id in ids {
                    if let Some(stored) = self.restrictions.get(tx, id)? {
                        self.store_restriction(tx, room, stored.current(unix_ms(), until_ms))?;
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
        let own: Vec<_> = (self.restrictions.read().await?.of_tenant(Some(tenant)))
            .filter(|((room, _), it)| it.identity == identity && covers(room))
            .map(|(id, _)| id.clone())
            .collect();
        let mut restricting = Vec::new();
        for id in own {
            let is_kept = self.cx.change(|tx| match self.restrictions.get(tx, &id)? {
                Some(stored) if !stored.is_over() => Ok(true),
                _ => Ok(self.restrictions.delete(tx, &id).map(|_| false)?),
            });
            let is_kept = is_kept.await?;
            restricting.extend(is_kept.then_some(id.0));
        }
        Ok(restricting)
    }
}
