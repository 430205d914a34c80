//! Creates rooms, and keeps their settings. Each change is stored, then confirmed by the room's edges.
//!
//! * `moderation`: ends them, and restricts their participants and streams. [`tables`]: what that stores.

mod moderation;
pub mod tables;

use std::{sync::Arc, time::Duration};

use longspan_api::Applied;
pub use longspan_api::moderation::{CLOSED_FOR, STOPPED_FOR};
use longspan_clock::unix_ms;
use longspan_core::state::{controls::resource::Control, query};
use longspan_proto::{
    control::query::Request,
    ids::{NodeId, Region, RoomName},
    version::CURRENT,
};
use longspan_store::{Author, BULK, Resource, Transaction};
use tokio::time::sleep;

pub(crate) use self::moderation::audit;
use self::tables::Tables;
use crate::{
    Error,
    bookings::{PresentClass, Terms},
    context::Context,
};

/// A room's metadata, in bytes.
pub const MAX_METADATA: usize = 4_096;

/// How often the use of created rooms is recorded.
const USE_INTERVAL: Duration = Duration::from_secs(60);
/// How often the creation of a room looks whether the edges have reached a new leader, and at most how many times.
const RETURN_CHECK: Duration = Duration::from_millis(100);
const RETURN_CHECKS: u32 = 30;

/// The settings of a new room.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The application's text.
    pub metadata: Option<String>,
    /// The participant limit.
    pub max_participants: Option<u32>,
    /// It ends when it has been empty for this long.
    pub end_when_empty: Option<Duration>,
    /// The start of its next class, Unix ms, and the class before that.
    pub next_class: Option<(u64, PresentClass)>,
    /// The expected size and length of that class.
    pub expected: longspan_api::Expected,
    /// Its class inherits the messages and state of the one that has ended.
    pub inherits: bool,
    /// It opts in to P2P delivery.
    pub p2p: bool,
    /// Its home region; none: its tenant's.
    pub home: Option<Region>,
    /// When its video is transcoded; none: on demand.
    pub transcoding: Option<longspan_api::Transcoding>,
}

/// See the [module](self).
#[derive(Clone)]
pub struct Rooms {
    cx: Context,
    pub(crate) tables: Tables,
}

impl Rooms {
    pub(crate) fn new(cx: &Context) -> Rooms {
        Rooms {
            cx: cx.clone(),
            tables: Tables::new(&cx.leader),
        }
    }

    /// How a room was created or ended; none if it was neither.
    pub(crate) async fn control(&self, room: &RoomName) -> Result<Option<Arc<Control>>, Error> {
        Ok(self.tables.controls.read().await?.get(room).cloned())
    }

    /// Fails if the limit of rooms would refuse this one now. Requires the cache, as after [`control`](Self::control).
    pub(crate) fn check_limit(&self, room: &RoomName) -> Result<(), Error> {
        let mut discarded = Transaction::default();
        Ok(self
            .tables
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
        // An edge that has yet to reach a new leader may refuse users because of an end that it has decided alone.
        for _ in 0..RETURN_CHECKS {
            let name = room.clone();
            let awaits = move |state: &_| query::awaits_edges(state, &name);
            if !self.cx.backbone.inspect(awaits).await? {
                break;
            }
            sleep(RETURN_CHECK).await;
        }
        let has_bookings = self.cx.backbone.inspect(query::backbone_version).await? >= CURRENT;
        let created = self.confirmed(room, |tx| {
            tx.audit(author, Control::KIND, room, "created");
            self.tables.create(tx, room, unix_ms(), |tx, control| {
                if let Some((starts_ms, present)) = settings.next_class {
                    control.expected.clone_from(&settings.expected);
                    control.starts_ms = (!has_bookings).then_some(starts_ms);
                    if has_bookings {
                        let terms = Terms {
                            starts_ms: Some(starts_ms),
                            expected: settings.expected.clone(),
                            ..Terms::default()
                        };
                        let mut new = terms.booking(room, unix_ms())?;
                        new.is_of_creation = true;
                        self.tables
                            .book_with_room(tx, control, new, present, unix_ms())?;
                    }
                }
                control.end_unjoined_ms = None;
                control.metadata.clone_from(&settings.metadata);
                control.p2p = settings.p2p;
                if settings.inherits && control.ended_ms > 0 {
                    control.inherits_ms = Some(control.ended_ms);
                }
                control.home.clone_from(&settings.home);
                control.transcoding.clone_from(&settings.transcoding);
                if control.is_before_start(unix_ms()) {
                    control.started_ms = 0;
                }
                control.max_participants = settings.max_participants;
                control.end_when_empty_ms =
                    settings.end_when_empty.map(|time| time.as_millis() as u64);
                Ok(())
            })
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
            let mut control = self.tables.controls.get(tx, room)?.unwrap_or_default();
            let is_new = !control.is_created();
            tables::open(&mut control, unix_ms());
            change(&mut control, is_new)?;
            tx.audit(author, Control::KIND, room, "created");
            Ok(self.tables.controls.put(tx, room, &control)?)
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
            self.tables
                .controls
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

    /// Keeps the created rooms that are in use from expiring, until it is dropped.
    pub(crate) async fn record_use(&self) {
        loop {
            sleep(USE_INTERVAL).await;
            let due = self.cx.backbone.inspect(query::rooms_with_use_due).await;
            for rooms in due.unwrap_or_default().chunks(BULK) {
                let set =
                    |control: &mut Control| control.used_ms = control.is_created().then(unix_ms);
                let recorded = self.cx.change(|tx| {
                    rooms
                        .iter()
                        .try_for_each(|room| self.tables.update(tx, room, set))
                });
                if let Err(why) = recorded.await {
                    tracing::debug!(%why, "cannot record the use of rooms");
                    break;
                }
            }
        }
    }

    /// Leaves only what keeps an ended room closed, and what its recording needs to end.
    pub(crate) fn forget(&self, tx: &mut Transaction, room: &RoomName) -> Result<(), Error> {
        self.tables.update(tx, room, |control| {
            *control = Control {
                ended_ms: control.ended_ms,
                decided_ms: control.decided_ms,
                closed_until_ms: control.closed_until_ms,
                recording: control.recording.take(),
                ..Control::default()
            }
        })
    }

    /// Commits a change, and waits until the room's edges enforce it.
    pub(crate) async fn confirmed(
        &self,
        room: &RoomName,
        plan: impl FnMut(&mut Transaction) -> Result<(), Error>,
    ) -> Result<Applied, Error> {
        self.cx.change_state(plan).await?;
        Ok(self.confirm(room).await?.1)
    }

    /// Waits until the room's edges enforce what the state has. Also returns those that it has asked.
    async fn confirm(&self, room: &RoomName) -> Result<(Vec<NodeId>, Applied), Error> {
        let (backbone, name) = (&self.cx.backbone, room.clone());
        let (confirm, edges) = backbone
            .inspect(move |state| query::confirmation(state, &name))
            .await?;
        let (_, applied) = backbone
            .broadcast(edges.clone(), Request::Confirm(confirm))
            .await;
        Ok((edges, applied))
    }
}
