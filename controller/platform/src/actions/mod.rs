//! Records the room actions that edges have decided without a controller (docs/decisions/autonomy.md).
//!
//! Several nodes deliver each action, at any time. A receipt is committed with its change and its audit record, so both
//! happen once.

mod merge;

use longspan_api::moderation::{self, Details, YEAR};
use longspan_clock::unix_ms;
use longspan_core::{
    parse,
    state::{
        controls::resource::{Control, Stop},
        query,
    },
};
use longspan_proto::{
    control::{RoomAction, room_action::Change},
    ids::{NodeId, RoomName, Stream, Tenant},
    own_stream::is_own,
    time::Utc,
};
use longspan_store::{Author, Collection, Limit, Resource, Transaction};
use serde::{Deserialize, Serialize};

use crate::{
    Error,
    classes::{Classes, class_id},
    context::Context,
    erasures::Erasures,
    rooms::{Rooms, add_stop},
    secrets::hashed,
    tenants::Tenants,
};

const DAY_MS: u64 = 24 * 3_600_000;
/// An action whose time differs by more from the leader's is dropped, in ms.
const ACCEPTED_MS: u64 = 30 * DAY_MS;

/// Stands for a name in the audit log.
const ERASED: &str = "(erased)";

/// An action has been recorded.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Receipt {
    /// The action's own time, Unix ms.
    at_ms: u64,
}

impl Resource for Receipt {
    const KIND: &str = "room action";
    const KEYS: &[&str] = &["room-actions/{}/{}/{}"];
    const LIMIT: Limit =
        Limit::per_tenant(100_000, "recorded room actions", "each counts for 31 days");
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

/// A valid action, and what has happened since.
struct Late<'a> {
    room: RoomName,
    change: &'a Change,
    /// Not in the future.
    at_ms: u64,
    known: Details,
    /// The identities that were erased since. That of a complete erasure is empty, unless the action restricts it.
    erased: Vec<String>,
    /// Another class has begun since.
    is_superseded: bool,
}

impl Late<'_> {
    fn bounded(&self, until_ms: u64) -> u64 {
        until_ms.min(self.at_ms + YEAR.as_millis() as u64)
    }

    /// An identity or a stream, as the audit log may have it.
    fn shown<'a>(&self, name: &'a str) -> &'a str {
        let covers = |it: &String| it.is_empty() || it == name || is_own(name, it);
        if self.erased.iter().any(covers) {
            ERASED
        } else {
            name
        }
    }
}

fn invalid(why: impl ToString) -> Error {
    Error::Invalid(why.to_string())
}

/// See the [module](self).
pub struct Actions {
    cx: Context,
    receipts: Collection<Receipt>,
    tenants: Tenants,
    erasures: Erasures,
    rooms: Rooms,
    classes: Classes,
}

impl Actions {
    pub(crate) fn new(
        cx: &Context,
        tenants: &Tenants,
        erasures: &Erasures,
        rooms: &Rooms,
        classes: &Classes,
    ) -> Actions {
        Actions {
            cx: cx.clone(),
            receipts: cx.leader.collection(),
            tenants: tenants.clone(),
            erasures: erasures.clone(),
            rooms: rooms.clone(),
            classes: classes.clone(),
        }
    }

    /// Records a moderation, unless that has been done. Only [`Error::Unavailable`] is worth another attempt.
    pub async fn record(&self, action: &RoomAction) -> Result<(), Error> {
        let room = parse::room("action", &action.tenant, &action.room).map_err(invalid)?;
        let id = (room.clone(), hashed(&action.id));
        if self.receipts.read().await?.get(&id).is_some() {
            return Ok(());
        }
        let late = self.check(room, action).await?;
        let author = author(action, &late)?;
        if late.is_superseded {
            self.rooms.end_permissions(&late.room, late.at_ms).await?;
        }
        let recorded = self.cx.change(|tx| {
            if self.receipts.get(tx, &id)?.is_some() {
                return Ok(());
            }
            let at_ms = action.at_ms;
            self.receipts.put(tx, &id, &Receipt { at_ms })?;
            self.apply(tx, &late, &author)
        });
        recorded.await
    }

    async fn check<'a>(&self, room: RoomName, action: &'a RoomAction) -> Result<Late<'a>, Error> {
        let now_ms = unix_ms();
        let change = action.change.as_ref().filter(|_| !action.id.is_empty());
        let change = change.ok_or_else(|| invalid("it has no ID, or an unknown change"))?;
        if action.at_ms.abs_diff(now_ms) > ACCEPTED_MS {
            return Err(invalid("its time is off by more than 30 days"));
        }
        let (at_ms, name) = (action.at_ms.min(now_ms), room.clone());
        let view = (self.cx.backbone).inspect(move |state| query::view_room(state, &name));
        let view = view.await?;
        let suspects: &[&str] = match change {
            Change::Restrict(restriction) => &[&restriction.identity],
            _ => &[],
        };
        let erasures = match self.tenants.get(&room.tenant).await {
            Ok(tenant) if tenant.created_ms <= at_ms => {
                self.erasures.since(&room, at_ms, suspects).await?
            }
            Ok(_) => return Err(invalid("it is older than its tenant")),
            // A key from a file signs for tenants that were never created. A removed one has an erasure.
            Err(Error::NotFound(_)) if view.is_some() => {
                self.erasures.since(&room, 0, suspects).await?
            }
            Err(why) => return Err(why),
        };
        let erased: Option<Vec<_>> = erasures.into_iter().map(|it| it.identity).collect();
        let mut claims = view.iter().flat_map(|it| &it.streams).peekable();
        let is_superseded = match change {
            Change::End(_) if self.classes.running(&room) > Some(class_id(&room, at_ms)) => true,
            Change::End(until_ms) if *until_ms <= now_ms => claims.any(|it| it.claimed_ms > at_ms),
            Change::End(_) => claims.peek().is_some() && claims.all(|it| it.claimed_ms > at_ms),
            _ => false,
        };
        Ok(Late {
            room,
            change,
            at_ms,
            known: serde_json::from_str(&action.details).unwrap_or_default(),
            erased: erased.ok_or_else(|| invalid("its room has been erased"))?,
            is_superseded,
        })
    }

    fn apply(&self, tx: &mut Transaction, late: &Late<'_>, author: &Author) -> Result<(), Error> {
        let (room, at_ms) = (&late.room, late.at_ms);
        match late.change {
            Change::Restrict(new) if late.erased.contains(&new.identity) => Ok(()),
            Change::Restrict(new) => {
                moderation::check_identity(&new.identity).map_err(invalid)?;
                let until_ms = late.bounded(new.banned_until_ms);
                let removes = new.removed_ms > 0 || until_ms > 0;
                if removes {
                    let verb = match until_ms.saturating_sub(at_ms) / 1_000 {
                        0 => "removed".to_owned(),
                        seconds => format!("banned for {seconds} s"),
                    };
                    let name = format!("{} in {room}", late.shown(&new.identity));
                    tx.audit(author, "participant", name, &verb);
                }
                self.rooms
                    .restrict(tx, room, &new.identity, |stored, _, ended_ms| {
                        if removes {
                            merge::remove(stored, at_ms, until_ms);
                        }
                        if let Some(permissions) = new.permissions.filter(|_| at_ms > ended_ms) {
                            merge::permit(stored, permissions.into(), at_ms, &late.known);
                        }
                    })
            }
            Change::Stop(new) => {
                let stream = Stream::new(&new.stream).map_err(invalid)?;
                tx.audit(
                    author,
                    "stream",
                    format!("{room}/{}", late.shown(&stream)),
                    "stopped",
                );
                let until_ms = late.bounded(new.until_ms);
                self.rooms.update(tx, room, |control| {
                    let (stop, stored) = (Stop { at_ms, until_ms }, control.stopped.get(&stream));
                    match control.created_ms <= at_ms
                        && merge::replaces(stop, stored, &late.known, unix_ms())
                    {
                        true => add_stop(control, &stream, stop),
                        false => Ok(()),
                    }
                })?
            }
            Change::End(until_ms) => {
                tx.audit(author, Control::KIND, room, "ended");
                self.rooms.update(tx, room, |control| {
                    if !late.is_superseded {
                        merge::end(control, at_ms, late.bounded(*until_ms));
                    }
                })
            }
            Change::StartRecording(_) | Change::StopRecording(_) => {
                Err(invalid("it is no moderation"))
            }
        }
    }
}

/// An audit record has the time of its commit, so its reason says when the action took effect.
fn author(action: &RoomAction, late: &Late<'_>) -> Result<Author, Error> {
    moderation::check_identity(&action.actor).map_err(invalid)?;
    let edge = NodeId::new(&action.edge).map_err(invalid)?;
    let reason = moderation::reason(&late.known.reason).map_err(invalid)?;
    let reason = format!(
        "{reason} (at {edge} without a controller, {})",
        Utc(late.at_ms)
    );
    Ok(Author {
        owner: format!("user:{}", late.shown(&action.actor).escape_debug()),
        reason: reason.trim_start().to_owned(),
    })
}
