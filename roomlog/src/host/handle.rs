//! The connection between the [`Host`](super::Host) task and the rest of the relay.

use std::{
    collections::{BTreeSet, HashMap},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use longspan_proto::{
    control,
    ids::{Generation, NodeId, RoomName, SessionId},
    wire::{
        self,
        room::Answer,
        transfer::{TransferSource, TransferStatus, TransferTarget},
    },
};
use longspan_relay::node::{RoomLog, RoomLogStatus, count_lost_packet};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot, watch};

use super::{
    super::{
        Snapshot,
        disk::Disk,
        group::{MemberId, Packet, RequestError},
        room_transfer,
        state_machine::{Command, StateMachine},
    },
    Incarnation,
};

/// Received packets that wait for the host. Further ones are dropped and counted; Raft sends them again.
// limit: Raft packets waiting at a relay | node: none | Further ones are dropped, and sent again
const PACKET_QUEUE: usize = 4_096;

/// Requests that wait for the host. Further callers wait.
// limit: requests waiting for a relay's groups | node: none | Further ones wait
const REQUEST_QUEUE: usize = 4_096;

/// A packet from another member.
pub(crate) struct ReceivedPacket {
    pub packet: Packet,
    /// Bounds the number of large packets in memory.
    pub _permit: Option<OwnedSemaphorePermit>,
}

/// The leader of a group, as this relay knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderStatus {
    /// Whether this relay leads.
    pub is_leader: bool,
    pub generation: Generation,
    /// The leader's node, if it is known and another one.
    pub leader: Option<NodeId>,
}

/// A room that a call may use, in a group that this relay leads.
pub(crate) struct RoomAccess {
    pub generation: Generation,
    /// Set if the room was transferred to this group.
    pub source: Option<TransferSource>,
    pub leader_status: watch::Receiver<LeaderStatus>,
    /// The room is not removed while this exists. It closes if the room is removed nevertheless.
    pub room_status: watch::Receiver<RoomStatus>,
}

/// Whether a room accepts messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoomStatus {
    Open,
    /// The room is being transferred from or to this group.
    Transferring,
}

/// A group that this relay leads.
pub(crate) struct GroupAccess {
    pub generation: Generation,
    pub leader_status: watch::Receiver<LeaderStatus>,
}

/// Why a call is not served here.
#[derive(Debug, Clone)]
pub(crate) enum Rejection {
    /// Another node leads the group. `None`: it is not known which.
    NotLeader(Option<NodeId>),
    /// The group has no leader at present.
    NoLeader(watch::Receiver<LeaderStatus>),
    /// Another group has the room.
    Transferred(TransferTarget),
    /// The room is being transferred.
    Transferring(watch::Receiver<RoomStatus>),
    /// This relay is not a member of the group, or its member has halted.
    Unavailable(String),
}

/// The answer to a command, if it has one.
pub(crate) type CommandResult = Result<Option<Answer>, RequestError>;

/// A request to the host.
pub(crate) enum HostRequest {
    /// Give a call access to a room.
    OpenRoom {
        group: u64,
        room: RoomName,
        reply: oneshot::Sender<Result<RoomAccess, Rejection>>,
    },
    /// Give a call from another group access to the group.
    OpenGroup {
        group: u64,
        reply: oneshot::Sender<Result<GroupAccess, Rejection>>,
    },
    /// Apply a command, if this relay still leads under the generation.
    Propose {
        group: u64,
        generation: Generation,
        command: Command,
        reply: oneshot::Sender<CommandResult>,
    },
    /// An edge is alive. Answers which roster of it is held.
    Heartbeat {
        group: u64,
        generation: Generation,
        room: RoomName,
        session: SessionId,
        reply: oneshot::Sender<CommandResult>,
    },
    /// Read a room's state. The answer includes everything that was acknowledged before the request.
    ReadRoom {
        group: u64,
        generation: Generation,
        room: RoomName,
        reply: oneshot::Sender<Result<Snapshot, RequestError>>,
    },
    /// Read the group's state as this relay has applied it. Dropped unless it leads.
    Inspect {
        group: u64,
        read: Box<dyn FnOnce(&StateMachine) + Send>,
    },
    /// How far a transfer to this group is.
    GetTransferStatus {
        group: u64,
        room: RoomName,
        transfer_id: u64,
        reply: oneshot::Sender<TransferStatus>,
    },
    /// An event of a call to another group.
    TransferEvent {
        group: u64,
        incarnation: Incarnation,
        input: room_transfer::Input,
    },
}

impl HostRequest {
    pub fn group(&self) -> u64 {
        match self {
            HostRequest::OpenRoom { group, .. }
            | HostRequest::OpenGroup { group, .. }
            | HostRequest::Propose { group, .. }
            | HostRequest::Heartbeat { group, .. }
            | HostRequest::ReadRoom { group, .. }
            | HostRequest::Inspect { group, .. }
            | HostRequest::GetTransferStatus { group, .. }
            | HostRequest::TransferEvent { group, .. } => *group,
        }
    }
}

/// Sends requests and controller messages to the host, and has its published status.
pub(crate) struct HostHandle {
    disk_id: u64,
    path: PathBuf,
    packets: mpsc::Sender<ReceivedPacket>,
    requests: mpsc::Sender<HostRequest>,
    /// The newest message of the controllers of each kind.
    pub(super) groups: watch::Sender<Arc<control::Groups>>,
    pub(super) moves: watch::Sender<Arc<control::Moves>>,
    pub(super) policies: watch::Sender<Arc<control::Policies>>,
    /// The node of each member of this relay's groups.
    members: RwLock<HashMap<(u64, MemberId), NodeId>>,
    status: Mutex<RoomLogStatus>,
    records: Mutex<Vec<control::PlacementGroup>>,
    /// Until the node's records take them.
    pub(super) stored_rooms: Mutex<BTreeSet<RoomName>>,
    disk_error: Mutex<Option<String>>,
    /// The node is about to stop.
    pub(super) stopping: Notify,
    start: Mutex<Option<HostStart>>,
}

/// What the host task begins with.
pub(super) struct HostStart {
    pub disk: Disk,
    pub packets: mpsc::Receiver<ReceivedPacket>,
    pub requests: mpsc::Receiver<HostRequest>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl HostHandle {
    pub fn new(disk: Disk) -> HostHandle {
        let (packets, received) = mpsc::channel(PACKET_QUEUE);
        let (requests, requested) = mpsc::channel(REQUEST_QUEUE);
        HostHandle {
            disk_id: disk.id(),
            path: disk.path().to_owned(),
            packets,
            requests,
            groups: watch::Sender::default(),
            moves: watch::Sender::default(),
            policies: watch::Sender::default(),
            members: RwLock::default(),
            status: Mutex::default(),
            records: Mutex::default(),
            stored_rooms: Mutex::default(),
            disk_error: Mutex::default(),
            stopping: Notify::new(),
            start: Mutex::new(Some(HostStart {
                disk,
                packets: received,
                requests: requested,
            })),
        }
    }

    /// For the host task. `None` if there is one already.
    pub(super) fn take_start(&self) -> Option<HostStart> {
        lock(&self.start).take()
    }

    /// The path of the file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Sends a request. Waits while the queue is full. If the host has ended, the reply channel closes.
    pub async fn request(&self, request: HostRequest) {
        let _ = self.requests.send(request).await;
    }

    fn is_member(&self, node: &NodeId, group: u64, member: MemberId) -> bool {
        let members = self.members.read();
        members.get(&(group, member)) == Some(node)
    }

    pub(super) fn set_members(&self, members: HashMap<(u64, MemberId), NodeId>) {
        *self.members.write() = members;
    }

    pub(super) fn set_status(&self, status: RoomLogStatus) {
        *lock(&self.status) = status;
    }

    pub(super) fn set_disk_error(&self, error: Option<String>) {
        *lock(&self.disk_error) = error;
    }

    pub(super) fn set_records(&self, records: Vec<control::PlacementGroup>) {
        *lock(&self.records) = records;
    }
}

impl RoomLog for HostHandle {
    fn disk(&self) -> u64 {
        self.disk_id
    }

    fn failure(&self) -> Option<String> {
        lock(&self.disk_error).clone()
    }

    fn records(&self) -> Vec<control::PlacementGroup> {
        lock(&self.records).clone()
    }

    fn status(&self) -> RoomLogStatus {
        lock(&self.status).clone()
    }

    fn take_stored_rooms(&self) -> BTreeSet<RoomName> {
        std::mem::take(&mut lock(&self.stored_rooms))
    }

    fn set_groups(&self, groups: control::Groups) {
        self.groups.send_replace(Arc::new(groups));
    }

    fn set_moves(&self, moves: control::Moves) {
        self.moves.send_replace(Arc::new(moves));
    }

    fn set_policies(&self, policies: control::Policies) {
        self.policies.send_replace(Arc::new(policies));
    }

    fn knows_sender(&self, from: &NodeId, head: &[u8]) -> Option<bool> {
        let (group, member) = Packet::peek(head)?;
        Some(self.is_member(from, group, member))
    }

    fn receive(
        &self,
        from: &NodeId,
        packet: Bytes,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<(), wire::Error> {
        let packet = Packet::decode(packet)?;
        if !self.is_member(from, packet.group, packet.from) {
            count_lost_packet("stranger");
            return Ok(());
        }
        let received = ReceivedPacket {
            packet,
            _permit: permit,
        };
        if self.packets.try_send(received).is_err() {
            count_lost_packet("busy");
        }
        Ok(())
    }

    fn resign(&self) {
        self.stopping.notify_one();
    }
}
