//! One transfer: its phase, and the call to the target group.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use longspan_proto::{
    ids::NodeId,
    time::Time,
    wire::transfer::{TransferStatus, TransferTarget},
};

use super::{ANSWER_TIMEOUT, FIRST_PAUSE, LONGEST_PAUSE};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Connect to the target group, then close the room.
    Connect,
    /// Send the closed room.
    Copy,
    /// Tell the target group to serve the room.
    Open,
    /// Tell the target group to drop the parts of a cancelled transfer.
    Drop,
}

#[derive(Debug)]
pub(super) struct Transfer {
    pub to: TransferTarget,
    pub phase: Phase,
    pub phase_since: Time,
    /// The encoded room, once it is closed.
    pub parts: Vec<Bytes>,
    pub connection: Option<Connection>,
    /// The position in `to.nodes` of the node that is called next, unless a leader was named.
    next: usize,
    /// The leader that the last callee named.
    leader: Option<NodeId>,
    /// Whether the last callee was itself named as the leader.
    was_named: bool,
    pause: Duration,
    /// No call or request before this time.
    pub not_before: Time,
    /// The last proposal in this phase.
    pub proposed: Option<(Direction, Time)>,
    pub last_error: String,
}

/// Whether a proposal continues or cancels the transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Back,
}

/// A call to a member of the target group.
#[derive(Debug)]
pub(super) struct Connection {
    pub call: u64,
    /// The callee is the leader.
    pub accepted: bool,
    /// The time of the last answer, or of the first request after it.
    active_at: Time,
    /// The next part to send.
    pub next_part: u64,
    /// Requests without an answer, in order: the index of a part, or `None`.
    pub unanswered: VecDeque<Option<u64>>,
    /// A part was not accepted. No more are sent until all requests are answered; then sending continues from what the
    /// target group has.
    pub resynchronizing: bool,
    status: Option<TransferStatus>,
}

impl Transfer {
    pub fn new(now: Time, phase: Phase, to: &TransferTarget) -> Transfer {
        Transfer {
            to: to.clone(),
            phase,
            phase_since: now,
            parts: Vec::new(),
            connection: None,
            next: 0,
            leader: None,
            was_named: false,
            pause: FIRST_PAUSE,
            not_before: now,
            proposed: None,
            last_error: "no member has been contacted yet".into(),
        }
    }

    /// Enters a phase. The call continues.
    pub fn set_phase(&mut self, now: Time, phase: Phase) {
        if self.phase == phase {
            return;
        }
        (self.phase, self.phase_since, self.not_before) = (phase, now, now);
        self.proposed = None;
        self.parts.clear();
        if let Some(connection) = &mut self.connection {
            connection.status = None;
        }
    }

    pub fn is_connected(&self) -> bool {
        let connection = self.connection.as_ref();
        connection.is_some_and(|connection| connection.accepted)
    }

    /// Whether the callee owes an answer for too long.
    pub fn is_timed_out(&self, now: Time) -> bool {
        self.connection.as_ref().is_some_and(|connection| {
            let is_waiting = !connection.accepted || !connection.unanswered.is_empty();
            is_waiting && now.saturating_since(connection.active_at) >= ANSWER_TIMEOUT
        })
    }

    /// The newest answer, once all requests are answered.
    pub fn status(&self) -> Option<&TransferStatus> {
        let connection = self.connection.as_ref()?;
        let status = connection.status.as_ref();
        status.filter(|_| connection.unanswered.is_empty())
    }

    pub fn connected(&mut self, now: Time) {
        if let Some(connection) = &mut self.connection {
            (connection.accepted, connection.active_at) = (true, now);
            self.pause = FIRST_PAUSE;
        }
    }

    pub fn disconnected(&mut self, now: Time, leader: Option<NodeId>, why: String) {
        self.connection = None;
        self.last_error = why;
        // No pause before the call to a named leader, unless two members name each other.
        let at_once = leader.is_some() && !self.was_named;
        self.leader = leader;
        self.not_before = now;
        if !at_once {
            self.not_before = now + self.pause;
            self.pause = (self.pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// The node to call next: the named leader, or else the target group's members in turn.
    pub fn next_node(&mut self) -> Option<NodeId> {
        self.was_named = self.leader.is_some();
        if let Some(leader) = self.leader.take() {
            return Some(leader);
        }
        let nodes = &self.to.nodes;
        let node = nodes.get(self.next % nodes.len().max(1))?;
        self.next += 1;
        Some(node.clone())
    }
}

impl Connection {
    pub fn new(now: Time, call: u64) -> Connection {
        Connection {
            call,
            accepted: false,
            active_at: now,
            next_part: 0,
            unanswered: VecDeque::new(),
            resynchronizing: false,
            status: None,
        }
    }

    /// A request was sent: a part, or another one.
    pub fn sent(&mut self, now: Time, part: Option<u64>) {
        if self.unanswered.is_empty() {
            self.active_at = now;
        }
        self.unanswered.push_back(part);
    }

    pub fn answered(&mut self, now: Time, status: TransferStatus) {
        self.active_at = now;
        let request = self.unanswered.pop_front();
        if let (Some(Some(index)), TransferStatus::Parts(parts)) = (request, &status) {
            self.resynchronizing |= *parts <= index;
            self.next_part = self.next_part.max(*parts);
            if self.resynchronizing && self.unanswered.is_empty() {
                self.resynchronizing = false;
                self.next_part = *parts;
            }
        }
        // The answers after a refusal do not matter.
        if !matches!(self.status, Some(TransferStatus::Refused(_))) {
            self.status = Some(status);
        }
    }
}
