//! Runs a relay's members of placement groups: the driver of [`RaftMember`]. One task owns all of them, and one thread
//! writes for all of them.
//!
//! * [`handle`]: the connection to the rest of the relay.
//! * `replica`: one group: its requests, and where its outputs go.
//! * `admission`: which calls may use the group's rooms.
//! * `edge_heartbeats`: which edges are alive. Pure.
//! * `transfers`: transfers rooms to other groups; `transfer_calls`: the calls to them.
//! * `policies`: operators' retention policies.
//! * `group_record`: what a group's record asks of this relay. Pure.
//! * `writer`: the thread that writes; `stored_groups`: reads the groups from the disk; `disk_outage`: what happens when
//!   the disk fails; `watchdog`: notices that it hangs.

mod admission;
mod disk_outage;
mod edge_heartbeats;
mod group_record;
pub(crate) mod handle;
mod policies;
mod replica;
mod stored_groups;
mod transfer_calls;
mod transfers;
mod watchdog;
mod writer;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use longspan_proto::{
    control::{self, PlacementGroup},
    time::Time,
    wire::transfer::LogId,
};
use longspan_relay::node::{Handle, RoomLog, RoomLogStatus};
use metrics::counter;
use prost::Message;
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{
    group_record::{Action, GroupRecord, Membership},
    handle::{HostHandle, HostRequest, HostStart, ReceivedPacket, Rejection},
    replica::Replica,
    writer::{DiskEvent, DiskWriter, Incarnation},
};
use super::{
    Limits,
    disk::Disk,
    disk_retry::DiskRetry,
    group::{self, Input, MemberId, RaftMember, RequestError, StoredLog},
    room_transfer,
};

/// The interval of [`Host::tick`].
const TICK: Duration = Duration::from_secs(1);
/// Unused rooms are removed every this many ticks.
const CLEANUP_TICKS: u64 = 10;

/// The relay's members of placement groups.
pub(crate) struct Host {
    node: Handle,
    handle: Arc<HostHandle>,
    stopping: CancellationToken,
    writer: DiskWriter,
    disk_retry: DiskRetry,
    replicas: BTreeMap<u64, Replica>,
    /// Known groups that this relay does not belong to, with its last member id.
    left: BTreeMap<u64, (GroupRecord, Option<MemberId>)>,
    last_incarnation: u64,
    ticks: u64,
}

/// Runs the host until the node stops. Once per node.
pub(crate) async fn run(node: Handle, handle: Arc<HostHandle>) {
    let Some(HostStart {
        disk,
        packets,
        requests,
    }) = handle.take_start()
    else {
        return;
    };
    let (writer, mut disk_events) = DiskWriter::start(disk);
    let mut host = Host {
        stopping: node.stopping(),
        node,
        handle,
        writer,
        disk_retry: DiskRetry::default(),
        replicas: BTreeMap::new(),
        left: BTreeMap::new(),
        last_incarnation: 0,
        ticks: 0,
    };
    // The stored groups have to be known before the first message of the controllers is handled.
    if let Some(opened) = disk_events.recv().await {
        host.handle_disk_event(opened).await;
    }
    host.handle_events(packets, requests, disk_events).await;
    host.replicas.clear();
    host.writer.close().await;
}

impl Host {
    fn now(&self) -> Time {
        self.node.clock().now()
    }

    async fn handle_events(
        &mut self,
        mut packets: mpsc::Receiver<ReceivedPacket>,
        mut requests: mpsc::Receiver<HostRequest>,
        mut disk_events: mpsc::UnboundedReceiver<DiskEvent>,
    ) {
        let (handle, stopping) = (self.handle.clone(), self.stopping.clone());
        let mut groups = handle.groups.subscribe();
        groups.mark_changed();
        let mut moves = handle.moves.subscribe();
        moves.mark_changed();
        let mut policies = handle.policies.subscribe();
        policies.mark_changed();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let due = self.replicas.values().filter_map(Replica::poll_timeout);
            let due = due.chain(self.disk_retry.poll_timeout()).min();
            let due = due.map(|due| self.node.clock().instant(due));
            let timeout = async {
                match due {
                    Some(due) => sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stopping.cancelled() => return,
                Some(event) = disk_events.recv() => self.handle_disk_event(event).await,
                Some(received) = packets.recv() => {
                    let group = received.packet.group;
                    self.input(group, Input::Packet(received.packet)).await;
                }
                Some(request) = requests.recv() => self.handle_request(request).await,
                () = timeout => self.handle_timeouts().await,
                Ok(()) = groups.changed() => {
                    let groups = groups.borrow_and_update().clone();
                    self.set_groups(groups.groups.clone()).await;
                }
                Ok(()) = moves.changed() => {
                    let moves = moves.borrow_and_update().clone();
                    self.set_moves(&moves).await;
                }
                Ok(()) = policies.changed() => {
                    let policies = policies.borrow_and_update().clone();
                    self.set_policies(&policies).await;
                }
                () = handle.stopping.notified() => self.transfer_leadership().await,
                _ = ticks.tick() => self.tick().await,
            }
        }
    }

    async fn input(&mut self, group: u64, input: Input) {
        let now = self.now();
        if let Some(replica) = self.replicas.get_mut(&group) {
            replica.handle(now, input);
            self.process_outputs(group).await;
        }
    }

    async fn process_outputs(&mut self, group: u64) {
        let now = self.now();
        let Some(replica) = self.replicas.get_mut(&group) else {
            return;
        };
        for write in replica.process_outputs(now) {
            let incarnation = replica.incarnation;
            self.writer.write(group, incarnation, write).await;
        }
        if replica.take_status_changed() {
            self.publish_status();
        }
    }

    async fn handle_timeouts(&mut self) {
        let now = self.now();
        if self.disk_retry.handle_timeout(now) {
            self.writer.reopen().await;
        }
        let is_due = |replica: &Replica| replica.poll_timeout().is_some_and(|due| due <= now);
        let due: Vec<u64> = self
            .replicas
            .iter()
            .filter(|(_, replica)| is_due(replica))
            .map(|(group, _)| *group)
            .collect();
        for group in due {
            if let Some(replica) = self.replicas.get_mut(&group) {
                replica.handle_timeout(now);
            }
            self.process_outputs(group).await;
        }
    }

    async fn handle_disk_event(&mut self, event: DiskEvent) {
        match event {
            DiskEvent::Opened(stored) => self.disk_opened(stored).await,
            DiskEvent::Written(writes) => {
                for (group, incarnation, number) in writes {
                    let replica = self.replicas.get(&group);
                    if replica.is_some_and(|replica| replica.incarnation == incarnation) {
                        self.input(group, Input::Written(number)).await;
                    }
                }
            }
            DiskEvent::Failed(error) => self.disk_failed(&error),
        }
    }

    async fn handle_request(&mut self, request: HostRequest) {
        let now = self.now();
        let group = request.group();
        match self.replicas.get_mut(&group) {
            Some(replica) => {
                replica.handle_request(now, request);
                self.process_outputs(group).await;
            }
            None => self.reject(request),
        }
    }

    /// This relay is not a member of the request's group.
    fn reject(&self, request: HostRequest) {
        let group = request.group();
        let why = format!("{} is not a member of group {group}", self.node.id());
        // The caller may be gone.
        match request {
            HostRequest::OpenRoom { reply, .. } => {
                let _ = reply.send(Err(Rejection::Unavailable(why)));
            }
            HostRequest::OpenGroup { reply, .. } => {
                let _ = reply.send(Err(Rejection::Unavailable(why)));
            }
            HostRequest::Propose { reply, .. } | HostRequest::Heartbeat { reply, .. } => {
                let _ = reply.send(Err(RequestError::NotLeader { leader: None }));
            }
            HostRequest::ReadRoom { reply, .. } => {
                let _ = reply.send(Err(RequestError::NotLeader { leader: None }));
            }
            // The reply channel closes.
            HostRequest::Inspect { .. }
            | HostRequest::GetTransferStatus { .. }
            | HostRequest::TransferEvent { .. } => {}
        }
    }

    /// Handles the controllers' list of this relay's groups.
    async fn set_groups(&mut self, groups: Vec<PlacementGroup>) {
        if !self.disk_retry.is_open() {
            // A record has to be stored. `disk_opened` reads the list again.
            return;
        }
        for group in groups {
            let id = group.id;
            match GroupRecord::parse(group) {
                Ok(record) => self.set_record(record).await,
                Err(why) => {
                    counter!("longspan_rejected_total", "reason" => "placement_group").increment(1);
                    tracing::warn!(group = id, why, "ignoring invalid placement group");
                }
            }
        }
        self.publish_status();
    }

    async fn set_record(&mut self, record: GroupRecord) {
        let id = record.id;
        let current = match (self.replicas.get(&id), self.left.get(&id)) {
            (Some(replica), _) => Some(Membership {
                record: replica.record(),
                member: Some(replica.id()),
                previous: replica.previous_id(),
            }),
            (None, Some((record, previous))) => Some(Membership {
                record,
                member: None,
                previous: *previous,
            }),
            (None, None) => None,
        };
        let bytes = record.message.encode_to_vec();
        match record.action(self.node.id(), self.handle.disk(), current) {
            Action::Ignore => {}
            Action::Update => {
                let stored = self
                    .writer
                    .change(move |disk| disk.set_record(id, &bytes))
                    .await;
                if stored && let Some(replica) = self.replicas.get_mut(&id) {
                    replica.set_record(record);
                    self.update_members(id).await;
                }
            }
            Action::Leave => self.leave(id, Some(record)).await,
            Action::Join { member, bootstrap } => {
                // Only a recovery begins a group with one member that has a log already.
                let is_survivor = bootstrap
                    && record.initial_members == [member]
                    && self.replicas.contains_key(&id);
                let previous = self.replicas.remove(&id).map(|replica| replica.id());
                let previous = previous.or(self.left.remove(&id).and_then(|(_, member)| member));
                let stored = match bootstrap {
                    // The same default limits at every member: a node's configuration must not change them.
                    true => StoredLog::bootstrap(&record.initial_members, Limits::default()),
                    false => StoredLog::default(),
                };
                tracing::info!(
                    group = id,
                    member = member.0,
                    born = bootstrap,
                    "joined placement group"
                );
                let log = LogId {
                    group: id,
                    era: record.era,
                };
                let (joined, first) = tokio::sync::oneshot::channel();
                let join = move |disk: &Disk| {
                    let stored = match is_survivor {
                        true => disk.load(id)?.recovered(member, log),
                        false => Ok(stored),
                    };
                    if let Ok(stored) = &stored {
                        disk.join(id, &bytes, member, stored)?;
                    }
                    let _ = joined.send(stored);
                    Ok(())
                };
                if self.writer.change(join).await
                    && let Ok(first) = first.await
                {
                    match first {
                        Ok(stored) => self.start(record, member, previous, stored).await,
                        Err(error) => {
                            tracing::error!(group = id, %error, "cannot recover placement group; its log is unchanged")
                        }
                    }
                }
            }
        }
    }

    /// Starts a member from its stored log.
    async fn start(
        &mut self,
        record: GroupRecord,
        member: MemberId,
        previous: Option<MemberId>,
        stored: StoredLog,
    ) {
        let group = record.id;
        self.last_incarnation += 1;
        let incarnation = Incarnation(self.last_incarnation);
        let config = group::Config {
            group,
            era: record.era,
            id: member,
            seed: rand::random(),
            compaction: group::Compaction::default(),
        };
        let node = (self.node.clone(), self.handle.clone());
        let mut replica = Replica::new(record, member, previous, incarnation, node);
        match RaftMember::new(self.now(), config, stored) {
            Ok(member) => {
                replica.start(member);
                self.replicas.insert(group, replica);
                self.update_members(group).await;
                let moves = self.handle.moves.borrow().clone();
                self.set_moves(&moves).await;
                let policies = self.handle.policies.borrow().clone();
                self.set_policies(&policies).await;
            }
            Err(error) => {
                counter!("longspan_log_halted_total").increment(1);
                tracing::error!(group, %error, "cannot read placement group from disk");
                replica.set_halted(format!("cannot read stored data: {error}"));
                self.replicas.insert(group, replica);
            }
        }
    }

    /// Tells the member which members the record names.
    async fn update_members(&mut self, group: u64) {
        if let Some(replica) = self.replicas.get(&group) {
            let members = replica.record().members.iter();
            let members = members.map(|member| member.id).collect();
            self.input(group, Input::SetMembers(members)).await;
        }
    }

    /// Handles the controllers' list of rooms to transfer.
    async fn set_moves(&mut self, moves: &control::Moves) {
        let mut by_group = transfers::parse(moves);
        let now = self.now();
        let groups: Vec<u64> = self.replicas.keys().copied().collect();
        for group in groups {
            if let Some(replica) = self.replicas.get_mut(&group) {
                let desired = by_group.remove(&group).unwrap_or_default();
                replica.handle_transfer_input(now, room_transfer::Input::SetDesired(desired));
            }
            self.process_outputs(group).await;
        }
    }

    /// Handles the controllers' list of retention policies.
    async fn set_policies(&mut self, policies: &control::Policies) {
        let mut by_group = policies::parse(policies);
        let now = self.now();
        let groups: Vec<u64> = self.replicas.keys().copied().collect();
        for group in groups {
            if let Some(replica) = self.replicas.get_mut(&group) {
                let desired = by_group.remove(&group).unwrap_or_default();
                replica.set_policies(now, desired);
            }
            self.process_outputs(group).await;
        }
    }

    async fn leave(&mut self, group: u64, record: Option<GroupRecord>) {
        let Some(replica) = self.replicas.remove(&group) else {
            return;
        };
        let member = replica.id();
        tracing::info!(group, member = member.0, "left placement group");
        let record = record.unwrap_or_else(|| replica.record().clone());
        let bytes = record.message.encode_to_vec();
        self.left.insert(group, (record, Some(member)));
        self.writer
            .change(move |disk| {
                disk.set_record(group, &bytes)?;
                disk.leave(group)
            })
            .await;
    }

    async fn transfer_leadership(&mut self) {
        let groups: Vec<u64> = self.replicas.keys().copied().collect();
        for group in groups {
            self.input(group, Input::TransferLeadership).await;
        }
    }

    async fn tick(&mut self) {
        self.ticks += 1;
        let stored = self.replicas.values().flat_map(Replica::stored_rooms);
        self.handle.stored_rooms.lock().extend(stored.cloned());
        let directory = self.node.directory().borrow().clone();
        if directory.get(self.node.id()).is_some_and(|me| me.draining) {
            self.transfer_leadership().await;
        }
        let removed = self.replicas.iter();
        let removed = removed.filter(|(_, replica)| replica.is_removed());
        let removed: Vec<u64> = removed.map(|(group, _)| *group).collect();
        for group in removed {
            self.leave(group, None).await;
        }
        let now = self.now();
        let groups: Vec<u64> = self.replicas.keys().copied().collect();
        for group in &groups {
            if let Some(replica) = self.replicas.get_mut(group)
                && (replica.expire_edges(now)
                    | replica.apply_policies(now)
                    | replica.enforce_shares(now))
            {
                self.process_outputs(*group).await;
            }
        }
        let limits = self.replicas.values().filter_map(Replica::limits);
        self.node.pools().set_uses(limits.flatten());
        if self.ticks.is_multiple_of(CLEANUP_TICKS) {
            let (now, idle) = (self.now(), Limits::default().room_idle);
            for group in groups {
                if let Some(replica) = self.replicas.get_mut(&group) {
                    replica.remove_idle_rooms(now, idle);
                }
                self.process_outputs(group).await;
            }
        }
        self.publish_status();
    }

    fn publish_status(&self) {
        let mut members = HashMap::new();
        for (group, replica) in &self.replicas {
            for member in replica.record().all_members() {
                members.insert((*group, member.id), member.node.clone());
            }
        }
        self.handle.set_members(members);
        let replicas = self.replicas.values();
        self.handle.set_status(RoomLogStatus {
            groups: replicas.clone().map(Replica::status).collect(),
            moves: replicas.clone().flat_map(Replica::move_status).collect(),
            policies: replicas.clone().flat_map(Replica::policy_status).collect(),
        });
        let records = replicas.map(|replica| replica.record().message.clone());
        self.handle.set_records(records.collect());
    }
}
