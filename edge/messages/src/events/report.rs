//! Sends one room's events to the leader of its placement group.

use std::{convert::Infallible, sync::Arc, time::Duration};

use longspan_clock::unix_ms;
use longspan_proto::{
    ids::RoomName,
    wire::{
        call::Verb,
        room::{Answer, Leadership},
    },
};
use longspan_relay::node::Call;
use longspan_roomlog::journal::Queue;
use longspan_rooms::{Room, Rooms};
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

pub(super) struct RoomEvents {
    pub rooms: Arc<Rooms>,
    pub name: RoomName,
    pub queue: Mutex<Queue>,
    pub queued: Notify,
    pub answered: Notify,
}

impl RoomEvents {
    /// Never returns. An empty room is given up until a controller is back, so that a day's classes do not use up the
    /// edge's limit of rooms.
    pub async fn report(&self) {
        let rests = || !self.rooms.node.has_controller() && self.queue.lock().can_rest(unix_ms());
        loop {
            if !rests()
                && let Ok(room) = self.rooms.get(&self.name)
            {
                let rested = async {
                    while !rests() {
                        sleep(HEARTBEAT).await;
                    }
                };
                tokio::select! {
                    () = self.report_in(&room) => {}
                    () = rested => {}
                }
            }
            let _ = timeout(HEARTBEAT, self.queued.notified()).await;
        }
    }

    /// Never returns.
    async fn report_in(&self, room: &Room) {
        let mut view = room.state();
        loop {
            let group = leader::group(&mut view).await;
            tokio::select! {
                () = leader::group_changed(group, &mut view) => {}
                () = self.report_to_group(room, group) => {}
            }
        }
    }

    /// Calls the group's leader, and the next one whenever it is lost. Never returns.
    async fn report_to_group(&self, room: &Room, group: u64) {
        let (node, name, view) = (&self.rooms.node, room.name(), room.state());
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
            let has_autonomy = self.rooms.node.knowledge().age.is_some();
            let request = outbox::encode(&self.queue.lock().request(unix_ms(), has_autonomy));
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
            self.queue.lock().answered(unix_ms(), &answer);
            self.answered.notify_one();
            discovery.found();
            if !self.queue.lock().has_report() {
                let _ = timeout(HEARTBEAT, self.queued.notified()).await;
            }
            sleep(BATCH_DELAY).await;
        }
    }
}
