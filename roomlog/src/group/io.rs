//! Inputs and outputs of a member.

use longspan_proto::{
    ids::{Generation, RoomName},
    wire::{envelope::Envelope, room::Answer},
};

use super::{super::state_machine::Command, DiskWrite, Packet};

/// The id of a member of a group. An id is never reused: a relay that lost its disk joins with a new one. Not 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// The identity and settings of a member.
#[derive(Debug, Clone)]
pub struct Config {
    /// The placement group.
    pub group: u64,
    /// The upper part of the group's generations; raised when the group is created anew.
    pub era: u16,
    /// This member.
    pub id: MemberId,
    /// Seed for election timeouts. Members should have different ones.
    pub seed: u64,
    /// When the log is compacted.
    pub compaction: Compaction,
}

/// When a snapshot replaces the older entries of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    /// Once this many entries were applied since the last snapshot, or
    pub entries: u64,
    /// once they have this many bytes.
    pub bytes: usize,
    /// Entries before the snapshot that are kept, so that a member that was away for a moment needs no snapshot.
    pub retained: u64,
}

impl Default for Compaction {
    fn default() -> Compaction {
        Compaction {
            entries: 4_096,
            bytes: 8 << 20,
            retained: 1_024,
        }
    }
}

/// An event for a member.
#[derive(Debug)]
pub enum Input {
    /// A packet from another member arrived.
    Packet(Packet),
    /// All [`DiskWrite`]s up to this number are written and synced.
    Written(u64),
    /// Append this to the log. Answered by [`Output::Completed`].
    Propose {
        /// Returned with the answer.
        token: u64,
        /// The command.
        command: Command,
        /// The wall clock, in ms since the Unix epoch.
        wall_ms: u64,
    },
    /// A linearizable read of the state machine. Answered by [`Output::ReadReady`] or [`Output::Completed`].
    Read {
        /// Returned with the answer.
        token: u64,
    },
    /// Hand leadership to the most up-to-date voter, because this node drains or stops.
    TransferLeadership,
    /// The members that the group should have. The leader changes the membership step by step.
    SetMembers(Vec<MemberId>),
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output {
    /// Send this to another member. It may be lost.
    Send(Packet),
    /// Write this to the disk.
    Write(DiskWrite),
    /// A proposal is applied or failed, or a read failed. `Ok(None)`: the command has no answer.
    Completed {
        /// The request's token.
        token: u64,
        /// The answer.
        result: Result<Option<Answer>, RequestError>,
    },
    /// The state machine may be read for this request now.
    ReadReady {
        /// The request's token.
        token: u64,
    },
    /// The next message of a room. Every member publishes each message once, and after a restart again those that are
    /// still in the log.
    Published(Envelope),
    /// A room was removed.
    RoomRemoved(RoomName),
    /// A snapshot of the leader replaced the state machine. Messages may be missing before the next
    /// [`Output::Published`].
    SnapshotInstalled,
    /// Another leader, or another term.
    LeaderChanged(LeaderInfo),
    /// This member cannot continue: its state would diverge from that of the others.
    Halted {
        /// The reason.
        why: String,
    },
}

/// The leader that a member knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderInfo {
    /// The leader, if known.
    pub leader: Option<MemberId>,
    /// Its fencing number: the group's era and Raft's term.
    pub generation: Generation,
}

/// Why a proposal or read failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// This member is not the leader.
    #[error("this member is not the leader of its group")]
    NotLeader {
        /// The leader, if known.
        leader: Option<MemberId>,
    },
    /// A queue is full.
    #[error("the limit of {limit} queued {what} is reached")]
    Busy {
        /// What is in the queue.
        what: &'static str,
        /// The limit.
        limit: u64,
    },
    /// The room is closed for a transfer to another group, or was transferred. The command was not applied: send it
    /// again to the group that has the room.
    #[error("the room is moving or has moved to another group")]
    RoomClosed,
    /// The leader changed in the meantime. The command may be applied or not. Resending is safe.
    #[error("the leader changed before the request was confirmed")]
    OutcomeUnknown,
}
