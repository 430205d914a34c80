//! Drives the transfers of a group's rooms to other groups (docs/decisions/placement-groups.md). Pure.
//!
//! Every member has a [`TransferManager`]. It connects to the target group, sends closed rooms in parts, and proposes the
//! steps of the transfer to its own group's log.
//!
//! Contract: call `handle(now, state_machine, is_leader, input)`, then take outputs from `poll_output()` until it is
//! empty; send [`Input::Refresh`] at `poll_timeout()` and whenever the state machine's transfers or the leader changed.
//! All progress is in the state machine, so the next leader continues where this one stopped.

mod transfer;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use longspan_proto::{
    ids::{NodeId, RoomName},
    time::Time,
    wire::transfer::{LogId, PART, TransferRequest, TransferStatus, TransferTarget},
};

use self::transfer::{Connection, Direction, Phase, Transfer};
use super::state_machine::{Command, MAX_ROOM, RoomLocation, StateMachine};

/// The target group's leader has to be connected within this time, before the room is closed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A transfer is cancelled if the target group has not received all of a closed room within this time. Half of what an
/// edge lets its members wait (6 s), so that an election of the leader that cancels it fits in as well.
const CLOSED_TIMEOUT: Duration = Duration::from_secs(3);
/// A call without an answer for this long is ended, and the next member is called.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The first pause between two calls. Doubled each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause between two calls.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A proposal without effect is repeated after this time: it was lost with a leader, or a queue was full.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// A follower tells the target group that a room was released if nobody has done so for this long: the source group may
/// have no leader any more.
const FOLLOWER_DELAY: Duration = Duration::from_secs(3);
/// Parts without an answer (512 KB). Further ones wait.
const WINDOW: usize = 32;
/// The interval of [`Input::Refresh`] while there are transfers.
const TICK: Duration = Duration::from_millis(50);
/// Remembered reasons of cancelled transfers. The oldest are removed first.
const MAX_REASONS: usize = 64;

/// An event for the manager.
#[derive(Debug)]
pub enum Input {
    /// The transfers of this group's rooms that the controllers want, all of them.
    SetDesired(Vec<(RoomName, TransferTarget)>),
    /// The callee accepted the call: it leads the target group.
    Connected {
        /// The call.
        call: u64,
    },
    /// The answer to the oldest request that has none.
    Answered {
        /// The call.
        call: u64,
        /// The answer.
        status: TransferStatus,
    },
    /// The call failed or ended.
    Disconnected {
        /// The call.
        call: u64,
        /// The node of the target group's leader, if the callee named one.
        leader: Option<NodeId>,
        /// The reason.
        why: String,
    },
    /// Time has passed, or the state machine or the leader has changed.
    Refresh,
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output {
    /// Call a member of the target group.
    Connect {
        /// The id of the new call.
        call: u64,
        /// The room to transfer.
        room: RoomName,
        /// The target group.
        group: u64,
        /// The node of the member.
        node: NodeId,
    },
    /// Send a request.
    Send {
        /// The call.
        call: u64,
        /// The request.
        request: TransferRequest,
    },
    /// End the call. The driver reports nothing about it any more.
    Disconnect {
        /// The call.
        call: u64,
    },
    /// Propose this to the group's own log.
    Propose(Command),
}

/// How far a desired transfer is, according to the applied log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// It has not begun.
    Waiting,
    /// The room is closed.
    Closed,
    /// The target group has the room.
    Transferred,
    /// It was cancelled; the reason if this member knows it.
    Cancelled(String),
    /// Another transfer moved the room here before.
    TransferredElsewhere(TransferTarget),
}

/// The transfers from one group, as seen by one of its members.
#[derive(Debug)]
pub struct TransferManager {
    log: LogId,
    desired: BTreeMap<RoomName, TransferTarget>,
    /// By room and transfer id.
    transfers: BTreeMap<(RoomName, u64), Transfer>,
    reasons: VecDeque<(RoomName, u64, String)>,
    last_call: u64,
    last_refresh: Time,
    outputs: VecDeque<Output>,
}

impl TransferManager {
    /// A manager for a member of the group with this log.
    pub fn new(log: LogId) -> TransferManager {
        TransferManager {
            log,
            desired: BTreeMap::new(),
            transfers: BTreeMap::new(),
            reasons: VecDeque::new(),
            last_call: 0,
            last_refresh: Time::ZERO,
            outputs: VecDeque::new(),
        }
    }

    /// Handles an event. `is_leader`: this member leads, and its state machine has everything that earlier leaders
    /// committed.
    pub fn handle(
        &mut self,
        now: Time,
        state_machine: &StateMachine,
        is_leader: bool,
        input: Input,
    ) {
        match input {
            Input::SetDesired(desired) => self.desired = desired.into_iter().collect(),
            Input::Connected { call } => {
                if let Some(transfer) = self.transfer_of(call) {
                    transfer.connected(now);
                }
            }
            Input::Answered { call, status } => {
                if let Some(transfer) = self.transfer_of(call)
                    && let Some(connection) = &mut transfer.connection
                {
                    connection.answered(now, status);
                }
            }
            Input::Disconnected { call, leader, why } => {
                if let Some(transfer) = self.transfer_of(call) {
                    transfer.disconnected(now, leader, why);
                }
            }
            Input::Refresh => {}
        }
        self.last_refresh = now;
        self.update_transfers(now, state_machine, is_leader);
        let keys: Vec<(RoomName, u64)> = self.transfers.keys().cloned().collect();
        for key in keys {
            if let Some(mut transfer) = self.transfers.remove(&key) {
                self.advance(now, state_machine, is_leader, &key.0, &mut transfer);
                self.transfers.insert(key, transfer);
            }
        }
    }

    /// The next action for the driver.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to send the next [`Input::Refresh`].
    pub fn poll_timeout(&self) -> Option<Time> {
        (!self.transfers.is_empty()).then(|| self.last_refresh + TICK)
    }

    /// The stage of each desired transfer.
    pub fn stages(&self, state_machine: &StateMachine) -> Vec<(RoomName, u64, Stage)> {
        let stage = |(room, to): (&RoomName, &TransferTarget)| {
            let id = to.transfer_id;
            let stage = match state_machine.location(room) {
                RoomLocation::Transferred(target) if target.transfer_id == id => Stage::Transferred,
                RoomLocation::Transferred(target) => Stage::TransferredElsewhere(target.clone()),
                RoomLocation::Closed(_) => Stage::Closed,
                _ if state_machine.transfer_id(room) >= id => {
                    Stage::Cancelled(self.reason(room, id))
                }
                _ => Stage::Waiting,
            };
            (room.clone(), id, stage)
        };
        self.desired.iter().map(stage).collect()
    }

    fn reason(&self, room: &RoomName, transfer_id: u64) -> String {
        let mut reasons = self.reasons.iter().rev();
        let found = reasons.find(|(name, id, _)| name == room && *id == transfer_id);
        found.map_or_else(String::new, |(_, _, why)| why.clone())
    }

    fn transfer_of(&mut self, call: u64) -> Option<&mut Transfer> {
        self.transfers.values_mut().find(|transfer| {
            let connection = transfer.connection.as_ref();
            connection.is_some_and(|connection| connection.call == call)
        })
    }

    /// Derives the transfers and their phases from the state machine and the desired transfers.
    fn update_transfers(&mut self, now: Time, state_machine: &StateMachine, is_leader: bool) {
        let mut phases: BTreeMap<(RoomName, u64), (Phase, &TransferTarget)> = BTreeMap::new();
        for (room, to, released) in state_machine.unconfirmed_transfers() {
            let phase = if released { Phase::Open } else { Phase::Drop };
            if is_leader || released {
                phases.insert((room.clone(), to.transfer_id), (phase, to));
            }
        }
        if is_leader {
            for (room, to) in state_machine.closed_rooms() {
                phases.insert((room.clone(), to.transfer_id), (Phase::Copy, to));
            }
            for (room, to) in &self.desired {
                // An incoming room is transferred on once it is served here.
                let is_here = matches!(
                    state_machine.location(room),
                    RoomLocation::Served | RoomLocation::Unknown
                );
                if is_here && state_machine.transfer_id(room) < to.transfer_id {
                    phases.insert((room.clone(), to.transfer_id), (Phase::Connect, to));
                }
            }
        }
        let outputs = &mut self.outputs;
        self.transfers.retain(|key, transfer| {
            let kept = phases.contains_key(key);
            if !kept && let Some(connection) = &transfer.connection {
                let call = connection.call;
                outputs.push_back(Output::Disconnect { call });
            }
            kept
        });
        for (key, (phase, to)) in phases {
            let transfer = self
                .transfers
                .entry(key)
                .or_insert_with(|| Transfer::new(now, phase, to));
            transfer.set_phase(now, phase);
        }
    }

    /// Takes the next step of a transfer.
    fn advance(
        &mut self,
        now: Time,
        state_machine: &StateMachine,
        is_leader: bool,
        room: &RoomName,
        transfer: &mut Transfer,
    ) {
        let elapsed = now.saturating_since(transfer.phase_since);
        if !is_leader && elapsed < FOLLOWER_DELAY {
            return;
        }
        if transfer.is_timed_out(now) {
            if let Some(connection) = &transfer.connection {
                let call = connection.call;
                self.outputs.push_back(Output::Disconnect { call });
            }
            transfer.disconnected(now, None, "it is not responding".to_owned());
        }
        let (name, transfer_id) = (room.clone(), transfer.to.transfer_id);
        match transfer.phase {
            Phase::Connect if elapsed >= CONNECT_TIMEOUT => {
                let why = match transfer.is_connected() {
                    true => "this group has reached its limit of concurrent room moves".to_owned(),
                    false => {
                        let (group, why) = (transfer.to.group, &transfer.last_error);
                        format!("group {group} is unreachable: {why}")
                    }
                };
                self.cancel(now, room, transfer, why);
            }
            Phase::Connect if transfer.is_connected() => {
                let (to, log) = (transfer.to.clone(), self.log);
                let close = Command::Close {
                    room: name,
                    to,
                    log,
                };
                self.propose(now, transfer, Direction::Forward, close);
            }
            Phase::Copy if elapsed >= CLOSED_TIMEOUT => {
                let why = format!(
                    "timed out after {CLOSED_TIMEOUT:?}: {}",
                    transfer.last_error
                );
                self.cancel(now, room, transfer, why);
            }
            Phase::Copy => self.copy(now, state_machine, room, transfer),
            Phase::Open if transfer.status() == Some(&TransferStatus::Open) => {
                if is_leader {
                    let confirm = Command::Confirm {
                        room: name,
                        transfer_id,
                    };
                    self.propose(now, transfer, Direction::Forward, confirm);
                }
                return;
            }
            Phase::Drop if transfer.status().is_some() => {
                let confirm = Command::Confirm {
                    room: name,
                    transfer_id,
                };
                self.propose(now, transfer, Direction::Forward, confirm);
                return;
            }
            Phase::Open => self.request(now, transfer, TransferRequest::Open { transfer_id }),
            Phase::Drop => self.request(now, transfer, TransferRequest::Drop { transfer_id }),
            Phase::Connect => {}
        }
        self.connect(now, room, transfer);
    }

    /// Sends the parts of a closed room that the target group does not have.
    fn copy(
        &mut self,
        now: Time,
        state_machine: &StateMachine,
        room: &RoomName,
        transfer: &mut Transfer,
    ) {
        let (transfer_id, group) = (transfer.to.transfer_id, transfer.to.group);
        match transfer.status() {
            Some(TransferStatus::Complete) => {
                let room = room.clone();
                let release = Command::Release { room, transfer_id };
                return self.propose(now, transfer, Direction::Forward, release);
            }
            Some(TransferStatus::Refused(why)) => {
                let why = format!("group {group} rejected the room: {why}");
                return self.cancel(now, room, transfer, why);
            }
            Some(TransferStatus::Open) => {
                let why = format!("group {group} has seen a later move");
                return self.cancel(now, room, transfer, why);
            }
            _ => {}
        }
        if transfer.parts.is_empty() {
            let Some(mut rest) = state_machine.export(room) else {
                return;
            };
            if rest.len() > MAX_ROOM {
                let why = format!("the room has {} bytes; the limit is {MAX_ROOM}", rest.len());
                return self.cancel(now, room, transfer, why);
            }
            while !rest.is_empty() {
                transfer.parts.push(rest.split_to(rest.len().min(PART)));
            }
        }
        let connection = transfer.connection.as_mut();
        let Some(connection) =
            connection.filter(|connection| connection.accepted && !connection.resynchronizing)
        else {
            return;
        };
        let count = transfer.parts.len() as u64;
        while connection.unanswered.len() < WINDOW
            && connection.next_part < count
            && now >= transfer.not_before
        {
            let index = connection.next_part;
            let request = TransferRequest::Part {
                transfer_id,
                index,
                last: index + 1 == count,
                bytes: transfer.parts[index as usize].clone(),
            };
            connection.next_part += 1;
            connection.sent(now, Some(index));
            let call = connection.call;
            self.outputs.push_back(Output::Send { call, request });
        }
    }

    /// Sends a request, and repeats it after [`LONGEST_PAUSE`] if the answer does not end the phase.
    fn request(&mut self, now: Time, transfer: &mut Transfer, request: TransferRequest) {
        let connection = transfer.connection.as_mut();
        let Some(connection) = connection.filter(|connection| connection.accepted) else {
            return;
        };
        if connection.unanswered.contains(&None) || now < transfer.not_before {
            return;
        }
        transfer.not_before = now + LONGEST_PAUSE;
        connection.sent(now, None);
        let call = connection.call;
        self.outputs.push_back(Output::Send { call, request });
    }

    /// Calls the next member of the target group if there is no call.
    fn connect(&mut self, now: Time, room: &RoomName, transfer: &mut Transfer) {
        if transfer.connection.is_some() || now < transfer.not_before {
            return;
        }
        let Some(node) = transfer.next_node() else {
            return;
        };
        self.last_call += 1;
        transfer.connection = Some(Connection::new(now, self.last_call));
        self.outputs.push_back(Output::Connect {
            call: self.last_call,
            room: room.clone(),
            group: transfer.to.group,
            node,
        });
    }

    fn cancel(&mut self, now: Time, room: &RoomName, transfer: &mut Transfer, why: String) {
        let (room, transfer_id) = (room.clone(), transfer.to.transfer_id);
        if self.reason(&room, transfer_id).is_empty() {
            self.reasons.push_back((room.clone(), transfer_id, why));
            if self.reasons.len() > MAX_REASONS {
                self.reasons.pop_front();
            }
        }
        let reopen = Command::Reopen { room, transfer_id };
        self.propose(now, transfer, Direction::Back, reopen);
    }

    /// Proposes a step unless the same one was proposed within [`PROPOSAL_TIMEOUT`]. If both directions were proposed, the
    /// log decides which comes first.
    fn propose(
        &mut self,
        now: Time,
        transfer: &mut Transfer,
        direction: Direction,
        command: Command,
    ) {
        let is_recent = |at: Time| now.saturating_since(at) < PROPOSAL_TIMEOUT;
        match transfer.proposed {
            Some((proposed, at)) if proposed == direction && is_recent(at) => return,
            // A cancelled transfer does not continue.
            Some((Direction::Back, _)) if direction == Direction::Forward => return,
            _ => {}
        }
        transfer.proposed = Some((direction, now));
        self.outputs.push_back(Output::Propose(command));
    }
}

/// The command with which the target group's log handles a request.
pub fn command(room: RoomName, request: TransferRequest) -> Command {
    match request {
        TransferRequest::Part {
            transfer_id,
            index,
            last,
            bytes,
        } => Command::Part {
            room,
            transfer_id,
            index,
            last,
            bytes,
        },
        TransferRequest::Open { transfer_id } => Command::Open { room, transfer_id },
        TransferRequest::Drop { transfer_id } => Command::Drop { room, transfer_id },
    }
}
