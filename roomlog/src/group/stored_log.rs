//! The log of a member on its disk.

use std::{collections::BTreeMap, ops::Range};

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{ConfState, HardState, Snapshot};

use super::{
    super::{Limits, state_machine::StateMachine},
    MemberId,
    raft_codec::{put_hard, put_snapshot},
};

/// The term of a new group, which no member leads.
pub(super) const FIRST_TERM: u64 = 1;

/// An atomic change of a [`StoredLog`]. Changes are written in the order of their numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskWrite {
    /// One more than that of the write before.
    pub number: u64,
    /// The new term, vote and commit index.
    pub hard_state: Bytes,
    /// A new snapshot, if there is one.
    pub snapshot: Option<Bytes>,
    /// Stored entries outside of this range are deleted.
    pub keep: Range<u64>,
    /// Entries to add afterwards, with their indexes.
    pub entries: Vec<(u64, Bytes)>,
}

impl Default for DiskWrite {
    fn default() -> DiskWrite {
        DiskWrite {
            number: 0,
            hard_state: Bytes::new(),
            snapshot: None,
            keep: 0..u64::MAX,
            entries: Vec::new(),
        }
    }
}

/// Everything that a member stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredLog {
    /// Term, vote and commit index; empty for a new member.
    pub hard_state: Bytes,
    /// The newest snapshot.
    pub snapshot: Option<Bytes>,
    /// Entries with consecutive indexes.
    pub entries: BTreeMap<u64, Bytes>,
}

impl StoredLog {
    /// The first log of a new group, the same at each of its first members. A member that joins later begins with
    /// [`StoredLog::default`] and receives a snapshot from the leader.
    pub fn bootstrap(voters: &[MemberId], limits: Limits) -> StoredLog {
        StoredLog::beginning_with(voters, &StateMachine::new(limits))
    }

    pub(super) fn beginning_with(voters: &[MemberId], state: &StateMachine) -> StoredLog {
        let mut ids: Vec<u64> = voters.iter().map(|voter| voter.0).collect();
        ids.sort_unstable();
        let mut snapshot = Snapshot::default();
        // Index 1 is above that of an empty log, so the leader sends this snapshot to members that join.
        let meta = snapshot.mut_metadata();
        meta.index = 1;
        meta.term = FIRST_TERM;
        meta.set_conf_state(ConfState {
            voters: ids,
            ..ConfState::default()
        });
        snapshot.data = state.snapshot();
        let hard_state = HardState {
            term: FIRST_TERM,
            commit: 1,
            ..HardState::default()
        };
        let (mut hard_bytes, mut snapshot_bytes) = (BytesMut::new(), BytesMut::new());
        put_hard(&mut hard_bytes, &hard_state);
        put_snapshot(&mut snapshot_bytes, &snapshot);
        StoredLog {
            hard_state: hard_bytes.freeze(),
            snapshot: Some(snapshot_bytes.freeze()),
            entries: BTreeMap::new(),
        }
    }

    /// Applies a write. Disks behave like this function.
    pub fn apply(&mut self, write: &DiskWrite) {
        self.hard_state = write.hard_state.clone();
        if let Some(snapshot) = &write.snapshot {
            self.snapshot = Some(snapshot.clone());
        }
        let keep = &write.keep;
        self.entries.retain(|index, _| keep.contains(index));
        self.entries.extend(write.entries.iter().cloned());
    }
}
