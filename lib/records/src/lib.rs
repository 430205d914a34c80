//! What relays and edges record about sessions, rooms and links, and the files that keep it.
//!
//! * [`Record`]: the types. A node produces them every [`INTERVAL`].
//! * [`Recorder`]: queues them for its thread, which writes them to bounded files.
//! * [`block`]: the file format; [`read_page`]: answers a query from the files.
//! * [`usage`]: their sums, until the controller has counted them.
//! * [`otlp`]: encodes them for a collector; [`Stalls`]: measures interruptions for them.
//! * [`cpu_seconds`], [`cores`], [`memory_bytes`]: what the process uses and may use.

pub mod block;
mod files;
mod link;
mod machine;
pub mod otlp;
mod query;
mod record;
mod recorder;
mod stalls;
#[cfg(test)]
mod tests;
pub mod usage;

use std::time::Duration;

pub use files::Config;
pub use machine::{cores, cpu_seconds, memory_bytes};
pub use query::{Filter, read_page};
pub use record::{
    Body, Failover, Feed, Kind, Link, Lost, Node, Player, Record, Room, Session, Stored, Traffic,
};
pub use recorder::{Observer, Recorder};
pub use stalls::{STALL_MS, Stalls};

/// How often a node records.
pub const INTERVAL: Duration = Duration::from_secs(10);
