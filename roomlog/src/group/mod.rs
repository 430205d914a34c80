//! One member of a placement group: a log replicated by Raft, and the [`StateMachine`] that applies it. Pure.
//!
//! Raft is TiKV's crate `raft` (docs/decisions/room-log-raft.md). This module gives it a clock, a disk, a network and
//! a membership, as inputs and outputs.
//!
//! Contract: call `handle(now, input)`, then take outputs from `poll_output()` until it is empty; call
//! `handle_timeout(now)` at `poll_timeout()`. The driver writes every [`Output::Write`] in order, syncs it, and then
//! reports [`Input::Written`]. It may lose packets. It must never reuse the id of a member whose disk was lost, since
//! the member could vote twice in a term.
//!
//! * `ready`: handles what Raft has ready: messages, writes, committed entries.
//! * `pending`: proposals and reads without an answer.
//! * `membership`: changes the members step by step.
//! * `timing`: election timeouts that follow the measured round trips.
//! * `log_store`: the log in memory; [`DiskWrite`] and [`StoredLog`]: the log on disk.
//! * `packet`, `raft_codec`: encoding of packets and of Raft's structures.
//! * `validation`: drops packets that no correct member sends.

mod io;
mod log_store;
mod membership;
mod packet;
mod pending;
mod raft_codec;
mod ready;
mod recovery;
mod stored_log;
#[cfg(test)]
mod tests;
mod timing;
mod validation;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use longspan_proto::{ids::Generation, time::Time, wire::Error};
use raft::{RawNode, StateRole, eraftpb};

pub use self::{
    io::{Compaction, Config, Input, LeaderInfo, MemberId, Output, RequestError},
    packet::Packet,
    stored_log::{DiskWrite, StoredLog},
    timing::{LONGEST_ELECTION, SHORTEST_ELECTION},
};
use self::{
    log_store::LogStore, membership::Membership, pending::PendingRequests, ready::PendingWrite,
    timing::Timing,
};
use super::state_machine::StateMachine;

/// Most members of a group, including learners: three, and a few that join or leave.
const MAX_MEMBERS: usize = 16;
/// Ticks of an election timeout. A member that heard from its leader within this time ignores vote requests.
const ELECTION_TICKS: usize = 10;
/// Ticks that a follower waits beyond the election timeout before it requests votes: until then the others would
/// ignore the request.
const GRACE_TICKS: usize = 2;
/// Ticks between the followers' attempts after the leader was lost: two round trips, of at most one tick each, and the
/// offset between two members' ticks.
const STAGGER_TICKS: usize = 3;
/// A failed election is repeated after this many to twice as many ticks: time for six round trips. The other members
/// have lost the leader as well, so a full election timeout is not needed.
const RETRY_TICKS: usize = 6;
/// Ticks after which the first member of a new group requests votes. The others are told of the group at about the same time.
const FIRST_TICKS: usize = 2;
/// Ticks between heartbeats of the leader. Five may be lost before a follower requests votes.
const HEARTBEAT_TICKS: usize = 2;
/// Most bytes of uncommitted proposals. Further ones are answered with [`RequestError::Busy`].
const MAX_UNCOMMITTED_BYTES: u64 = 8 << 20;
/// Most bytes of entries in one packet, which has at least one entry. With its header such a packet is small
/// ([`SMALL_PACKET`](longspan_relay::node::SMALL_PACKET)), so it is sent in order and before media.
const ENTRIES_PER_PACKET: u64 = 48 << 10;
/// Packets with entries in flight to a member. Further ones wait for an answer.
const MAX_IN_FLIGHT: usize = 64;
/// Most bytes of entries that are applied in one step.
const MAX_APPLIED_BYTES: u64 = 4 << 20;

/// A member of a placement group.
pub struct RaftMember {
    config: Config,
    node: RawNode<LogStore>,
    state_machine: StateMachine,
    /// The state of a snapshot packet that was validated, and the snapshot's index.
    validated_snapshot: Option<(u64, StateMachine)>,
    timing: Timing,
    next_tick: Time,
    /// Elections that this member began since it started.
    campaigns: u64,
    /// The last term in which it was the leader.
    led_term: Option<u64>,
    /// The last term in which it withdrew from an election.
    withdrew_term: Option<u64>,
    pending: PendingRequests,
    writes: VecDeque<PendingWrite>,
    /// The number of the newest [`DiskWrite`].
    last_write: u64,
    /// A snapshot of the leader is installed but not yet on the disk.
    installing: bool,
    /// The index of the newest erasure, and when the entries up to it are removed from the disk.
    purge: Option<(u64, Time)>,
    /// The log is not compacted for an erasure before this time.
    next_purge: Time,
    membership: Membership,
    last_packets: BTreeMap<MemberId, LastPacket>,
    leader_info: Option<LeaderInfo>,
    halted: bool,
    outputs: VecDeque<Output>,
}

/// The newest packet of another member.
#[derive(Clone, Copy)]
struct LastPacket {
    /// The sender's clock, µs.
    sent: u64,
    received: Time,
}

impl RaftMember {
    /// A member that continues from its stored log.
    pub fn new(now: Time, config: Config, stored: StoredLog) -> Result<RaftMember, Error> {
        let (store, state_machine) = LogStore::restore(stored)?;
        let applied = store.snapshot_index();
        let raft = raft::Config {
            id: config.id.0,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: ENTRIES_PER_PACKET,
            max_inflight_msgs: MAX_IN_FLIGHT,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
            max_committed_size_per_ready: MAX_APPLIED_BYTES,
            ..raft::Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&raft, store, &logger).map_err(|_| Error::Unknown {
            what: "member",
            value: config.id.0,
        })?;
        let timing = Timing::default();
        let mut member = RaftMember {
            next_tick: now + timing.tick(),
            config,
            node,
            state_machine,
            validated_snapshot: None,
            timing,
            campaigns: 0,
            led_term: None,
            withdrew_term: None,
            pending: PendingRequests::default(),
            writes: VecDeque::new(),
            last_write: 0,
            installing: false,
            purge: None,
            next_purge: now,
            membership: Membership::default(),
            last_packets: BTreeMap::new(),
            leader_info: None,
            halted: false,
            outputs: VecDeque::new(),
        };
        if member.first_turn() == Some(0) {
            member.node.raft.election_elapsed = member.election_ticks() - FIRST_TICKS;
        }
        member.process_ready(now);
        Ok(member)
    }

    /// The state after the applied entries.
    pub fn state_machine(&self) -> &StateMachine {
        &self.state_machine
    }

    /// The leader that this member knows.
    pub fn leader_info(&self) -> LeaderInfo {
        let raft = &self.node.raft;
        LeaderInfo {
            leader: (raft.leader_id != 0).then_some(MemberId(raft.leader_id)),
            generation: Generation::new(self.config.era, raft.term),
        }
    }

    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether this member is the leader and has committed an entry of its own term. Only then does its state machine
    /// include everything that earlier leaders committed.
    pub fn is_ready_leader(&self) -> bool {
        self.is_leader() && self.node.raft.commit_to_current_term()
    }

    /// The voters and the learners that this member knows.
    pub fn members(&self) -> (Vec<MemberId>, Vec<MemberId>) {
        let conf = self.node.store().conf();
        let members = |ids: &[u64]| ids.iter().copied().map(MemberId).collect();
        (members(&conf.voters), members(&conf.learners))
    }

    /// All voters in ascending order. During a change of voters these are the old and the new ones.
    pub fn joint_voters(&self) -> Vec<MemberId> {
        let voters = self.node.store().conf().voters.iter();
        let ids = voters.chain(self.outgoing_voters());
        let voters: BTreeSet<MemberId> = ids.copied().map(MemberId).collect();
        voters.into_iter().collect()
    }

    /// Whether a change of voters is in progress, which needs majorities of the old and of the new ones.
    pub fn is_changing_voters(&self) -> bool {
        !self.outgoing_voters().is_empty()
    }

    /// The index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.node.raft.raft_log.applied
    }

    /// The current election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.timing.election()
    }

    /// The number of log entries in memory.
    pub fn log_len(&self) -> usize {
        self.node.store().len()
    }

    /// The next action for the driver.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call [`RaftMember::handle_timeout`].
    pub fn poll_timeout(&self) -> Time {
        self.next_tick
    }

    /// Advances Raft's clock by at most one tick. A process that was suspended does not catch up on the others, so
    /// that it reads the packets that wait before it requests votes.
    pub fn handle_timeout(&mut self, now: Time) {
        if now < self.next_tick || self.halted {
            return;
        }
        self.next_tick = now + self.timing.tick();
        let timeout = self.election_ticks();
        self.node.raft.set_randomized_election_timeout(timeout);
        if self.is_leader() {
            self.led_term = Some(self.node.raft.term);
        }
        self.node.tick();
        if !self.is_leader() && self.node.raft.election_elapsed == 0 {
            self.campaigns += 1;
            self.shorten_election_retry();
        }
        self.update_membership();
        self.process_ready(now);
    }

    /// Handles an event.
    pub fn handle(&mut self, now: Time, input: Input) {
        if self.halted {
            return;
        }
        match input {
            Input::Packet(packet) => self.receive(now, packet),
            Input::Written(number) => self.written(now, number),
            Input::Propose {
                token,
                command,
                wall_ms,
            } => self.propose(token, command, wall_ms),
            Input::Read { token } => self.read(token),
            Input::TransferLeadership => self.transfer_leadership(),
            Input::SetMembers(desired) => {
                self.membership.set_desired(desired);
                self.update_membership();
            }
        }
        self.process_ready(now);
        // Raft may have ignored the snapshot.
        self.validated_snapshot = None;
    }

    /// Ticks without a leader after which this member requests votes. The followers of one leader take turns, so that
    /// the first one has a majority before the next would begin; the order changes with the term. A member without a
    /// leader draws a timeout for each term and attempt.
    fn election_ticks(&self) -> usize {
        const LEAST: usize = ELECTION_TICKS + GRACE_TICKS;
        if let Some(turn) = self.first_turn() {
            return (LEAST + 1 + STAGGER_TICKS * turn).min(2 * ELECTION_TICKS - 1);
        }
        let (id, leader) = (self.config.id, MemberId(self.node.raft.leader_id));
        let mut followers = self.joint_voters();
        followers.retain(|voter| *voter != leader);
        let position = followers.iter().position(|voter| *voter == id);
        match position.filter(|_| self.node.raft.leader_id != 0) {
            Some(position) => {
                let turn = (position as u64 + self.node.raft.term) % followers.len() as u64;
                LEAST + STAGGER_TICKS * turn as usize
            }
            None => LEAST + self.draw() % (2 * ELECTION_TICKS - LEAST),
        }
    }

    /// This member's turn in the first election of a new group; the order differs between groups. Its members start together
    /// and have measured no round trip, so timeouts that they drew would often split the vote between distant ones.
    fn first_turn(&self) -> Option<usize> {
        if self.node.raft.term != stored_log::FIRST_TERM {
            return None;
        }
        let voters = self.joint_voters();
        let position = voters.iter().position(|voter| *voter == self.config.id)?;
        Some((position + self.config.group as usize % voters.len()) % voters.len())
    }

    /// Repeats a running election after [`RETRY_TICKS`] to twice as many ticks if it fails. A leader that has lost its
    /// majority asks as often as it sent heartbeats: pre-votes disturb nobody.
    fn shorten_election_retry(&mut self) {
        let wait = match self.led_term == Some(self.node.raft.term) {
            true => HEARTBEAT_TICKS,
            false => RETRY_TICKS + self.draw() % RETRY_TICKS,
        };
        self.node.raft.election_elapsed = self.election_ticks().saturating_sub(wait);
    }

    /// Two members whose pre-votes cross would grant them to each other, and then split the vote. So the lower ID withdraws.
    /// It does that once a term, because the other one may be unable to receive.
    fn withdraw_for(&mut self, rival: &eraftpb::Message) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::PreCandidate
            && rival.get_msg_type() == eraftpb::MessageType::MsgRequestPreVote
            && rival.from > raft.id
            && rival.term > raft.term
            && raft.raft_log.is_up_to_date(rival.index, rival.log_term)
            && self.withdrew_term.replace(raft.term) != Some(raft.term)
        {
            raft.become_follower(raft.term, raft::INVALID_ID);
            self.shorten_election_retry();
        }
    }

    fn draw(&self) -> usize {
        mix(self.config.seed ^ mix(self.node.raft.term) ^ self.campaigns) as usize
    }

    fn receive(&mut self, now: Time, packet: Packet) {
        let is_addressed = (packet.group, packet.era, packet.to)
            == (self.config.group, self.config.era, self.config.id);
        if !is_addressed || !self.validate(&packet) {
            return;
        }
        if let Some((sent, held)) = packet.echo
            && self.last_packets.contains_key(&packet.from)
        {
            self.timing.measure(now, packet.from, sent, held);
        }
        // Bounds the memory that a node can take with invented member ids.
        if self.last_packets.len() < MAX_MEMBERS || self.last_packets.contains_key(&packet.from) {
            let last = LastPacket {
                sent: packet.sent,
                received: now,
            };
            self.last_packets.insert(packet.from, last);
        }
        self.withdraw_for(&packet.message);
        // Fails if the sender is not a member (any more), or if the response is too late.
        let _ = self.node.step(packet.message);
    }

    fn send(&mut self, now: Time, messages: Vec<eraftpb::Message>) {
        for message in messages {
            let to = MemberId(message.to);
            let echo = self.last_packets.get(&to).map(|last| {
                let held = now.saturating_since(last.received);
                (last.sent, held.as_micros() as u64)
            });
            self.outputs.push_back(Output::Send(Packet {
                group: self.config.group,
                era: self.config.era,
                from: self.config.id,
                to,
                sent: now.as_micros(),
                echo,
                message,
            }));
        }
    }
}

/// The finaliser of SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number
/// generators", 2014).
fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
