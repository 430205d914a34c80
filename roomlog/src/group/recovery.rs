//! The first log of a group that an operator has recovered from one surviving member.

use longspan_proto::wire::{Error, Reader, transfer::LogId};
use raft::eraftpb::EntryType;

use super::{MemberId, StoredLog, log_store::LogStore, raft_codec::get_entry};
use crate::state_machine::Entry;

impl StoredLog {
    /// The log with which `member` begins the era of `log` alone. It includes the entries that were not known to be
    /// committed: the lost leader may have acknowledged them.
    pub fn recovered(&self, member: MemberId, log: LogId) -> Result<StoredLog, Error> {
        let (store, mut state) = LogStore::restore(self.clone())?;
        for (_, bytes) in self.entries.range(store.snapshot_index() + 1..) {
            let entry = get_entry(&mut Reader::new(bytes.clone()))?;
            if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
                state.apply(Entry::decode(entry.data)?);
            }
        }
        state.begin_era(log);
        Ok(StoredLog::beginning_with(&[member], &state))
    }
}
