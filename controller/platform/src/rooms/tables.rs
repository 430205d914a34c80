//! Plans what room actions store, whether the operator API or an edge has decided them. The rules are in `longspan_room`.
//! Pure. Times are Unix ms.

use longspan_core::state::{
    controls::resource::{Control, Restriction},
    prepared::Prepared,
};
use longspan_proto::{
    control::{self, RoomAction, RoomControl, room_action::Change},
    ids::{RoomName, Tenant},
};
use longspan_room::{
    Details, Request,
    restriction::{self, is_in_effect},
};
use longspan_store::{BULK, Collection, Entry, Leader, Limit, Resource, Transaction};
use serde::{Deserialize, Serialize};

use crate::{Error, bookings::booking::Booking, secrets::hashed};

const DAY_MS: u64 = 24 * 3_600_000;
/// An action whose time differs by more from the leader's is dropped, in ms.
pub(crate) const ACCEPTED_MS: u64 = 30 * DAY_MS;

/// Restricted identities. Those of a room are part of each update that its edges get.
// limit: restricted identities per room | room | A further one is refused
const MAX_RESTRICTIONS_PER_ROOM: usize = 5_000;

// limit: lifted restrictions that are remembered | room | The oldest is forgotten
const MAX_LIFTED: usize = 1_000;

/// Stopped streams per room.
const MAX_STOPPED: usize = 256;

/// What an action does to a room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Changed,
    /// The room is already as the action wants it.
    Unchanged,
    /// Its class is over.
    Void,
}

/// An action has been recorded.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Receipt {
    /// The action's own time, Unix ms.
    at_ms: u64,
    /// Its class was over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_void: bool,
}

impl Resource for Receipt {
    const KIND: &str = "room action";
    const KEYS: &[&str] = &["room-actions/{}/{}/{}"];
    const LIMIT: Limit = Limit::per_tenant(
        100_000,
        "receipts of room actions",
        "each lasts 31 days, and an action without one still applies",
    );
    /// The room, and the hash of the action's ID.
    type Id = (RoomName, String);

    fn tenant(&self, (room, _): &Self::Id) -> Option<Tenant> {
        Some(room.tenant.clone())
    }

    /// With a day for the clock of the next leader.
    fn has_expired(&self, now_ms: u64) -> bool {
        self.at_ms + ACCEPTED_MS + DAY_MS < now_ms
    }
}

/// What has become of an edge's action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recorded {
    /// Its class is not over.
    pub applies: bool,
    /// This is its first delivery, which the audit log gets.
    pub is_new: bool,
}

/// The collections of rooms' settings.
#[derive(Clone)]
pub struct Tables {
    pub(crate) controls: Collection<Control>,
    pub(crate) bookings: Collection<Booking>,
    pub(crate) prepared: Collection<Prepared>,
    pub(super) restrictions: Collection<Restriction>,
    receipts: Collection<Receipt>,
}

impl Tables {
    pub(super) fn new(leader: &Leader) -> Tables {
        Tables {
            controls: leader.collection(),
            bookings: leader.collection(),
            prepared: leader.collection(),
            restrictions: leader.collection(),
            receipts: leader.collection(),
        }
    }

    /// For transactions that are committed without a leader, as in the simulation.
    pub fn detached(entries: &[Entry]) -> Tables {
        Tables {
            controls: Collection::detached(entries),
            bookings: Collection::detached(entries),
            prepared: Collection::detached(entries),
            restrictions: Collection::detached(entries),
            receipts: Collection::detached(entries),
        }
    }

    /// Creates a room or reopens it, and lets `configure` change it. No earlier end applies to it any more.
    pub fn create(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        now_ms: u64,
        configure: impl FnOnce(&mut Transaction, &mut Control) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut control = self.controls.get(tx, room)?.unwrap_or_default();
        open(&mut control, now_ms);
        control.decided_ms = control.decided_ms.max(now_ms);
        configure(tx, &mut control)?;
        Ok(self.controls.put(tx, room, &control)?)
    }

    /// Makes the action for a request of the operator API, and applies it.
    pub fn decide(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        request: Request,
        now_ms: u64,
    ) -> Result<RoomAction, Error> {
        let state = self.state(tx, room, request.identity(), now_ms)?;
        let action = longspan_room::decide(&state, request, Details::default(), now_ms);
        self.apply(tx, room, &action, longspan_room::apply, now_ms)?;
        Ok(action)
    }

    /// Whether an action with a receipt applies; none: it has no receipt.
    pub(crate) async fn receipt(&self, room: &RoomName, id: &str) -> Result<Option<bool>, Error> {
        let all = self.receipts.read().await?;
        Ok(all.get(&(room.clone(), hashed(id))).map(|it| !it.is_void))
    }

    /// Applies an edge's action once. `sent_ms`: its time before that was corrected.
    pub fn record(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        action: &RoomAction,
        sent_ms: u64,
        is_overtaken: bool,
        now_ms: u64,
    ) -> Result<Recorded, Error> {
        let id = (room.clone(), hashed(&action.id));
        if let Some(receipt) = self.receipts.get(tx, &id)? {
            return Ok(Recorded {
                applies: !receipt.is_void,
                is_new: false,
            });
        }
        let is_permission =
            matches!(&action.change, Some(Change::Restrict(new)) if new.permissions.is_some());
        let overtaken_ms = self.controls.get(tx, room)?.and_then(|it| it.overtaken_ms);
        let rule = match is_overtaken || (is_permission && overtaken_ms >= Some(action.at_ms)) {
            true => longspan_room::apply_overtaken,
            false => longspan_room::apply,
        };
        let effect = self.apply(tx, room, action, rule, now_ms)?;
        if effect == Effect::Void && matches!(action.change, Some(Change::End(_))) {
            self.update(tx, room, |it| {
                it.overtaken_ms = overtaken_ms.max(Some(action.at_ms))
            })?;
        }
        let receipt = Receipt {
            at_ms: sent_ms,
            is_void: effect == Effect::Void,
        };
        // Teachers change permissions all the time, and a repetition changes nothing.
        let needs_receipt = !is_permission || action.at_ms != sent_ms;
        let has_receipt = needs_receipt && self.receipts.put(tx, &id, &receipt).is_ok();
        Ok(Recorded {
            applies: !receipt.is_void,
            is_new: has_receipt || effect == Effect::Changed,
        })
    }

    /// Changes the control of a room, which need not have been created.
    pub(crate) fn update<T>(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        change: impl FnOnce(&mut Control) -> T,
    ) -> Result<T, Error> {
        let before = self.controls.get(tx, room)?.unwrap_or_default();
        let mut control = before.clone();
        let result = change(&mut control);
        if control != before {
            self.controls.put_beyond_limit(tx, room, &control)?;
        }
        Ok(result)
    }

    /// A room's state, with the restriction of one identity.
    fn state(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        identity: Option<&str>,
        now_ms: u64,
    ) -> Result<RoomControl, Error> {
        let mut state = self.controls.get(tx, room)?.unwrap_or_default().state();
        if let Some(identity) = identity
            && let Some(stored) = self
                .restrictions
                .get(tx, &(room.clone(), hashed(identity)))?
        {
            let current = stored.current(now_ms, state.ended_ms);
            restriction::put(&mut state, current);
        }
        Ok(state)
    }

    /// Plans what an action changes.
    fn apply(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        action: &RoomAction,
        rule: fn(&mut RoomControl, &RoomAction) -> bool,
        now_ms: u64,
    ) -> Result<Effect, Error> {
        let identity = match &action.change {
            Some(Change::Restrict(new)) => Some(new.identity.as_str()),
            _ => None,
        };
        let before = self.state(tx, room, identity, now_ms)?;
        let mut state = before.clone();
        if !rule(&mut state, action) {
            return Ok(Effect::Void);
        } else if state == before {
            return Ok(Effect::Unchanged);
        } else if let Some(identity) = identity {
            let is_new = before.restrictions.is_empty() && !state.restrictions.is_empty();
            if is_new
                && self.count_restricted(tx, room, state.ended_ms, now_ms)?
                    >= MAX_RESTRICTIONS_PER_ROOM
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
        self.end_bookings(tx, room, &before.schedule, &mut state, now_ms)?;
        self.update(tx, room, |control| control.set_state(state))?;
        Ok(Effect::Changed)
    }

    fn count_restricted(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        ended_ms: u64,
        now_ms: u64,
    ) -> Result<usize, Error> {
        let (all, label) = (self.restrictions.scan(tx)?, room.to_string());
        // Expiry is costly to check, and matters only at the limit.
        Ok(match all.find(&label).count() {
            count @ ..MAX_RESTRICTIONS_PER_ROOM => count,
            _ => all
                .find(&label)
                .filter(|(_, it)| is_in_effect(&it.current(now_ms, ended_ms)))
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

    pub(super) fn store_restriction(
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
}

/// Creates a room without settings, unless it is created.
pub(crate) fn open(control: &mut Control, now_ms: u64) {
    if !control.is_created() {
        *control = Control {
            created_ms: now_ms.max(control.ended_ms + 1),
            ended_ms: control.ended_ms,
            overtaken_ms: control.overtaken_ms,
            recording: control.recording.take(),
            is_recording_interrupted: control.is_recording_interrupted,
            ..Control::default()
        };
    }
    control.used_ms = Some(now_ms);
}
