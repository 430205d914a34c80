use longspan_proto::{ids::SessionId, wire::room::Answer};

/// Why a message or another command was refused. A refused command changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Numbers before this one are missing.
    #[error("n jumps to {n}; expected {expected}")]
    Jumped {
        /// The message's number.
        n: u64,
        /// The next number of the session.
        expected: u64,
    },
    /// The number is not above the highest one held, and its answer is no longer remembered.
    #[error("n goes back to {n}; the highest accepted is {held}")]
    WentBack {
        /// The message's number.
        n: u64,
        /// The highest number held.
        held: u64,
    },
    /// The number belongs to another message.
    #[error("n {n} was already used for a different message, acked as seq {seq}")]
    Reused {
        /// The number.
        n: u64,
        /// The sequence number of that message.
        seq: u64,
    },
    /// The session expired.
    #[error("the session has expired; start a new one with n 1")]
    SessionExpired,
    /// A part of the message is too long.
    #[error("{what} has {len} bytes; the limit is {limit}")]
    TooLong {
        /// The field.
        what: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// Key, expected revision and class do not fit together.
    #[error("{0}")]
    WrongClass(&'static str),
    /// The key does not have the expected revision.
    #[error("{key:?} is at revision {held}, not {expected} (0 means that the key does not exist)")]
    Conflict {
        /// The key.
        key: String,
        /// Its revision; 0 if it does not exist.
        held: u64,
        /// The expected revision.
        expected: u64,
    },
    /// A limit of the room is reached.
    #[error("the room has reached its limit of {limit} {what}")]
    Full {
        /// What the limit counts.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// A limit of the member is reached.
    #[error("{member:?} has reached the limit of {limit} {what} per member")]
    MemberFull {
        /// The member.
        member: String,
        /// What the limit counts.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// A room cannot be transferred to this group.
    #[error("{0}")]
    NotMoved(String),
    /// The group has no space for another room.
    #[error("this node has reached its limit of {limit} rooms")]
    TooManyRooms {
        /// The limit.
        limit: usize,
    },
}

impl Refusal {
    /// The answer for the publisher of message `n`; 0 for other requests.
    pub fn answer(&self, session: SessionId, n: u64) -> Answer {
        Answer::Refused {
            session,
            n,
            slug: self.slug().to_owned(),
            limit: self.limit(),
            message: self.to_string(),
        }
    }

    /// The reason for programs and metrics.
    pub fn slug(&self) -> &'static str {
        match self {
            Refusal::Jumped { .. } => "n_jumped",
            Refusal::WentBack { .. } => "n_went_back",
            Refusal::Reused { .. } => "n_reused",
            Refusal::SessionExpired => "session_expired",
            Refusal::TooLong { .. } => "too_long",
            Refusal::WrongClass(_) => "wrong_class",
            Refusal::Conflict { .. } => "conflict",
            Refusal::Full { .. } => "room_full",
            Refusal::MemberFull { .. } => "member_full",
            Refusal::NotMoved(_) => "not_moved",
            Refusal::TooManyRooms { .. } => "too_many_rooms",
        }
    }

    /// The limit that was reached. For a number out of order this is the expected or highest number, for a conflict the
    /// revision of the key.
    pub fn limit(&self) -> Option<u64> {
        match self {
            Refusal::Jumped { expected, .. } => Some(*expected),
            Refusal::WentBack { held, .. } => Some(*held),
            Refusal::Conflict { held, .. } => Some(*held),
            Refusal::TooLong { limit, .. }
            | Refusal::Full { limit, .. }
            | Refusal::MemberFull { limit, .. }
            | Refusal::TooManyRooms { limit } => Some(*limit as u64),
            _ => None,
        }
    }
}
