//! Reports joins, leaves and streams to the journals of their rooms: the driver of [`Reporter`].

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, Weak},
    time::Duration,
};

use longspan_clock::unix_ms;
use longspan_proto::{
    control::RoomEvent,
    features::EVENTS,
    ids::{RoomName, SessionId},
    wire::{
        Role,
        call::Verb,
        room::{Answer, Leadership},
    },
};
use longspan_relay::node::Call;
use longspan_roomlog::journal::Reporter;
use longspan_rooms::{Room, Rooms, roster::Change};
use longspan_task::essential;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    leader::{self, Leader, LeaderError},
    leader_discovery::LeaderDiscovery,
    outbox,
};

/// Events are gathered for this long, so that a burst of joins takes few entries of the log.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The interval of heartbeats, and how long an answer may take before another relay is tried.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// After this long without an answer, only who is still present remains to be reported.
const PATIENCE: Duration = Duration::from_secs(3_600);
/// How long an edge that stops tries to report that its users have left.
const LAST_REPORT: Duration = Duration::from_secs(1);

/// The reporters of all rooms with participants, streams or unreported events.
pub(crate) struct Events {
    rooms: Weak<Rooms>,
    reporters: Mutex<HashMap<RoomName, Arc<RoomEvents>>>,
}

struct RoomEvents {
    rooms: Arc<Rooms>,
    room: Arc<Room>,
    reporter: Mutex<Reporter>,
    queued: Notify,
    answered: Notify,
}

impl Events {
    /// Reports from now on, until the edge stops.
    pub fn start(rooms: &Arc<Rooms>) {
        let events = Arc::new(Events {
            rooms: Arc::downgrade(rooms),
            reporters: Mutex::default(),
        });
        let observer = move |room: &Arc<Room>, change| events.push(room, change);
        rooms.observe(Box::new(observer));
    }

    fn push(self: &Arc<Self>, room: &Arc<Room>, change: Change) {
        let Some(rooms) = self.rooms.upgrade().filter(|it| !it.stop.is_cancelled()) else {
            return;
        };
        let mut reporters = self.reporters.lock();
        let of_room = reporters.entry(room.name().clone()).or_insert_with(|| {
            let reporter = Reporter::new(rooms.node.id().clone(), SessionId(rand::random()));
            let of_room = Arc::new(RoomEvents {
                rooms: rooms.clone(),
                room: room.clone(),
                reporter: Mutex::new(reporter),
                queued: Notify::new(),
                answered: Notify::new(),
            });
            let run = self.clone().run(of_room.clone());
            rooms.tasks.spawn(essential("room events", run));
            of_room
        });
        of_room.reporter.lock().push(event(room, change));
        of_room.queued.notify_one();
    }

    async fn run(self: Arc<Self>, room: Arc<RoomEvents>) {
        let stopped = async {
            room.rooms.stop.cancelled().await;
            let now_ms = unix_ms();
            room.reporter.lock().end_all(now_ms, "edge_stopped");
            room.queued.notify_one();
            sleep(LAST_REPORT).await;
        };
        let finished = async {
            while !self.remove_if_finished(&room) {
                if timeout(PATIENCE, room.answered.notified()).await.is_err() {
                    tracing::warn!(room = %room.room.name(), "dropping events: the room's log has no leader");
                    room.reporter.lock().forget_queued();
                }
            }
        };
        tokio::select! {
            () = room.report() => {}
            () = finished => {}
            () = stopped => drop(self.reporters.lock().remove(room.room.name())),
        }
    }

    fn remove_if_finished(&self, room: &RoomEvents) -> bool {
        let mut reporters = self.reporters.lock();
        let is_finished = room.reporter.lock().is_finished();
        if is_finished {
            reporters.remove(room.room.name());
        }
        is_finished
    }
}

impl RoomEvents {
    /// Never returns.
    async fn report(&self) {
        while self.has_older_relays() {
            self.reporter.lock().forget_queued();
            self.answered.notify_one();
            let _ = timeout(HEARTBEAT, self.queued.notified()).await;
            sleep(BATCH_DELAY).await;
        }
        let mut view = self.room.state();
        loop {
            let group = leader::group(&mut view).await;
            tokio::select! {
                () = leader::group_changed(group, &mut view) => {}
                () = self.report_to_group(group) => {}
            }
        }
    }

    /// Any relay may become a member of the room's group, by a repair or a move.
    fn has_older_relays(&self) -> bool {
        let directory = self.rooms.node.directory().borrow().clone();
        let mut nodes = directory.nodes.values();
        nodes.any(|node| node.role == Role::Relay && !EVENTS.is_in(node.features))
    }

    /// Calls the group's leader, and the next one whenever it is lost. Never returns.
    async fn report_to_group(&self, group: u64) {
        let (node, name, view) = (&self.rooms.node, self.room.name(), self.room.state());
        let mut discovery = LeaderDiscovery::default();
        loop {
            let members = leader::group_members(&view);
            if let Some(member) = discovery.next(&members) {
                let lost = match Leader::call(node, name, Verb::Publish, member, group).await {
                    Ok((call, _)) => {
                        let Err(lost) = self.exchange(call, &mut discovery).await;
                        discovery.lost(node.clock().now());
                        lost
                    }
                    Err(lost) => lost,
                };
                tracing::debug!(room = %name, %lost, "reporting events to another member of the placement group");
                match lost {
                    LeaderError::NotLeading(leader) => {
                        discovery.redirected(node.clock().now(), leader)
                    }
                    LeaderError::Moved(moved) => node.room_moved(name, &moved),
                    _ => {}
                }
            }
            if let Some(pause) = discovery.pause(members.len()) {
                sleep(pause.mul_f64(rand::random_range(0.5..=1.0))).await;
            }
        }
    }

    /// Sends one request at a time until the call fails.
    async fn exchange(
        &self,
        mut call: Call,
        discovery: &mut LeaderDiscovery,
    ) -> Result<Infallible, LeaderError> {
        let invalid = |why: longspan_proto::wire::Error| LeaderError::Protocol(why.to_string());
        loop {
            let request = outbox::encode(&self.reporter.lock().request());
            let answer = timeout(HEARTBEAT, async {
                call.send(request).await?;
                call.recv().await
            });
            let body = answer
                .await
                .map_err(|_| LeaderError::Timeout(HEARTBEAT))??;
            let body = body.ok_or(LeaderError::NotLeading(None))?;
            match Leadership::decode(body.clone()).map_err(invalid)? {
                Some(Leadership::NotLeading { node }) => return Err(LeaderError::NotLeading(node)),
                Some(Leadership::Transferred(moved)) => return Err(LeaderError::Moved(moved)),
                _ => {}
            }
            let answer = Answer::decode(body).map_err(invalid)?;
            self.reporter.lock().answered(&answer);
            self.answered.notify_one();
            discovery.found();
            if !self.reporter.lock().has_report() {
                let _ = timeout(HEARTBEAT, self.queued.notified()).await;
            }
            sleep(BATCH_DELAY).await;
        }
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
        } => (event.identity, event.name, event.at_ms) = (identity, name, at_ms),
        Change::Left {
            identity,
            at_ms,
            reason,
        } => (event.identity, event.at_ms, event.reason) = (identity, at_ms, reason.into()),
        Change::StreamStarted {
            stream,
            identity,
            at_ms,
        } => (event.stream, event.identity, event.at_ms) = (stream.to_string(), identity, at_ms),
        Change::StreamEnded {
            stream,
            at_ms,
            reason,
        } => (event.stream, event.at_ms, event.reason) = (stream.to_string(), at_ms, reason.into()),
    }
    event.ends = !event.reason.is_empty();
    event
}
