//! Placement groups.

use longspan_proto::ids::{NodeId, Region};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A placement group: the relays that replicate the message logs of some rooms.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// Its ID, `era.counter`.
    pub group: String,
    /// The region whose rooms are placed in it.
    #[schema(value_type = String)]
    pub region: Region,
    /// Its health.
    pub state: GroupState,
    /// The relay that is its leader.
    #[schema(value_type = Option<String>)]
    pub leader: Option<NodeId>,
    /// The leader's generation, `era.term`.
    pub generation: Option<String>,
    /// Increases when the group is recreated after losing its majority.
    pub era: u16,
    /// Increases with each membership change within an era.
    pub revision: u64,
    /// Its members, those that are leaving last.
    pub members: Vec<GroupMember>,
    /// The numbers of the voting members, as reported by the leader.
    pub voters: Vec<u64>,
    /// The numbers of the members that are catching up, as reported by the leader.
    pub learners: Vec<u64>,
    /// The number of rooms placed in it.
    pub rooms: usize,
    /// What the group is waiting for, or why it cannot be repaired.
    pub waits: Option<String>,
}

string_enum! {
    /// The health of a placement group.
    GroupState {
        /// Healthy.
        Healthy = "whole",
        /// Members are joining or leaving.
        Changing = "changing",
        /// Fewer than three voting members are alive.
        Reduced = "reduced",
        /// It has no leader.
        Stopped = "stopped",
    }
}

/// A member of a placement group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    /// Its number in the group.
    pub number: u64,
    /// The relay.
    #[schema(value_type = String)]
    pub node: NodeId,
    /// Its role.
    pub role: MemberRole,
    /// Its status.
    pub standing: MemberStatus,
    /// Whether it is being replaced.
    pub leaving: bool,
    /// The last log index it has applied, as last reported.
    pub applied: Option<u64>,
    /// The number of rooms whose logs it has, as last reported.
    pub rooms: Option<u32>,
    /// Why it has halted.
    pub halted: Option<String>,
}

string_enum! {
    /// A member's role in Raft.
    MemberRole {
        /// Orders the messages.
        Leader = "leader",
        /// Replicates the log and votes.
        Voter = "voter",
        /// Replicates the log and does not vote yet.
        Learner = "learner",
        /// The leader does not list it.
        None = "none",
    }
}

string_enum! {
    /// The status of a member's relay.
    MemberStatus {
        /// Up.
        Up = "here",
        /// Down, and may still return.
        Away = "away",
        /// Down for so long that it is replaced.
        Gone = "gone",
        /// Being drained.
        Draining = "draining",
        /// It has lost its log file.
        LostDisk = "lost_disk",
    }
}

/// A relay's membership in a placement group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeGroup {
    /// The group's ID.
    pub group: String,
    /// The relay's number in the group. Null if it reports a group that does not list it.
    pub number: Option<u64>,
    /// Its role.
    pub role: MemberRole,
    /// Whether it is being replaced.
    pub leaving: bool,
    /// Why it has halted.
    pub halted: Option<String>,
}
