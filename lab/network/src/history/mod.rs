//! Checks a recorded history of a room's members against the invariants of a room log, without I/O.
//!
//! The driver of the members, such as a simulation or a bench, records all events in order and with
//! one clock. [`judge`] checks them at the end, and reports each broken [`Invariant`] with the
//! events that show it.
//!
//! A history has one room with one log, from its first message. Sequence numbers that no member saw
//! break no invariant; the room's state there is taken from the next one that a member received.

mod fold;
mod judge;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt, sync::Arc};

use longspan_proto::{ids::SessionId, time::Time};

pub use judge::judge;

/// Most violations that are reported with their events; the rest is only counted.
pub const MAX_KEPT: usize = 64;

/// Identifies a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    /// The publisher's session.
    pub session: SessionId,
    /// Its number in the session.
    pub n: u64,
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let session = u128::from_be_bytes(self.session.0);
        write!(f, "{session:032x}/{}", self.n)
    }
}

/// The effect of a message on the room's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The key.
    pub key: Arc<str>,
    /// Write only if the key has this revision; 0 if the key must not exist.
    pub expected: Option<u64>,
    /// The message deletes the key.
    pub deletes: bool,
}

/// The state by key: the revision, which is the sequence number of the message that wrote it, and
/// that message.
pub type State = BTreeMap<Arc<str>, (u64, MessageId)>;

/// An event at a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Its time.
    pub at: Time,
    /// The member, by a number that the driver assigns.
    pub member: u32,
    /// What happened.
    pub what: EventKind,
}

/// The kind of an [`Event`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// The member publishes a message. Resending it is not recorded.
    Published {
        /// The message.
        mark: MessageId,
        /// Set for a `state` message.
        write: Option<Write>,
    },
    /// The member's message was acknowledged.
    Acked {
        /// The message.
        mark: MessageId,
        /// Its sequence number.
        seq: u64,
    },
    /// The member's message was refused for good.
    Refused {
        /// The message.
        mark: MessageId,
    },
    /// The member receives a message of the log.
    Received {
        /// Its sequence number.
        seq: u64,
        /// The message.
        mark: MessageId,
    },
    /// The member reconnects without a new state: it has received everything up to `seq`.
    Resumed {
        /// The sequence number.
        seq: u64,
    },
    /// The member learns that messages are no longer available.
    Gap {
        /// The first.
        from: u64,
        /// The last.
        to: u64,
    },
    /// The member learns that its edge has received less than the member. The edge's state follows.
    EdgeBehind,
    /// The member receives the whole state. Messages after `seq` follow.
    StateReceived {
        /// When its connection began. The state must include all messages that were acknowledged to
        /// it before.
        asked: Time,
        /// The last message that the state includes.
        seq: u64,
        /// The state.
        state: State,
    },
    /// The member reads the state from the leader.
    StateRead {
        /// When it sent the request. The state must include all messages that were acknowledged to
        /// anybody before.
        asked: Time,
        /// The last message that the state includes.
        seq: u64,
        /// The state.
        state: State,
    },
    /// The member loses its memory and starts again as a new one.
    Left,
    /// The member was connected until the end, with enough time to receive everything.
    Stayed,
}

/// The invariants of a room log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// Received messages were published before.
    Said,
    /// A sequence number belongs to the same message for all members.
    OneOrder,
    /// A message has one sequence number.
    Once,
    /// An acknowledged message has the sequence number in its acknowledgement.
    AcksAreTrue,
    /// A refused message is not in the log.
    RefusalsAreTrue,
    /// A message that is published after the acknowledgement of another one has a higher sequence
    /// number.
    RealTime,
    /// The messages of a session are ordered by their numbers.
    PublishersOrder,
    /// No message is skipped except in an announced gap.
    NothingSkipped,
    /// No message is delivered twice.
    NothingRepeated,
    /// A member that stays until the end receives all acknowledged messages.
    AllGiven,
    /// A compare-and-set only succeeds on the expected revision.
    CompareAndSet,
    /// A state results from the log up to its sequence number.
    StateOfTheLog,
    /// A state includes what was acknowledged to its reader before the request.
    ReadYourWrites,
    /// A state from the leader includes what was acknowledged to anybody before the request.
    FreshReads,
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The invariant.
    pub law: Invariant,
    /// A description.
    pub why: String,
    /// The events that show it, in order.
    pub events: Vec<Event>,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.law, self.why)?;
        for event in &self.events {
            write!(f, "\n  {event}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Event { at, member, what } = self;
        write!(f, "{at:?} member {member}: {what:?}")
    }
}

/// The result for a history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Messages published.
    pub said: u64,
    /// Messages acknowledged.
    pub acked: u64,
    /// Messages refused.
    pub refused: u64,
    /// Messages without an answer.
    pub unanswered: u64,
    /// Messages delivered to members.
    pub given: u64,
    /// Gaps announced to members.
    pub gaps: u64,
    /// How often a member had received more than its edge.
    pub behind: u64,
    /// States that were compared with the log.
    pub states: u64,
    /// Sequence numbers that no member saw.
    pub unseen: u64,
    /// The number of violations of each invariant.
    pub count: BTreeMap<Invariant, u64>,
    /// The first [`MAX_KEPT`] violations.
    pub broken: Vec<Broken>,
}

impl Verdict {
    /// Whether there are no violations.
    pub fn is_sound(&self) -> bool {
        self.count.is_empty()
    }

    /// Acknowledged messages that a member should have received and did not.
    pub fn lost(&self) -> u64 {
        self.sum(&[
            Invariant::AcksAreTrue,
            Invariant::NothingSkipped,
            Invariant::AllGiven,
        ])
    }

    /// Messages that were stored or delivered twice.
    pub fn repeated(&self) -> u64 {
        self.sum(&[Invariant::Once, Invariant::NothingRepeated])
    }

    /// Messages out of order.
    pub fn reordered(&self) -> u64 {
        self.sum(&[
            Invariant::OneOrder,
            Invariant::RealTime,
            Invariant::PublishersOrder,
        ])
    }

    fn sum(&self, laws: &[Invariant]) -> u64 {
        laws.iter().filter_map(|law| self.count.get(law)).sum()
    }
}
