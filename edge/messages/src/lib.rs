//! The room's messages at the edge: a WebSocket for each member, `GET /rooms/ROOM/messages`
//! (docs/developer/messages.md).
//!
//! Pure: [`wire`] (the protocol with members, in JSON and CBOR), [`member`] (the protocol state of
//! one member), [`permissions`] (what it may publish), `recipient` (what it may receive),
//! [`classroom`] (groups and polls),
//! [`view`] (state and recent messages of a room), [`outbox`] (requests that the
//! leader of the room's log has not answered), [`leader_discovery`] (which relay of a placement
//! group to try next), [`presence`] (which members are here, and when to report them),
//! [`batching`] (when new messages are written to the members), [`goaway`] (the notice to members
//! of an edge that drains or stops).
//! Around them `hub` connects a room to the leader of its log, and `socket` a member to its room.
//! `member_writer` lets both write to the same connection. `events` reports joins, leaves and streams to
//! that leader.

pub mod batching;
pub mod classroom;
mod context;
mod events;
mod follower;
pub mod goaway;
mod hub;
mod leader;
pub mod leader_discovery;
mod limits;
pub mod member;
mod member_writer;
mod messages;
pub mod outbox;
pub mod permissions;
mod poster;
pub mod presence;
mod rate;
mod recipient;
mod reorder;
pub mod shared_socket;
mod socket;
pub mod view;
pub mod wire;

#[cfg(test)]
mod tests;

pub use follower::{Followed, Follower, Snapshot};
pub use limits::Limits;
pub use messages::{JoinRefused, Messages, WEBSOCKET};
pub use poster::Poster;
