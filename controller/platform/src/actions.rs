//! Records the room actions that edges have decided (docs/decisions/autonomy.md).
//!
//! Several nodes deliver each action, at any time. It changes its room only once. A receipt keeps it from being audited again.

use std::sync::atomic::Ordering::Relaxed;

use longspan_api::moderation::{self, YEAR};
use longspan_clock::unix_ms;
use longspan_core::{parse, state::query};
use longspan_proto::{
    control::{RoomAction, room_action::Change},
    ids::{NodeId, RoomName, Stream},
    own_stream::is_own,
    time::Utc,
};
use longspan_room::{Details, is_overtaken};
use longspan_store::Author;

use crate::{
    Error,
    classes::Classes,
    context::Context,
    erasures::Erasures,
    rooms::{Rooms, audit, tables::ACCEPTED_MS},
    tenants::Tenants,
};

/// An action that is further ahead of the leader's clock gets its time. One that is older was made without a controller.
const PROMPT_MS: u64 = 5_000;

/// Stands for a name in the audit log.
const ERASED: &str = "(erased)";

/// A valid action, and what has happened since.
struct Checked {
    /// Its times are within their limits.
    action: RoomAction,
    /// The identities that were erased since. That of a complete erasure is empty, unless the action restricts it.
    erased: Vec<String>,
    /// Another class has begun since.
    is_overtaken: bool,
}

impl Checked {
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
            tenants: tenants.clone(),
            erasures: erasures.clone(),
            rooms: rooms.clone(),
            classes: classes.clone(),
        }
    }

    /// Records a moderation, unless that has been done. Returns `false` if its class is over. Only [`Error::Unavailable`] is
    /// worth another attempt.
    pub async fn record(&self, action: &RoomAction) -> Result<bool, Error> {
        let room = &parse::room("action", &action.tenant, &action.room).map_err(invalid)?;
        let tables = &self.rooms.tables;
        if let Some(applies) = tables.receipt(room, &action.id).await? {
            return Ok(applies);
        }
        let checked = self.check(room, action.clone()).await?;
        let author = author(&checked)?;
        if matches!(&action.change, Some(Change::Restrict(new)) if checked.erased.contains(&new.identity))
        {
            return Err(Error::Refused("its identity has been erased since".into()));
        }
        let recorded = self.cx.change_state(|tx| {
            let recorded = tables.record(
                tx,
                room,
                &checked.action,
                action.at_ms,
                checked.is_overtaken,
                unix_ms(),
            )?;
            if recorded.is_new {
                audit(tx, &author, room, &checked.action, |name| {
                    checked.shown(name).to_owned()
                });
            }
            Ok(recorded.applies)
        });
        let (applies, now_ms) = (recorded.await?, unix_ms());
        if matches!(action.change, Some(Change::End(_))) && action.at_ms + 2 * PROMPT_MS < now_ms {
            self.cx.late_end_ms.store(now_ms, Relaxed);
        }
        Ok(applies)
    }

    async fn check(&self, room: &RoomName, mut action: RoomAction) -> Result<Checked, Error> {
        let now_ms = unix_ms();
        if action.at_ms.abs_diff(now_ms) > ACCEPTED_MS {
            return Err(invalid("its time is off by more than 30 days"));
        } else if action.at_ms > now_ms + PROMPT_MS {
            action.at_ms = now_ms;
        }
        let (at_ms, name) = (action.at_ms, room.clone());
        let (until_ms, suspect, is_over) =
            match action.change.as_mut().filter(|_| !action.id.is_empty()) {
                Some(Change::Restrict(new)) => {
                    moderation::check_identity(&new.identity).map_err(invalid)?;
                    (
                        &mut new.banned_until_ms,
                        Some(new.identity.clone()),
                        self.classes.has_ended(room, at_ms),
                    )
                }
                Some(Change::Stop(new)) => {
                    Stream::new(&new.stream).map_err(invalid)?;
                    (&mut new.until_ms, None, self.classes.has_ended(room, at_ms))
                }
                Some(Change::End(until_ms)) => (
                    until_ms,
                    None,
                    (self.classes.running(room)).is_some_and(|it| it.started_ms > at_ms),
                ),
                _ => return Err(invalid("it has no ID, or is no moderation")),
            };
        *until_ms = (*until_ms).min(at_ms + YEAR.as_millis() as u64);
        let view = (self.cx.backbone).inspect(move |state| query::view_room(state, &name));
        let view = view.await?;
        let suspects = &Vec::from_iter(suspect.as_deref());
        let erasures = match self.tenants.get(&room.tenant).await {
            Ok(tenant) if tenant.created_ms <= at_ms => {
                self.erasures.since(room, at_ms, suspects).await?
            }
            Ok(_) => return Err(invalid("it is older than its tenant")),
            // A key from a file signs for tenants that were never created. A removed one has an erasure.
            Err(Error::NotFound(_)) if view.is_some() => {
                self.erasures.since(room, 0, suspects).await?
            }
            Err(why) => return Err(why),
        };
        let erased: Option<Vec<_>> = erasures.into_iter().map(|it| it.identity).collect();
        let streams = view.iter().flat_map(|it| &it.streams);
        let claims = Vec::from_iter(streams.map(|it| (it.stream.as_str(), it.claimed_ms)));
        Ok(Checked {
            is_overtaken: is_overtaken(&action, &claims, is_over, now_ms),
            erased: erased.ok_or_else(|| invalid("its room has been erased"))?,
            action,
        })
    }
}

/// An audit record has the time of its commit, so the reason of a late one says when the action took effect.
fn author(checked: &Checked) -> Result<Author, Error> {
    let action = &checked.action;
    moderation::within(
        "the length of actor",
        action.actor.len(),
        0..=moderation::MAX_IDENTITY,
    )
    .map_err(invalid)?;
    let edge = NodeId::new(&action.edge).map_err(invalid)?;
    let mut reason = moderation::reason(&Details::of(action).reason).map_err(invalid)?;
    if action.at_ms + PROMPT_MS < unix_ms() {
        reason += &format!(" (at {edge} without a controller, {})", Utc(action.at_ms));
    }
    Ok(Author {
        owner: format!("user:{}", checked.shown(&action.actor).escape_debug()),
        reason: reason.trim_start().to_owned(),
    })
}
