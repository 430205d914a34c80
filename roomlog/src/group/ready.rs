//! Handles what Raft has ready: messages to send, entries to write, committed entries to apply.

use std::time::Duration;

use longspan_proto::time::Time;
use raft::{
    StateRole,
    eraftpb::{self, EntryType},
};

use super::{
    super::state_machine::{Command, Entry, StateMachine},
    DiskWrite, Output, RaftMember, RequestError,
};

/// The log is compacted this long after an erasure, whose data its entries and snapshot still have. So many erasures share
/// one snapshot, and the other members have the entries by then.
pub(super) const PURGE_DELAY: Duration = Duration::from_secs(10);

/// The least time between two such compactions. Every erasure reaches all groups, so otherwise one tenant could keep all
/// relays writing snapshots.
const PURGE_INTERVAL: Duration = Duration::from_secs(600);

/// A [`DiskWrite`] that is not yet synced, and what has to wait for it.
pub(super) struct PendingWrite {
    number: u64,
    /// Raft's number of the `Ready` that was written.
    ready: Option<u64>,
    /// Votes and acknowledgements: they may leave only after the sync.
    messages: Vec<eraftpb::Message>,
    /// The index of a snapshot of the leader that was installed.
    installed: Option<u64>,
}

impl RaftMember {
    /// Handles everything that Raft has ready.
    pub(super) fn process_ready(&mut self, now: Time) {
        loop {
            while self.node.has_ready() && !self.halted {
                self.process_one(now);
            }
            if self.node.store().take_snapshot_request() {
                self.compact();
            }
            if !self.confirm_reads() {
                break;
            }
        }
        self.report_leader();
        self.answer_reads();
        self.compact_if_due(now);
    }

    fn process_one(&mut self, now: Time) {
        let mut ready = self.node.ready();
        let messages = ready.take_messages();
        self.send(now, messages);
        for read in ready.take_read_states() {
            self.pending.read_confirmed(&read.request_ctx, read.index);
        }
        if let Some(hard_state) = ready.hs() {
            self.node.mut_store().set_hard_state(hard_state.clone());
        }
        let mut write = DiskWrite::default();
        let mut installed = None;
        if ready.snapshot().get_metadata().index > 0 {
            let snapshot = ready.snapshot().clone();
            installed = Some(snapshot.get_metadata().index);
            self.install_snapshot(snapshot, &mut write);
        }
        let entries = ready.take_entries();
        self.node.mut_store().append(entries, &mut write);
        let committed = ready.take_committed_entries();
        self.apply(now, committed);

        let must_sync = ready.must_sync();
        let number = ready.number();
        let messages = ready.take_persisted_messages();
        self.node.advance_append_async(ready);
        if !self.installing && installed.is_none() {
            self.node.advance_apply();
        }
        self.step_down_if_removed();
        self.installing |= installed.is_some();
        if must_sync {
            self.write(write, Some(number), messages, installed);
        } else if self.writes.is_empty() {
            self.node.on_persist_ready(number);
            self.send(now, messages);
        } else {
            // There is nothing to write, but the messages may not overtake earlier writes.
            self.writes.push_back(PendingWrite {
                number: self.last_write,
                ready: Some(number),
                messages,
                installed: None,
            });
        }
    }

    fn write(
        &mut self,
        mut write: DiskWrite,
        ready: Option<u64>,
        messages: Vec<eraftpb::Message>,
        installed: Option<u64>,
    ) {
        self.last_write += 1;
        write.number = self.last_write;
        self.node.mut_store().add_hard_state(&mut write);
        self.outputs.push_back(Output::Write(write));
        self.writes.push_back(PendingWrite {
            number: self.last_write,
            ready,
            messages,
            installed,
        });
    }

    /// All writes up to `number` are synced.
    pub(super) fn written(&mut self, now: Time, number: u64) {
        while let Some(write) = self.writes.front()
            && write.number <= number
            && let Some(write) = self.writes.pop_front()
        {
            self.send(now, write.messages);
            if let Some(ready) = write.ready {
                self.node.on_persist_ready(ready);
            }
            if let Some(index) = write.installed {
                self.node.advance_apply_to(index);
                self.installing = self.writes.iter().any(|write| write.installed.is_some());
            }
        }
    }

    /// Replaces the state machine and the log by a snapshot of the leader.
    fn install_snapshot(&mut self, snapshot: eraftpb::Snapshot, write: &mut DiskWrite) {
        let index = snapshot.get_metadata().index;
        let state_machine = match self.validated_snapshot.take() {
            Some((validated, state_machine)) if validated == index => Ok(state_machine),
            _ => StateMachine::restore(snapshot.data.clone()),
        };
        match state_machine {
            Ok(state_machine) => self.state_machine = state_machine,
            Err(error) => {
                return self.halt(format!("cannot decode the leader's snapshot: {error}"));
            }
        }
        self.node.mut_store().install(snapshot, write);
        self.outputs.push_back(Output::SnapshotInstalled);
    }

    fn apply(&mut self, now: Time, entries: Vec<eraftpb::Entry>) {
        for entry in entries {
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.apply_membership_change(&entry);
                continue;
            }
            let (index, term) = (entry.index, entry.term);
            if entry.data.is_empty() {
                // A new leader begins its term with an empty entry.
                continue;
            }
            let entry = match Entry::decode(entry.data) {
                Ok(entry) => entry,
                Err(error) => return self.halt(format!("cannot decode entry {index}: {error}")),
            };
            if matches!(entry.command.inner(), Command::Erase(erasure) if !erasure.only_messages) {
                let earliest = (now + PURGE_DELAY).max(self.next_purge);
                let due = self.purge.map_or(earliest, |(_, due)| due);
                self.purge = Some((index, due));
            }
            let applied = self.state_machine.apply(entry);
            for message in applied.published {
                self.outputs.push_back(Output::Published(message));
            }
            if let Some(room) = applied.removed {
                self.outputs.push_back(Output::RoomRemoved(room));
            }
            if let Some(token) = self.pending.take_proposal(index, term) {
                let result = match applied.room_closed {
                    true => Err(RequestError::RoomClosed),
                    false => Ok(applied.answer),
                };
                self.outputs.push_back(Output::Completed { token, result });
            }
        }
    }

    pub(super) fn halt(&mut self, why: String) {
        self.halted = true;
        self.outputs.push_back(Output::Halted { why });
    }

    /// Reports a new leader or term, and fails the requests that it leaves without an answer.
    fn report_leader(&mut self) {
        let leader_info = self.leader_info();
        if self.leader_info == Some(leader_info) {
            return;
        }
        self.leader_info = Some(leader_info);
        if self.node.raft.state == StateRole::Candidate {
            self.shorten_election_retry();
        }
        self.outputs.push_back(Output::LeaderChanged(leader_info));
        let leading_term = self.is_leader().then_some(self.node.raft.term);
        for token in self.pending.leader_changed(leading_term) {
            let result = Err(RequestError::OutcomeUnknown);
            self.outputs.push_back(Output::Completed { token, result });
        }
    }

    fn compact_if_due(&mut self, now: Time) {
        let compaction = self.config.compaction;
        let applied = self.node.raft.raft_log.applied;
        let (entries, bytes) = self.node.store().since_snapshot(applied);
        let is_purge_due = self.purge.is_some_and(|(_, due)| due <= now);
        if entries >= compaction.entries || bytes >= compaction.bytes || is_purge_due {
            self.compact();
        }
        if is_purge_due && self.purge.is_none() {
            self.next_purge = now + PURGE_INTERVAL;
        }
    }

    /// Replaces the applied entries, except the newest ones, by a snapshot of the state machine.
    fn compact(&mut self) {
        if self.installing || self.halted {
            return;
        }
        let applied = self.node.raft.raft_log.applied;
        let data = self.state_machine.snapshot();
        let mut write = DiskWrite::default();
        let erased = self.purge.take().map_or(0, |(index, _)| index);
        let retained = (self.config.compaction.retained).min(applied.saturating_sub(erased));
        let store = self.node.mut_store();
        if store.compact(applied, retained, data, &mut write) {
            // Otherwise the entry before the retained ones stays on the disk, for its term.
            write.keep.start = write.keep.start.max(erased.min(applied) + 1);
            self.write(write, None, Vec::new(), None);
        }
    }
}
