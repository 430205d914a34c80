//! Confines the session of a tenant's edge, whose machine the operator does not control (docs/operator/school-edge.md). Pure.
//!
//! Both directions are allow-lists: a message is built anew from the fields that are named here, so that a field or
//! message that is added to the protocol stays out until it is added here.

mod incoming;
mod outgoing;
#[cfg(test)]
mod tests;

pub use incoming::{incoming, join};
pub use outgoing::{Outgoing, keyring, node};
