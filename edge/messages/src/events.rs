//! Reports joins, leaves and streams to the journals of their rooms, and keeps them on disk during an outage.
//!
//! * `report`: sends a room's [`Queue`]. `files`: stores it.

mod files;
mod report;

use std::{
    collections::HashMap,
    io,
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use longspan_clock::unix_ms;
use longspan_proto::{
    control::{Erasure, RoomEvent, answer::Reply, query::Request},
    ids::{RoomName, SessionId},
    version::CURRENT,
};
use longspan_roomlog::journal::{Queue, Reporter};
use longspan_rooms::{Room, Rooms, roster::Change};
use longspan_task::essential;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::task::TaskTracker;

use self::{files::Files, report::RoomEvents};

/// How long an edge that stops tries to report that its users have left.
const LAST_REPORT: Duration = Duration::from_secs(1);
/// The pause between two rounds of writing. A crash loses the events since the last one.
const SAVE_INTERVAL: Duration = Duration::from_millis(250);
/// How often events without an answer are checked for their expiry.
const EXPIRY_CHECK: Duration = Duration::from_secs(60);

/// The events of all rooms with participants, streams or unreported events.
pub(crate) struct Events {
    rooms: Weak<Rooms>,
    reporters: Mutex<Reporters>,
    reporting: TaskTracker,
    /// The edge has stopped before some room's journal had them.
    pub has_unreported: AtomicBool,
    /// Locked before anything else, and only on threads that may block.
    files: Option<Mutex<Files>>,
}

#[derive(Default)]
struct Reporters {
    /// By the numbers of their files, with those of earlier processes.
    all: HashMap<u64, Arc<RoomEvents>>,
    /// Those that get new events.
    current: HashMap<RoomName, Arc<RoomEvents>>,
}

impl Events {
    /// Reports from now on, until the edge stops; also what an earlier process has left in `dir`.
    pub fn start(rooms: &Arc<Rooms>, dir: Option<PathBuf>) -> Arc<Events> {
        let (files, found) = dir.map(Files::open).unzip();
        let events = Arc::new(Events {
            rooms: Arc::downgrade(rooms),
            reporters: Mutex::default(),
            reporting: TaskTracker::new(),
            has_unreported: AtomicBool::new(false),
            files: files.map(Mutex::new),
        });
        for (id, stored) in found.unwrap_or_default() {
            if let (Ok(tenant), Ok(room)) = (stored.tenant.parse(), stored.room.parse()) {
                let queue = Queue::restore(rooms.node.id().clone(), stored);
                let all = &mut events.reporters.lock().all;
                all.insert(
                    id,
                    events.spawn(rooms, id, RoomName { tenant, room }, queue),
                );
            }
        }
        let saving = events.clone().keep_saving(rooms.clone());
        rooms.tasks.spawn(essential("stored events", saving));
        let answers = essential("event queries", events.clone().answer(rooms.clone()));
        (rooms.tasks).spawn(rooms.stop.clone().run_until_cancelled_owned(answers));
        let observer = events.clone();
        rooms.observe(Box::new(move |room, change| observer.push(room, change)));
        events
    }

    /// Erases unreported events, also on disk.
    pub async fn erase(self: &Arc<Self>, erasures: &[Erasure]) -> Result<(), String> {
        let mut is_affected = false;
        for room in self.all().values() {
            for erasure in erasures
                .iter()
                .filter(|erasure| erasure.covers_room(&room.name))
            {
                room.queue.lock().erase(erasure);
                is_affected = true;
            }
        }
        self.save()
            .await
            .or_else(|why| if is_affected { Err(why) } else { Ok(()) })
    }

    /// Tells the controller whether a room's journal has all of this edge's events.
    async fn answer(self: Arc<Self>, rooms: Arc<Rooms>) {
        let mut queries = (rooms.node).queries_for(|it| matches!(it, Request::Reported(_)));
        while let Some(query) = queries.recv().await {
            let Request::Reported(asked) = query.request else {
                continue;
            };
            let is_waiting = |it: &Arc<RoomEvents>| {
                if (&*it.name.tenant, &*it.name.room) != (&*asked.tenant, &*asked.room) {
                    return false;
                }
                let room = rooms.find(&it.name);
                let ended_ms = room.map_or(0, |room| room.with_control(|it| it.ended_ms));
                !it.queue.lock().has_reported(ended_ms.max(asked.ended_ms))
            };
            query
                .responder
                .reply(match self.all().values().any(is_waiting) {
                    true => Reply::Error("it has unreported events".into()),
                    false => Reply::Done(Default::default()),
                });
        }
    }

    fn all(&self) -> HashMap<u64, Arc<RoomEvents>> {
        self.reporters.lock().all.clone()
    }

    fn push(self: &Arc<Self>, room: &Arc<Room>, change: Change) {
        let Some(rooms) = self.rooms.upgrade().filter(|it| !it.stop.is_cancelled()) else {
            return;
        };
        let (mut event, has_controller) = (event(room, change), rooms.node.has_controller());
        event.spares_later = !event.ends && rooms.node.backbone_version() >= CURRENT;
        let Reporters { all, current } = &mut *self.reporters.lock();
        let of_room = current.entry(room.name().clone()).or_insert_with(|| {
            let reporter = Reporter::new(rooms.node.id().clone(), SessionId(rand::random()));
            let id = rand::random();
            let of_room = self.spawn(&rooms, id, room.name().clone(), Queue::new(reporter));
            all.insert(id, of_room.clone());
            of_room
        });
        of_room.queue.lock().push(unix_ms(), event, has_controller);
        of_room.queued.notify_one();
    }

    fn spawn(
        self: &Arc<Self>,
        rooms: &Arc<Rooms>,
        id: u64,
        name: RoomName,
        queue: Queue,
    ) -> Arc<RoomEvents> {
        let room = Arc::new(RoomEvents {
            rooms: rooms.clone(),
            name,
            queue: Mutex::new(queue),
            queued: Notify::new(),
            answered: Notify::new(),
        });
        let run = self
            .reporting
            .track_future(self.clone().run(id, room.clone()));
        rooms.tasks.spawn(essential("room events", run));
        room
    }

    async fn run(self: Arc<Self>, id: u64, room: Arc<RoomEvents>) {
        let stopped = async {
            room.rooms.stop.cancelled().await;
            room.queue.lock().end_all(unix_ms());
            room.queued.notify_one();
            sleep(LAST_REPORT).await;
        };
        let finished = async {
            while !self.remove_if_finished(id, &room) {
                let _ = timeout(EXPIRY_CHECK, room.answered.notified()).await;
            }
        };
        tokio::select! {
            biased;
            () = finished => {}
            () = stopped => self.has_unreported.store(true, Relaxed),
            () = room.report() => {}
        }
    }

    fn remove_if_finished(&self, id: u64, room: &Arc<RoomEvents>) -> bool {
        let Reporters { all, current } = &mut *self.reporters.lock();
        let mut queue = room.queue.lock();
        if queue.has_expired(unix_ms()) {
            tracing::warn!(room = %room.name, "dropping events: the room's log has no leader");
            queue.forget(unix_ms());
        }
        if queue.is_finished() {
            all.remove(&id);
            if current
                .get(&room.name)
                .is_some_and(|other| Arc::ptr_eq(other, room))
            {
                current.remove(&room.name);
            }
        }
        queue.is_finished()
    }

    async fn keep_saving(self: Arc<Self>, rooms: Arc<Rooms>) {
        while timeout(SAVE_INTERVAL, rooms.stop.cancelled())
            .await
            .is_err()
        {
            rooms.node.set_warning("events", self.save().await.err());
        }
        self.reporting.close();
        self.reporting.wait().await;
        if let Err(why) = self.save().await {
            tracing::warn!("{why}");
        }
        // They refer to the rooms, which refer to this.
        *self.reporters.lock() = Reporters::default();
    }

    async fn save(self: &Arc<Self>) -> Result<(), String> {
        if self.files.is_none() {
            return Ok(());
        }
        let events = self.clone();
        let saved = spawn_blocking(move || events.update_files()).await;
        saved
            .unwrap_or_else(|why| Err(why.into()))
            .map_err(|why| format!("cannot store unreported events in data.dir: {why}"))
    }

    /// While controllers and journals answer, no name is written to the disk.
    fn update_files(&self) -> io::Result<()> {
        let Some((files, rooms)) = self.files.as_ref().zip(self.rooms.upgrade()) else {
            return Ok(());
        };
        let (mut files, mut all, mut result) = (files.lock(), self.all(), Ok(()));
        let has_autonomy = rooms.node.knowledge().age.is_some();
        let is_alone = !rooms.node.has_controller() || rooms.stop.is_cancelled();
        all.retain(|id, room| {
            let mut queue = room.queue.lock();
            let is_kept =
                (has_autonomy || files.has(*id)) && (is_alone || queue.is_at_risk(unix_ms()));
            if !is_kept {
                queue.lost_file();
            }
            is_kept
        });
        for id in files.ids().into_iter().filter(|id| !all.contains_key(id)) {
            result = result.and(files.remove(id));
        }
        for (id, room) in all {
            let stored = room.queue.lock().poll_write(unix_ms(), &room.name);
            if let Some(Err(why)) = stored.map(|stored| files.write(id, &stored)) {
                room.queue.lock().lost_file();
                result = Err(why);
            }
        }
        result
    }
}

fn event(room: &Room, change: Change) -> RoomEvent {
    let state = room.state().borrow().clone();
    let control = state.as_ref().and_then(|it| it.control.as_ref());
    let mut event = RoomEvent {
        ended_ms: control.map_or(0, |it| it.ended_ms),
        ..RoomEvent::default()
    };
    match change {
        Change::Joined {
            identity,
            name,
            at_ms,
            livekit,
        } => {
            (event.identity, event.name, event.at_ms) = (identity, name, at_ms);
            event.livekit = livekit;
        }
        Change::Left {
            identity,
            at_ms,
            reason,
        } => (event.identity, event.at_ms, event.reason) = (identity, at_ms, reason.into()),
        Change::StreamStarted {
            stream,
            identity,
            at_ms,
            livekit,
        } => {
            (event.stream, event.identity, event.at_ms) = (stream.to_string(), identity, at_ms);
            event.livekit = livekit;
        }
        Change::StreamEnded {
            stream,
            at_ms,
            reason,
        } => (event.stream, event.at_ms, event.reason) = (stream.to_string(), at_ms, reason.into()),
    }
    event.ends = !event.reason.is_empty();
    event
}
