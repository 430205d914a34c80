//! What `users`, `moderation` and `attendance` keep.

use std::collections::{BTreeMap, BTreeSet};

use longspan_access::{auth::Access, control::Marks};
use longspan_autonomy::rooms::RoomWatch;
use longspan_platform::classes::class::{End, Visitor};
use longspan_proto::{
    control::StoredEvents,
    ids::{RoomName, SessionId},
    time::Time,
};
use longspan_roomlog::journal::{Journal, Queue};

/// What users have done, and what the backbone has made of it.
#[derive(Default)]
pub(crate) struct Records {
    pub users: Vec<User>,
    /// The moderations that have no answer yet, by number.
    pub requests: BTreeMap<u64, Moderation>,
    /// The bans that have succeeded.
    pub bans: Vec<Ban>,
    /// When an operator last created each room, and when anybody last asked to end it.
    pub created: BTreeMap<RoomName, Time>,
    pub ended: BTreeMap<RoomName, Time>,
    /// The edges' unreported events, by the number of their file.
    pub outboxes: BTreeMap<u64, Outbox>,
    /// Those files, each with its edge.
    pub files: BTreeMap<u64, (usize, StoredEvents)>,
    pub journals: BTreeMap<RoomName, HostedJournal>,
    /// The classes that have ended, by their room and start.
    pub classes: BTreeMap<(RoomName, u64), (End, Vec<Visitor>)>,
}

/// A teacher or a student, who keeps trying to be in a room at one edge.
pub(crate) struct User {
    pub edge: usize,
    /// The stream that she publishes or watches.
    pub stream: usize,
    pub identity: String,
    pub is_teacher: bool,
    pub is_wanted: bool,
    pub next_attempt: Time,
    /// Held while she waits for the room's settings, or has a session.
    pub watch: Option<RoomWatch>,
    pub session: Option<Session>,
    pub visits: Vec<Visit>,
}

pub(crate) struct Session {
    pub access: Access,
    pub marks: Marks,
    /// The number of her publisher or viewer.
    pub client: usize,
}

/// One session as its user knows it. Times are Unix ms without any skew.
#[derive(Debug, Default)]
pub(crate) struct Visit {
    pub joined_ms: u64,
    pub left_ms: Option<u64>,
    /// Since when its edge is paused, or was when it ended.
    pub paused_ms: Option<u64>,
    /// It has ended with its edge's process.
    pub has_crashed: bool,
    /// When she got a frame, and from which edge.
    pub frames: Vec<(u64, usize)>,
}

pub(crate) struct Moderation {
    pub room: RoomName,
    /// Whom it bans; none: it ends the room.
    pub banned: Option<String>,
    /// The teacher's edge, and the ID of her action; none: it is an operator's.
    pub teacher: Option<(usize, String)>,
    /// Until when that edge waits for a controller; none: it asks other edges itself.
    pub recorded_by: Option<Time>,
    /// The controller that asks the room's edges.
    pub confirmation: Option<(usize, Round)>,
    /// The same if the teacher's edge does.
    pub survey: Option<Round>,
}

/// Questions to several edges.
pub(crate) struct Round {
    pub waiting: BTreeSet<usize>,
    pub unreached: BTreeSet<usize>,
    pub deadline: Time,
    /// Relays are asked as soon as they were sent so many changes of their snapshots.
    pub snapshot: Option<u64>,
    pub confirmed: BTreeSet<usize>,
}

#[derive(Debug)]
pub(crate) struct Ban {
    pub room: RoomName,
    pub identity: String,
    pub answered: Time,
    pub unreached: BTreeSet<usize>,
}

/// One edge's events of one room.
pub(crate) struct Outbox {
    pub edge: usize,
    pub queue: Queue,
    pub watch: RoomWatch,
    /// It is from an earlier process, and gets no new events.
    pub is_restored: bool,
    pub next_request: Time,
}

/// A journal, and what its group's leader knows of the edges.
pub(crate) struct HostedJournal {
    pub journal: Journal,
    pub leader: Option<usize>,
    pub heard: BTreeMap<SessionId, (Time, bool)>,
    pub edges: BTreeMap<SessionId, usize>,
    /// The edges that it has taken for lost, each with the time in Unix ms.
    pub lost: Vec<(usize, u64)>,
}
