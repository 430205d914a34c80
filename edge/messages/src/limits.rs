//! The limits of members and rooms.

use std::time::Duration;

use crate::{member, outbox, view};

/// Limits of an edge's members and their rooms. Exceeding one is answered with an error that names
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Members connected to this edge; one more is refused with 503 `too_many_members`.
    pub members: usize,
    /// Of each member.
    pub member: member::Limits,
    /// Of each room.
    pub view: view::Limits,
    /// Of each room.
    pub outbox: outbox::Limits,
    /// Messages a second that all members of a room at this edge may publish in the long run; more
    /// are answered `room_rate_limited`. Each of them goes to every member.
    pub room_rate: u32,
    /// The same at once.
    pub room_burst: u32,
    /// Whether rooms are told which members are here.
    pub presence: bool,
    /// How long members have to move to another edge before this one stops. Another second is added
    /// for each thousand members, so that the other edges are not overrun.
    pub goaway: Duration,
    /// How long a room is followed after its last member left, for members that reconnect.
    pub linger: Duration,
    /// A member that accepts no data for this long is disconnected.
    pub write: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            // limit: members | node: share | `too_many_members` (`limits.members`)
            members: 20_000,
            member: member::Limits::default(),
            view: view::Limits::default(),
            outbox: outbox::Limits::default(),
            // limit: messages per second of a room at an edge | room | `room_rate_limited` (`limits.room_rate`)
            room_rate: 1_000,
            // limit: burst of a room's messages at an edge | room | `room_rate_limited` (`limits.room_burst`)
            room_burst: 2_000,
            presence: true,
            goaway: Duration::from_secs(5),
            linger: Duration::from_secs(30),
            write: Duration::from_secs(20),
        }
    }
}
