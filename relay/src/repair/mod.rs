//! Delivery over a link that loses packets, without a round trip for most losses (docs/decisions/repair.md). Pure.
//!
//! It lies between the forwarding core and one connection. It takes groups that would have been streams, and the far end
//! gives its core what those streams would have given: every frame once and in order.
//!
//! * [`Repair`]: one end of a connection.
//! * [`policy`]: chooses streams, fragments or a second path; [`Loss`]: how much parity a link needs. Routing shares both.
//! * `estimate`: measures the link.
//! * Outgoing: `encoder` gathers records into blocks, and sends parity until each `block` has arrived.
//! * Incoming: `decoder` restores records and reports; `assembly` makes groups of them.
//! * [`Merge`]: calls and the room log's packets stay on their streams, and come in records as well.
//! * `code`: the erasure code.

mod assembly;
mod block;
mod code;
mod connection;
mod decoder;
mod encoder;
mod error;
mod estimate;
mod merge;
#[cfg(test)]
pub(crate) mod tests;

pub use assembly::Event;
pub use connection::{Config, Repair, Stats, Taken};
pub use error::Error;
pub use estimate::Measured;
pub use longspan_topology::delivery::{Loss, policy};
pub use merge::Merge;
