//! Creates and ends rooms, and restricts their participants. Each change is stored, then confirmed by the room's edges.

use std::time::Duration;

use longspan_api::{Applied, Permissions};
use longspan_proto::{
    control::query::Request,
    ids::{RoomName, Stream},
};
use tokio::time::sleep;

use super::{Author, Error, Platform, hashed, records};
use crate::{
    clock::unix_ms,
    state::{
        State,
        controls::record::{Control, Restriction, Stop},
        key::{Key, PlatformKey},
    },
    store::{Compare, MAX_OPERATIONS, Revision, Txn, Write},
};

/// How long an ended room stays closed by default: longer than clients keep reconnecting.
pub const CLOSED_FOR: Duration = Duration::from_secs(3_600);
/// How long a stopped stream stays stopped by default.
pub const STOPPED_FOR: Duration = Duration::from_secs(60);

/// Created and recently ended rooms, per tenant.
const MAX_ROOMS: usize = 50_000;
/// Restricted identities. Those of a room are part of each update that its edges get.
const MAX_RESTRICTIONS_PER_ROOM: usize = 5_000;
const MAX_RESTRICTIONS_PER_TENANT: usize = 100_000;
/// Stopped streams per room.
const MAX_STOPPED: usize = 256;
const SWEEP: Duration = Duration::from_secs(60);

/// The settings of a new room.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The application's text.
    pub metadata: Option<String>,
    /// The participant limit.
    pub max_participants: Option<u32>,
    /// It ends when it has been empty for this long.
    pub end_when_empty: Option<Duration>,
    /// It opts in to P2P delivery.
    pub p2p: bool,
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
    fn apply(self, restriction: &mut Restriction, now_ms: u64) {
        let before = restriction.permissions;
        match self {
            Moderation::Remove | Moderation::Ban(_) => {
                // Edges notice a removal by a new value.
                restriction.removed_ms = now_ms.max(restriction.removed_ms + 1);
                if let Moderation::Ban(time) = self {
                    restriction.banned_until_ms = now_ms + time.as_millis() as u64;
                }
                // A participant who rejoins is no longer on stage, but still muted.
                let forbidden = |permission: Option<bool>| permission.filter(|it| !it);
                restriction.permissions = Permissions {
                    audio: forbidden(before.audio),
                    video: forbidden(before.video),
                    messages: forbidden(before.messages),
                };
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
            }
        }
    }
}

impl Platform {
    /// Creates a room, reopens it, or replaces its settings.
    pub async fn create_room(
        &self,
        room: &RoomName,
        settings: Settings,
        author: &Author,
    ) -> Result<Applied, Error> {
        let name = room.clone();
        let count = self.inspect(move |state| {
            let is_new = state.room_record(&name).is_none();
            is_new.then(|| state.count_controls(&name.tenant).0)
        });
        if count.await? >= Some(MAX_ROOMS) {
            return Err(Error::Refused(format!(
                "the limit of {MAX_ROOMS} created rooms per tenant is reached; end those that are over"
            )));
        }
        let revision = self.update_room(room, |control| {
            if !control.is_created() {
                control.created_ms = unix_ms().max(control.ended_ms + 1);
                (control.started_ms, control.closed_until_ms) = (0, 0);
                control.stopped.clear();
            }
            control.metadata.clone_from(&settings.metadata);
            control.p2p = settings.p2p;
            control.max_participants = settings.max_participants;
            control.end_when_empty_ms = settings.end_when_empty.map(|it| it.as_millis() as u64);
            Ok(())
        });
        let revision = revision.await?;
        self.audit(author, "room", room, "created").await;
        self.confirm(room, revision).await
    }

    /// Closes all sessions of a room, and refuses new ones for a time.
    pub async fn end_room(
        &self,
        room: &RoomName,
        closed_for: Duration,
        author: &Author,
    ) -> Result<Applied, Error> {
        let revision = self.update_room(room, |control| {
            let now_ms = unix_ms();
            if !control.is_closed(now_ms) {
                control.ended_ms = now_ms.max(control.created_ms).max(control.ended_ms + 1);
            }
            control.closed_until_ms = now_ms + closed_for.as_millis() as u64;
            Ok(())
        });
        let revision = revision.await?;
        self.audit(author, "room", room, "ended").await;
        self.confirm(room, revision).await
    }

    /// Disconnects a stream's publisher, and refuses new ones for a time.
    pub async fn stop_stream(
        &self,
        room: &RoomName,
        stream: &Stream,
        stopped_for: Duration,
        author: &Author,
    ) -> Result<Applied, Error> {
        let revision = self.update_room(room, |control| {
            let at_ms = unix_ms();
            if control.stopped.len() >= MAX_STOPPED {
                control.stopped.retain(|_, stop| stop.until_ms > at_ms);
            }
            let until_ms = at_ms + stopped_for.as_millis() as u64;
            control
                .stopped
                .insert(stream.clone(), Stop { at_ms, until_ms });
            if control.stopped.len() > MAX_STOPPED {
                let why = format!("the limit of {MAX_STOPPED} stopped streams per room is reached");
                return Err(Error::Refused(why));
            }
            Ok(())
        });
        let revision = revision.await?;
        self.audit(author, "stream", format!("{room}/{stream}"), "stopped")
            .await;
        self.confirm(room, revision).await
    }

    /// Removes, bans or unbans an identity, or changes its permissions. It need not be connected.
    pub async fn moderate(
        &self,
        room: &RoomName,
        identity: &str,
        moderation: Moderation,
        author: &Author,
    ) -> Result<Applied, Error> {
        let name = room.clone();
        let (is_full, ended_ms) = self
            .inspect(move |state| {
                let is_full = state.restrictions(&name).len() >= MAX_RESTRICTIONS_PER_ROOM
                    || state.count_controls(&name.tenant).1 >= MAX_RESTRICTIONS_PER_TENANT;
                (
                    is_full,
                    state.room_record(&name).map_or(0, |it| it.ended_ms),
                )
            })
            .await?;
        let key = Key::Platform(PlatformKey::Restriction(room.clone(), hashed(identity)));
        let revision = records::update(self.store(), &key.to_string(), |before| {
            let now_ms = unix_ms().max(ended_ms + 1);
            let before = before.and_then(|it: Restriction| it.in_effect(now_ms, ended_ms));
            let is_new = before.is_none();
            let mut restriction = before.unwrap_or_default();
            identity.clone_into(&mut restriction.identity);
            moderation.apply(&mut restriction, now_ms);
            match restriction.in_effect(now_ms, ended_ms) {
                Some(_) if is_new && is_full => Err(Error::Refused(format!(
                    "the limit of {MAX_RESTRICTIONS_PER_ROOM} restricted identities per room, or \
                     {MAX_RESTRICTIONS_PER_TENANT} per tenant, is reached"
                ))),
                restriction => Ok(restriction),
            }
        })
        .await?;
        let action = match moderation {
            Moderation::Remove => Some("removed".to_owned()),
            Moderation::Ban(time) => Some(format!("banned for {} s", time.as_secs())),
            Moderation::Unban => Some("unbanned".to_owned()),
            // Teachers do this all the time, and the audit log is bounded.
            Moderation::Permit(..) => None,
        };
        if let Some(action) = action {
            let name = format!("{identity} in {room}");
            self.audit(author, "participant", name, &action).await;
        }
        self.confirm(room, revision).await
    }

    pub(super) async fn update_room(
        &self,
        room: &RoomName,
        change: impl Fn(&mut Control) -> Result<(), Error>,
    ) -> Result<Revision, Error> {
        let key = Key::Platform(PlatformKey::Control(room.clone())).to_string();
        records::update(self.store(), &key, |before: Option<Control>| {
            let mut control = before.unwrap_or_default();
            change(&mut control).map(|()| Some(control))
        })
        .await
    }

    /// Waits until the room's edges enforce the change of this revision.
    async fn confirm(&self, room: &RoomName, revision: Revision) -> Result<Applied, Error> {
        self.mirrored(revision).await?;
        let name = room.clone();
        let (confirm, edges) = self.inspect(move |state| state.confirmation(&name)).await?;
        let request = Request::Confirm(confirm);
        let requests: Vec<_> = edges.into_iter().map(|it| (it, request.clone())).collect();
        Ok(self.query_edges(requests).await.1)
    }

    /// Deletes records that no longer have any effect. What fails is left for the next sweep.
    pub(super) async fn delete_expired_controls(&self) {
        loop {
            sleep(SWEEP).await;
            let expired = self.inspect(State::expired_controls).await;
            for records in expired.unwrap_or_default().chunks(MAX_OPERATIONS) {
                let (compares, writes) = (records.iter().cloned())
                    .map(|(key, revision)| {
                        (Compare::Revision(key.clone(), revision), Write::Delete(key))
                    })
                    .unzip();
                if let Err(why) = self.store().commit(Txn { compares, writes }).await {
                    tracing::debug!(%why, "cannot delete expired room records");
                    break;
                }
            }
        }
    }
}
