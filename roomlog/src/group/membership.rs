//! Changes the group's members, one step at a time, to those that its record names.
//!
//! A new member begins as a learner. Once it has caught up, one joint change makes it a voter and removes a voter that
//! is no longer desired, so the group never tolerates fewer losses than before. The controller waits before it replaces
//! a silent member, so that a short outage does not change the membership.

use std::collections::BTreeMap;

use raft::{
    ProgressState, SnapshotStatus,
    eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry},
};

use super::{
    MAX_MEMBERS, MemberId, RaftMember,
    raft_codec::{get_change, put_change},
};

/// A learner has caught up once it lacks at most this many entries.
const CAUGHT_UP: u64 = 256;
/// A snapshot without an answer is sent again after this many ticks (ten election timeouts).
const SNAPSHOT_TIMEOUT: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Membership {
    desired: Option<Vec<MemberId>>,
    /// Ticks since a snapshot was sent to each member that lacks one.
    snapshots_sent: BTreeMap<u64, u32>,
    /// The old voters of the last joint membership, and the index of the first entry that was appended after its end.
    left: (Vec<u64>, u64),
}

impl Membership {
    /// Ignores an empty list and one that is too long.
    pub fn set_desired(&mut self, desired: Vec<MemberId>) {
        if !desired.is_empty() && desired.len() <= MAX_MEMBERS / 2 {
            self.desired = Some(desired);
        }
    }
}

/// A step of a membership change.
enum Step {
    Change(Vec<ConfChangeSingle>),
    TransferLeadership(MemberId),
    /// An empty entry, with which the followers store that the joint membership has ended.
    Confirm,
}

impl RaftMember {
    /// Called at each tick. The leader begins the next step once the one before is complete.
    pub(super) fn update_membership(&mut self) {
        if !self.is_leader() {
            self.membership.snapshots_sent.clear();
            return;
        }
        self.resend_snapshots();
        let raft = &self.node.raft;
        let is_idle = raft.commit_to_current_term()
            && !raft.has_pending_conf()
            && raft.lead_transferee.is_none();
        if is_idle && let Some(step) = self.next_step() {
            match step {
                Step::Change(changes) => self.propose_change(changes),
                Step::TransferLeadership(to) => self.node.transfer_leader(to.0),
                // If Raft refuses it, the next tick proposes it again.
                Step::Confirm => drop(self.node.propose(Vec::new(), Vec::new())),
            }
        }
    }

    /// The old voters while voters change.
    ///
    /// A follower needs their majority until it learns that the end of the joint membership is committed, so the group could
    /// not elect a leader if this one's disk were lost. For the leader they therefore count until a later entry is committed.
    pub(super) fn outgoing_voters(&self) -> &[u64] {
        let (joint, (left, later)) = (
            &self.node.store().conf().voters_outgoing,
            &self.membership.left,
        );
        let is_unconfirmed = self.is_leader() && self.node.raft.raft_log.committed < *later;
        if joint.is_empty() && is_unconfirmed {
            left
        } else {
            joint
        }
    }

    /// A snapshot may be lost in transit, and Raft waits for a report about it forever.
    fn resend_snapshots(&mut self) {
        let sending: Vec<u64> = self
            .node
            .raft
            .prs()
            .iter()
            .filter(|(_, progress)| progress.state == ProgressState::Snapshot)
            .map(|(id, _)| *id)
            .collect();
        let sent = &mut self.membership.snapshots_sent;
        sent.retain(|id, _| sending.contains(id));
        for id in sending {
            let ticks = sent.entry(id).or_default();
            *ticks += 1;
            if *ticks >= SNAPSHOT_TIMEOUT {
                sent.remove(&id);
                self.node.report_snapshot(id, SnapshotStatus::Failure);
            }
        }
    }

    fn next_step(&self) -> Option<Step> {
        if !self.node.store().conf().voters_outgoing.is_empty() {
            // Raft leaves a joint membership by itself, unless the leader changed on the way into it.
            return Some(Step::Change(Vec::new()));
        }
        if self.is_changing_voters() {
            let is_appended = self.membership.left.1 <= self.node.raft.raft_log.last_index();
            return (!is_appended).then_some(Step::Confirm);
        }
        let desired = self.membership.desired.as_ref()?;
        let (voters, learners) = self.members();
        if let Some(learner) = learners.iter().find(|id| !desired.contains(id)) {
            let remove = change(*learner, ConfChangeType::RemoveNode);
            return Some(Step::Change(vec![remove]));
        }
        let is_member = |id: &&MemberId| voters.contains(id) || learners.contains(id);
        if let Some(new) = desired.iter().find(|id| !is_member(id)) {
            let add = change(*new, ConfChangeType::AddLearnerNode);
            return Some(Step::Change(vec![add]));
        }
        let surplus = voters.iter().find(|id| !desired.contains(id)).copied();
        let ready = learners.iter().find(|id| self.has_caught_up(**id)).copied();
        let mut changes = match (ready, surplus) {
            (Some(new), _) => vec![change(new, ConfChangeType::AddNode)],
            (None, Some(surplus)) if learners.is_empty() && self.can_remove(surplus) => Vec::new(),
            _ => return None,
        };
        // The only voter has no successor until the learner votes too.
        if let Some(surplus) = surplus.filter(|_| voters.len() > 1) {
            if surplus == self.config.id {
                return self.successor(desired).map(Step::TransferLeadership);
            }
            changes.push(change(surplus, ConfChangeType::RemoveNode));
        }
        Some(Step::Change(changes))
    }

    fn has_caught_up(&self, member: MemberId) -> bool {
        let committed = self.node.raft.raft_log.committed;
        let progress = self.node.raft.prs().get(member.0);
        progress.is_some_and(|progress| {
            // 0 until a new member has installed a snapshot.
            progress.recent_active
                && progress.matched > 0
                && progress.matched + CAUGHT_UP >= committed
        })
    }

    /// Whether more than half of the other voters respond. A smaller group tolerates fewer losses, so a voter without a
    /// successor stays while one of the others is away.
    fn can_remove(&self, voter: MemberId) -> bool {
        let (voters, _) = self.members();
        let responds = |id: &MemberId| {
            let progress = self.node.raft.prs().get(id.0);
            *id == self.config.id || progress.is_some_and(|progress| progress.recent_active)
        };
        let others: Vec<MemberId> = voters.into_iter().filter(|id| *id != voter).collect();
        others.iter().filter(|id| responds(id)).count() > others.len() / 2
    }

    /// The most up-to-date responding voter among these, other than this member.
    fn successor(&self, among: &[MemberId]) -> Option<MemberId> {
        let (voters, _) = self.members();
        voters
            .into_iter()
            .filter(|id| *id != self.config.id && among.contains(id))
            .filter_map(|id| Some((self.node.raft.prs().get(id.0)?, id)))
            .filter(|(progress, _)| progress.recent_active)
            .max_by_key(|(progress, id)| (progress.matched, std::cmp::Reverse(*id)))
            .map(|(_, id)| id)
    }

    pub(super) fn transfer_leadership(&mut self) {
        let (voters, _) = self.members();
        if self.is_leader()
            && let Some(to) = self.successor(&voters)
        {
            self.node.transfer_leader(to.0);
        }
    }

    /// A leader may apply its own removal, which an earlier leader proposed. Raft 0.7 would go on leading and panic at
    /// the next commit.
    pub(super) fn step_down_if_removed(&mut self) {
        let conf = self.node.store().conf();
        let id = self.config.id.0;
        if self.is_leader() && !conf.voters.contains(&id) && !conf.voters_outgoing.contains(&id) {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn propose_change(&mut self, changes: Vec<ConfChangeSingle>) {
        let change = ConfChangeV2 {
            changes: changes.into(),
            ..ConfChangeV2::default()
        };
        // Members read the change from the entry's context. If Raft refuses it, the next tick proposes it again.
        let context = put_change(&change).to_vec();
        let _ = self.node.propose_conf_change(context, change);
    }

    pub(super) fn apply_membership_change(&mut self, entry: &Entry) {
        let index = entry.index;
        let change = match get_change(entry.context.clone()) {
            Ok(change) => change,
            Err(error) => {
                return self.halt(format!("cannot decode membership change {index}: {error}"));
            }
        };
        if change.leave_joint() {
            let old = self.node.store().conf().voters_outgoing.clone();
            self.membership.left = (old, self.node.raft.raft_log.last_index() + 1);
        }
        match self.node.apply_conf_change(&change) {
            Ok(conf) => self.node.mut_store().set_conf(conf),
            Err(error) => {
                return self.halt(format!("cannot apply membership change {index}: {error}"));
            }
        }
        let conf = self.node.store().conf();
        let ids = [&conf.voters, &conf.learners, &conf.voters_outgoing];
        let ids: Vec<u64> = ids.into_iter().flatten().copied().collect();
        self.timing.retain(|member| ids.contains(&member.0));
        self.last_packets
            .retain(|member, _| ids.contains(&member.0));
    }
}

fn change(member: MemberId, change_type: ConfChangeType) -> ConfChangeSingle {
    ConfChangeSingle {
        change_type,
        node_id: member.0,
        ..ConfChangeSingle::default()
    }
}
