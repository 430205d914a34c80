//! Creates and ends rooms, and restricts their participants. Each change is stored, then confirmed by the room's edges.

use std::{sync::Arc, time::Duration};

pub use longspan_api::moderation::{CLOSED_FOR, STOPPED_FOR};
use longspan_api::{Applied, Permissions};
use longspan_clock::unix_ms;
use longspan_core::state::{
    controls::resource::{Control, Restriction, Stop},
    query,
};
use longspan_proto::{
    control::query::Request,
    ids::{Region, RoomName, Stream, Tenant},
};
use longspan_store::{Author, BULK, Collection, Resource, Transaction};
use tokio::time::sleep;

use crate::{Error, context::Context, secrets::hashed};

/// A room's metadata, in bytes.
pub const MAX_METADATA: usize = 4_096;

/// Restricted identities. Those of a room are part of each update that its edges get.
// limit: restricted identities per room | room | A further one is refused
const MAX_RESTRICTIONS_PER_ROOM: usize = 5_000;

/// How often the use of created rooms is recorded.
const USE_INTERVAL: Duration = Duration::from_secs(60);

/// Stopped streams per room.
const MAX_STOPPED: usize = 256;

/// The settings of a new room.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The application's text.
    pub metadata: Option<String>,
    /// The participant limit.
    pub max_participants: Option<u32>,
    /// It ends when it has been empty for this long.
    pub end_when_empty: Option<Duration>,
    /// It admits only room administrators before this time, Unix ms.
    pub starts_ms: Option<u64>,
    /// Its expected size.
    pub expected: longspan_api::Expected,
    /// It opts in to P2P delivery.
    pub p2p: bool,
    /// Its home region; none: its tenant's.
    pub home: Option<Region>,
    /// When its video is transcoded; none: on demand.
    pub transcoding: Option<longspan_api::Transcoding>,
}

/// A change of one identity in a room.
#[derive(Debug, Clone, Copy)]
pub enum Moderation {
    /// Close its sessions, and refuse its earlier tokens.
    Remove,
    /// Also refuse all its tokens for this long.
    Ban(Duration),
    /// Accept all its tokens again.
    Unban,
    /// Set these permissions; `true`: reset the others.
    Permit(Permissions, bool),
}

impl Moderation {
    fn apply(self, restriction: &mut Restriction, now_ms: u64, revision: u64) {
        let before = restriction.permissions;
        match self {
            Moderation::Remove | Moderation::Ban(_) => {
                // Edges notice a removal by a new value.
                restriction.removed_ms = now_ms.max(restriction.removed_ms + 1);
                if let Moderation::Ban(time) = self {
                    restriction.banned_until_ms = now_ms + time.as_millis() as u64;
                }
                restriction.permissions = off_stage(before);
            }
            Moderation::Unban => (restriction.removed_ms, restriction.banned_until_ms) = (0, 0),
            Moderation::Permit(new, reset) => {
                let kept = if reset {
                    Permissions::default()
                } else {
                    before
                };
                restriction.permissions = Permissions {
                    audio: new.audio.or(kept.audio),
                    video: new.video.or(kept.video),
                    messages: new.messages.or(kept.messages),
                };
                restriction.permissions_ms = now_ms;
                let set = [new.audio, new.video, new.messages];
                for (origin, permission) in restriction.origins.iter_mut().zip(set) {
                    if permission == Some(false) {
                        origin.revision = revision;
                    }
                }
            }
        }
    }
}

/// A participant who rejoins after a removal is no longer on stage, but still muted.
pub(crate) fn off_stage(before: Permissions) -> Permissions {
    let forbidden = |permission: Option<bool>| permission.filter(|it| !it);
    Permissions {
        audio: forbidden(before.audio),
        video: forbidden(before.video),
        messages: forbidden(before.messages),
    }
}

/// Creates a room without settings, unless it is created.
fn open(control: &mut Control) {
    if !control.is_created() {
        *control = Control {
            created_ms: unix_ms().max(control.ended_ms + 1),
            ended_ms: control.ended_ms,
            recording: control.recording.take(),
            is_recording_interrupted: control.is_recording_interrupted,
            ..Control::default()
        };
    }
    control.used_ms = Some(unix_ms());
}

/// Adds or replaces a stopped stream.
pub(crate) fn add_stop(control: &mut Control, stream: &Stream, stop: Stop) -> Result<(), Error> {
    let stopped = &mut control.stopped;
    if stopped.len() >= MAX_STOPPED {
        stopped.retain(|_, other| other.until_ms > stop.at_ms);
    }
    stopped.insert(stream.clone(), stop);
    if stopped.len() > MAX_STOPPED {
        let why = format!("the limit of {MAX_STOPPED} stopped streams per room is reached");
        return Err(Error::Refused(why));
    }
    Ok(())
}

/// See the [module](self).
#[derive(Clone)]
pub struct Rooms {
    cx: Context,
    controls: Collection<Control>,
    restrictions: Collection<Restriction>,
}

impl Rooms {
    pub(crate) fn new(cx: &Context) -> Rooms {
        Rooms {
            cx: cx.clone(),
            controls: cx.leader.collection(),
            restrictions: cx.leader.collection(),
        }
    }

    /// How a room was created or ended; none if it was neither.
    pub(crate) async fn control(&self, room: &RoomName) -> Result<Option<Arc<Control>>, Error> {
        Ok(self.controls.read().await?.get(room).cloned())
    }

    /// Fails if the limit of rooms would refuse this one now. Requires the cache, as after [`control`](Self::control).
    pub(crate) fn check_limit(&self, room: &RoomName) -> Result<(), Error> {
        let mut discarded = Transaction::default();
        Ok(self
            .controls
            .put(&mut discarded, room, &Control::default())?)
    }

    /// Creates a room, reopens it, or replaces its settings.
    pub async fn create(
        &self,
        room: &RoomName,
        settings: Settings,
        author: &Author,
    ) -> Result<Applied, Error> {
        let created = self.confirmed(room, |tx| {
            let mut control = self.controls.get(tx, room)?.unwrap_or_default();
            open(&mut control);
            control.end_unjoined_ms = None;
            control.metadata.clone_from(&settings.metadata);
            control.p2p = settings.p2p;
            control.home.clone_from(&settings.home);
            control.transcoding.clone_from(&settings.transcoding);
            control.starts_ms = settings.starts_ms;
            control.expected.clone_from(&settings.expected);
            if control.is_before_start(unix_ms()) {
                control.started_ms = 0;
            }
            control.max_participants = settings.max_participants;
            control.end_when_empty_ms = settings.end_when_empty.map(|time| time.as_millis() as u64);
            tx.audit(author, Control::KIND, room, "created");
            Ok(self.controls.put(tx, room, &control)?)
        });
        created.await
    }

    /// Changes some settings of a room, which is created if necessary. `change` learns whether it was.
    pub(crate) async fn amend(
        &self,
        room: &RoomName,
        author: &Author,
        change: impl Fn(&mut Control, bool) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let amended = self.confirmed(room, |tx| {
            let mut control = self.controls.get(tx, room)?.unwrap_or_default();
            let is_new = !control.is_created();
            open(&mut control);
            change(&mut control, is_new)?;
            tx.audit(author, Control::KIND, room, "created");
            Ok(self.controls.put(tx, room, &control)?)
        });
        amended.await.map(drop)
    }

    /// Ends the rooms that nobody has joined in time.
    pub(crate) async fn end_unjoined(&self) -> Result<(), Error> {
        let is_due = |control: &Control| {
            control
                .unjoined_deadline()
                .is_some_and(|at_ms| at_ms <= unix_ms())
        };
        let due = Vec::from_iter(
            self.controls
                .view()?
                .find(Control::UNJOINED)
                .filter(|(_, it)| is_due(it))
                .map(|(room, _)| room.clone()),
        );
        for room in due.into_iter().take(BULK) {
            let name = room.clone();
            // A class may have begun behind a closed border.
            let is_empty = self.cx.backbone.inspect(move |state| {
                let room = query::room_activity(state, &name);
                !(room.has_sessions || room.is_uncertain || room.is_unheard)
                    && query::with_unseen_users(state, vec![name]).is_empty()
            });
            if is_empty.await? {
                self.end(&room, Duration::ZERO, &self.cx.author("nobody has joined"))
                    .await?;
            }
        }
        Ok(())
    }

    /// Closes all sessions of a room, and refuses new ones for a time.
    pub async fn end(
        &self,
        room: &RoomName,
        closed_for: Duration,
        author: &Author,
    ) -> Result<Applied, Error> {
        let ended = self.confirmed(room, |tx| {
            tx.audit(author, Control::KIND, room, "ended");
            self.update(tx, room, |control| {
                let now_ms = unix_ms();
                if !control.is_closed(now_ms) {
                    control.ended_ms = now_ms.max(control.created_ms).max(control.ended_ms + 1);
                }
                control.closed_until_ms = now_ms + closed_for.as_millis() as u64;
                control.dispatches.clear();
            })
        });
        ended.await
    }

    /// Disconnects a stream's publisher, and refuses new ones for a time.
    pub async fn stop_stream(
        &self,
        room: &RoomName,
        stream: &Stream,
        stopped_for: Duration,
        author: &Author,
    ) -> Result<Applied, Error> {
        let stopped = self.confirmed(room, |tx| {
            let at_ms = unix_ms();
            let until_ms = at_ms + stopped_for.as_millis() as u64;
            self.update(tx, room, |control| {
                add_stop(control, stream, Stop { at_ms, until_ms })
            })??;
            tx.audit(author, "stream", format!("{room}/{stream}"), "stopped");
            Ok(())
        });
        stopped.await
    }

    /// Removes, bans or unbans an identity, or changes its permissions. It need not be connected.
    pub async fn moderate(
        &self,
        room: &RoomName,
        identity: &str,
        moderation: Moderation,
        author: &Author,
    ) -> Result<Applied, Error> {
        let revision = self.cx.backbone.inspect(query::room_revision).await?;
        let action = match moderation {
            Moderation::Remove => Some("removed".to_owned()),
            Moderation::Ban(time) => Some(format!("banned for {} s", time.as_secs())),
            Moderation::Unban => Some("unbanned".to_owned()),
            // Teachers do this all the time, and the audit log is bounded.
            Moderation::Permit(..) => None,
        };
        let moderated = self.confirmed(room, |tx| {
            if let Some(action) = &action {
                tx.audit(
                    author,
                    "participant",
                    format!("{identity} in {room}"),
                    action,
                );
            }
            self.restrict(tx, room, identity, |restriction, now_ms, _| {
                moderation.apply(restriction, now_ms, revision)
            })
        });
        moderated.await
    }

    /// Changes what is in effect for an identity. `change` also gets the time, and that of the room's last end.
    pub(crate) fn restrict(
        &self,
        tx: &mut Transaction,
        room: &RoomName,
        identity: &str,
        change: impl FnOnce(&mut Restriction, u64, u64),
    ) -> Result<(), Error> {
        let id = (room.clone(), hashed(identity));
        let ended_ms = self
            .controls
            .get(tx, room)?
            .map_or(0, |control| control.ended_ms);
        let now_ms = unix_ms().max(ended_ms + 1);
        let in_effect = |restriction: &Restriction| restriction.in_effect(now_ms, ended_ms);
        let before = self.restrictions.get(tx, &id)?.as_ref().and_then(in_effect);
        let mut restriction = before.clone().unwrap_or_default();
        identity.clone_into(&mut restriction.identity);
        change(&mut restriction, now_ms, ended_ms);
        let Some(restriction) = in_effect(&restriction) else {
            return Ok(self.restrictions.delete(tx, &id).map(drop)?);
        };
        let all = self.restrictions.scan(tx)?;
        let others = all
            .find(&room.to_string())
            .filter_map(|(_, other)| in_effect(other));
        if before.is_none() && others.count() >= MAX_RESTRICTIONS_PER_ROOM {
            return Err(Error::Refused(format!(
                "the limit of {MAX_RESTRICTIONS_PER_ROOM} restricted identities per room is reached"
            )));
        }
        Ok(self.restrictions.put(tx, &id, &restriction)?)
    }

    /// An identity's ban and removal, as far as they have not expired.
    pub(crate) async fn restriction(
        &self,
        room: RoomName,
        identity: &str,
    ) -> Result<Option<Restriction>, Error> {
        let all = self.restrictions.read().await?;
        let stored = all.get(&(room, hashed(identity)));
        Ok(stored.and_then(|stored| stored.in_effect(unix_ms(), u64::MAX)))
    }

    /// Resets the permissions that were set up to this time, for a class that has ended by itself. Bans and removals stay.
    pub(crate) async fn end_permissions(
        &self,
        room: &RoomName,
        until_ms: u64,
    ) -> Result<(), Error> {
        let is_due = |restriction: &Restriction| {
            restriction.permissions != Permissions::default()
                && restriction.permissions_ms <= until_ms
        };
        let due: Vec<_> = (self.restrictions.read().await?.find(&room.to_string()))
            .filter(|(_, restriction)| is_due(restriction))
            .map(|(id, _)| id.clone())
            .collect();
        for ids in due.chunks(BULK) {
            let reset = self.cx.change_state(|tx| {
                for id in ids {
                    let stored = self.restrictions.get(tx, id)?;
                    match stored.and_then(|stored| stored.in_effect(unix_ms(), until_ms)) {
                        Some(rest) => self.restrictions.put(tx, id, &rest)?,
                        None => drop(self.restrictions.delete(tx, id)?),
                    }
                }
                Ok(())
            });
            reset.await?;
        }
        Ok(())
    }

    /// Keeps the created rooms that are in use from expiring, until it is dropped.
    pub(crate) async fn record_use(&self) {
        loop {
            sleep(USE_INTERVAL).await;
            let due = self.cx.backbone.inspect(query::rooms_with_use_due).await;
            for rooms in due.unwrap_or_default().chunks(BULK) {
                let set =
                    |control: &mut Control| control.used_ms = control.is_created().then(unix_ms);
                let recorded = self
                    .cx
                    .change(|tx| rooms.iter().try_for_each(|room| self.update(tx, room, set)));
                if let Err(why) = recorded.await {
                    tracing::debug!(%why, "cannot record the use of rooms");
                    break;
                }
            }
        }
    }

    /// A tenant's rooms that store a restriction of this identity.
    pub(crate) async fn restricting(
        &self,
        tenant: &Tenant,
        identity: &str,
    ) -> Result<Vec<RoomName>, Error> {
        let all = self.restrictions.read().await?;
        let own = all.of_tenant(Some(tenant));
        let own = own.filter(|(_, restriction)| restriction.identity == identity);
        Ok(own.map(|((room, _), _)| room.clone()).collect())
    }

    /// Leaves only what keeps an ended room closed, and what its recording needs to end.
    pub(crate) fn forget(&self, tx: &mut Transaction, room: &RoomName) -> Result<(), Error> {
        self.update(tx, room, |control| {
            *control = Control {
                ended_ms: control.ended_ms,
                closed_until_ms: control.closed_until_ms,
                recording: control.recording.take(),
                ..Control::default()
            }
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

    /// Commits a change, and waits until the room's edges enforce it.
    async fn confirmed(
        &self,
        room: &RoomName,
        plan: impl FnMut(&mut Transaction) -> Result<(), Error>,
    ) -> Result<Applied, Error> {
        self.cx.change_state(plan).await?;
        let (backbone, name) = (&self.cx.backbone, room.clone());
        let (confirm, edges) = backbone
            .inspect(move |state| query::confirmation(state, &name))
            .await?;
        Ok(backbone.broadcast(edges, Request::Confirm(confirm)).await.1)
    }
}
