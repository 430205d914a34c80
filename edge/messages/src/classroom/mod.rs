//! What edges read of the classroom's schema (docs/developer/classroom.md), for live members and for replays. Pure.
//!
//! Members may write any body, so one that does not match the schema counts as absent.

mod poll;
mod privacy;

pub use longspan_roomlog::member_of;
pub use poll::{POLL, Poll, TOTALS, Tally, VOTES, Vote};
pub use privacy::{Privacy, PrivateVote, group_in};

/// The key that lists the breakout groups.
pub const GROUPS: &str = "breakout/open";
/// Followed by a member: the key that assigns it to a group.
pub const SEATS: &str = "breakout/to/";
/// Followed by a member: the key of its place on the stage.
pub const STAGE: &str = "stage/";
/// The key of the rule that mutes all.
pub const MUTE: &str = "room/mute";
/// The key of the board's current page.
pub const PAGE: &str = "board/page";
/// The topic whose key `longspan.status/MEMBER` holds what that member reports about itself.
pub const STATUS: &str = "longspan.status";
