//! Calls: source-routed streams, served here or passed on (WIRE.md, "Calls").
//!
//! * `call`: one end of a call; `served`: who serves what inside this node.
//! * `dial`: opens this node's own calls; `accept`: serves neighbours' calls or passes them on.

pub(crate) mod accept;
pub(crate) mod call;
pub(crate) mod dial;
pub(crate) mod served;
pub(crate) mod tally;
