use std::time::Duration;

/// How a command is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    /// All keys share the limits of the room and the member.
    Basic,
    /// Strokes and the controls of a class have budgets, and an erasure covers all mentions of a member.
    Classroom,
}

/// Limits of a placement group. They are part of its replicated state, so they are fixed when the group is created.
/// A refusal names the limit that was reached.
///
/// The codec bounds a single message (body 16 KB, key 128 bytes, topic 64, member 256). The largest room takes
/// 4 × `state_bytes` (with strokes and reserves) + `history_bytes` + `sessions` × 6 KB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Rooms. Further ones are refused.
    pub rooms: usize,
    /// Sessions of a room. Further ones are refused.
    pub sessions: usize,
    /// Keys of a room's state. Further ones are refused.
    pub keys: usize,
    /// Keys of a room that one member wrote last. Further ones of that member are refused, so that nobody takes all keys.
    pub member_keys: usize,
    /// Bytes of these keys.
    pub member_bytes: usize,
    /// Bytes of a room's state: keys, topics, members and bodies.
    pub state_bytes: usize,
    /// Retained messages of a room. The oldest are removed first.
    pub history_messages: usize,
    /// Their bytes.
    pub history_bytes: usize,
    /// Their age, by the log's time.
    pub history_age: Duration,
    /// Remembered acknowledgements of a session, to answer duplicates. Edges allow a member fewer unanswered messages.
    pub acks: usize,
    /// A session expires this long after its last use.
    pub session_idle: Duration,
    /// Remembered ids of expired sessions of a room, 16 bytes each, to refuse late duplicates. The oldest are removed
    /// first.
    pub ended_sessions: usize,
    /// An unused room is removed this long after its last use.
    pub room_idle: Duration,
    /// Unused, but part of the stored format.
    pub forgotten_rooms: usize,
    /// Bytes that all rooms of a group take together, which also bounds its snapshots. When they are reached, retained
    /// messages are removed, and then only deletions are accepted.
    pub log_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            // limit: rooms per group | group: share | Messages in a further room get `too_many_rooms`
            rooms: 4_096,
            // limit: sessions of a room | room | `room_full`
            sessions: 20_000,
            // limit: keys of a room's state | room | `room_full`
            keys: 10_000,
            // limit: keys last written by one member | room | `member_full`
            member_keys: 2_000,
            // limit: bytes of state last written by one member | room | `member_full`
            member_bytes: 1 << 20,
            // limit: bytes of a room's state | room | `room_full`
            state_bytes: 4 << 20,
            // limit: retained messages | room | The oldest are removed
            history_messages: 1_024,
            // limit: bytes of retained messages | room | The oldest are removed
            history_bytes: 2 << 20,
            history_age: Duration::from_secs(24 * 3_600),
            // limit: remembered acknowledgements | connection | An older duplicate gets `n_went_back`
            acks: 256,
            session_idle: Duration::from_secs(600),
            // limit: remembered expired sessions | room | The oldest are forgotten
            ended_sessions: 65_536,
            room_idle: Duration::from_secs(3_600),
            forgotten_rooms: 65_536,
            // limit: bytes per group | group: share | The largest tenant's retained messages are removed. If its state alone fills its share, it gets `room_full`
            log_bytes: 256 << 20,
        }
    }
}
