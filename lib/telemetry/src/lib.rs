//! The telemetry of sessions, rooms and links, and the files that keep it. Commands, configuration and files call its
//! rows "records".
//!
//! * [`Row`]: the types. A node produces them every [`INTERVAL`].
//! * [`Sink`]: queues them for its thread, which writes them to bounded files.
//! * [`block`]: the file format; [`read_page`]: answers a query from the files.
//! * [`erase_row`], [`Sink::erase`]: erase a tenant, a room or a participant in them.
//! * [`usage`]: their sums, until the controller has counted them.
//! * [`otlp`]: encodes them for a collector; [`Stalls`]: measures interruptions for them.
//! * [`cpu_seconds`], [`ChildCpu`], [`cores`], [`memory_bytes`]: what the process uses and may use.

pub mod block;
mod children;
mod erasure;
mod files;
mod link;
mod machine;
pub mod otlp;
mod query;
mod row;
mod sink;
mod stalls;
#[cfg(test)]
mod tests;
pub mod usage;

use std::time::Duration;

pub use children::{ChildCpu, ChildWork};
pub use erasure::erase_row;
pub use files::Config;
pub use machine::{cores, cpu_quota, cpu_seconds, memory_bytes};
pub use query::{Filter, read_page};
pub use row::{
    Body, Failover, Feed, Kind, Link, Lost, Node, Player, Room, Row, Session, Stored, Traffic,
};
pub use sink::{Observer, Sink};
pub use stalls::{STALL_MS, STILL_STALL_MS, Stalls};

/// How often a node produces rows.
pub const INTERVAL: Duration = Duration::from_secs(10);
