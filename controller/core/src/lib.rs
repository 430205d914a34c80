//! What the leading controller knows and decides. Pure: the controller and the simulator drive the same code.
//!
//! * [`state`]: nodes, rooms, streams, overrides and placement groups; `placement`: chooses the relays of groups.
//! * [`parse`]: checks the nodes' messages.
//! * [`diagnosis`]: explains interrupted playback from the nodes' telemetry.
//! * [`problems`]: what is wrong with the backbone, and for which classes.

pub mod admission;
pub mod capacity;
pub mod diagnosis;
pub mod limits;
pub mod parse;
mod placement;
pub mod problems;
pub mod state;

pub use limits::Limits;
