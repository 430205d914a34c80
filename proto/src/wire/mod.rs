//! The binary format between nodes. `proto/WIRE.md` is its specification; each module names its
//! section.
//!
//! Decoding never panics and never allocates more than the input's own length.

pub mod call;
mod codec;
pub mod codes;
mod control;
pub mod datagram;
pub mod envelope;
pub mod fragment;
mod frame;

pub mod probe;
pub mod room;
pub mod roster;
pub mod ticket;
pub mod transfer;
pub mod tunnel;

pub use codec::{Error, MAX_VARINT, Reader, Writer, peek_varint, unzigzag, zigzag};
pub use control::{
    Budget, End, EndReason, FEATURE_LANES, GroupDropped, Hello, IGNORABLE, IS_LANE, LinkCondition,
    LinkStatus, MAX_MESSAGE, MAX_PATH, MAX_REASON, MAX_TICKET, Message, Ok, Policy, Role, Stalled,
    Start, Subscribe, Unsubscribe, Update,
};
pub use frame::{
    CONTINUED, Flags, Frame, GROUP_STREAM, GroupEvent, GroupHeader, GroupReader, MAX_FRAME,
    MAX_FRAME_HEADER, MAX_TIMESTAMP_DELTA, Priority, Stamp,
};
